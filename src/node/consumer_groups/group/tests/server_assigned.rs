//! Groups with the protocol of KIP-848.

use chronik_model::TopicId;
use chronik_protocol::assign;
use serde_json::json;
use uuid::Uuid;

use super::*;
use crate::consumer_groups::group::server_assigned::{
    Assignor, GroupContext, Heartbeat, HeartbeatAccepted,
};
use crate::consumer_groups::records::OffsetValue;
use crate::metadata::MetadataImage;

const ORDERS: TopicId = TopicId(Uuid::from_u128(1));

fn image(partitions: usize) -> MetadataImage {
    let topic = json!({
        "name": "orders",
        "id": ORDERS,
        "created_at": 1,
        "next_producer_id": 0,
        "configs": {},
        "partitions": vec![json!({ "replicas": [1], "initializer": 1, "added_at": 0 }); partitions],
    });
    MetadataImage {
        applied: partitions as u64,
        topics: [serde_json::from_value(topic).unwrap()]
            .into_iter()
            .collect(),
        ..MetadataImage::default()
    }
}

fn beat(id: &str, epoch: i32, owned: &[u32]) -> Heartbeat {
    Heartbeat {
        member_id: id.into(),
        epoch,
        rebalance_timeout: Some(SESSION / 2),
        pattern: Some(r"\Qor\E[d&&[][\w-.]{1,99}".into()),
        owned: Some(owned.iter().map(|index| (ORDERS, *index)).collect()),
        ..Heartbeat::default()
    }
}

fn offset_of(partition: i32) -> OffsetChange {
    let value = OffsetValue {
        offset: 1,
        leader_epoch: -1,
        metadata: String::new(),
        committed_at: 0,
        expires_at: None,
        topic: Some(ORDERS),
    };
    OffsetChange {
        topic: "orders".into(),
        partition,
        value: Some(value),
    }
}

type EpochAndPartitions = Result<(i32, Vec<u32>), ResponseError>;

impl Bench {
    fn send(&mut self, heartbeat: Heartbeat, image: &MetadataImage) -> RequestId {
        let request = self.request();
        let context = GroupContext {
            image,
            session_timeout: SESSION,
            max_size: 3,
            default_assignor: Assignor::Uniform,
        };
        self.group
            .consumer_heartbeat((request, heartbeat), context, &mut self.effects);
        request
    }

    fn receive(&mut self, request: RequestId) -> EpochAndPartitions {
        while !self.effects.writes.is_empty() {
            self.store(Ok(()));
        }
        let Some(GroupResponse::Heartbeat(result)) = self.answer(request) else {
            panic!("no response")
        };
        result.map(|HeartbeatAccepted { epoch, assignment }| {
            (
                epoch,
                assignment
                    .into_iter()
                    .flatten()
                    .map(|(_, index)| index)
                    .collect(),
            )
        })
    }

    fn exchange(&mut self, heartbeat: Heartbeat) -> EpochAndPartitions {
        let request = self.send(heartbeat, &image(2));
        self.receive(request)
    }

    fn fail_over(&mut self) {
        let stored = self.group.last_write.record.take().unwrap().value.unwrap();
        self.group = self.reloaded(GroupValue::decode(&stored).unwrap());
    }

    /// Whether a known member may commit. The answer must be the same in a transaction.
    fn may_commit(&mut self, member_id: &str, generation: i32, partitions: &[i32]) -> bool {
        let committer = CommitIdentity {
            member_id,
            instance: None,
            generation,
        };
        let changes: Vec<_> = partitions.iter().copied().map(offset_of).collect();
        let plain = self
            .group
            .check_commit(committer, &changes, self.effects.now);
        match (
            plain,
            self.group.check_transactional_commit(committer, &changes),
        ) {
            (Ok(()), Ok(())) => true,
            (Err(ResponseError::StaleMemberEpoch), Err(ResponseError::IllegalGeneration)) => false,
            other => panic!("{other:?}"),
        }
    }

