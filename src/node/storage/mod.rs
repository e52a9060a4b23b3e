//! Durable storage of a node: the write-ahead log and the log segments of all Raft groups.
//!
//! All groups of a node share one write-ahead log, with one writer thread and one fdatasync per
//! batch. The bytes then also go to the segment files of each group. These are synced later, before
//! the write-ahead log is recycled. The storage knows nothing about Raft or the cluster. It stores
//! entries in call order and acknowledges them after the sync (with `storage.sync=os`, before it).
//!
//! ```text
//! call -> group (view, tail) -> queue -> wal (sync) -> done
//!                                          `-> segments (page cache) -> checkpoint (sync)
//! <dir>/checkpoint   <dir>/wal/wal-<n>.log   <dir>/groups/<group>/<first index>-<n>.{log,idx}
//!                                            <dir>/groups/<group>/<index>-<term>.state
//! <dir>/trash/removed-log-<uuid>             a removed log, until its files are deleted
//! ```
//!
//! [`Storage::close`] writes a last checkpoint, so the next start replays nothing. After a crash,
//! the next start replays the changes after the last checkpoint from the write-ahead log.

mod batches;
mod checkpoint;
mod clock;
mod compacted;
mod disk;
mod engine;
mod entries;
mod epochs;
#[cfg(any(test, fuzzing))]
pub(crate) mod fuzz;
mod group;
mod index_row;
mod log_start;
mod prepare;
mod queue;
mod read;
mod record;
mod recovery;
mod retention;
mod sealed;
mod segment_file_cache;
mod segment_writer;
mod snapshots;
mod stats;
mod synced;
mod tail;
mod threads;
mod view;
mod wal;

#[cfg(test)]
mod tests;

use std::fmt::Display;
use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use chronik_model::{GroupId, NodeId, SyncMode};
pub(crate) use clock::ProducerClock;
pub(crate) use compacted::{
    CompactedSegments, CompactedWriter, CompactionPlan, CopiedFile, DirtyLog,
};
use disk::Faults;
pub(crate) use disk::{SpaceLevel, is_out_of_space};
use engine::{StorageContext, StorageThreads};
use group::LogInner;
pub(crate) use log_start::{decode_log_start, encode_log_start};
use prost::Message;
pub(crate) use retention::RetentionLimits;
use serde::{Deserialize, Serialize};
pub(crate) use stats::{SYNC_BOUNDS_US, StorageStats};

