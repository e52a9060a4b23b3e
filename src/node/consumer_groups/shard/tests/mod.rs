//! Tests of a shard over a log in memory: leadership, loading, order and failed appends.

mod sessions;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::*;
use crate::consumer_groups::coordinator::OffsetCommit;
use crate::consumer_groups::group::{
    AssignmentProtocol, CommitIdentity, JoinRequest, LeavingMember, OffsetChange, SyncRequest,
};
use crate::consumer_groups::records::{OffsetValue, offset_key};
pub(crate) use crate::coordinator::memory_log::{MemoryLog, Mode};
use crate::metadata::MetadataImage;

pub(crate) struct Stage {
    pub log: Arc<MemoryLog>,
    pub shard: Arc<GroupShard<MemoryLog>>,
    tasks: TaskTracker,
    stop: CancellationToken,
}

impl Stage {
    /// Starts a shard over this log.
    pub(crate) fn over(log: Arc<MemoryLog>) -> Self {
        let shard = Arc::new(CoordinatorShard::new(
            Arc::clone(&log),
            || Coordinator::new(Duration::ZERO),
            Arc::default(),
        ));
        let tasks = TaskTracker::new();
        let stop = CancellationToken::new();
        tasks.spawn(Arc::clone(&shard).run(stop.clone()));
        Self {
            log,
            shard,
            tasks,
            stop,
        }
    }

    /// A shard that leads, with an empty log.
    pub(crate) fn leading() -> Self {
        let log = Arc::new(MemoryLog::default());
        log.lead(1);
        Self::over(log)
    }

    pub(crate) async fn commit_one(&self) {
        self.commit(0, 1).await.unwrap();
    }

    /// Adds a member that subscribes to "t" and makes the group stable.
    pub(crate) async fn settle_member(&self) {
        self.join(Duration::from_secs(10)).await.unwrap();
        self.sync().await.unwrap();
    }

    /// Starts another term in which the log cannot be read.
    pub(crate) fn lose_reads(&self) {
        self.log.forbid_reads();
        self.log.lead(2);
    }

    async fn close(self) {
        self.stop.cancel();
        self.tasks.close();
        self.tasks.wait().await;
    }

    async fn commit(&self, partition: i32, offset: i64) -> Result<(), ResponseError> {
        let value = offset_value(offset);
        let change = OffsetChange {
            topic: "t".into(),
            partition,
            value: Some(value),
        };
        let non_member = CommitIdentity {
            member_id: "",
            instance: None,
            generation: -1,
        };
        let asked = self
            .shard
            .submit(Duration::from_secs(10), |coordinator, request, effects| {
                let changes = vec![change];
                coordinator.commit(
                    "g",
                    non_member,
                    OffsetCommit {
                        request,
                        changes,
                        transaction: None,
                    },
                    effects,
                );
            });
        match asked.await? {
            Some(GroupResponse::Written(result)) => result,
            other => panic!("a commit was answered with {other:?}"),
        }
    }

    async fn offset(&self, partition: i32) -> Result<Option<i64>, ResponseError> {
        let seen = |coordinator: &mut Coordinator, _: &mut Effects| {
            let group = coordinator.group("g")?;
            Some(group.offsets().get("t", partition)?.offset)
        };
        self.shard.execute_confirmed(seen).await
    }

    async fn join(
        &self,
        session_timeout: Duration,
    ) -> Result<Option<GroupResponse>, ResponseError> {
        let join = JoinRequest {
            request: RequestId(0),
            version: 3,
            member_id: String::new(),
            new_id: "m".into(),
            instance: None,
            client_id: "c".into(),
            client_host: "/h".into(),
            session_timeout,
            rebalance_timeout: Duration::from_mins(1),
            protocol_type: "consumer".into(),
            group_max_size: chronik_model::defaults::MAX_GROUP_MEMBERS,
            protocols: vec![AssignmentProtocol {
                name: "range".into(),
                metadata: Bytes::from_static(b"\x00\x00\x00\x00\x00\x01\x00\x01t"),
            }],
        };
        self.shard
            .submit(Duration::from_secs(10), |coordinator, request, effects| {
                coordinator.join(
                    "g",
                    JoinRequest { request, ..join },
                    &MetadataImage::default(),
                    effects,
                );
            })
            .await
    }

