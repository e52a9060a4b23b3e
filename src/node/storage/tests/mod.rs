//! Tests of the storage through its public calls, with real files in a temporary directory.

mod compacted;
mod damage;
mod full_disk;
mod log;
mod model;
mod power;
mod retention;

use std::fs;
use std::ops::Range;
use std::path::Path;
use std::sync::mpsc;

use bytes::Bytes;
use chronik_model::TopicId;

use super::batches::tests::batch;
use super::disk::Faults;
use super::*;

impl GroupLog {
    /// [`GroupLog::entries`] for tests without a runtime.
    pub(crate) fn read(&self, range: Range<u64>, max_bytes: usize) -> io::Result<Vec<LogEntry>> {
        self.reader().entries(range, max_bytes)
    }
}

pub(super) const OPTIONS: StorageOptions = StorageOptions {
    sync: SyncMode::Always,
    wal_bytes: 64 << 10,
    segment_bytes: 4096,
    voter_check: None,
};

/// A directory in memory, if the system has one. The ledger simulates the lost data, so a real disk
/// is not needed, and syncs cost nothing.
pub(super) fn ram_dir() -> tempfile::TempDir {
    tempfile::tempdir_in("/dev/shm").unwrap_or_else(|_| tempfile::tempdir().unwrap())
}

/// A separate group for each number.
pub(super) fn group_id(n: u32) -> GroupId {
    GroupId::partition(TopicId(uuid::Uuid::from_u128(7)), n)
}

pub(super) fn at(term: u64, index: u64) -> LogPosition {
    LogPosition { term, index }
}

pub(super) fn open(dir: &Path) -> Storage {
    let (storage, damage) = Storage::open(dir, OPTIONS).unwrap();
    assert_eq!(damage, []);
    storage
}

pub(super) fn records(storage: &Storage, n: u32) -> GroupLog {
    storage.open_log(group_id(n), LogKind::Records).unwrap()
}

/// An entry with one batch.
pub(super) fn data(term: u64, index: u64, records: i32) -> LogEntry {
    let bytes = batch(records, 1000 + index as i64, 100);
    LogEntry {
        at: at(term, index),
        payload: Payload::Data(bytes),
    }
}

/// An entry that moves the log start to `offset`.
pub(super) fn new_log_start(term: u64, index: u64, offset: i64) -> LogEntry {
    LogEntry {
        at: at(term, index),
        payload: Payload::Data(encode_log_start(offset)),
    }
}

pub(super) fn blank(term: u64, index: u64) -> LogEntry {
    LogEntry {
        at: at(term, index),
        payload: Payload::Blank,
    }
}

pub(super) fn member(term: u64, index: u64) -> LogEntry {
    LogEntry {
        at: at(term, index),
        payload: Payload::Membership(Bytes::from(format!("members of {index}"))),
    }
}

/// A callback, and a receiver for its result.
pub(super) fn done() -> (OnSynced, mpsc::Receiver<io::Result<()>>) {
    let (sender, receiver) = mpsc::channel();
    (Box::new(move |result| drop(sender.send(result))), receiver)
}

/// Appends entries and waits for the sync.
pub(super) fn append(log: &GroupLog, entries: Vec<LogEntry>) {
    let (done, result) = done();
    log.append(entries, done).unwrap();
    result.recv().unwrap().unwrap();
}

pub(super) fn all(log: &GroupLog) -> Vec<LogEntry> {
    log.read(0..u64::MAX, usize::MAX).unwrap()
}

/// Waits until all earlier appends are synced.
pub(super) fn settle(log: &GroupLog) {
    append(log, Vec::new());
}

/// Opens a storage with planned disk faults.
pub(super) fn open_faulty(dir: &Path, faults: Faults) -> Result<Storage, StorageError> {
    Storage::open_with(dir, OPTIONS, faults).map(|(storage, _)| storage)
}

/// Copies a directory as it would be after a kill of the process.
pub(super) fn copy(from: &Path, to: &Path) {
    for entry in fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let target = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            fs::create_dir_all(&target).unwrap();
            copy(&entry.path(), &target);
        } else {
            fs::copy(entry.path(), target).unwrap();
        }
    }
}

/// Appends a membership, a blank entry, and then `count` entries of two records.
pub(super) fn grow(log: &GroupLog, count: u64) {
    append(log, vec![member(1, 0), blank(1, 1)]);
    append(log, (2..2 + count).map(|index| data(1, index, 2)).collect());
}

fn limits(now_ms: i64, retention_ms: i64, retention_bytes: i64) -> RetentionLimits {
    RetentionLimits {
        now_ms,
        retention_ms,
        retention_bytes,
    }
}
