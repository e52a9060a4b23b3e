//! Appends, reads and reopening, without faults.

use std::{fs, thread};

use super::*;
use crate::storage::wal;

fn header(batch: &[u8]) -> chronik_protocol::records::BatchHeader {
    chronik_protocol::records::BatchHeader::parse(batch).unwrap()
}

#[test]
fn entries_are_read_back_with_their_assigned_offsets_and_epochs() {
    let dir = tempfile::tempdir().unwrap();
    let storage = open(dir.path());
    let log = records(&storage, 0);
    grow(&log, 100);
    let before = all(&log);
    assert_eq!(before.len(), 102);
    assert_eq!(log.state().last, Some(at(1, 101)));
    let Payload::Data(last) = &before[101].payload else {
        panic!("an entry of data");
    };
    let stamped = header(last);
    assert_eq!((stamped.base_offset, stamped.leader_epoch), (198, 1));
    for reopen in ["close", "drop"] {
        let dir2 = tempfile::tempdir().unwrap();
        copy(dir.path(), dir2.path());
        let again = open(dir2.path());
        assert_eq!(all(&records(&again, 0)), before, "{reopen}");
        assert_eq!(records(&again, 0).state(), log.state());
        assert_eq!(records(&again, 0).log_end(), 200);
        if reopen == "close" {
            storage.close().unwrap();
        }
    }
    assert_eq!(all(&log), before, "reads still work after the close");
    assert!(log.append(vec![blank(1, 102)], done().0).is_err());
}

#[test]
fn acked_log_entries_survive_an_unclean_shutdown() {
    let dir = tempfile::tempdir().unwrap();
    let mut expected = Vec::new();
    for life in 0..5_u64 {
        let storage = open(dir.path());
        let log = records(&storage, 0);
        assert_eq!(all(&log), expected, "life {life}");
        if life == 0 {
            grow(&log, 20);
        }
        let next = log.state().last.unwrap().index + 1;
        append(&log, vec![data(life + 1, next, 3)]);
        let (voted, result) = done();
        let vote = SavedVote {
            term: life,
            voted_for: 2,
            committed: true,
        };
        log.save_vote(vote, voted).unwrap();
        result.recv().unwrap().unwrap();
        assert_eq!(log.state().vote, Some(vote));
        expected = all(&log);
    }
}

#[test]
fn a_cleanly_closed_storage_needs_no_wal_replay() {
    let dir = tempfile::tempdir().unwrap();
    let storage = open(dir.path());
    let log = records(&storage, 0);
    grow(&log, 50);
    log.save_committed(Some(at(1, 40))).unwrap();
    let state = log.state();
    let entries = all(&log);
    storage.close().unwrap();
    drop((storage, log));
    let wal = dir.path().join("wal/wal-0000000000000001.log");
    let mut bytes = fs::read(&wal).unwrap();
    for byte in &mut bytes {
        *byte = !*byte;
    }
    fs::write(&wal, bytes).unwrap();
    let again = open(dir.path());
    let log = records(&again, 0);
    assert_eq!((log.state(), all(&log)), (state, entries));
}

#[test]
fn reads_respect_max_bytes_but_return_at_least_one_entry() {
    let dir = tempfile::tempdir().unwrap();
    let storage = open(dir.path());
    let log = records(&storage, 0);
    grow(&log, 100);
    for from_disk in [false, true] {
        if from_disk {
            evict(&log);
        }
        assert_eq!(log.read(2..50, 1).unwrap().len(), 1);
        assert_eq!(log.read(2..50, 161 * 3).unwrap().len(), 3);
        assert_eq!(log.read(2..50, usize::MAX).unwrap().len(), 48);
        assert_eq!(log.read(0..3, 0).unwrap(), [member(1, 0)]);
        assert_eq!(log.read(500..600, 10).unwrap(), []);
    }
}

/// Makes later reads use the files: reopening a storage empties the tail.
fn evict(log: &GroupLog) {
    settle(log);
    // The flusher has written everything once the last entry's row exists.
    let last = log.state().last.unwrap().index;
    let view = log.inner.lock().view.clone();
    let segment = *view.segment_of(last).unwrap();
    let file_cache = &log.storage.shared().file_cache;
    let deadline = tokio::time::Instant::now() + std::time::Duration::from_secs(20);
    while file_cache
        .read_rows(log.inner.id, &log.inner.directory, &segment, last, 1)
        .is_err()
    {
        assert!(
            tokio::time::Instant::now() < deadline,
            "the flusher is stuck"
        );
        thread::yield_now();
    }
    log.inner.lock().tail.evict(u64::MAX);
}

