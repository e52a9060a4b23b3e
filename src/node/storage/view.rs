//! The state of a log in memory: positions, offsets and segments, but no payloads of records.
//!
//! Each log has two copies of this state. The copy in `group.rs` has all changes, even those not on
//! disk yet. The copy in `segment_writer.rs` has only the changes that are written to segments, and
//! is stored in the checkpoint. This module does no I/O.
//!
//! Segment files are never overwritten, and never truncated below what a checkpoint describes.
//! After a truncation the next entry starts a new segment with a new number. So a checkpoint stays
//! valid, whatever happens after it.

use std::collections::BTreeMap;

use bytes::Bytes;
use chronik_model::defaults::{METADATA_SEGMENT_BYTES, METADATA_SEGMENT_DIVISOR};
use prost::Message;

use super::epochs::EpochTable;
use super::index_row::IndexRow;
use super::record::{EntryKind, LogChange, StoredEntry};
use super::{LogKind, LogPosition, Lost, SavedVote, sealed};

/// Consecutive entries in one pair of files.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct Segment {
    /// Index of the first entry.
    #[prost(uint64, tag = "1")]
    pub first: u64,
    /// Makes the file names unique.
    #[prost(uint64, tag = "2")]
    pub number: u64,
    #[prost(message, required, tag = "3")]
    pub last: LogPosition,
    /// Size of the data file.
    #[prost(uint64, tag = "4")]
    pub bytes: u64,
    /// Offset of the first record in this segment or after it.
    #[prost(sint64, tag = "5")]
    pub base_offset: i64,
    /// Offset of the first record after this segment.
    #[prost(sint64, tag = "6")]
    pub end_offset: i64,
    /// Upper bound of the timestamps; -1 if there is none. A truncation does not lower it.
    #[prost(sint64, tag = "7")]
    pub max_timestamp: i64,
}

impl Segment {
    /// Returns the number of Raft log entries in this segment.
    pub(crate) fn entry_count(&self) -> u64 {
        self.last.index + 1 - self.first
    }

    /// Name of the data file in the group's directory.
    pub(crate) fn data_file(&self) -> String {
        format!("{:020}-{:x}.log", self.first, self.number)
    }

