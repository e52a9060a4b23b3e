//! The index of one partition. It consists of splits: small indexes, each for a range of offsets.
//!
//! ```text
//!  log start                                                last stable offset
//!  |── on disk ──|── on disk ──|─ in memory ─|─ in memory ─|─ not indexed yet ─|
//!    ~160,000 records each       small
//! ```
//! Indexing and merging block the thread. They run on the indexing thread and on the search
//! threads, never on the async threads of the node. Only records below the last stable offset are
//! indexed, so a truncation of the log never affects an index split, and all transactions in it have
//! ended. If a damaged split is removed, its offsets are indexed again from the log.

mod build;
pub mod date;
mod directory;
pub mod indexed_record;
mod keyword;
mod merge;
pub mod schema;
pub mod split;
mod split_set;
#[cfg(test)]
mod tests;

use std::io;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use chronik_model::GroupId;
use chronik_node::{AbortedTransactions, GroupLog, Retry, SpaceLevel};
use tantivy::directory::RamDirectory;

use self::build::{IndexedParts, SplitPlan, build};
use self::directory::SplitDirectory;
use self::split::{Split, SplitError};
pub use self::split_set::subdirectories;
use self::split_set::{SplitSet, SplitStorage};
use super::results::{FieldTypes, IndexStats, add_field_types};

/// Maximum records of a new index split in memory. Indexing them takes a fraction of a second.
const BITE: u64 = CHUNK / 4;
/// Maximum records of a new index split on disk. If fewer records wait for indexing, the split is
/// built in memory. Unit tests need dozens of splits, which unoptimized code takes minutes to build at full size.
const CHUNK: u64 = if cfg!(test) { 2_000 } else { 20_000 };