#[test]
fn a_log_read_returns_whole_batches_even_if_it_starts_in_the_middle_of_one() {
    let dir = tempfile::tempdir().unwrap();
    let storage = open(dir.path());
    let log = records(&storage, 0);
    grow(&log, 100);
    append(&log, vec![blank(2, 102), data(2, 103, 2)]);
    for from_disk in [false, true] {
        if from_disk {
            evict(&log);
        }
        for from in 0..202 {
            let bytes = log.read_batches(from, 202, 161 * 5).unwrap();
            assert_eq!(header(&bytes).base_offset, from / 2 * 2);
            let batches = (202 - from / 2 * 2) / 2;
            assert_eq!(bytes.len() as i64, batches.min(5) * 161, "from {from}");
        }
        assert_eq!(
            log.read_batches(0, 202, usize::MAX).unwrap().len(),
            101 * 161
        );
        assert_eq!(log.read_batches(7, 8, 1).unwrap().len(), 161);
        assert_eq!(log.read_batches(0, 10, usize::MAX).unwrap().len(), 5 * 161);
        assert!(log.read_batches(202, 202, 1).is_err());
        assert!(log.read_batches(-1, 202, 1).is_err());
    }
    assert_eq!(
        (log.epoch_at(199), log.epoch_at(200), log.epoch_at(202)),
        (1, 2, -1)
    );
    assert_eq!((log.epoch_end(1), log.epoch_end(2)), ((1, 200), (2, 202)));
}

#[test]
fn each_batch_of_a_multi_batch_log_entry_can_be_read_separately() {
    let dir = tempfile::tempdir().unwrap();
    let storage = open(dir.path());
    let log = records(&storage, 0);
    let three = [batch(3, 5, 10), batch(1, 90, 10), batch(2, 7, 10)].concat();
    let payload = Payload::Data(Bytes::from(three));
    append(
        &log,
        vec![LogEntry {
            at: at(1, 0),
            payload,
        }],
    );
    let middle = log.read_batches(3, 4, 1000).unwrap();
    assert_eq!((header(&middle).base_offset, middle.len()), (3, 71));
    assert_eq!(log.read_batches(0, 6, 150).unwrap().len(), 142);
    assert_eq!(log.batch_with_timestamp(6, 0..6).unwrap(), Some(3));
    assert_eq!(log.batch_with_max_timestamp(0..6).unwrap(), Some(3));
    assert_eq!(log.batch_with_timestamp(91, 0..6).unwrap(), None);
    let after_the_newest = 4..6;
    let late = log.batch_with_timestamp(6, after_the_newest.clone());
    assert_eq!(late.unwrap(), Some(4));
    let late = log.batch_with_timestamp(8, after_the_newest.clone());
    assert_eq!(late.unwrap(), None);
    let newest = log.batch_with_max_timestamp(after_the_newest);
    assert_eq!(newest.unwrap(), Some(4));
}

#[test]
fn a_lookup_by_timestamp_finds_batches_across_segments() {
    let dir = tempfile::tempdir().unwrap();
    let storage = open(dir.path());
    let log = records(&storage, 0);
    assert_eq!(log.batch_with_max_timestamp(0..0).unwrap(), None);
    grow(&log, 100);
    evict(&log);
    assert_eq!(log.batch_with_timestamp(0, 0..200).unwrap(), Some(0));
    assert_eq!(log.batch_with_timestamp(1050, 0..200).unwrap(), Some(96));
    assert_eq!(log.batch_with_timestamp(1050, 0..96).unwrap(), None);
    assert_eq!(log.batch_with_max_timestamp(0..200).unwrap(), Some(198));
    assert_eq!(log.batch_with_max_timestamp(0..100).unwrap(), Some(98));
}

#[test]
fn appends_continue_from_the_last_kept_entry_after_the_log_tail_is_truncated() {
    let dir = tempfile::tempdir().unwrap();
    let storage = open(dir.path());
    let log = records(&storage, 0);
    grow(&log, 100);
    let before = all(&log);
    log.save_committed(Some(at(1, 50))).unwrap();
    assert!(log.truncate_after(Some(at(1, 49))).is_err(), "committed");
    assert!(log.truncate_after(Some(at(7, 60))).is_err(), "another term");
    evict(&log);
    log.truncate_after(Some(at(1, 60))).unwrap();
    assert_eq!((log.state().last, log.log_end()), (Some(at(1, 60)), 118));
    append(&log, vec![data(3, 61, 1), data(3, 62, 1)]);
    assert_eq!(log.epoch_end(1), (1, 118));
    let after = all(&log);
    assert_eq!(after[..61], before[..61]);
    assert_eq!(after.len(), 63);
    drop((log, storage));
    let storage = open(dir.path());
    assert_eq!(all(&records(&storage, 0)), after);
    storage.close().unwrap();
    drop(storage);
    assert_eq!(all(&records(&open(dir.path()), 0)), after);
}