/// A position in a group's log. A term has only one leader, so the position identifies an entry.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Message)]
pub(crate) struct LogPosition {
    /// Raft term, which is also Kafka's leader epoch.
    #[prost(uint64, tag = "1")]
    pub term: u64,
    /// Raft index. It starts at 0, with openraft's first membership entry.
    #[prost(uint64, tag = "2")]
    pub index: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct SavedVote {
    #[prost(uint64, tag = "1")]
    pub term: u64,
    #[prost(uint64, tag = "2")]
    pub voted_for: u64,
    /// Whether a quorum granted the vote (openraft's committed vote).
    #[prost(bool, tag = "3")]
    pub committed: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Payload {
    /// The first entry of a term, without content.
    Blank,
    /// Record batches, one after the other, a new log start ([`encode_log_start`]), a
    /// [`CompactionPlan`], or opaque bytes. See [`LogKind`].
    Data(Bytes),
    /// A Raft membership, in the caller's encoding.
    Membership(Bytes),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LogEntry {
    pub at: LogPosition,
    pub payload: Payload,
}

/// What the [`Payload::Data`] entries of a group contain.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LogKind {
    /// Kafka record batches, or a new log start. The base offsets and leader epochs of batches are
    /// set on append.
    Records,
    /// Bytes that the storage does not interpret, as in the metadata group.
    Opaque,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct StorageOptions {
    /// Whether an append is acknowledged after its sync, or before it.
    pub sync: SyncMode,
    /// Size of one write-ahead log file in bytes.
    pub wal_bytes: u64,
    /// Size in bytes at which a segment is sealed.
    pub segment_bytes: u64,
    /// `None` if every log may have other voters.
    pub voter_check: Option<VoterCheck>,
}

/// Finds out whether a log belongs to the only voter of its group. Only Raft can read a membership.
#[derive(Debug, Clone, Copy)]
pub(crate) struct VoterCheck {
    pub node: NodeId,
    pub is_only_voter: fn(NodeId, SavedVote, StoredMembers) -> bool,
}

/// The bytes with the newest membership of a log.
#[derive(Debug)]
pub(crate) enum StoredMembers {
    Entry(Bytes),
    Snapshot(Bytes),
}

/// Called once: after the sync, or with the error that prevented it. With `storage.sync=os`, called
/// after the write, without a sync.
pub(crate) type OnSynced = Box<dyn FnOnce(io::Result<()>) + Send>;

/// A damaged log that was found when the storage was opened.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct DamagedLog {
    pub group: GroupId,
    /// The file and what is wrong with it.
    pub what: String,
    pub kept: KeptRecords,
}

/// What is left of a damaged log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum KeptRecords {
    /// The damaged part had no records, or the log had them twice.
    All,
    /// The records before this offset.
    Before(i64),
    /// The records outside these ranges of offsets. The log has no other voter.
    AllBut(Vec<Range<i64>>),
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct GroupState {
    pub vote: Option<SavedVote>,
    /// The last entry. If the log is empty, the last purged one.
    pub last: Option<LogPosition>,
    /// The last entry that was removed from the start of the log.
    pub purged: Option<LogPosition>,
    /// The last saved commit position. Entries after it may be committed, too.
    pub committed: Option<LogPosition>,
    /// Set while the log may lack entries that it once had.
    pub lost: Option<Lost>,
}

/// Which entries a log may have lost from its end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Lost {
    /// The previous end of the log is unknown.
    Unknown,
    /// Before the loss, the log ended at this position or before it.
    UpTo(LogPosition),
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum StorageError {
    /// The call does not fit the stored data, for example because the log has another kind.
    #[error("{0}")]
    Refused(String),
    #[error("{what}: {source}")]
    Io {
        /// The failed operation, with the path.
        what: String,
        source: io::Error,
    },
}

/// The log of one Raft group. Clones share it and keep the storage open.
///
/// An append is visible to readers at once, and acknowledged when its callback ([`OnSynced`]) gets
/// `Ok`. Calls on one log take effect in the order in which they are made.
///
/// Changes fail once the log was removed or the storage has stopped.
#[derive(Clone)]
pub(crate) struct GroupLog {
    storage: Storage,
    inner: Arc<LogInner>,
}

impl GroupLog {}

/// The storage of one node. Clones share it. If the last clone and the last [`GroupLog`] are
/// dropped without [`Storage::close`], the storage stops as if the process had been killed.
#[derive(Clone)]
pub(crate) struct Storage {
    threads: Arc<StorageThreads>,
}

impl Storage {
    /// Opens or creates the storage in `dir`, replays the write-ahead log and verifies all logs. Returns the storage
    /// and the logs that were found damaged. Fails on an I/O error.
    ///
    /// If fault injection has left a file named `power-cut` in `dir`, a power loss is simulated first.
    pub(crate) fn open(
        dir: &Path,
        options: StorageOptions,
    ) -> Result<(Self, Vec<DamagedLog>), StorageError> {
        let cut = disk::simulate_requested_power_loss(dir);
        cut.map_err(|source| storage_error("cannot simulate the power loss".to_owned(), source))?;
        Self::open_with(dir, options, Faults::of_directory(dir))
    }

    fn open_with(
        dir: &Path,
        options: StorageOptions,
        faults: Faults,
    ) -> Result<(Self, Vec<DamagedLog>), StorageError> {
        let started = engine::start(dir, options, faults);
        let (threads, damage) = started.map_err(|source| StorageError::Io {
            what: format!("cannot open the storage in {}", dir.display()),
            source,
        })?;
        Ok((Self { threads }, damage))
    }

    fn shared(&self) -> &StorageContext {
        &self.threads.shared
    }

    /// Returns the log of a Raft group, and creates it if needed. `kind` says whether the log holds Kafka records or
    /// opaque bytes. Fails if an existing log holds the other kind, or if the log must be created but the storage has
    /// stopped.
    pub(crate) fn open_log(&self, id: GroupId, kind: LogKind) -> Result<GroupLog, StorageError> {
        GroupLog::open(self, id, kind)
            .map_err(|source| storage_error(format!("cannot open the log of {id}"), source))
    }

    pub(crate) fn group_ids(&self) -> Vec<GroupId> {
        self.shared().groups().keys().copied().collect()
    }

    /// Removes the log of the Raft group `id`, including its files. Fails if the storage has stopped.
    pub(crate) fn remove_group(&self, id: GroupId) -> Result<(), StorageError> {
        GroupLog::remove(self, id)
            .map_err(|source| storage_error(format!("cannot remove the log of {id}"), source))
    }

    /// Waits for a disk failure and returns its error. The node must then stop.
    pub(crate) async fn wait_for_failure(&self) -> String {
        let mut failed = self.shared().queue.failed.subscribe();
        match failed.wait_for(Option::is_some).await {
            Ok(why) => why.clone().unwrap_or_default(),
            // Cannot happen: `self` holds the sender.
            Err(_) => std::future::pending().await,
        }
    }

    /// Syncs everything, so that the write-ahead log is no longer needed, and stops the threads. Fails if a
    /// disk error occurred, now or earlier.
    pub(crate) fn close(&self) -> Result<(), StorageError> {
        self.shared().queue.close();
        self.threads.join();
        match &*self.shared().queue.failed.borrow() {
            Some(why) => Err(StorageError::Io {
                what: "cannot close the storage".to_owned(),
                source: io::Error::other(why.clone()),
            }),
            None => Ok(()),
        }
    }

    /// Returns how full the disk is, as a level that determines whether the node still accepts records.
    pub(crate) fn space_level(&self) -> SpaceLevel {
        self.shared().disk.capacity.space()
    }

    /// Updates how much space is left, and refills the reserve file. Rereads the quota file and, if a
    /// quota is set, measures the stored files. Does blocking I/O. Fails if the quota file is unreadable or invalid.
    pub(crate) fn measure_space(&self) -> io::Result<()> {
        // An idle node has no sync that would notice a slow disk.
        self.shared().disk.sync_delay.refresh();
        self.shared().disk.capacity.measure()
    }

    /// What the fault of a slow disk adds to each sync; `None` without one.
    pub(crate) fn sync_delay_us(&self) -> Option<u64> {
        self.shared().disk.sync_delay.micros()
    }

    /// Returns (size of the file system, space that this node can still write), in bytes. May block. Fails if the file
    /// system does not report its size.
    pub(crate) fn disk_space(&self) -> io::Result<(i64, i64)> {
        let capacity = &self.shared().disk.capacity;
        Ok((capacity.total()?, capacity.remaining_bytes().max(0)))
    }

    pub(crate) fn stats(&self) -> StorageStats {
        *self.shared().stats()
    }
}

fn storage_error(what: String, source: io::Error) -> StorageError {
    match source.kind() {
        io::ErrorKind::InvalidInput => StorageError::Refused(source.to_string()),
        _ => StorageError::Io { what, source },
    }
}

/// The error of a call that the log's state does not allow, such as an append that leaves a gap.
fn rejected(what: impl Display) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, what.to_string())
}

/// The error of a damaged file, or of a log that differs from the leader's.
fn damaged(what: impl Display) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what.to_string())
}
