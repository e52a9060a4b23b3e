//! A full disk delays writes, but loses nothing and does not stop the storage.

use nix::libc::{EDQUOT, ENOSPC};

use super::model::{Pair, Step};
use super::*;
use crate::storage::disk::{DiskOperation, FaultPlan, simulate_power_loss};

/// Makes each kind of change, and fills several files of the write-ahead log.
fn write_and_close(storage: &Storage, pair: &mut Pair) -> io::Result<()> {
    storage
        .open_log(group_id(0), LogKind::Records)
        .map_err(io::Error::other)?;
    pair.reopen(storage).unwrap();
    let other = storage
        .open_log(group_id(1), LogKind::Opaque)
        .map_err(io::Error::other)?;
    let steps = [
        Step::Vote,
        Step::Truncate { keep: 20 },
        Step::State,
        Step::Purge { drop: 30 },
        Step::Reset { ahead: 1 },
    ];
    for (index, step) in (0..).zip(steps) {
        pair.step(&Step::Append {
            entries: 19,
            term_up: 1,
        })?;
        pair.step(&step)?;
        let payload = Payload::Data(vec![7; 40_000 + 10_000 * index as usize].into());
        try_append(
            &other,
            LogEntry {
                at: at(1, index),
                payload,
            },
        )?;
    }
    storage
        .remove_group(group_id(1))
        .map_err(io::Error::other)?;
    storage.close().map_err(io::Error::other)
}

fn try_append(log: &GroupLog, entry: LogEntry) -> io::Result<()> {
    let (done, result) = done();
    log.append(vec![entry], done)?;
    result.recv().unwrap()
}

/// Runs [`write_and_close`] with one failing operation, and checks the log after a power loss. Returns the level at which
/// the run has left the disk. `None` if it had fewer operations: their number depends on how the threads batch their work.
fn run_with_failure(
    operation: DiskOperation,
    number: u64,
    errno: i32,
) -> Option<io::Result<SpaceLevel>> {
    let dir = ram_dir();
    open(dir.path()).close().unwrap();
    fs::write(dir.path().join("ledger"), b"").unwrap();
    let plan = FaultPlan {
        fail: Some((operation, number, errno)),
        ..FaultPlan::default()
    };
    // With real syncs, an append to the write-ahead log may be a direct write, which is also its sync.
    let sync = match operation {
        DiskOperation::Write => SyncMode::Simulated,
        _ => SyncMode::Always,
    };
    let options = StorageOptions { sync, ..OPTIONS };
    let (storage, _) = Storage::open_with(dir.path(), options, Faults::from_plan(plan)).unwrap();
    let mut pair = Pair::new(0);
    let written = write_and_close(&storage, &mut pair).map(|()| storage.space_level());
    let was_hit = storage.shared().disk.faults.has_failed();
    assert!(was_hit || written.is_ok(), "{written:?}");
    drop((pair.log.take(), storage));
    simulate_power_loss(dir.path(), number).unwrap();
    assert_eq!(
        pair.reopen(&open(dir.path())),
        Ok(()),
        "{operation:?} {number}"
    );
    was_hit.then_some(written)
}

#[test]
fn each_write_is_repeated_after_a_lack_of_space() {
    for (operation, errno) in [
        (DiskOperation::Write, ENOSPC),
        (DiskOperation::Name, EDQUOT),
    ] {
        let was_hit = |number: &u64| match run_with_failure(operation, *number, errno) {
            None => false,
            Some(Ok(SpaceLevel::Reserve)) => true,
            Some(other) => panic!("{operation:?} {number}: {other:?}"),
        };
        let hits = (1..1000).take_while(was_hit).count();
        assert!(hits > 40, "{operation:?}: {hits}");
    }
}

#[test]
fn a_sync_is_never_repeated_after_a_lack_of_space() {
    for number in 1..1000 {
        let Some(written) = run_with_failure(DiskOperation::Sync, number, ENOSPC) else {
            // Each of the 15 steps waits for a sync.
            assert!(number > 15, "the run lacks sync {number}");
            break;
        };
        assert!(written.is_err(), "sync {number}");
    }
}