#[test]
fn append_rejects_a_replicated_batch_whose_base_offset_is_not_the_log_end_offset() {
    let dir = tempfile::tempdir().unwrap();
    let storage = open(dir.path());
    let log = records(&storage, 0);
    append(&log, vec![data(1, 0, 2), data(1, 1, 2)]);
    let stamped = log.read(1..2, 1).unwrap();
    let follower = records(&storage, 1);
    append(&follower, vec![data(1, 0, 2)]);
    append(&follower, stamped.clone());
    let other = records(&storage, 2);
    append(&other, vec![data(1, 0, 3)]);
    let (done, _) = done();
    let error = other.append(stamped, done).unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::InvalidData);
    let text = error.to_string();
    assert!(
        text.contains("base offset 2") && text.contains("log has 3"),
        "{text}"
    );
    assert_eq!(other.state().last, Some(at(1, 0)), "nothing was appended");
}

#[test]
fn append_rejects_index_gaps_older_terms_and_invalid_batches() {
    let dir = tempfile::tempdir().unwrap();
    let storage = open(dir.path());
    let log = records(&storage, 0);
    append(&log, vec![blank(2, 0)]);
    for bad in [blank(2, 0), blank(2, 2), blank(1, 1)] {
        let (done, _) = done();
        assert!(log.append(vec![bad], done).is_err());
    }
    let (done, _) = done();
    let garbage = Payload::Data(Bytes::from_static(b"no batch"));
    let bad = LogEntry {
        at: at(2, 1),
        payload: garbage,
    };
    assert!(log.append(vec![bad], done).is_err());
    assert_eq!(log.state().last, Some(at(2, 0)));
}

#[test]
fn the_metadata_log_stores_payloads_that_are_not_record_batches() {
    let dir = tempfile::tempdir().unwrap();
    let storage = open(dir.path());
    let log = storage
        .open_log(GroupId::METADATA, LogKind::Opaque)
        .unwrap();
    let entries: Vec<LogEntry> = (0..200)
        .map(|index| LogEntry {
            at: at(1, index),
            payload: Payload::Data(Bytes::from(vec![index as u8; index as usize])),
        })
        .collect();
    append(&log, entries.clone());
    assert_eq!(all(&log), entries);
    assert_eq!(log.log_end(), 0);
    drop((log, storage));
    let storage = open(dir.path());
    let refused = storage.open_log(GroupId::METADATA, LogKind::Records);
    assert!(matches!(refused, Err(StorageError::Refused(_))));
    let log = storage
        .open_log(GroupId::METADATA, LogKind::Opaque)
        .unwrap();
    assert_eq!(all(&log), entries);
}

#[test]
fn recovery_recreates_missing_backup_copies_of_metadata_log_files() {
    let dir = tempfile::tempdir().unwrap();
    let storage = open(dir.path());
    let log = storage
        .open_log(GroupId::METADATA, LogKind::Opaque)
        .unwrap();
    let opaque = |index: u64| LogEntry {
        at: at(1, index),
        payload: Payload::Data(Bytes::from(vec![index as u8; 100])),
    };
    append(&log, vec![member(1, 0)]);
    (1..100).for_each(|index| append(&log, vec![opaque(index)]));
    let before = all(&log);
    let directory = dir.path().join(&log.inner.directory);
    storage.close().unwrap();
    drop((log, storage));
    let copies: Vec<_> = fs::read_dir(&directory)
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .filter(|path| {
            path.extension()
                .is_some_and(|extension| extension == "copy")
        })
        .collect();
    assert!(copies.len() > 4, "{copies:?}");
    for copy in &copies {
        fs::remove_file(copy).unwrap();
    }
    let storage = open(dir.path());
    let log = storage
        .open_log(GroupId::METADATA, LogKind::Opaque)
        .unwrap();
    assert_eq!(all(&log), before);
    assert!(copies.iter().all(|copy| copy.exists()));
    append(&log, vec![opaque(100)]);
}

/// Counts the current file of the write-ahead log and the spares, of which there are at most four. Leaves out the file
/// `synced`, and the next file, which is prepared in the background and has no header yet.
fn written_wal_files(root: &Path) -> usize {
    let is_written = |entry: &fs::DirEntry| {
        wal::parse_file_number(entry.file_name().to_str().unwrap()).is_some_and(|number| {
            fs::read(entry.path())
                .unwrap()
                .starts_with(&wal::file_header(number))
        })
    };
    fs::read_dir(root.join("wal"))
        .unwrap()
        .flatten()
        .filter(is_written)
        .count()
}

