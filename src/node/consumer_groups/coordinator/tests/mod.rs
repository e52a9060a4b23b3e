//! Tests of all groups of a partition: offsets, removal, timers, and reloading from the log.

mod expiry;
mod topics;

use std::time::Duration;

use bytes::Bytes;
use chronik_model::TopicId;
use kafka_protocol::ResponseError;
use tokio::time::Instant;

use super::*;
use crate::consumer_groups::group::{
    AssignmentProtocol, CommitIdentity, GroupResponse, JoinRequest, OffsetChange, RequestId,
    SyncRequest,
};
use crate::consumer_groups::limits;
use crate::consumer_groups::records::OffsetValue;
use crate::coordinator::records::LogRecord;
use crate::metadata::MetadataImage;

const RETENTION: Duration = Duration::from_hours(24);

fn logged(record: &LogRecord) -> LoggedRecord<'_> {
    LoggedRecord {
        offset: 0,
        key: &record.key,
        value: record.value.as_ref(),
        transaction: None,
    }
}

/// A coordinator with its log.
struct Bench {
    coordinator: Coordinator,
    log: Vec<LogRecord>,
    effects: Effects,
    requests: u64,
}

const NOBODY: CommitIdentity<'_> = CommitIdentity {
    member_id: "",
    instance: None,
    generation: -1,
};

fn change(topic: &str, partition: i32, offset: i64, committed_at: i64) -> OffsetChange {
    let value = OffsetValue {
        offset,
        leader_epoch: 4,
        metadata: "m".into(),
        committed_at,
        expires_at: None,
        topic: None,
    };
    OffsetChange {
        topic: topic.to_owned(),
        partition,
        value: Some(value),
    }
}

impl Bench {
    fn new() -> Self {
        Self {
            coordinator: Coordinator::new(Duration::ZERO),
            log: Vec::new(),
            effects: Effects::new(EventTime {
                at: Instant::now(),
                wall_ms: 1_000_000,
            }),
            requests: 0,
        }
    }

    fn request(&mut self) -> RequestId {
        self.requests += 1;
        RequestId(self.requests)
    }

    fn answer(&mut self, request: RequestId) -> Option<GroupResponse> {
        let at = self
            .effects
            .responses
            .iter()
            .position(|(of, _)| *of == request)?;
        Some(self.effects.responses.remove(at).1)
    }

    fn written(&mut self, request: RequestId) -> Option<Result<(), ResponseError>> {
        match self.answer(request)? {
            GroupResponse::Written(result) => Some(result),
            other => panic!("a write was answered with {other:?}"),
        }
    }

    fn commit_to(&mut self, group: &str, topic: &str, partition: i32, offset: i64) -> RequestId {
        let request = self.request();
        let changes = vec![change(topic, partition, offset, self.effects.now.wall_ms)];
        let commit = OffsetCommit {
            request,
            changes,
            transaction: None,
        };
        self.coordinator
            .commit(group, NOBODY, commit, &mut self.effects);
        request
    }

    /// Commits an offset of group "g" for partition 0 of a topic with this id.
    fn commit_for(&mut self, id: TopicId, topic: &str, offset: i64) {
        let request = self.request();
        let mut change = change(topic, 0, offset, self.effects.now.wall_ms);
        change.value.as_mut().unwrap().topic = Some(id);
        let changes = vec![change];
        let commit = OffsetCommit {
            request,
            changes,
            transaction: None,
        };
        self.coordinator
            .commit("g", NOBODY, commit, &mut self.effects);
    }

    /// Ends the oldest write with this result.
    fn store(&mut self, result: Result<(), ResponseError>) {
        let write = self.effects.writes.remove(0);
        let result = result.map(|()| self.log.len() as i64);
        if result.is_ok() {
            self.log.extend(write.records.iter().cloned());
        }
        self.coordinator.written(write, result, &mut self.effects);
    }

    fn store_all(&mut self) {
        while !self.effects.writes.is_empty() {
            self.store(Ok(()));
        }
    }