    /// Member a has been asked to release partition 1 for member b.
    fn revoking() -> Self {
        let mut bench = Self::new();
        assert_eq!(bench.exchange(beat("a", 0, &[])), Ok((1, vec![0, 1])));
        assert_eq!(bench.exchange(beat("b", 0, &[])), Ok((2, vec![])));
        assert_eq!(bench.exchange(beat("a", 1, &[0, 1])), Ok((1, vec![0])));
        bench
    }
}

#[test]
fn a_partition_moves_only_after_its_owner_has_released_it_even_across_a_failover() {
    let mut bench = Bench::revoking();
    bench.fail_over();
    assert_eq!(bench.exchange(beat("b", 2, &[])), Ok((2, vec![])));
    assert_eq!(bench.exchange(beat("a", 1, &[0])), Ok((2, vec![0])));
    assert_eq!(bench.exchange(beat("b", 2, &[])), Ok((2, vec![1])));
    assert_eq!(bench.group.state_name(), "Stable");
}

#[test]
fn a_member_that_keeps_a_revoked_partition_is_removed_after_its_rebalance_timeout() {
    let mut bench = Bench::revoking();
    bench.pass(SESSION / 2);
    assert_eq!(bench.exchange(beat("b", 2, &[])), Ok((3, vec![0, 1])));
    assert_eq!(
        bench.exchange(beat("a", 1, &[0])),
        Err(ResponseError::UnknownMemberId)
    );
}

#[test]
fn the_previous_member_epoch_may_repeat_a_heartbeat() {
    let mut bench = Bench::revoking();
    for _ in 0..2 {
        assert_eq!(bench.exchange(beat("a", 1, &[0])), Ok((2, vec![0])));
    }
    assert_eq!(
        bench.exchange(beat("a", 1, &[0, 1])),
        Err(ResponseError::FencedMemberEpoch)
    );
}

#[test]
fn an_older_epoch_commits_only_partitions_that_the_member_has_kept_even_across_a_failover() {
    let mut bench = Bench::revoking();
    assert_eq!(bench.exchange(beat("a", 1, &[0])), Ok((2, vec![0])));
    bench.fail_over();
    assert!(bench.may_commit("a", 1, &[0]));
    assert!(bench.may_commit("a", 2, &[0]));
    assert!(!bench.may_commit("a", 1, &[1]));
    assert!(!bench.may_commit("a", 1, &[0, 1]));
    for epoch in [-1, 0, 3] {
        assert!(!bench.may_commit("a", epoch, &[0]), "epoch {epoch}");
    }
}

#[test]
fn a_late_commit_stays_fenced_after_its_partition_has_returned() {
    let mut bench = Bench::revoking();
    bench.exchange(beat("a", 1, &[0])).unwrap();
    assert_eq!(bench.exchange(beat("b", 2, &[])), Ok((2, vec![1])));
    bench.exchange(beat("b", -1, &[])).unwrap();
    assert_eq!(bench.exchange(beat("a", 2, &[0])), Ok((3, vec![0, 1])));
    bench.fail_over();
    for epoch in [1, 2] {
        assert!(bench.may_commit("a", epoch, &[0]));
        assert!(!bench.may_commit("a", epoch, &[1]));
    }
}

#[test]
fn an_older_epoch_commits_a_revoked_partition_until_the_member_releases_it() {
    let mut bench = Bench::new();
    bench.exchange(beat("a", 0, &[])).unwrap();
    for epoch in [0, -1] {
        bench.exchange(beat("b", epoch, &[])).unwrap();
    }
    assert_eq!(bench.exchange(beat("a", 1, &[0, 1])), Ok((3, vec![0, 1])));
    bench.exchange(beat("b", 0, &[])).unwrap();
    assert_eq!(bench.exchange(beat("a", 3, &[0, 1])), Ok((3, vec![0])));
    assert!(bench.may_commit("a", 1, &[1]));
    bench.exchange(beat("a", 3, &[0])).unwrap();
    assert!(!bench.may_commit("a", 1, &[1]));
}

#[test]
fn a_reload_removes_only_the_member_whose_expiry_was_not_stored() {
    let mut bench = Bench::revoking();
    let stored = bench.group.last_write.record.clone();
    bench.pass(SESSION / 2);
    let live = bench.group.live_members();
    bench.group.last_write.record = stored;
    bench.fail_over();
    bench.group.end_sessions_except(&live, bench.effects.now.at);
    bench.pass(Duration::ZERO);
    assert_eq!(bench.exchange(beat("b", 2, &[])), Ok((3, vec![0, 1])));
}