    async fn sync(&self) -> Result<Option<GroupResponse>, ResponseError> {
        let sync = SyncRequest {
            request: RequestId(0),
            member_id: "m".into(),
            instance: None,
            generation: 1,
            protocol_type: None,
            protocol: None,
            assignment: [("m".to_owned(), Bytes::from_static(b"w"))].into(),
        };
        self.shard
            .submit(Duration::from_secs(10), |coordinator, request, effects| {
                coordinator.sync("g", SyncRequest { request, ..sync }, effects);
            })
            .await
    }

    async fn state(&self) -> Option<&'static str> {
        let state = |coordinator: &mut Coordinator, _: &mut Effects| {
            coordinator
                .group("g")
                .map(super::super::group::ConsumerGroup::state_name)
        };
        self.shard.execute(state).await.unwrap()
    }
}

/// Yields until a condition holds. Fails after a timeout.
pub(crate) async fn until(mut holds: impl AsyncFnMut() -> bool) {
    let waiting = async {
        while !holds().await {
            tokio::task::yield_now().await;
        }
    };
    timeout(Duration::from_secs(10), waiting)
        .await
        .expect("the condition holds in time");
}

#[tokio::test]
async fn a_replaced_coordinator_rejects_an_offset_fetch_with_not_coordinator() {
    let stage = Stage::leading();
    stage.commit(0, 7).await.unwrap();
    assert_eq!(stage.offset(0).await, Ok(Some(7)));
    stage.log.lose_leadership_silently();
    assert_eq!(stage.offset(0).await, Err(ResponseError::NotCoordinator));
    stage.close().await;
}

#[tokio::test]
async fn a_node_that_is_not_the_group_coordinator_rejects_an_offset_commit() {
    let stage = Stage::over(Arc::default());
    let answer = stage.commit(0, 1).await;
    assert_eq!(answer, Err(ResponseError::NotCoordinator));
    stage.close().await;
}

#[tokio::test]
async fn an_offset_commit_is_acked_only_after_it_is_in_the_log() {
    let stage = Stage::leading();
    assert_eq!(stage.offset(0).await, Ok(None));
    stage.log.set_append_mode(Mode::Hold);
    let seen = std::cell::Cell::new(false);
    let commit = async {
        assert_eq!(stage.commit(0, 5).await, Ok(()));
        assert!(seen.get(), "answered before it was in the log");
    };
    let release = async {
        until(async || stage.log.pending_appends() == 1).await;
        assert_eq!(stage.offset(0).await, Ok(None));
        seen.set(true);
        stage.log.set_append_mode(Mode::Take);
    };
    tokio::join!(commit, release);
    assert_eq!(stage.offset(0).await, Ok(Some(5)));
    stage.close().await;
}

#[tokio::test]
async fn queued_offset_commits_are_appended_as_one_batch() {
    let stage = Stage::leading();
    stage.log.set_append_mode(Mode::Hold);
    let commits = futures::future::join_all((0..50).map(|number| stage.commit(number, 7)));
    let release = async {
        until(async || stage.log.pending_appends() == 1).await;
        stage.log.set_append_mode(Mode::Take);
    };
    let (answers, ()) = tokio::join!(commits, release);
    assert!(answers.iter().all(Result::is_ok));
    assert!(stage.log.batch_count() <= 2, "all that waited go together");
    stage.close().await;
}