    /// Name of the index file in the group's directory.
    pub(crate) fn index_file_name(&self) -> String {
        format!("{:020}-{:x}.idx", self.first, self.number)
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct LogView {
    pub kind: Option<LogKind>,
    pub vote: Option<SavedVote>,
    pub committed: Option<LogPosition>,
    pub purged: Option<LogPosition>,
    pub last: Option<LogPosition>,
    /// The offset after the purged entries. The log start is another one if clients have moved it,
    /// or if there are compacted segments.
    pub log_start: i64,
    pub next_offset: i64,
    pub lost: Option<Lost>,
    /// The next entry starts a new segment, even if the last one is not full.
    pub must_open: bool,
    pub segments: Vec<Segment>,
    pub terms: EpochTable,
    /// The Raft memberships by entry index. Segments do not contain them.
    pub members: BTreeMap<u64, Bytes>,
    /// See [`super::compacted`].
    pub compacted: Vec<Segment>,
    /// Compaction has removed the tombstones and transaction markers before this offset.
    pub tombstones_upto: i64,
}

impl LogView {
    /// Returns the paths of a segment's files in `directory`, as (data file, index file) pairs. There is one pair for a
    /// partition's log, and two for the metadata log, which keeps a backup copy of each file.
    pub(crate) fn files(&self, directory: &str, segment: &Segment) -> Vec<(String, String)> {
        let data = format!("{directory}/{}", segment.data_file());
        let rows = format!("{directory}/{}", segment.index_file_name());
        if self.kind != Some(LogKind::Opaque) {
            return vec![(data, rows)];
        }
        let copies = (sealed::copy_path(&data), sealed::copy_path(&rows));
        vec![(data, rows), copies]
    }

    /// The Raft index that the next appended entry must have. `None` if the log is new or was truncated completely: any
    /// index is then valid.
    pub(crate) fn next_index(&self) -> Option<u64> {
        self.last.map(|last| last.index + 1)
    }

    /// The index of the first entry that is not purged; `None` if the log is empty.
    pub(crate) fn first_index(&self) -> Option<u64> {
        let first = self.segments.first()?.first;
        let first = self
            .purged
            .map_or(first, |purged| first.max(purged.index + 1));
        self.last
            .is_some_and(|last| first <= last.index)
            .then_some(first)
    }

    /// Whether the next appended entry starts a new segment. `segment_bytes` is the size at which a segment of records is
    /// full.
    pub(crate) fn opens_segment(&self, segment_bytes: u64) -> bool {
        let segment_bytes = match self.kind {
            Some(LogKind::Opaque) => (segment_bytes / METADATA_SEGMENT_DIVISOR)
                .clamp(
                    *METADATA_SEGMENT_BYTES.start(),
                    *METADATA_SEGMENT_BYTES.end(),
                )
                .min(segment_bytes),
            _ => segment_bytes,
        };
        let full = |segment: &Segment| segment.bytes >= segment_bytes;
        self.must_open || self.segments.last().is_none_or(full)
    }

    /// The segment that contains an entry. `None` if no segment has this log index.
    pub(crate) fn segment_of(&self, index: u64) -> Option<&Segment> {
        let after = self
            .segments
            .partition_point(|segment| segment.first <= index);
        let segment = self.segments.get(after.checked_sub(1)?)?;
        (index <= segment.last.index).then_some(segment)
    }

    /// Whether `index` is the last entry of a segment that accepts no more entries. `segment_bytes` is the size at
    /// which a segment is full.
    pub(crate) fn ends_sealed_segment(&self, index: u64, segment_bytes: u64) -> bool {
        let ends_here = self
            .segment_of(index)
            .is_some_and(|segment| segment.last.index == index);
        let at_the_end = self.last.is_some_and(|last| last.index == index);
        ends_here && (!at_the_end || self.opens_segment(segment_bytes))
    }

    /// Updates the log's in-memory state with `change`, such as an append, a vote or a truncation. Returns the segments
    /// that are no longer part of the log. Fails if the change does not fit the log, for example an entry that leaves a
    /// gap.
    ///
    /// To get an appended entry's position in its segment, use [`LogView::append`] instead.
    pub(crate) fn apply(&mut self, change: &LogChange) -> Result<Vec<Segment>, InvalidChange> {
        match change {
            LogChange::Create(kind) => self.kind = Some(*kind),
            LogChange::Append(entry) => {
                self.append(entry)?;
            }
            LogChange::Vote(vote) => self.vote = Some(*vote),
            LogChange::Commit(at) => self.committed = *at,
            LogChange::Truncate {
                last,
                next_offset,
                segment_bytes,
            } => return self.truncate(*last, *next_offset, *segment_bytes),
            LogChange::Purge { upto, log_start } => return Ok(self.purge(*upto, *log_start)),
            LogChange::Reset { at, next_offset } => return Ok(self.reset(*at, *next_offset)),
            LogChange::Compact(segment) => return Ok(self.add_compacted_segment(*segment)),
            LogChange::TrimCompacted {
                log_start,
                tombstones_upto,
            } => return Ok(self.trim_compacted(*log_start, *tombstones_upto)),
            LogChange::Lost(lost) => self.lost = Some(*lost),
            LogChange::Repaired => self.lost = None,
            LogChange::Remove => return Ok(std::mem::take(self).into_segments()),
        }
        Ok(Vec::new())
    }

    /// Appends an entry and returns the position of its bytes in the segment. Fails if its index, term or
    /// offset does not continue the log, or if no segment is open.
    pub(crate) fn append(&mut self, entry: &StoredEntry) -> Result<u64, InvalidChange> {
        self.check_append(entry)?;
        if let Some(number) = entry.opens {
            self.segments.push(Segment {
                first: entry.at.index,
                number,
                last: entry.at,
                bytes: 0,
                base_offset: self.next_offset,
                end_offset: self.next_offset,
                max_timestamp: -1,
            });
        }
        self.must_open = entry.kind == EntryKind::Seal;
        self.next_offset += i64::from(entry.records);
        self.last = Some(entry.at);
        self.terms.append(entry.at, entry.base_offset);
        if entry.kind == EntryKind::Membership {
            self.members.insert(entry.at.index, entry.payload.clone());
        }
        let segment = self
            .segments
            .last_mut()
            .ok_or(InvalidChange::NoSegment(entry.at.index))?;
        let position = segment.bytes;
        segment.bytes += entry.data_len();
        segment.last = entry.at;
        segment.end_offset = self.next_offset;
        segment.max_timestamp = segment.max_timestamp.max(entry.max_timestamp);
        Ok(position)
    }

    fn check_append(&self, entry: &StoredEntry) -> Result<(), InvalidChange> {
        let at = entry.at;
        if self.next_index().is_some_and(|next| next != at.index) {
            let next = self.next_index().unwrap_or(0);
            return Err(InvalidChange::Index {
                found: at.index,
                next,
            });
        }
        if self.last.is_some_and(|last| last.term > at.term) {
            return Err(InvalidChange::LowerTerm(at));
        }
        if entry.base_offset != self.next_offset {
            let found = entry.base_offset;
            let next = self.next_offset;
            return Err(InvalidChange::Offset { at, found, next });
        }
        let open = !self.must_open && !self.segments.is_empty();
        if entry.opens.is_none() && !open {
            return Err(InvalidChange::NoSegment(at.index));
        }
        Ok(())
    }

    fn truncate(
        &mut self,
        last: Option<LogPosition>,
        next_offset: i64,
        segment_bytes: u64,
    ) -> Result<Vec<Segment>, InvalidChange> {
        let last = last.max(self.purged);
        if last > self.last {
            return Err(InvalidChange::TruncateBeyondEnd);
        }
        let kept = last.map_or(0, |last| {
            self.segments
                .partition_point(|segment| segment.first <= last.index)
        });
        let removed = self.segments.split_off(kept);
        if let (Some(segment), Some(last)) = (self.segments.last_mut(), last) {
            segment.last = last;
            segment.bytes = segment_bytes;
            segment.end_offset = next_offset;
        }
        self.last = last;
        self.next_offset = next_offset;
        self.must_open = true;
        self.terms.truncate(last.map(|last| last.index));
        let next = last.map_or(0, |last| last.index + 1);
        self.members.split_off(&next);
        Ok(removed)
    }

    /// Truncates the log after `last_intact_row`, the index row of the last intact entry in `damaged_segment`. With
    /// `None`, truncates it at the start of that segment.
    pub(crate) fn truncate_at_damage(
        &mut self,
        damaged_segment: &Segment,
        last_intact_row: Option<&IndexRow>,
    ) {
        let row = last_intact_row.map(|row| (row.at, row.end_offset(), row.end_position()));
        let before = self
            .segments
            .iter()
            .rfind(|one| one.first < damaged_segment.first)
            .map(|one| (one.last, one.end_offset, one.bytes));
        let end = row.or(before).filter(|(at, ..)| Some(*at) > self.purged);
        match (end, self.purged) {
            (Some((at, offset, bytes)), _) => drop(self.truncate(Some(at), offset, bytes)),
            (None, Some(purged)) => {
                let compacted = std::mem::take(&mut self.compacted);
                let tombstones_upto = self.tombstones_upto;
                drop(self.reset(purged, self.log_start));
                self.compacted = compacted;
                self.tombstones_upto = tombstones_upto;
            }
            (None, None) => drop(self.truncate(None, 0, 0)),
        }
        self.committed = self.committed.min(self.last);
    }

    /// Removes segments whose entries are all purged. If none is left, the next entry opens one.
    fn purge(&mut self, upto: LogPosition, log_start: i64) -> Vec<Segment> {
        if self.purged.is_some_and(|purged| purged.index >= upto.index) {
            return Vec::new();
        }
        self.purged = Some(upto);
        self.log_start = log_start;
        self.members = self.members.split_off(&(upto.index + 1));
        let removed = self
            .segments
            .partition_point(|s| s.last.index <= upto.index);
        let mut removed: Vec<Segment> = self.segments.drain(..removed).collect();
        self.must_open |= self.segments.is_empty();
        if self.compacted_end() < log_start {
            removed.append(&mut self.compacted);
        }
        if self.compacted.is_empty() {
            self.terms.purge(upto.index);
        }
        removed
    }

    /// Removes the closed segment `last` and all earlier segments from the log, and returns them. If `last` is the
    /// newest segment, the next append opens a new one.
    pub(crate) fn purge_whole_segments(&mut self, last: &Segment) -> Vec<Segment> {
        let mut removed = self.purge(last.last, last.end_offset);
        removed.extend(
            self.segments
                .extract_if(.., |segment| segment.first <= last.first),
        );
        self.must_open |= self.segments.is_empty();
        self.committed = self.committed.max(self.purged);
        removed
    }

    fn reset(&mut self, at: LogPosition, next_offset: i64) -> Vec<Segment> {
        self.purged = Some(at);
        self.last = Some(at);
        // A snapshot replaces the entries up to `at`, and snapshots contain only committed entries.
        self.committed = Some(at);
        self.log_start = next_offset;
        self.next_offset = next_offset;
        self.must_open = true;
        self.terms.reset(at, next_offset);
        self.members.clear();
        self.tombstones_upto = 0;
        let mut removed = std::mem::take(&mut self.segments);
        removed.append(&mut self.compacted);
        removed
    }

    /// The compacted segments, followed by the regular ones.
    pub(crate) fn all_segments(&self) -> impl Iterator<Item = &Segment> {
        self.compacted.iter().chain(&self.segments)
    }

    fn into_segments(mut self) -> Vec<Segment> {
        self.segments.append(&mut self.compacted);
        self.segments
    }
}

/// A change that the state of a log does not allow.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum InvalidChange {
    #[error("entry {found} where entry {next} is expected")]
    Index { found: u64, next: u64 },
    #[error("entry {} goes back to the lower term {}", .0.index, .0.term)]
    LowerTerm(LogPosition),
    #[error("entry {} has offset {found} where offset {next} is expected", .at.index)]
    Offset {
        at: LogPosition,
        found: i64,
        next: i64,
    },
    #[error("no segment is open for entry {0}")]
    NoSegment(u64),
    #[error("cannot truncate to an entry that does not exist")]
    TruncateBeyondEnd,
}
#[cfg(test)]
mod tests {
    use super::*;

