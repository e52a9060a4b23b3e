use super::*;
use crate::metadata::{Reassignment, RecordLoss};

fn assignment(replicas: &[u64]) -> Assignment {
    Assignment {
        replicas: replicas.iter().copied().map(NodeId).collect(),
        extra_voter: None,
    }
}

fn moving(from: &[u64], to: &[u64]) -> PartitionImage {
    let mut partition = PartitionImage {
        replicas: assignment(from).replicas,
        extra_voter: None,
        initializer: NodeId(from[0]),
        added_at: 0,
        loss: RecordLoss::default(),
        reassignment: Reassignment::default(),
    };
    partition.start_reassignment(&assignment(to), 7);
    partition
}

fn ids(partition: &PartitionImage, nodes: &[u64]) -> BTreeSet<MemberId> {
    nodes
        .iter()
        .map(|node| partition.member(NodeId(*node)))
        .collect()
}

fn members(partition: &PartitionImage, voters: &[u64], learners: &[u64]) -> Members {
    Members {
        voters: ids(partition, voters),
        learners: ids(partition, learners),
        ..Members::default()
    }
}

#[test]
fn a_reassignment_adds_all_new_voters_before_it_removes_an_old_one() {
    let partition = moving(&[1, 2, 3], &[3, 4, 5]);
    let step = |voters, learners, me| {
        next_step(
            &partition,
            &members(&partition, voters, learners),
            NodeId(me),
        )
    };
    let set_voters = |nodes| Step::Change(MembershipChange::SetVoters(ids(&partition, nodes)));
    let add = MembershipChange::AddLearners(ids(&partition, &[4, 5]));
    assert_eq!(step(&[1, 2, 3], &[], 1), Step::Change(add));
    assert_eq!(step(&[1, 2, 3], &[4, 5], 1), set_voters(&[1, 2, 3, 4, 5]));
    assert_eq!(step(&[1, 2, 3, 4, 5], &[], 1), Step::TransferLeadership);
    assert_eq!(step(&[1, 2, 3, 4, 5], &[], 4), set_voters(&[3, 4, 5]));
    assert_eq!(step(&[3, 4, 5], &[], 4), Step::End);
}

#[test]
fn canceling_a_reassignment_restores_the_original_replicas() {
    let mut partition = moving(&[1, 2, 3], &[1, 4]);
    partition.start_reassignment(&partition.original_assignment(), 8);
    let step = |voters, learners| {
        next_step(
            &partition,
            &members(&partition, voters, learners),
            NodeId(1),
        )
    };
    let add = MembershipChange::AddLearners(ids(&partition, &[2, 3]));
    let remove = MembershipChange::RemoveLearners(ids(&partition, &[4]));
    assert_eq!(step(&[1, 4], &[]), Step::Change(add));
    assert_eq!(step(&[1, 2, 3], &[4]), Step::Change(remove));
}

#[test]
fn a_reassignment_does_not_complete_during_joint_consensus() {
    let partition = moving(&[1, 2, 3], &[1]);
    let joint = Members {
        is_joint: true,
        ..members(&partition, &[1], &[])
    };
    assert_ne!(next_step(&partition, &joint, NodeId(1)), Step::End);
}

#[test]
fn a_reassignment_requires_all_target_replicas_to_be_up() {
    let mut partition = moving(&[1, 2, 3], &[1, 2, 4]);
    let members = members(&partition, &[1, 2, 3], &[4]);
    let required = |partition: &PartitionImage, down: &[u64]| {
        required_nodes(partition, &members, |node| !down.contains(&node.0)).ok()
    };
    assert_eq!(
        required(&partition, &[3]),
        Some(assignment(&[1, 2, 4]).replicas)
    );
    assert_eq!(required(&partition, &[2]), None);
    partition.start_reassignment(&partition.original_assignment(), 8);
    assert_eq!(
        required(&partition, &[2]),
        Some(assignment(&[1, 3]).replicas)
    );
    assert_eq!(required(&partition, &[2, 3]), None);
}

#[test]
fn a_reassignment_requires_only_the_target_replicas_to_be_up() {
    let mut partition = moving(&[1], &[1]);
    let target = Assignment {
        extra_voter: Some(NodeId(2)),
        ..assignment(&[1, 3])
    };
    partition.start_reassignment(&target, 8);
    let members = members(&partition, &[1], &[2, 3]);
    let required = |down| required_nodes(&partition, &members, |node| node != NodeId(down));
    assert_eq!(
        (required(2), required(3)),
        (Ok(target.replicas), Err(NodeId(3)))
    );
}
