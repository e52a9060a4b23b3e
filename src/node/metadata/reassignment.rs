//! The replicas of a partition while they move to other nodes (KIP-455).
//!
//! A node stays in [`PartitionImage::nodes`] until the partition's leader has ended the move, whatever
//! happens to the target in between. So a replica that is still a member of the Raft group keeps its log.

use std::collections::BTreeMap;

use chronik_model::{Bug, MemberId, NodeId};
use serde::{Deserialize, Serialize};

use super::PartitionImage;
use crate::planted_bugs::planted;
use crate::raft::ReplicaNodes;

/// The nodes that store a partition while no replica moves.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Assignment {
    /// The preferred leader comes first.
    pub replicas: Vec<NodeId>,
    /// See [`PartitionImage::extra_voter`].
    pub extra_voter: Option<NodeId>,
}

impl Assignment {
    /// The nodes that store the partition's log: its Kafka replicas, followed by the extra Raft voter, if any. An extra
    /// voter lets a partition with only two replicas keep a majority when one node fails.
    pub(crate) fn nodes(&self) -> impl Iterator<Item = NodeId> {
        self.replicas.iter().copied().chain(self.extra_voter)
    }
}

/// How the replicas of a partition have moved, and how they are moving now.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Reassignment {
    /// The replicas of the target that the partition did not have before the move.
    pub adding: Vec<NodeId>,
    /// The replicas that will be removed.
    pub removing: Vec<NodeId>,
    /// The extra voters of the original assignment and of earlier targets.
    pub former_extra_voters: Vec<NodeId>,
    /// What a cancellation restores. `None` without a move.
    pub original: Option<Assignment>,
    /// The metadata log index at which the target was set. It tells a target from an earlier one with
    /// the same nodes.
    pub version: u64,
    /// The nodes that did not have a replica from the start, with the metadata log index at which
    /// they got it.
    pub since: BTreeMap<NodeId, u64>,
    /// The member ids of the nodes in `since`.
    pub members: BTreeMap<NodeId, MemberId>,
}

impl Reassignment {
    /// Whether a move of the partition's replicas is in progress.
    pub(crate) fn is_active(&self) -> bool {
        self.original.is_some()
    }

    /// Whether the partition has no reassignment state, current or past.
    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

impl PartitionImage {
    /// Returns the nodes that store the partition's log, without duplicates: first the replicas that Kafka clients see,
    /// then any extra Raft voters. For example, a partition with two replicas has a third voter, so that it keeps a
    /// majority when one node fails.
    pub(crate) fn nodes(&self) -> impl Iterator<Item = NodeId> {
        let hidden = self
            .reassignment
            .former_extra_voters
            .iter()
            .chain(&self.extra_voter)
            .filter(|node| !self.replicas.contains(node));
        self.replicas.iter().chain(hidden).copied()
    }

    /// The Raft member id of the replica on `node`, which must be one of [`Self::nodes`].
    pub(crate) fn member(&self, node: NodeId) -> MemberId {
        self.reassignment
            .members
            .get(&node)
            .copied()
            .unwrap_or(MemberId::new(node, 0))
    }

    /// Returns the replicas that the partition will have once its ongoing reassignment completes.
    pub(crate) fn target_assignment(&self) -> Assignment {
        Assignment {
            replicas: without(&self.replicas, &self.reassignment.removing),
            extra_voter: self.extra_voter,
        }
    }

    /// Returns the replica assignment that the partition had before its ongoing reassignment.
    pub(crate) fn original_assignment(&self) -> Assignment {
        let original = self.reassignment.original.clone();
        original.unwrap_or_else(|| self.target_assignment())
    }

    /// Returns whether the ongoing reassignment was canceled, which means that its target is the original replica list
    /// again.
    pub(crate) fn is_move_cancelled(&self) -> bool {
        self.reassignment.original == Some(self.target_assignment())
    }

    /// Starts reassigning the partition to the replicas in `target`, or replaces the target of an ongoing reassignment.
    /// `log_index` is the index of the metadata log entry that requests this.
    pub(crate) fn start_reassignment(&mut self, target: &Assignment, log_index: u64) {
        let original = self.original_assignment();
        let before: Vec<_> = self.nodes().collect();
        let moves = &mut self.reassignment;
        for node in target.nodes().filter(|node| !before.contains(node)) {
            moves.since.insert(node, log_index);
            if !planted(Bug::ReturningReplicaVotes) {
                moves.members.insert(node, MemberId::new(node, log_index));
            }
        }
        moves.version = log_index;
        moves.adding = without(&target.replicas, &original.replicas);
        moves.removing = without(&self.replicas, &target.replicas);
        moves.former_extra_voters.extend(self.extra_voter);
        moves
            .former_extra_voters
            .retain(|node| Some(*node) != target.extra_voter);
        // A new order of the same replicas is no move.
        let has_other_replicas = !moves.adding.is_empty() || !moves.removing.is_empty();
        if has_other_replicas || target.extra_voter != self.extra_voter {
            moves.original = Some(original);
        }
        self.replicas = [&target.replicas[..], &moves.removing].concat();
        self.extra_voter = target.extra_voter;
    }