#[test]
fn a_member_gets_no_assignment_until_a_write_of_it_succeeds() {
    let mut bench = Bench::new();
    for result in [Err(ResponseError::NotCoordinator), Ok(())] {
        let request = bench.send(beat("a", 0, &[]), &image(2));
        assert_eq!(bench.effects.responses, []);
        bench.store(result);
        assert_eq!(bench.receive(request).map(drop), result);
    }
    bench.send(beat("a", 1, &[0, 1]), &image(2));
    assert_eq!(bench.effects.writes, []);
}

#[test]
fn new_partitions_are_assigned_and_older_metadata_revokes_none() {
    let mut bench = Bench::new();
    bench.exchange(beat("a", 0, &[])).unwrap();
    for image in [image(3), image(2), MetadataImage::default()] {
        let request = bench.send(beat("a", 1, &[0, 1]), &image);
        assert_eq!(bench.receive(request), Ok((2, vec![0, 1, 2])));
    }
}

#[test]
fn a_static_member_gets_the_partitions_of_its_predecessor_after_that_one_has_left() {
    let mut bench = Bench::new();
    let mut exchange = |id, epoch| {
        bench.exchange(Heartbeat {
            instance: Some("i".into()),
            ..beat(id, epoch, &[])
        })
    };
    exchange("old", 0).unwrap();
    assert_eq!(exchange("new", 0), Err(ResponseError::UnreleasedInstanceId));
    exchange("old", -2).unwrap();
    assert_eq!(exchange("new", 0), Ok((1, vec![0, 1])));
    assert_eq!(exchange("old", 1), Err(ResponseError::FencedInstanceId));
}

#[test]
fn both_assignors_spread_seven_partitions_evenly_over_three_members() {
    for (assignor, expected) in [
        (Assignor::Range, "012 34 56"),
        (Assignor::Uniform, "01 456 23"),
    ] {
        let mut bench = Bench::new();
        for id in ["a", "b", "c"] {
            bench.send(
                Heartbeat {
                    assignor: Some(assignor),
                    ..beat(id, 0, &[])
                },
                &image(7),
            );
        }
        let targets: Vec<String> = bench
            .group
            .server_assigned()
            .unwrap()
            .members
            .values()
            .map(|member| {
                member
                    .target
                    .iter()
                    .map(|(_, index)| index.to_string())
                    .collect()
            })
            .collect();
        assert_eq!(targets.join(" "), expected);
    }
}

#[test]
fn a_live_classic_group_changes_to_the_new_protocol_and_back() {
    let protocols = vec![AssignmentProtocol {
        name: "range".into(),
        metadata: assign::encode_subscription("orders"),
    }];
    let mut bench = Bench::new();
    bench.settle(vec![JoinRequest {
        protocols: protocols.clone(),
        ..newcomer("old")
    }]);
    assert_eq!(
        bench.exchange(beat("new", 0, &[])),
        Err(ResponseError::GroupIdNotFound),
        "the assignment is not that of a consumer"
    );
    bench.group.member_mut("old").assignment =
        assign::encode_assignment(&[("orders".into(), vec![0, 1])].into());

    assert_eq!(bench.exchange(beat("new", 0, &[])), Ok((2, vec![])));
    assert_eq!(
        bench.heartbeat("old", 1),
        Err(ResponseError::RebalanceInProgress)
    );
    bench.group.join_any(
        JoinRequest {
            protocols,
            ..member("old")
        },
        &image(2),
        &mut bench.effects,
    );
    assert_eq!(bench.exchange(beat("new", 2, &[])), Ok((2, vec![1])));
    assert_eq!(bench.heartbeat("old", 2), Ok(()));

    bench.exchange(beat("new", -1, &[])).unwrap();
    assert!(bench.group.server_assigned().is_none());
    assert_eq!(
        bench.heartbeat("old", 2),
        Err(ResponseError::RebalanceInProgress)
    );
}