#[tokio::test]
async fn a_new_coordinator_restores_groups_and_offsets_from_the_log() {
    let first = Stage::leading();
    first.commit(0, 1).await.unwrap();
    first.commit(0, 2).await.unwrap();
    first.join(Duration::from_secs(10)).await.unwrap();
    first.sync().await.unwrap();
    let log = Arc::clone(&first.log);
    first.close().await;
    log.lead(2);
    let second = Stage::over(log);
    assert_eq!(second.offset(0).await, Ok(Some(2)));
    assert_eq!(second.state().await, Some("Stable"));
    second.close().await;
}

fn offset_value(offset: i64) -> OffsetValue {
    OffsetValue {
        offset,
        leader_epoch: -1,
        metadata: String::new(),
        committed_at: 0,
        expires_at: None,
        topic: None,
    }
}

#[tokio::test]
async fn a_follower_preloads_committed_offsets_before_it_becomes_the_group_coordinator() {
    let stage = Stage::over(Arc::default());
    let value = offset_value(5);
    let key = offset_key("g", "t", 0);
    let value = value.encode();
    stage.log.put(Some(&key), Some(&value));
    until(async || stage.log.reads() == 1).await;
    stage.log.forbid_reads();
    stage.log.lead(1);
    assert_eq!(stage.offset(0).await, Ok(Some(5)));
    stage.close().await;
}

#[tokio::test]
async fn a_new_coordinator_drops_a_deleted_offset_even_if_its_tombstone_was_compacted_away() {
    let stage = Stage::over(Arc::default());
    let value = offset_value(5);
    let keys = [0, 1].map(|partition| offset_key("g", "t", partition));
    stage.log.put(Some(&keys[0]), Some(&value.encode()));
    until(async || stage.log.reads() == 1).await;
    stage.log.mute_high_watermark_updates();
    stage.log.put(Some(&keys[0]), None);
    stage.log.put(Some(&keys[1]), Some(&value.encode()));
    stage.log.compact(2);
    stage.log.lead(1);
    assert_eq!(stage.offset(0).await, Ok(None));
    assert_eq!(stage.offset(1).await, Ok(Some(5)));
    stage.close().await;
}

#[tokio::test]
async fn a_pending_offset_commit_fails_when_the_node_stops_being_coordinator() {
    let stage = Stage::leading();
    stage.offset(0).await.unwrap();
    stage.log.set_append_mode(Mode::Hold);
    let loss = async {
        until(async || stage.log.pending_appends() == 1).await;
        stage.log.become_follower();
    };
    let (answer, ()) = tokio::join!(stage.commit(0, 5), loss);
    assert_eq!(answer, Err(ResponseError::NotCoordinator));
    assert_eq!(stage.offset(0).await, Err(ResponseError::NotCoordinator));
    stage.log.set_append_mode(Mode::Take);
    stage.log.lead(3);
    until(async || stage.offset(0).await == Ok(None)).await;
    stage.close().await;
}

#[tokio::test]
async fn the_coordinator_reloads_its_log_when_it_regains_partition_leadership() {
    let stage = Stage::leading();
    stage.commit(0, 1).await.unwrap();
    let elsewhere = Stage::over(Arc::clone(&stage.log));
    elsewhere.commit(0, 2).await.unwrap();
    stage.log.lead(2);
    until(async || stage.offset(0).await == Ok(Some(2))).await;
    stage.close().await;
    elsewhere.close().await;
}

#[tokio::test]
async fn an_offset_commit_that_the_log_rejects_returns_a_retriable_error_and_has_no_effect() {
    let stage = Stage::leading();
    for (code, answer) in [
        (
            ResponseError::NotEnoughReplicas,
            ResponseError::CoordinatorNotAvailable,
        ),
        (
            ResponseError::RequestTimedOut,
            ResponseError::CoordinatorNotAvailable,
        ),
        (
            ResponseError::NotLeaderOrFollower,
            ResponseError::NotCoordinator,
        ),
    ] {
        stage.log.set_append_mode(Mode::Refuse(code));
        assert_eq!(stage.commit(0, 5).await, Err(answer));
        assert_eq!(stage.offset(0).await, Ok(None));
    }
    stage.log.set_append_mode(Mode::Take);
    assert_eq!(stage.commit(0, 6).await, Ok(()));
    assert_eq!(stage.offset(0).await, Ok(Some(6)));
    stage.close().await;
}