    fn offset(&self, group: &str, topic: &str, partition: i32) -> Option<i64> {
        let group = self.coordinator.group(group)?;
        let committed = group.offsets().get(topic, partition)?;
        Some(committed.offset)
    }

    /// Replaces the coordinator with one that reads the log from its start.
    fn reload(&mut self) {
        self.coordinator = Coordinator::new(Duration::ZERO);
        self.effects = Effects::new(self.effects.now);
        for record in &self.log {
            self.coordinator
                .replay(logged(record), ReplayMode::Load, self.effects.now)
                .unwrap();
        }
        self.coordinator.loaded(1, self.effects.now);
    }

    fn pass(&mut self, time: Duration) {
        self.effects.now.at += time;
        self.effects.now.wall_ms += time.as_millis() as i64;
        self.coordinator.expire(&mut self.effects);
    }

    /// A stable group of one member, "m".
    fn stable(&mut self, group: &str) {
        self.stable_with(group, Bytes::from_static(b"t"));
    }

    fn stable_with(&mut self, group: &str, metadata: Bytes) {
        let join = JoinRequest {
            request: self.request(),
            version: 3,
            member_id: String::new(),
            new_id: "m".into(),
            instance: None,
            client_id: "c".into(),
            client_host: "/h".into(),
            session_timeout: Duration::from_secs(10),
            rebalance_timeout: Duration::from_mins(1),
            protocol_type: "consumer".into(),
            group_max_size: chronik_model::defaults::MAX_GROUP_MEMBERS,
            protocols: vec![AssignmentProtocol {
                name: "range".into(),
                metadata,
            }],
        };
        self.coordinator
            .join(group, join, &MetadataImage::default(), &mut self.effects);
        let sync = SyncRequest {
            request: self.request(),
            member_id: "m".into(),
            instance: None,
            generation: 1,
            protocol_type: None,
            protocol: None,
            assignment: [("m".to_owned(), Bytes::from_static(b"w"))].into(),
        };
        self.coordinator.sync(group, sync, &mut self.effects);
        self.store_all();
    }

    fn heartbeat(&mut self, group: &str, generation: i32) -> Result<(), ResponseError> {
        let member = CommitIdentity {
            member_id: "m",
            instance: None,
            generation,
        };
        self.coordinator.heartbeat(group, member, self.effects.now)
    }

    fn delete(&mut self, group: &str) -> RequestId {
        let request = self.request();
        self.coordinator
            .delete_group(group, request, &mut self.effects);
        request
    }
}

#[test]
fn a_committed_group_offset_can_be_fetched_only_after_it_is_written_to_the_log() {
    let mut bench = Bench::new();
    let request = bench.commit_to("g", "t", 0, 5);
    assert_eq!(bench.offset("g", "t", 0), None);
    assert_eq!(bench.written(request), None);
    bench.store(Ok(()));
    assert_eq!(bench.offset("g", "t", 0), Some(5));
    assert_eq!(bench.written(request), Some(Ok(())));
}

#[test]
fn an_offset_commit_has_no_effect_if_the_coordinator_fails_to_write_it_to_the_log() {
    let mut bench = Bench::new();
    let request = bench.commit_to("g", "t", 0, 5);
    bench.store(Err(ResponseError::CoordinatorNotAvailable));
    let answer = bench.written(request);
    assert_eq!(answer, Some(Err(ResponseError::CoordinatorNotAvailable)));
    assert_eq!(bench.offset("g", "t", 0), None);
    assert_eq!(bench.coordinator.groups().count(), 0, "nothing is left");
}

#[test]
fn an_offset_commit_can_lower_the_committed_offset() {
    let mut bench = Bench::new();
    bench.commit_to("g", "t", 0, 5);
    bench.commit_to("g", "t", 0, 3);
    bench.store(Ok(()));
    assert_eq!(bench.offset("g", "t", 0), Some(5));
    bench.store(Ok(()));
    assert_eq!(bench.offset("g", "t", 0), Some(3));
    bench.reload();
    assert_eq!(bench.offset("g", "t", 0), Some(3));
}

