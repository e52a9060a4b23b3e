//! openraft's test suite for a log store and its state machine. Each check is a test of the same
//! name.
//!
//! The checks that expect a panic do not apply to this design. They run anyway, so that a test
//! fails when the reason for the exception is gone:
//!
//! - *A purge past the end.* openraft purges there when the state machine is ahead of the log. Here
//!   [`GroupStateMachine`] resets the log whenever it continues from such a state, because the log
//!   needs the next offset, which only the state has. Storage rejects any other purge past the end.
//! - *A snapshot of any state.* Snapshots exist only where a sealed segment ends and retention
//!   wants to purge. `a_snapshot_of_a_sealed_segment_is_installed` covers them.
//! - *A stream past the end.* openraft reads committed entries with it, and only its debug builds
//!   notice a stream that ends early. Here a missing entry is an error, so that none is skipped.

use chronik_model::{GroupId, SyncMode};
use futures::TryStreamExt;
use openraft::storage::RaftStateMachine;
use openraft::testing::log::{StoreBuilder, Suite};
use openraft::{RaftSnapshotBuilder, StorageError, StorageHelper};
use tempfile::TempDir;

use super::super::state_machine::{GroupStateMachine, NextSnapshotPosition};
use super::*;
use crate::metadata::MetadataApplier;
use crate::storage::{LogEntry, LogKind, Payload, Storage, StorageOptions};

type Checks = Suite<TypeConfig, RaftLogStore, GroupStateMachine, Replicas, TempDir>;

/// Makes an empty replica of the metadata group for each check.
struct Replicas;

impl StoreBuilder<TypeConfig, RaftLogStore, GroupStateMachine, TempDir> for Replicas {
    fn build(
        &self,
    ) -> impl Future<Output = Result<(TempDir, RaftLogStore, GroupStateMachine), StorageError<TypeConfig>>>
    {
        ready(Ok(replica(4096, NextSnapshotPosition::default())))
    }
}

fn replica(
    segment_bytes: u64,
    next_snapshot: NextSnapshotPosition,
) -> (TempDir, RaftLogStore, GroupStateMachine) {
    let dir = tempfile::tempdir().unwrap();
    let options = StorageOptions {
        sync: SyncMode::Always,
        wal_bytes: 64 << 10,
        segment_bytes,
        voter_check: None,
    };
    let (storage, _) = Storage::open(dir.path(), options).unwrap();
    let log = storage
        .open_log(GroupId::METADATA, LogKind::Opaque)
        .unwrap();
    let applier = Box::new(MetadataApplier::default());
    let machine = GroupStateMachine::open(log.clone(), applier, next_snapshot);
    (dir, RaftLogStore::new(log), machine.unwrap())
}