#[test]
fn entries_written_across_several_wal_files_are_intact_after_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let storage = open(dir.path());
    let logs: Vec<GroupLog> = (0..3).map(|n| records(&storage, n)).collect();
    for log in &logs {
        append(log, vec![member(1, 0)]);
    }
    for index in 1..300 {
        for log in &logs {
            log.append(vec![data(1, index, 2)], done().0).unwrap();
        }
    }
    let large = LogEntry {
        at: at(1, 300),
        payload: Payload::Data(batch(1, 5, 300_000)),
    };
    append(&logs[0], vec![large]);
    settle(&logs[2]);
    let before: Vec<_> = logs.iter().map(all).collect();
    drop((logs, storage));
    let storage = open(dir.path());
    let after: Vec<_> = (0..3).map(|n| all(&records(&storage, n))).collect();
    assert_eq!(before, after);
    storage.close().unwrap();
    let files = written_wal_files(dir.path());
    assert!(files <= 5, "{files} files are left of the write-ahead log");
}

#[test]
fn only_the_current_wal_file_and_its_successor_remain_after_a_heavy_load() {
    const CURRENT: u64 = 6;
    for (newest, expected) in [
        (CURRENT, [2, CURRENT]),
        (CURRENT + 1, [CURRENT, CURRENT + 1]),
    ] {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join(wal::DIRECTORY)).unwrap();
        for number in 2..=newest {
            fs::write(dir.path().join(wal::path(number)), [0; 4096]).unwrap();
        }
        let disk = crate::storage::disk::Disk::open(dir.path(), OPTIONS, Faults::default());
        let allocator = wal::WalFileAllocator::new(disk.unwrap(), 4096);
        for number in 2..CURRENT {
            allocator.retire(number).unwrap();
        }
        allocator.delete_surplus_spares(CURRENT).unwrap();
        let exists = |number: &u64| dir.path().join(wal::path(*number)).exists();
        assert_eq!((2..=newest).filter(exists).collect::<Vec<_>>(), expected);
    }
}

#[test]
fn a_disk_error_fails_pending_and_later_writes() {
    use crate::storage::disk::{DiskOperation, FaultPlan};
    let dir = tempfile::tempdir().unwrap();
    open(dir.path()).close().unwrap();
    let plan = FaultPlan {
        fail: Some((DiskOperation::Sync, 2, nix::libc::EIO)),
        ..FaultPlan::default()
    };
    let storage = open_faulty(dir.path(), Faults::from_plan(plan)).unwrap();
    let log = records(&storage, 0);
    let results: Vec<_> = (0..40)
        .filter_map(|index| {
            let (done, result) = done();
            log.append(vec![data(1, index, 1)], done)
                .ok()
                .map(|()| result)
        })
        .map(|result| result.recv().unwrap())
        .collect();
    let good = results.iter().take_while(|result| result.is_ok()).count();
    assert!(good < 40 && results[good..].iter().all(Result::is_err));
    let (refused, _) = done();
    assert!(log.append(vec![blank(9, 0)], refused).is_err());
    assert!(storage.close().is_err());
    drop((log, storage));
    let kept = all(&records(&open(dir.path()), 0)).len();
    assert!(kept >= good, "{kept} of {good}");
}

#[test]
fn storage_statistics_count_the_writes_syncs_and_records_of_the_write_ahead_log() {
    let dir = tempfile::tempdir().unwrap();
    let storage = open(dir.path());
    grow(&records(&storage, 0), 10);
    let stats = storage.stats();
    assert_eq!(stats.batches, 2);
    assert_eq!(stats.syncs.iter().sum::<u64>(), 2);
    assert_eq!(stats.records, 13, "twelve entries and the log itself");
}

#[test]
fn a_read_takes_part_of_a_large_entry_only_while_it_is_less_than_half_full() {
    let dir = ram_dir();
    let storage = open(dir.path());
    let one = batch(1, 1000, 40 << 10);
    let entry = |index| LogEntry {
        at: at(1, index),
        payload: Payload::Data(one.repeat(3).into()),
    };
    append(&records(&storage, 1), (0..3).map(entry).collect());
    storage.close().unwrap();
    let log = records(&open(dir.path()), 1);
    let batches_read =
        |from, limit| log.read_batches(from, 9, limit * one.len()).unwrap().len() / one.len();
    assert_eq!(batches_read(0, 4), 3);
    assert_eq!(batches_read(2, 3), 3);
    assert_eq!(batches_read(0, 6), 6);
}