#[test]
fn the_coordinator_restores_groups_and_offsets_when_it_reloads_its_log() {
    let mut bench = Bench::new();
    bench.stable("members");
    bench.commit_to("simple", "t", 1, 7);
    bench.store_all();
    bench.reload();
    let group = bench.coordinator.group("simple").unwrap();
    let committed = group.offsets().get("t", 1).unwrap();
    assert_eq!(committed.leader_epoch, 4);
    assert_eq!(committed.metadata, "m");
    assert_eq!(group.state_name(), "Empty");
    assert_eq!(bench.heartbeat("members", 1), Ok(()));
    assert_eq!(
        bench.heartbeat("members", 2),
        Err(ResponseError::IllegalGeneration)
    );
}

#[test]
fn member_session_timeouts_restart_when_the_coordinator_loads_a_group_from_its_log() {
    let mut bench = Bench::new();
    bench.stable("g");
    bench.effects.now.at += Duration::from_mins(1);
    bench.reload();
    bench.pass(Duration::from_secs(9));
    assert_eq!(bench.heartbeat("g", 1), Ok(()));
    bench.pass(Duration::from_secs(10));
    assert_eq!(bench.heartbeat("g", 1), Err(ResponseError::UnknownMemberId));
}

#[test]
fn deleted_consumer_groups_stay_deleted_after_a_coordinator_reload() {
    let mut bench = Bench::new();
    bench.stable("g");
    bench.commit_to("h", "t", 0, 1);
    bench.store_all();
    bench.pass(Duration::from_secs(10));
    bench.store_all();
    for group in ["g", "h"] {
        let request = bench.delete(group);
        bench.store_all();
        assert_eq!(bench.written(request), Some(Ok(())));
    }
    bench.reload();
    assert_eq!(bench.coordinator.groups().count(), 0);
}

#[test]
fn only_a_group_without_members_can_be_deleted() {
    let mut bench = Bench::new();
    bench.stable("g");
    let request = bench.delete("g");
    let answer = bench.written(request);
    assert_eq!(answer, Some(Err(ResponseError::NonEmptyGroup)));
    let request = bench.delete("nowhere");
    let answer = bench.written(request);
    assert_eq!(answer, Some(Err(ResponseError::GroupIdNotFound)));
}

#[test]
fn deleting_a_consumer_group_discards_in_flight_offset_commits() {
    let mut bench = Bench::new();
    bench.commit_to("g", "t", 0, 1);
    bench.store(Ok(()));
    bench.commit_to("g", "t", 1, 1);
    let deleted = bench.delete("g");
    let late = bench.commit_to("g", "t", 2, 1);
    let answer = bench.written(late);
    assert_eq!(answer, Some(Err(ResponseError::CoordinatorNotAvailable)));
    bench.store_all();
    assert_eq!(bench.written(deleted), Some(Ok(())));
    bench.reload();
    assert_eq!(bench.coordinator.groups().count(), 0);
}

#[test]
fn a_group_keeps_its_offsets_if_its_deletion_cannot_be_stored() {
    let mut bench = Bench::new();
    bench.commit_to("g", "t", 0, 1);
    bench.store(Ok(()));
    bench.delete("g");
    assert!(bench.coordinator.group("g").is_none());
    bench.store(Err(ResponseError::CoordinatorNotAvailable));
    assert_eq!(bench.offset("g", "t", 0), Some(1));
}

#[test]
fn the_coordinator_rejects_member_heartbeats_and_offset_commits_for_an_unknown_group() {
    let mut bench = Bench::new();
    assert_eq!(bench.heartbeat("g", 1), Err(ResponseError::UnknownMemberId));
    let request = bench.request();
    let commit = OffsetCommit {
        request,
        changes: vec![change("t", 0, 1, 0)],
        transaction: None,
    };
    let member = CommitIdentity {
        member_id: "m",
        instance: None,
        generation: 1,
    };
    bench
        .coordinator
        .commit("g", member, commit, &mut bench.effects);
    let answer = bench.written(request);
    assert_eq!(answer, Some(Err(ResponseError::GroupIdNotFound)));
    assert_eq!(bench.coordinator.groups().count(), 0);
}