#[tokio::test]
async fn the_coordinator_serves_a_stored_offset_after_the_offset_commit_timed_out() {
    let stage = Stage::leading();
    stage
        .log
        .set_append_mode(Mode::TakeAndRefuse(ResponseError::RequestTimedOut));
    assert!(stage.commit(0, 5).await.is_err());
    until(async || stage.offset(0).await == Ok(Some(5))).await;
    stage.close().await;
}

#[tokio::test]
async fn a_timed_out_offset_commit_takes_effect_if_the_log_stored_the_offset() {
    let stage = Stage::leading();
    stage.log.mute_high_watermark_updates();
    stage
        .log
        .set_append_mode(Mode::TakeAndRefuse(ResponseError::RequestTimedOut));
    assert!(stage.commit(0, 5).await.is_err());
    stage.log.set_append_mode(Mode::Take);
    assert_eq!(stage.commit(1, 6).await, Ok(()));
    assert_eq!(stage.offset(0).await, Ok(Some(5)));
    assert_eq!(stage.offset(1).await, Ok(Some(6)));
    stage.close().await;
}

#[tokio::test]
async fn an_offset_commit_fails_with_not_coordinator_if_the_term_changes_before_its_append() {
    let stage = Stage::leading();
    stage.offset(0).await.unwrap();
    stage.log.set_append_mode(Mode::TakeInTerm(9));
    let answer = stage.commit(0, 5).await;
    assert_eq!(answer, Err(ResponseError::NotCoordinator));
    stage.log.set_append_mode(Mode::Take);
    until(async || stage.offset(0).await == Ok(Some(5))).await;
    stage.close().await;
}

#[tokio::test]
async fn the_coordinator_returns_load_in_progress_if_the_offsets_log_is_unreadable() {
    let log = Arc::new(MemoryLog::default());
    log.lead(1);
    let writer = Stage::over(Arc::clone(&log));
    writer.commit(0, 1).await.unwrap();
    writer.close().await;
    log.forbid_reads();
    let stage = Stage::over(log);
    let answer = stage.offset(0).await;
    assert_eq!(answer, Err(ResponseError::CoordinatorLoadInProgress));
    stage.close().await;
}

#[tokio::test]
async fn the_coordinator_skips_unknown_record_types_when_it_loads_its_log() {
    let log = Arc::new(MemoryLog::default());
    log.lead(1);
    log.put(Some(b"\x00\x09later"), Some(b"kind"));
    log.put(Some(b"\x00"), None);
    log.put(None, Some(b"keyless"));
    log.put(Some(b"\x00\x02\x00\x01g"), Some(b"\x00\x63"));
    let stage = Stage::over(log);
    assert_eq!(stage.commit(0, 3).await, Ok(()));
    assert_eq!(stage.offset(0).await, Ok(Some(3)));
    stage.close().await;
}

#[tokio::test]
async fn a_running_coordinator_removes_a_member_whose_session_times_out() {
    let stage = Stage::leading();
    let joined = stage.join(Duration::from_millis(20)).await.unwrap();
    assert!(matches!(joined, Some(GroupResponse::Join(Ok(_)))));
    until(async || stage.state().await == Some("Empty")).await;
    stage.close().await;
}

#[tokio::test]
async fn a_closed_group_coordinator_rejects_requests_with_not_coordinator() {
    let stage = Stage::leading();
    stage.commit(0, 1).await.unwrap();
    let shard = Arc::clone(&stage.shard);
    stage.close().await;
    let left = shard
        .execute(|coordinator, effects| {
            let non_member = LeavingMember {
                member_id: "m".into(),
                instance: None,
            };
            coordinator.leave("g", &[non_member], effects)
        })
        .await;
    assert_eq!(left, Err(ResponseError::NotCoordinator));
}