/// Why indexing failed. Records that are indexed already can still be found.
#[derive(Debug, thiserror::Error)]
pub enum IndexError {
    #[error("cannot read the log: {0}")]
    Log(#[from] io::Error),
    #[error("cannot index records: {0}")]
    Index(#[from] tantivy::TantivyError),
    #[error("cannot write a split: {0}")]
    Split(#[from] SplitError),
    #[error("the disk is full")]
    DiskFull,
    /// tantivy panicked. The node's log has the message.
    #[error("the indexer panicked on a record")]
    Panic,
}

pub struct PartitionIndex {
    group: GroupId,
    log: GroupLog,
    aborted: AbortedTransactions,
    split_set: Mutex<SplitSet>,
    /// Held while indexing, so that no record is indexed twice.
    building: Arc<tokio::sync::Mutex<DiskState>>,
    /// Set when a search could not read an index split.
    is_suspect: AtomicBool,
    retry: Mutex<Retry>,
    /// The directory of the index splits.
    home: PathBuf,
}

pub type IndexingGuard = tokio::sync::OwnedMutexGuard<DiskState>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DiskState {
    Unread,
    /// The valid index splits on disk were opened.
    Read,
}

impl PartitionIndex {
    /// Creates the search index of a partition, stored in `directory`. Existing index files are not loaded yet.
    /// `aborted` identifies the records of aborted transactions in `log`.
    pub fn new(
        group: GroupId,
        log: GroupLog,
        aborted: AbortedTransactions,
        directory: PathBuf,
    ) -> Self {
        Self {
            group,
            log,
            aborted,
            split_set: Mutex::default(),
            building: Arc::new(tokio::sync::Mutex::new(DiskState::Unread)),
            is_suspect: AtomicBool::new(false),
            retry: Mutex::default(),
            home: directory,
        }
    }

    /// Whether this is the index of `log`. A replica that is removed from this node and added again has a new log.
    pub fn belongs_to(&self, log: &GroupLog) -> bool {
        self.log.is_same_log(log)
    }

    /// Records that indexing failed with `error`, so that the node's status shows it. `None` clears the error.
    pub fn set_failure(&self, error: Option<&IndexError>) {
        let mut retry = self.retry.lock().expect("no holder panics");
        retry.record_attempt("index the records", error.map(|error| (self.group, error)));
    }

    /// Requests an integrity check of this search index. Call it when a search cannot read the index. The next indexing
    /// pass verifies the checksums on disk and rebuilds the damaged parts.
    pub fn request_integrity_check(&self) {
        self.is_suspect.store(true, Ordering::Relaxed);
    }

    fn split_set(&self) -> MutexGuard<'_, SplitSet> {
        // A panic cannot leave the set half changed, so the set can be used after a panic.
        self.split_set
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// Acquires the lock that lets only one task at a time build this partition's search index.
    pub async fn lock(&self) -> IndexingGuard {
        Arc::clone(&self.building).lock_owned().await
    }

    /// Takes the lock for building this partition's search index segments. Blocks the thread until the lock is free.
    pub fn blocking_lock(&self) -> IndexingGuard {
        Arc::clone(&self.building).blocking_lock_owned()
    }

    pub fn group(&self) -> GroupId {
        self.group
    }

    pub fn log_start(&self) -> i64 {
        self.log.log_start()
    }

    /// The parts that currently make up this search index. Each covers a range of offsets.
    pub fn splits(&self) -> Vec<Arc<Split>> {
        self.split_set().splits().to_vec()
    }

    /// Returns the first offset between the log start and `end_offset` (exclusive) that is missing from the search
    /// index. Returns `end_offset` if the whole range is indexed.
    pub fn first_unindexed_offset(&self, end_offset: i64) -> i64 {
        self.split_set()
            .first_unindexed_range(self.log.log_start()..end_offset)
            .start
    }

    /// Returns the length of the first range of offsets that the search index lacks, between the log start and
    /// `end_offset` (exclusive). Returns 0 if all these offsets are indexed.
    pub fn first_gap_len(&self, end_offset: i64) -> u64 {
        let missing = self
            .split_set()
            .first_unindexed_range(self.log.log_start()..end_offset);
        u64::try_from(missing.end - missing.start).unwrap_or(0)
    }

    /// Makes the search index ready for use, and deletes its parts that lie before the log start offset. `guard` proves
    /// that the caller holds this index's lock. `end_offset` is the exclusive end of the offsets that may be indexed.
    ///
    /// Loads the index from disk on the first call, and again after a search has failed to read it. Loading drops the
    /// parts that are unreadable, differ from the log, or reach past that end.
    pub fn prepare(&self, guard: &mut IndexingGuard, end_offset: i64) {
        if self.is_suspect.swap(false, Ordering::Relaxed) {
            tracing::error!(group = %self.group, "a search could not read a split; checking all splits");
            *self.split_set() = SplitSet::default();
            **guard = DiskState::Unread;
        }
        if **guard == DiskState::Unread {
            let found = split_set::open_splits(&self.home, self.group, |content| {
                content.end <= end_offset && self.log.epoch_at(content.end - 1) == content.epoch
            });
            self.split_set().add(found);
            **guard = DiskState::Read;
        }
        let expired = self.split_set().expire(self.log.log_start());
        discard(&expired);
    }

    /// Adds the next chunk of unindexed records below `end_offset` to the search index. If there are none, updates one
    /// part of the index that log compaction has made stale. `guard` comes from [`Self::lock`].
    ///
    /// Returns `false` if there was nothing to do. Fails if the log cannot be read or the index cannot be written.
    pub fn index_next_chunk(
        &self,
        guard: &mut IndexingGuard,
        end_offset: i64,
    ) -> Result<bool, IndexError> {
        self.prepare(guard, end_offset);
        let missing = self
            .split_set()
            .first_unindexed_range(self.log.log_start()..end_offset);
        if missing.is_empty() {
            return self.refresh(end_offset);
        }
        let count = (missing.end - missing.start) as u64;
        let most = if count >= CHUNK {
            CHUNK
        } else {
            BITE.min(count)
        };
        let split = self.index(missing, end_offset, most)?;
        if split.metadata().range().is_empty() {
            return Ok(false);
        }
        let split = if chronik_node::loses_split() {
            split.hide_all_records()
        } else {
            split
        };
        self.split_set().add(vec![Arc::new(split)]);
        Ok(true)
    }

    /// Replaces the first split with records that compaction has removed since. Returns `false` if
    /// there is none.
    fn refresh(&self, below: i64) -> Result<bool, IndexError> {
        let is_outdated = |split: &Arc<Split>| {
            let content = split.metadata();
            content.compaction < self.log.compaction_version(&content.range())
        };
        let Some(old) = self.splits().into_iter().find(is_outdated) else {
            return Ok(false);
        };
        let content = old.metadata();
        // One more, because a split is full as soon as it has all its records.
        let range = content.range();
        let range = self.log.log_start().clamp(range.start, range.end)..range.end;
        let new = self.index(range, below, content.records + 1)?;
        if new.metadata().range().is_empty() {
            return Ok(false);
        }
        let replaced = self.split_set().replace(&[old], Arc::new(new));
        discard(&replaced);
        Ok(true)
    }

    /// Indexes at most `most` records of a range, on disk if these are many, otherwise in memory.
    fn index(&self, offsets: Range<i64>, below: i64, most: u64) -> Result<Split, IndexError> {
        let aborted = self.aborted.between(offsets.start, below);
        let plan = |parts| SplitPlan {
            aborted: aborted.clone(),
            partition: self.group.partition,
            offsets: offsets.clone(),
            committed: below,
            most,
            parts,
        };
        if most >= CHUNK {
            self.guarded(|parts| self.index_to_disk(plan(parts)))
        } else {
            self.guarded(|parts| self.index_in_memory(plan(parts)))
        }
    }

    /// Builds an index split. If the indexer panics on a record, builds the split without the
    /// content of its records, so that one record cannot stop the indexing.
    fn guarded(
        &self,
        build: impl Fn(IndexedParts) -> Result<Split, IndexError>,
    ) -> Result<Split, IndexError> {
        let attempt = |parts| catch_unwind(AssertUnwindSafe(|| build(parts)));
        if let Ok(split) = attempt(IndexedParts::All) {
            return split;
        }
        tracing::error!(group = %self.group, "cannot index some records; search finds them by offset and time only");
        attempt(IndexedParts::Metadata).unwrap_or(Err(IndexError::Panic))
    }

    fn index_in_memory(&self, plan: SplitPlan) -> Result<Split, IndexError> {
        let (index, content) = build(RamDirectory::create(), plan, &self.log)?;
        Ok(Split::new_in_memory(index, content)?)
    }

    /// The last space of a disk is for the log, because an index can be built later.
    fn check_space(&self) -> Result<(), IndexError> {
        match self.log.space() {
            SpaceLevel::Reserve => Err(IndexError::DiskFull),
            SpaceLevel::Low | SpaceLevel::Enough => Ok(()),
        }
    }

    fn index_to_disk(&self, plan: SplitPlan) -> Result<Split, IndexError> {
        self.check_space()?;
        let build_dir = split_set::create_build_dir(&self.home, "chunk")?;
        let (_, content) = build(SplitDirectory::open(&build_dir), plan, &self.log)?;
        Ok(Split::seal((&build_dir, &self.home), self.group, content)?)
    }

    /// Indexes the latest records before `end_offset`, so that a search can find them. `guard` is the indexing lock.
    /// Stops at `deadline`, or at an error, which it logs.
    ///
    /// A backlog of 20,000 or more records is left to background indexing, because the search would wait too long.
    pub fn catch_up(&self, guard: &mut IndexingGuard, end_offset: i64, deadline: Instant) {
        self.prepare(guard, end_offset);
        // A longer backlog is left to the indexing thread, because the search would wait too long.
        while self.first_gap_len(end_offset) < CHUNK && Instant::now() < deadline {
            match self.index_next_chunk(guard, end_offset) {
                Ok(true) => {}
                Ok(false) => return,
                Err(error) => {
                    tracing::warn!(group = %self.group, %error, "cannot index the latest records before a search");
                    return;
                }
            }
        }
    }

    /// Merges several splits (parts of the search index) into a larger one. Returns `false` if no merge is needed.
    /// Fails if a split cannot be read or written.
    pub fn merge_splits(&self) -> Result<bool, IndexError> {
        let Some((run, storage)) = self.split_set().next_merge() else {
            return Ok(false);
        };
        self.merge(&run, storage)
    }

    /// Frees memory by moving in-memory parts of the search index to disk. Returns `false` if no part is in memory.
    /// Fails if a part cannot be read or written.
    pub fn move_to_disk(&self) -> Result<bool, IndexError> {
        let Some(run) = self.split_set().first_unwritten_splits() else {
            return Ok(false);
        };
        self.merge(&run, SplitStorage::OnDisk)
    }

    fn merge(&self, run: &[Arc<Split>], storage: SplitStorage) -> Result<bool, IndexError> {
        let merged = match storage {
            SplitStorage::InMemory => merge::merge_in_memory(run)?,
            SplitStorage::OnDisk => {
                self.check_space()?;
                merge::merge_to_disk(run, self.group, &self.home)?
            }
        };
        let replaced = self.split_set().replace(run, Arc::new(merged));
        discard(&replaced);
        Ok(true)
    }

    /// Discards the parts of the search index that are not on disk yet. Their records must be indexed again.
    pub fn drop_in_memory(&self) {
        self.split_set().drop_in_memory();
    }

    /// The size of the parts of this search index that are not written to disk yet.
    pub fn in_memory_bytes(&self) -> u64 {
        let splits = self.splits();
        let young = splits.iter().filter(|split| !split.is_on_disk());
        young.map(|split| split.size_bytes()).sum()
    }

    /// Returns the size of the search index, and how far indexing lags behind the log. `end_offset` is the offset after
    /// the last committed record.
    pub fn stats(&self, end_offset: i64) -> IndexStats {
        let splits = self.splits();
        let sealed = splits.iter().filter(|split| split.is_on_disk());
        IndexStats {
            records: splits.iter().map(|split| split.metadata().records).sum(),
            indexed_to: self.first_unindexed_offset(end_offset),
            lag: self.first_gap_len(end_offset),
            splits: sealed.clone().count() as u64,
            bytes: sealed.map(|split| split.size_bytes()).sum(),
        }
    }

    /// Returns the type of each JSON field in this partition's search index, keyed by field path.
    pub fn mapping(&self) -> FieldTypes {
        let mut mapping = FieldTypes::new();
        for split in self.splits() {
            add_field_types(&mut mapping, &split.metadata().kinds);
        }
        mapping
    }
}

fn discard(splits: &[Arc<Split>]) {
    for split in splits {
        split.discard();
    }
}