    /// Completes the partition's reassignment: the target replicas become its replicas. Called once the Raft group's
    /// membership matches the target.
    pub(crate) fn complete_reassignment(&mut self) {
        let target = self.target_assignment();
        let stays = |node: &NodeId| target.nodes().any(|other| other == *node);
        let ended = std::mem::take(&mut self.reassignment);
        self.reassignment
            .since
            .extend(ended.since.into_iter().filter(|(node, _)| stays(node)));
        self.reassignment
            .members
            .extend(ended.members.into_iter().filter(|(node, _)| stays(node)));
        self.replicas = target.replicas;
    }
}

fn without(nodes: &[NodeId], others: &[NodeId]) -> Vec<NodeId> {
    nodes
        .iter()
        .filter(|node| !others.contains(node))
        .copied()
        .collect()
}

impl From<&PartitionImage> for ReplicaNodes {
    fn from(partition: &PartitionImage) -> Self {
        Self {
            replicas: partition.replicas.clone(),
            members: partition
                .nodes()
                .map(|node| partition.member(node))
                .collect(),
            replication_factor: partition
                .original_assignment()
                .replicas
                .len()
                .min(partition.target_assignment().replicas.len()),
            are_changing: partition.reassignment.is_active(),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::metadata::RecordLoss;

    fn ids(ids: &[u64]) -> Vec<NodeId> {
        ids.iter().copied().map(NodeId).collect()
    }

    fn assignment(replicas: &[u64], extra_voter: Option<u64>) -> Assignment {
        Assignment {
            replicas: ids(replicas),
            extra_voter: extra_voter.map(NodeId),
        }
    }

    fn partition(assignment: &Assignment) -> PartitionImage {
        PartitionImage {
            replicas: assignment.replicas.clone(),
            extra_voter: assignment.extra_voter,
            initializer: assignment.replicas[0],
            added_at: 0,
            loss: RecordLoss::default(),
            reassignment: Reassignment::default(),
        }
    }

    fn any_assignment() -> impl Strategy<Value = Assignment> {
        let order = Just(vec![1, 2, 3, 4, 5]).prop_shuffle();
        (order, 1..=4_usize).prop_map(|(nodes, count)| {
            assignment(&nodes[..count], (count == 2).then_some(nodes[2]))
        })
    }

    #[test]
    fn a_partition_lists_both_old_and_new_replicas_during_a_reassignment() {
        let mut partition = partition(&assignment(&[1, 2], Some(3)));
        partition.start_reassignment(&assignment(&[4, 5], Some(1)), 7);
        assert_eq!(partition.replicas, ids(&[4, 5, 1, 2]));
        assert_eq!(partition.reassignment.adding, ids(&[4, 5]));
        assert_eq!(partition.reassignment.removing, ids(&[1, 2]));
        assert_eq!(partition.nodes().collect::<Vec<_>>(), ids(&[4, 5, 1, 2, 3]));
    }

    #[test]
    fn reordering_replicas_starts_no_reassignment() {
        let mut partition = partition(&assignment(&[1, 2, 3], None));
        partition.start_reassignment(&assignment(&[3, 1, 2], None), 7);
        assert!(!partition.reassignment.is_active());
        assert_eq!(partition.replicas, ids(&[3, 1, 2]));
    }

    #[test]
    fn a_replica_reassigned_back_to_its_former_node_joins_raft_under_a_new_identity() {
        let mut partition = partition(&assignment(&[1], None));
        for (node, at) in [(2, 7), (1, 9)] {
            partition.start_reassignment(&assignment(&[node], None), at);
            partition.complete_reassignment();
        }
        let member = partition.member(NodeId(1));
        assert_eq!((member.node(), member.joined_at()), (NodeId(1), 9));
        assert_eq!(partition.reassignment.since, [(NodeId(1), 9)].into());
    }

    proptest! {
        #[test]
        fn canceling_a_reassignment_restores_the_original_replicas(
            original in any_assignment(),
            targets in prop::collection::vec(any_assignment(), 1..5),
        ) {
            let mut partition = partition(&original);
            let members = |partition: &PartitionImage| -> Vec<MemberId> {
                partition.nodes().map(|node| partition.member(node)).collect()
            };
            for (at, target) in (1..).zip(targets) {
                let before = members(&partition);
                partition.start_reassignment(&target, at);
                prop_assume!(partition.reassignment.is_active());
                let after = members(&partition);
                prop_assert!(before.iter().all(|member| after.contains(member)));
                prop_assert_eq!(after.len(), std::collections::BTreeSet::from_iter(&after).len());
                prop_assert_eq!(partition.target_assignment(), target);
            }
            partition.start_reassignment(&partition.original_assignment(), 9);
            partition.complete_reassignment();
            prop_assert_eq!(partition, self::partition(&original));
        }
    }
}
