//! Removal of entries by retention, received snapshots and group removal, the snapshots that
//! replace them, and records that clients have deleted.

use std::fs;
use std::sync::{Arc, Barrier};
use std::time::Duration;

use chronik_model::defaults::LOW_DISK_SPACE;
use tokio::time::Instant;

use super::*;

#[test]
fn retention_deletes_only_whole_segments_that_a_snapshot_covers() {
    let dir = tempfile::tempdir().unwrap();
    let storage = open(dir.path());
    let log = records(&storage, 0);
    append(&log, vec![member(1, 0), blank(1, 1)]);
    for index in 2..102 {
        append(&log, vec![data(1, index, 2)]);
    }
    let sealed: Vec<LogPosition> = (0..102)
        .filter(|index| log.ends_sealed_segment(*index))
        .map(|index| at(1, index))
        .collect();
    assert_eq!(
        sealed[0],
        at(1, 27),
        "26 batches of 161 bytes are the first past 4096"
    );
    assert!(log.ends_sealed_segment(27) && !log.ends_sealed_segment(26));
    let point = |limits, committed| log.retention_point(limits, committed);
    assert_eq!(point(limits(5000, 10, -1), 101), None, "no state yet");
    log.save_snapshot(sealed[0], b"state one").unwrap();
    log.save_snapshot(sealed[1], b"state two").unwrap();
    assert_eq!(point(limits(5000, 10, -1), 101), Some(sealed[1]));
    assert_eq!(point(limits(5000, 10, -1), 30), Some(sealed[0]));
    assert_eq!(point(limits(1028, 0, -1), 101), Some(sealed[0]));
    assert_eq!(
        point(limits(0, -1, 100 * 161 - 26 * 161), 101),
        Some(sealed[0])
    );
    assert_eq!(point(limits(0, -1, -1), 101), None);
    log.purge(sealed[0]).unwrap();
    assert_eq!((log.log_start(), log.state().purged), (52, Some(sealed[0])));
    assert_eq!(log.read(0..u64::MAX, 1).unwrap()[0].at, at(1, 28));
    let state = |at| log.snapshot_from(at).unwrap().unwrap();
    assert_eq!(
        state(sealed[0]),
        (sealed[0], Bytes::from_static(b"state one"))
    );
    log.purge(sealed[1]).unwrap();
    assert_eq!(
        state(sealed[0]).0,
        sealed[1],
        "a later state is used as well"
    );
    storage.close().unwrap();
    drop((log, storage));
    let files = fs::read_dir(dir.path().join(group::directory(group_id(0))))
        .unwrap()
        .count();
    assert_eq!(
        files,
        2 * 2 + 2,
        "two segments and both copies of one state are left"
    );
    let storage = open(dir.path());
    let log = records(&storage, 0);
    assert_eq!(log.log_start(), 104);
    let newest = log.newest_snapshot().unwrap().unwrap();
    assert_eq!(newest, (sealed[1], Bytes::from_static(b"state two")));
    assert!(log.read_batches(103, 200, 1).is_err());
    assert_eq!(log.read_batches(104, 200, 1).unwrap().len(), 161);
}

#[test]
fn a_log_reset_to_a_snapshot_appends_new_records_at_the_end_offset_of_the_snapshot() {
    let dir = tempfile::tempdir().unwrap();
    let storage = open(dir.path());
    let log = records(&storage, 0);
    grow(&log, 50);
    log.save_snapshot(at(5, 900), b"snapshot").unwrap();
    let (reset, result) = done();
    log.reset(at(5, 900), 1234, reset).unwrap();
    result.recv().unwrap().unwrap();
    append(&log, vec![data(6, 901, 2)]);
    let check = |log: &GroupLog| {
        assert_eq!(log.state().purged, Some(at(5, 900)));
        assert_eq!((log.log_start(), log.log_end()), (1234, 1236));
        assert_eq!(all(log).len(), 1);
        assert_eq!(log.read_batches(1234, 1236, 1).unwrap().len(), 161);
        assert_eq!(log.newest_snapshot().unwrap().unwrap().0, at(5, 900));
    };
    check(&log);
    drop((log, storage));
    check(&records(&open(dir.path()), 0));
}

#[test]
fn a_raft_group_starts_with_an_empty_log_when_recreated() {
    let dir = tempfile::tempdir().unwrap();
    let storage = open(dir.path());
    let first = records(&storage, 0);
    let second = records(&storage, 1);
    grow(&first, 10);
    grow(&second, 10);
    storage.remove_group(group_id(0)).unwrap();
    let (refused, _) = done();
    assert!(first.append(vec![blank(1, 12)], refused).is_err());
    settle(&second);
    let again = records(&storage, 0);
    append(&again, vec![data(9, 0, 1)]);
    drop((first, second, again, storage));
    for _ in 0..2 {
        let storage = open(dir.path());
        assert_eq!(all(&records(&storage, 0)).len(), 1);
        assert_eq!(all(&records(&storage, 1)).len(), 12);
        storage.close().unwrap();
    }
}