fn use_up_quota(dir: &Path, storage: &Storage) {
    fs::write(dir.join("quota"), "1").unwrap();
    storage.measure_space().unwrap();
}

/// A storage without a reserve file, whose flusher cannot write the 12 entries of log 0.
fn without_any_space(dir: &Path) -> Storage {
    let storage = open(dir);
    let log = records(&storage, 0);
    settle(&log);
    fs::remove_file(dir.join("reserve")).unwrap();
    use_up_quota(dir, &storage);
    grow(&log, 10);
    storage
}

#[test]
fn a_storage_without_any_space_stores_votes_and_stops_without_a_loss() {
    let dir = ram_dir();
    let storage = without_any_space(dir.path());
    let log = records(&storage, 0);
    let vote = SavedVote {
        term: 2,
        voted_for: 3,
        committed: false,
    };
    let (done, saved) = done();
    log.save_vote(vote, done).unwrap();
    saved.recv().unwrap().unwrap();
    assert_eq!(all(&log).len(), 12);
    let error = storage.close().unwrap_err().to_string();
    assert!(error.contains("No space left"), "{error}");

    fs::remove_file(dir.path().join("quota")).unwrap();
    let log = records(&open(dir.path()), 0);
    assert_eq!((all(&log).len(), log.state().vote), (12, Some(vote)));
}

#[test]
fn a_waiting_write_continues_when_space_returns() {
    let dir = ram_dir();
    let storage = without_any_space(dir.path());
    let log = records(&storage, 0);
    let (done, appended) = done();
    // More than the allocated part of the write-ahead log.
    log.append((12..1000).map(|index| data(1, index, 2)).collect(), done)
        .unwrap();
    let early = appended.recv_timeout(std::time::Duration::from_millis(200));
    assert!(early.is_err(), "{early:?}");

    fs::remove_file(dir.path().join("quota")).unwrap();
    storage.measure_space().unwrap();
    appended.recv().unwrap().unwrap();
    storage.close().unwrap();
    assert_eq!(all(&records(&open(dir.path()), 0)).len(), 1000);
}

/// Does what a replica does for DeleteRecords, or for that entry after a restart. The log has 12 entries and 20 records.
fn delete_all_and_close(storage: &Storage) -> io::Result<()> {
    let log = records(storage, 0);
    let last = at(1, 12);
    if log.state().last < Some(last) {
        assert_eq!(all(&log).len(), 12);
        try_append(&log, new_log_start(1, 12, 20))?;
    }
    if log.state().purged.is_none() {
        log.raise_log_start(20);
        log.save_snapshot(last, b"state")?;
        assert_eq!(log.retention_point(limits(0, -1, -1), 12), Some(last));
        log.purge(last)?;
    }
    storage.close().map_err(io::Error::other)
}

#[test]
fn the_open_segment_is_deleted_on_a_full_disk_whenever_the_power_fails() {
    for die_at in 1..200 {
        let dir = ram_dir();
        let storage = open(dir.path());
        grow(&records(&storage, 0), 10);
        storage.close().unwrap();
        fs::write(dir.path().join("ledger"), b"").unwrap();
        let plan = FaultPlan {
            die_at: Some(die_at),
            ..FaultPlan::default()
        };
        let storage = open_faulty(dir.path(), Faults::from_plan(plan)).unwrap();
        use_up_quota(dir.path(), &storage);
        let deleted = delete_all_and_close(&storage);
        drop(storage);
        simulate_power_loss(dir.path(), die_at).unwrap();

        delete_all_and_close(&open(dir.path())).unwrap();
        let log = records(&open(dir.path()), 0);
        let names = log.shared().disk.list(&log.inner.directory).unwrap();
        assert!(
            names.iter().all(|name| name.contains(".state")),
            "{die_at}: {names:?}"
        );
        append(&log, vec![data(1, 13, 2)]);
        assert_eq!((log.log_start(), log.log_end()), (20, 22), "{die_at}");
        if deleted.is_ok() {
            return;
        }
    }
    panic!("no deletion was complete");
}