    fn at(index: u64) -> LogPosition {
        LogPosition { term: 1, index }
    }

    fn grow(view: &mut LogView, entries: u64) {
        for _ in 0..entries {
            let index = view.next_index().unwrap_or(0);
            let entry = StoredEntry {
                at: at(index),
                kind: EntryKind::Data,
                base_offset: view.next_offset,
                records: 2,
                max_timestamp: index as i64,
                crc: 0,
                payload: Bytes::from_static(&[0; 10]),
                opens: view.opens_segment(30).then_some(index),
            };
            view.append(&entry).unwrap();
        }
    }

    #[test]
    fn the_log_starts_a_new_segment_when_the_current_one_is_full() {
        let mut view = LogView::default();
        grow(&mut view, 7);
        let firsts: Vec<u64> = view.segments.iter().map(|segment| segment.first).collect();
        assert_eq!(firsts, [0, 3, 6]);
        assert!(view.ends_sealed_segment(2, 30) && view.ends_sealed_segment(5, 30));
        assert!(!view.ends_sealed_segment(4, 30) && !view.ends_sealed_segment(6, 30));
        assert_eq!(view.segment_of(4).unwrap().first, 3);
        assert_eq!(view.segment_of(7), None);
        assert_eq!(view.next_offset, 14);
    }