#[test]
fn recovery_ignores_a_snapshot_beyond_the_log_end() {
    let dir = tempfile::tempdir().unwrap();
    let storage = open(dir.path());
    let log = records(&storage, 0);
    grow(&log, 30);
    log.save_snapshot(at(1, 10), b"reached").unwrap();
    log.save_snapshot(at(1, 35), b"applied before its entry was flushed")
        .unwrap();
    drop((log, storage));
    let storage = open(dir.path());
    let log = records(&storage, 0);
    assert_eq!(log.newest_snapshot().unwrap().unwrap().0, at(1, 10));
}

#[test]
fn closing_the_storage_does_not_recreate_a_removed_log() {
    let dir = ram_dir();
    let storage = open(dir.path());
    let log = records(&storage, 0);
    grow(&log, 10);
    log.save_committed(Some(at(1, 9))).unwrap();
    storage.remove_group(group_id(0)).unwrap();
    storage.close().unwrap();
    assert!(!dir.path().join(&log.inner.directory).exists());
    assert_eq!(fs::read_dir(dir.path().join("trash")).unwrap().count(), 0);
    drop((log, storage));
    let storage = open(dir.path());
    assert_eq!(storage.shared().groups().len(), 0);
}

#[test]
fn a_log_that_is_removed_and_created_again_in_one_batch_survives_a_kill() {
    let dir = ram_dir();
    let storage = open(dir.path());
    grow(&records(&storage, 0), 3);

    // The writer waits in this callback, so its next batch has both the removal and the creation.
    let barrier = Arc::new(Barrier::new(2));
    let writer = Arc::clone(&barrier);
    let wait_twice = Box::new(move |_| {
        writer.wait();
        writer.wait();
    });
    records(&storage, 1)
        .append(vec![member(1, 0)], wait_twice)
        .unwrap();
    barrier.wait();
    storage.remove_group(group_id(0)).unwrap();
    let log = records(&storage, 0);
    barrier.wait();
    grow(&log, 5);

    let after_kill = ram_dir();
    copy(dir.path(), after_kill.path());
    assert_eq!(all(&records(&open(after_kill.path()), 0)), all(&log));
}

#[test]
fn a_start_on_a_full_disk_uses_the_space_of_removed_logs() {
    let dir = ram_dir();
    let name = format!("trash/removed-log-{}", uuid::Uuid::new_v4());
    let removed = dir.path().join(name);
    fs::create_dir_all(&removed).unwrap();
    let quota = 2 * LOW_DISK_SPACE;
    let segment = fs::File::create(removed.join("segment")).unwrap();
    segment.set_len(quota).unwrap();
    fs::write(dir.path().join("quota"), quota.to_string()).unwrap();
    assert_eq!(open(dir.path()).space_level(), SpaceLevel::Enough);
}

#[test]
fn a_running_storage_deletes_the_files_of_a_removed_log() {
    let dir = ram_dir();
    let storage = open(dir.path());
    grow(&records(&storage, 0), 10);
    storage.remove_group(group_id(0)).unwrap();
    // More than one write-ahead log file causes a checkpoint.
    grow(&records(&storage, 1), 1000);
    let entry_count = |name| fs::read_dir(dir.path().join(name)).map_or(0, Iterator::count);
    let deadline = Instant::now() + Duration::from_secs(30);
    while storage.stats().checkpoints == 0 || entry_count("groups") + entry_count("trash") > 1 {
        assert!(Instant::now() < deadline, "the removed log is still there");
        std::thread::park_timeout(Duration::from_millis(5));
    }
    assert!(dir.path().join("trash").is_dir());
}

#[test]
fn reading_a_corrupt_snapshot_falls_back_to_the_backup_copy() {
    let dir = tempfile::tempdir().unwrap();
    let storage = open(dir.path());
    let log = records(&storage, 0);
    grow(&log, 10);
    assert_eq!(log.newest_snapshot().unwrap(), None);
    log.save_snapshot(at(1, 5), b"older").unwrap();
    log.save_snapshot(at(1, 9), b"newer").unwrap();
    let path = dir.path().join(&log.inner.directory);
    let name = "00000000000000000009-0000000000000001.state";
    let copy = format!("{name}.copy");
    let damage = |name: &str| {
        let mut bytes = fs::read(path.join(name)).unwrap();
        bytes[30] ^= 1;
        fs::write(path.join(name), bytes).unwrap();
    };
    for name in [name, &copy] {
        damage(name);
        let newest = log.newest_snapshot().unwrap().unwrap();
        assert_eq!(newest, (at(1, 9), Bytes::from_static(b"newer")), "{name}");
    }
    damage(name);
    damage(&copy);
    let error = log.newest_snapshot().unwrap_err().to_string();
    assert!(error.contains(name) && error.contains(".bad"), "{error}");
    assert_eq!(log.newest_snapshot().unwrap().unwrap().0, at(1, 5));
    assert_eq!(log.snapshot_from(at(1, 9)).unwrap(), None);
    assert!(path.join(format!("{name}.bad-1")).exists());
}

