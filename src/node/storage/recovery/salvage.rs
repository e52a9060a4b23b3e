//! Decides whether the write-ahead log ends with an incomplete write or with damage. After damage,
//! finds the logs that lost nothing.
//!
//! After a crash the last batch may be incomplete. That is harmless: the batch was never
//! acknowledged, the writer wrote nothing after it, and its number is neither in a segment's index
//! file nor in the file `wal/synced`. If batches are synced, anything else is damage.
//!
//! After damage, each log is checked separately. A log is complete if its sequence numbers have no
//! gap and at least one of its records comes after the last missing part. All other logs may have
//! lost an entry or a vote.

use std::collections::BTreeMap;
use std::io;

use chronik_model::SyncMode;

use super::scan::TrailingRecord;
use super::{GroupId, Recovery};
use crate::storage::disk::SECTOR;
use crate::storage::record::{BATCH, HEADER, UNSYNCED, WalRecord};
use crate::storage::segment_writer::BatchId;
use crate::storage::wal::{START, WalPosition};

/// The scan ignores batch numbers that are this far above the number of the last complete batch.
/// The write-ahead log never has so many batches after a checkpoint.
const MAX_AHEAD: u64 = 1 << 26;

/// Where the complete batches of the write-ahead log end, and whether they were synced.
pub(super) struct WalEnd {
    pub wal_position: WalPosition,
    /// Whether the write-ahead log still contains the checkpoint's position, where replay starts.
    pub reachable: bool,
    /// Whether the last complete batch was acknowledged without a sync; `None` if there is no
    /// batch.
    pub unsynced: Option<bool>,
    /// The configured mode. If no batch header shows whether the lost batches were synced, they
    /// count as written in this mode.
    pub sync: SyncMode,
}

impl Recovery {
    /// Decides why the valid records of the write-ahead log stop at `end`: because writing stopped there, or because
    /// the log is corrupt. In the first case, any partial write is discarded. In the second, as much data as possible
    /// is salvaged.
    ///
    /// Returns the position at which writing resumes. Fails on an I/O error.
    pub(super) fn recover_tail(&mut self, end: &WalEnd) -> io::Result<WalPosition> {
        let newest = end.wal_position.seq.saturating_add(MAX_AHEAD);
        let found = self.reader.headers_after(end.wal_position, newest)?;
        let flags = found.iter().find(|found| found.header.kind == BATCH);
        let unsynced = (end.unsynced)
            .or(flags.map(|found| found.header.flags & UNSYNCED != 0))
            .unwrap_or(end.sync == SyncMode::Os);
        let went_on = found
            .iter()
            .any(|found| found.header.batch_seq > end.wal_position.seq + 1);
        let damaged =
            !end.reachable || (!unsynced && (went_on || self.newest_synced > end.wal_position.seq));
        if damaged {
            return self.salvage(end, &found);
        }
        self.torn = !found.is_empty();
        Ok(end.wal_position)
    }

    fn salvage(&mut self, end: &WalEnd, found: &[TrailingRecord]) -> io::Result<WalPosition> {
        let newest_synced = self.newest_synced;
        let mut tracker = SequenceTracker::new(end.wal_position);
        let mut last_gap = (!end.reachable).then_some(0);
        let mut complete: BTreeMap<GroupId, usize> = BTreeMap::new();
        for (at, found) in found.iter().enumerate() {
            if !tracker.follows(found) {
                last_gap = Some(at);
            }
            if let Some(group) = self.save(found)? {
                complete.insert(group, at);
            }
        }
        if newest_synced > tracker.seq || (newest_synced == tracker.seq && tracker.unfinished()) {
            last_gap = Some(found.len());
        }
        if let Some(last_gap) = last_gap {
            self.may_have_lost_logs = true;
            self.fail_incomplete(&complete, last_gap);
        }
        Ok(self.fresh_mark(tracker.seq.max(newest_synced)))
    }

    /// Replays a record that was found after damage. Returns its group if no earlier record of that
    /// group is missing.
    fn save(&mut self, found: &TrailingRecord) -> io::Result<Option<GroupId>> {
        let payload = found.payload.clone().unwrap_or_default();
        let Some(record) = WalRecord::from_header(&found.header, payload) else {
            return Ok(None);
        };
        let group = record.group;
        if found.payload.is_none() {
            let at = format!("wal file {} at {}", found.file, found.position);
            self.mark_damaged(group, format!("{at}: the payload of a record is damaged"));
        }
        let batch = BatchId {
            seq: found.header.batch_seq,
            unsynced: false,
        };
        Ok(self.take(&[record], batch)?.then_some(group))
    }

    /// Marks each log as failed that has no record after the last gap in the write-ahead log,
    /// because the gap may have contained its newest records.
    ///
    /// Always marks the metadata log, because the gap may have contained all records of a
    /// partition. While the metadata log is marked, the node assumes that every empty partition log
    /// may have lost entries.
    fn fail_incomplete(&mut self, complete: &BTreeMap<GroupId, usize>, last_gap: usize) {
        let is_complete =
            |id: &GroupId| !id.is_metadata() && complete.get(id).is_some_and(|at| *at >= last_gap);
        let incomplete: Vec<GroupId> = self
            .segment_writer
            .groups
            .keys()
            .copied()
            .filter(|id| !is_complete(id))
            .collect();
        for id in incomplete {
            self.mark_damaged(
                id,
                "the write-ahead log is damaged and may have had more entries of this replica"
                    .to_owned(),
            );
        }
    }
}

/// Checks that each record found after damage directly follows the previous one. If it does not, a
/// record between them may be missing.
struct SequenceTracker {
    file: u64,
    position: u64,
    seq: u64,
    /// Number of records that the current batch still lacks. `None` if the batch's header was not
    /// found.
    left: Option<u32>,
}

impl SequenceTracker {
    fn new(wal_position: WalPosition) -> Self {
        Self {
            file: wal_position.file,
            position: wal_position.position,
            seq: wal_position.seq,
            left: Some(0),
        }
    }

    fn unfinished(&self) -> bool {
        self.left.is_none_or(|left| left > 0)
    }

    /// Moves on to `found`. Returns false if a record may be missing before it.
    fn follows(&mut self, found: &TrailingRecord) -> bool {
        let header = &found.header;
        let opens = header.kind == BATCH;
        // Zeros may fill the sector after a complete batch. The next batch then starts after them.
        let next = match self.left {
            Some(0) => self.position.next_multiple_of(SECTOR),
            _ => self.position,
        };
        let starts = [self.position, next];
        let here = found.file == self.file && starts.contains(&found.position);
        let follows = if opens {
            header.batch_seq == self.seq + 1
        } else {
            header.batch_seq == self.seq
        };
        let at_an_end = self.left.is_none_or(|left| left == 0);
        let next_file = found.file > self.file && found.position == START;
        let header_lost = found.file == self.file
            && starts.contains(&found.position.saturating_sub(HEADER as u64))
            && !opens
            && header.batch_seq == self.seq + 1;
        let explained = (here && follows && (at_an_end == opens || self.left.is_none()))
            || (next_file && opens && follows && self.left == Some(0))
            || (header_lost && at_an_end);
        self.file = found.file;
        self.position = found.position + header.size() as u64;
        self.left = match (opens, explained) {
            (true, _) => Some(header.records),
            (false, true) if header.batch_seq == self.seq => self.left.map(|l| l.saturating_sub(1)),
            (false, _) => None,
        };
        self.seq = self.seq.max(header.batch_seq);
        explained
    }
}