    #[test]
    fn the_first_append_after_a_truncation_opens_a_new_segment() {
        let mut view = LogView::default();
        grow(&mut view, 7);
        let removed = view.truncate(Some(at(3)), 8, 10).unwrap();
        assert_eq!(removed.len(), 1);
        assert_eq!((view.last, view.next_offset), (Some(at(3)), 8));
        grow(&mut view, 1);
        assert_eq!(view.segments.len(), 3);
        assert_eq!(view.segments[2].first, 4);
        assert!(view.ends_sealed_segment(3, 30));
        assert!(view.truncate(Some(at(9)), 0, 0).is_err());
    }

    #[test]
    fn purging_a_log_drops_whole_segments_including_the_last_one() {
        let mut view = LogView::default();
        grow(&mut view, 7);
        assert_eq!(view.purge(at(4), 10).len(), 1);
        assert_eq!(view.first_index(), Some(5));
        assert_eq!(view.purge(at(6), 14).len(), 2);
        assert_eq!((view.first_index(), view.segments.len()), (None, 0));
        grow(&mut view, 1);
        assert_eq!(view.first_index(), Some(7));
    }

    #[test]
    fn appending_an_entry_fails_if_it_skips_a_log_index_or_an_offset() {
        let mut view = LogView::default();
        grow(&mut view, 2);
        let mut entry = StoredEntry {
            at: at(5),
            kind: EntryKind::Blank,
            base_offset: 4,
            records: 0,
            max_timestamp: -1,
            crc: 0,
            payload: Bytes::new(),
            opens: None,
        };
        assert!(view.append(&entry).is_err());
        entry.at = at(2);
        entry.base_offset = 5;
        assert!(view.append(&entry).is_err());
        entry.base_offset = 4;
        assert_eq!(view.append(&entry), Ok(20));
    }
}