#[test]
fn recovery_discards_the_raft_entries_that_follow_a_lost_snapshot() {
    let dir = tempfile::tempdir().unwrap();
    let storage = open(dir.path());
    let log = records(&storage, 0);
    log.save_snapshot(at(5, 900), b"snapshot").unwrap();
    let (reset, result) = done();
    log.reset(at(5, 900), 1234, reset).unwrap();
    result.recv().unwrap().unwrap();
    append(&log, vec![data(6, 901, 2)]);
    let path = dir.path().join(&log.inner.directory);
    storage.close().unwrap();
    drop((log, storage));
    // An earlier read has found the snapshot damaged and renamed it.
    let name = path.join("00000000000000000900-0000000000000005.state");
    fs::remove_file(name.with_extension("state.copy")).unwrap();
    fs::rename(&name, name.with_extension("state.bad-1")).unwrap();
    let (storage, damage) = Storage::open(dir.path(), OPTIONS).unwrap();
    assert_eq!(damage.len(), 1);
    assert!(damage[0].what.contains("snapshot"), "{}", damage[0].what);
    let log = records(&storage, 0);
    assert_eq!((log.state().purged, log.log_end()), (None, 0));
    assert!(log.state().lost.is_some());
}

#[test]
fn consumer_reads_skip_the_raft_entries_that_move_the_log_start_offset() {
    let dir = tempfile::tempdir().unwrap();
    let storage = open(dir.path());
    let log = records(&storage, 0);
    grow(&log, 10);
    append(&log, vec![new_log_start(1, 12, 5), data(1, 13, 2)]);
    append(&log, vec![new_log_start(1, 14, 6)]);
    let in_memory = log.read_batches(0, 22, usize::MAX).unwrap();
    assert_eq!(in_memory.len(), 11 * 161);
    storage.close().unwrap();
    drop((log, storage));
    let log = records(&open(dir.path()), 0);
    assert_eq!(log.read_batches(0, 22, usize::MAX).unwrap(), in_memory);
    assert_eq!(log.read_batches(20, 22, 1).unwrap().len(), 161);
    assert_eq!((log.log_start(), log.log_end()), (0, 22));
    let entries = log.read(12..15, usize::MAX).unwrap();
    assert_eq!(entries[0], new_log_start(1, 12, 5));
    assert_eq!(entries[2], new_log_start(1, 14, 6));
}

#[test]
fn a_segment_can_be_deleted_once_all_its_records_are_below_the_log_start_offset() {
    let dir = tempfile::tempdir().unwrap();
    let storage = open(dir.path());
    let log = records(&storage, 0);
    grow(&log, 0);
    for index in 2..102 {
        append(&log, vec![data(1, index, 2)]);
    }
    // The first segment has the offsets below 52.
    let sealed = at(1, 27);
    log.save_snapshot(sealed, b"state").unwrap();
    let point = || log.retention_point(limits(0, -1, -1), 101);
    assert_eq!(point(), None);
    log.raise_log_start(51);
    assert_eq!((log.log_start(), point()), (51, None));
    log.raise_log_start(60);
    log.raise_log_start(52);
    assert_eq!((log.log_start(), point()), (60, Some(sealed)));
    log.purge(sealed).unwrap();
    assert_eq!((log.log_start(), point()), (60, None));
    assert_eq!((log.epoch_at(59), log.epoch_at(60)), (-1, 1));
}

#[test]
fn retention_uses_the_broker_clock_for_a_segment_without_record_timestamps() {
    let dir = tempfile::tempdir().unwrap();
    let storage = open(dir.path());
    let log = records(&storage, 0);
    for index in 0..30 {
        let mut untimed = chronik_protocol::records::BatchBuilder::new();
        untimed.push(-1, None, Some(&[0; 91]), &[]);
        let payload = Payload::Data(untimed.build());
        append(
            &log,
            vec![LogEntry {
                at: at(1, index),
                payload,
            }],
        );
    }
    log.save_snapshot(at(1, 25), b"state").unwrap();
    let point = |now| log.retention_point(limits(now, 10_000, -1), 29);
    let now = crate::now_ms();
    log.assign_missing_timestamps(now);
    assert_eq!((point(now), point(now + 60_000)), (None, Some(at(1, 25))));
}