#[test]
fn the_coordinator_rejects_an_oversized_offset_commit() {
    let mut bench = Bench::new();
    let request = bench.request();
    let mut changes = Vec::new();
    for partition in 0..400 {
        let mut change = change("t", partition, 1, 0);
        change.value.as_mut().unwrap().metadata = "x".repeat(4096);
        changes.push(change);
    }
    let commit = OffsetCommit {
        request,
        changes,
        transaction: None,
    };
    bench
        .coordinator
        .commit("g", NOBODY, commit, &mut bench.effects);
    let answer = bench.written(request);
    assert_eq!(answer, Some(Err(ResponseError::InvalidCommitOffsetSize)));
}

#[test]
fn an_empty_offset_commit_request_succeeds_and_writes_nothing_to_the_log() {
    let mut bench = Bench::new();
    let request = bench.request();
    let commit = OffsetCommit {
        request,
        changes: Vec::new(),
        transaction: None,
    };
    bench
        .coordinator
        .commit("g", NOBODY, commit, &mut bench.effects);
    assert_eq!(bench.written(request), Some(Ok(())));
    assert_eq!(bench.effects.writes, []);
    assert_eq!(bench.coordinator.groups().count(), 1, "as in Kafka");
}

#[test]
fn join_group_fails_if_the_member_metadata_of_all_groups_would_exceed_the_size_limit() {
    let mut bench = Bench::new();
    let join = |request, bytes| JoinRequest {
        request,
        version: 3,
        member_id: String::new(),
        new_id: "m".into(),
        instance: None,
        client_id: "c".into(),
        client_host: "/h".into(),
        session_timeout: Duration::from_secs(10),
        rebalance_timeout: Duration::from_mins(1),
        protocol_type: "consumer".into(),
        group_max_size: chronik_model::defaults::MAX_GROUP_MEMBERS,
        protocols: vec![AssignmentProtocol {
            name: "range".into(),
            metadata: Bytes::from(vec![0; bytes]),
        }],
    };
    let most = limits::GROUP_METADATA;
    let groups = limits::PARTITION_METADATA / most;
    let mut joined = Vec::new();
    for number in 0..=groups {
        let request = bench.request();
        let id = format!("g{number}");
        bench.coordinator.join(
            &id,
            join(request, most),
            &MetadataImage::default(),
            &mut bench.effects,
        );
        joined.push(matches!(
            bench.answer(request),
            Some(GroupResponse::Join(Ok(_)))
        ));
    }
    assert_eq!(joined.iter().filter(|joined| **joined).count(), groups);
    assert!(!joined[groups]);
}

#[test]
fn an_active_coordinator_skips_group_metadata_records_during_log_replay() {
    let mut bench = Bench::new();
    bench.stable("g");
    let stale_group = bench.log[0].clone();
    bench.commit_to("g2", "t", 0, 9);
    let record = bench.effects.writes.remove(0).records.remove(0);
    for record in [record, stale_group] {
        bench
            .coordinator
            .replay(logged(&record), ReplayMode::CatchUp, bench.effects.now)
            .unwrap();
    }
    assert_eq!(bench.offset("g2", "t", 0), Some(9));
    assert_eq!(bench.heartbeat("g", 1), Ok(()));
}

#[test]
fn the_coordinator_expires_members_of_two_groups_each_at_its_own_session_timeout() {
    let mut bench = Bench::new();
    bench.stable("a");
    bench.pass(Duration::from_secs(5));
    bench.stable("b");
    let first = bench.effects.now.at + Duration::from_secs(5);
    assert_eq!(bench.coordinator.deadline(), Some(first));
    bench.pass(Duration::from_secs(5));
    assert_eq!(bench.heartbeat("a", 1), Err(ResponseError::UnknownMemberId));
    assert_eq!(bench.heartbeat("b", 1), Ok(()));
    bench.pass(Duration::from_secs(10));
    assert_eq!(bench.coordinator.deadline(), None);
}
