//! The newest entries of a log, in memory.
//!
//! An entry stays here at least until it is in a segment, so a read finds every entry in one of the
//! two places. The flusher removes entries that it has written, oldest first. It selects them by
//! the sequence number of their record and not by index, because an entry that it has written may
//! have been replaced by a new one with the same index.

use std::collections::VecDeque;

use bytes::Bytes;

use super::index_row::IndexRow;

#[derive(Debug, Clone)]
pub(crate) struct TailEntry {
    pub row: IndexRow,
    pub payload: Bytes,
    group_seq: u64,
}

/// Consecutive entries, up to the last one of the log.
#[derive(Debug, Default)]
pub(crate) struct Tail(VecDeque<TailEntry>);

impl Tail {
    /// Appends an entry to the in-memory end of the log. `row` describes the entry's position. `group_seq` is the
    /// sequence number of its write-ahead log record, which [`Self::evict`] uses to decide when to drop the entry from
    /// memory.
    pub(crate) fn push(&mut self, row: IndexRow, payload: Bytes, group_seq: u64) {
        self.0.push_back(TailEntry {
            row,
            payload,
            group_seq,
        });
    }

    /// The index of the first entry in memory. `None` if the tail is empty.
    pub(crate) fn first_index(&self) -> Option<u64> {
        self.0.front().map(|entry| entry.row.at.index)
    }

    /// The entry with this log index. `None` if it is not in memory.
    pub(crate) fn get(&self, index: u64) -> Option<&TailEntry> {
        let at = index.checked_sub(self.first_index()?)?;
        self.0.get(at as usize)
    }

    /// Returns the first cached log entry that ends after the Kafka offset `offset`. Returns `None` if `offset` is
    /// outside the range of the cached entries.
    pub(crate) fn entry_at_offset(&self, offset: i64) -> Option<&TailEntry> {
        let first = self.0.front()?;
        if first.row.base_offset > offset {
            return None;
        }
        let at = self
            .0
            .partition_point(|entry| entry.row.end_offset() <= offset);
        self.0.get(at)
    }

    /// Removes the entries after index `last`, or all entries if `last` is `None`.
    pub(crate) fn truncate(&mut self, last: Option<u64>) {
        let keeps = |entry: &TailEntry| last.is_some_and(|last| entry.row.at.index <= last);
        let kept = self.0.partition_point(keeps);
        self.0.truncate(kept);
    }

    /// Drops the cached log entries whose write-ahead log records have a sequence number of at most `group_seq`. The
    /// entries must already be written to segment files.
    pub(crate) fn evict(&mut self, group_seq: u64) {
        let written = self.0.partition_point(|entry| entry.group_seq <= group_seq);
        self.0.drain(..written);
        if self.0.is_empty() {
            self.0.shrink_to_fit();
        }
    }
}