macro_rules! checks {
    ($($(#[$attribute:meta])* $check:ident,)+) => {$(
        #[tokio::test]
        $(#[$attribute])*
        async fn $check() {
            let (_dir, store, machine) = Replicas.build().await.unwrap();
            Checks::$check(store, machine).await.unwrap();
        }
    )+};
}

checks! {
    last_membership_in_log_initial,
    last_membership_in_log,
    last_membership_in_log_multi_step,
    get_membership_initial,
    get_membership_from_log_and_empty_sm,
    get_membership_from_empty_log_and_sm,
    get_membership_from_log_le_sm_last_applied,
    get_membership_from_log_gt_sm_last_applied_1,
    get_membership_from_log_gt_sm_last_applied_2,
    get_initial_state_without_init,
    #[should_panic(expected = "cannot purge past the end")]
    get_initial_state_membership_from_empty_log_and_sm,
    #[should_panic(expected = "cannot purge past the end")]
    get_initial_state_membership_from_sm_inlog_is_smaller,
    #[should_panic(expected = "cannot purge past the end")]
    get_initial_state_membership_from_log_insm_is_smaller,
    get_initial_state_with_state,
    get_initial_state_last_log_gt_sm,
    #[should_panic(expected = "cannot purge past the end")]
    get_initial_state_last_log_lt_sm,
    get_initial_state_inverted_log_order,
    get_initial_state_conflict_at_same_index,
    #[should_panic(expected = "a snapshot that retention did not request")]
    get_initial_state_log_ids,
    #[should_panic(expected = "a snapshot that retention did not request")]
    get_initial_state_re_apply_committed,
    save_vote,
    get_log_entries,
    limited_get_log_entries,
    leader_bounded_stream,
    #[should_panic(expected = "no entry at index 11")]
    entries_stream,
    try_get_log_entry,
    log_reader_reads_new_entries,
    initial_logs,
    #[should_panic(expected = "cannot purge past the end")]
    get_log_state,
    get_log_id,
    last_id_in_log,
    last_applied_state,
    purge_logs_upto_0,
    purge_logs_upto_5,
    #[should_panic(expected = "cannot purge past the end")]
    purge_logs_upto_20,
    delete_logs_after_11,
    delete_logs_after_5,
    delete_logs_after_0,
    delete_logs_after_none,
    append_to_log,
    #[should_panic(expected = "a snapshot that retention did not request")]
    snapshot_meta,
    snapshot_meta_optional,
    apply_single,
    apply_multiple,
}

#[tokio::test]
#[should_panic(expected = "a snapshot that retention did not request")]
async fn the_store_passes_the_openraft_snapshot_transfer_test() {
    Checks::transfer_snapshot(&Replicas).await.unwrap();
}

fn at(term: u64, index: u64) -> LogPosition {
    LogPosition { term, index }
}

/// A membership from two terms earlier, and leader no-ops.
fn entries() -> Vec<Entry> {
    let voters = types::Voters::new_with_defaults(vec![[1, 2, 3].into()], []);
    let payloads = [
        (at(1, 0), Payload::Membership(types::encode_voters(&voters))),
        (at(3, 1), Payload::Blank),
        (at(3, 2), Payload::Blank),
        (at(3, 3), Payload::Blank),
    ];
    let entry = |(at, payload)| types::raft_entry(LogEntry { at, payload }).unwrap();
    payloads.map(entry).into()
}

#[tokio::test]
async fn a_snapshot_of_a_sealed_segment_is_installed() {
    let sealed = types::log_id(at(3, 1));
    let next_snapshot = NextSnapshotPosition::default();
    *next_snapshot.lock().unwrap() = Some(at(3, 1));
    // Each entry fills a segment.
    let (_dir, mut store, mut machine) = replica(0, next_snapshot);
    store.append(entries(), IOFlushed::noop()).await.unwrap();
    let committed = entries().into_iter().map(|entry| Ok((entry, None)));
    machine.apply(stream::iter(committed)).await.unwrap();

    let mut builder = machine.get_snapshot_builder().await;
    let snapshot = builder.build_snapshot().await.unwrap();
    assert_eq!(snapshot.meta.last_log_id, Some(sealed));
    let before_the_purge = machine.get_current_snapshot().await.unwrap();
    assert_eq!(before_the_purge.unwrap().meta, snapshot.meta);
    store.purge(sealed).await.unwrap();
    let mut helper = StorageHelper::new(&mut store, &mut machine).with_id(1);
    let initial = helper.get_initial_state().await.unwrap();
    assert_eq!(initial.snapshot_meta, snapshot.meta);

    let (_dir, mut store, mut machine) = Replicas.build().await.unwrap();
    let meta = snapshot.meta;
    let installed = machine.install_snapshot(&meta, snapshot.snapshot).await;
    installed.unwrap();
    let current = machine.get_current_snapshot().await.unwrap().unwrap();
    assert_eq!(current.meta, meta);
    let applied = machine.applied_state().await.unwrap();
    assert_eq!(applied, (meta.last_log_id, meta.last_membership));
    // openraft purges up to a snapshot that it has installed.
    store.purge(sealed).await.unwrap();
    let state = store.get_log_state().await.unwrap();
    assert_eq!(state.last_purged_log_id, Some(sealed));
    assert_eq!(state.last_log_id, Some(sealed));
}

#[tokio::test]
async fn reading_a_range_of_raft_entries_fails_if_some_are_purged_or_not_yet_appended() {
    let (_dir, mut store, _machine) = Replicas.build().await.unwrap();
    store.append(entries(), IOFlushed::noop()).await.unwrap();
    let read: Vec<Entry> = store
        .entries_stream(0..4)
        .await
        .try_collect()
        .await
        .unwrap();
    assert_eq!(read, entries());

    store.purge(types::log_id(at(3, 1))).await.unwrap();
    let read: Vec<Entry> = store
        .entries_stream(2..4)
        .await
        .try_collect()
        .await
        .unwrap();
    assert_eq!(read, entries()[2..]);
    for missing in [0..4, 2..5] {
        let read: io::Result<Vec<Entry>> = store.entries_stream(missing).await.try_collect().await;
        assert!(read.is_err());
    }
}
