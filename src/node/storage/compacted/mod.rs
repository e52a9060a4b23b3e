//! Compacted segments: the records that compaction has kept, for clients only.
//!
//! ```text
//!  log start                     compacted up to                          log end
//!  |── compacted ──|── compacted ──|
//!                      |── entries ──|── entries ──|── entries: Raft's log ──|
//!                    purged up to
//! ```
//! Raft never reads compacted segments. Its log still has the entries that were compacted last, for
//! followers that are a little behind; clients do not see them any more. A follower that is further
//! behind gets a snapshot together with the compacted segments.
//!
//! A compacted segment has the same two files as any other. Its index rows stand for blocks of
//! record batches instead of entries, and their numbers continue from the segment's base offset.
//! Each segment covers a range of offsets without a gap, but not all of them have a record.
//!
//! While a pass runs, a new segment may cover the front of an old one. Reads then take these offsets
//! from the new segment, and the rest from the old one.

mod read;
mod transfer;
mod writer;

use std::io;
use std::sync::MutexGuard;

use bytes::{Buf, Bytes};
pub(crate) use transfer::{CompactedSegments, CopiedFile};
pub(crate) use writer::CompactedWriter;

use super::GroupLog;
use super::group::VisibleLog;
use super::queue::Urgency;
use super::record::LogChange;
use super::view::{LogView, Segment};

/// Begins the data of an entry that seals a segment. The data is shorter than any record batch.
const TAG: [u8; 4] = *b"seal";

/// How far compaction goes. The leader writes it into the log, so that all replicas remove the same
/// records.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct CompactionPlan {
    /// Before this offset, only the last record of each key stays.
    pub upto: i64,
    /// Before this offset, tombstones and transaction markers are removed, too.
    pub tombstones_upto: i64,
    /// The next value of `tombstones_upto`.
    pub next_tombstones_upto: i64,
    /// When the records before `next_tombstones_upto` were compacted, in ms.
    pub since: i64,
}

/// The part of a log that is not compacted yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct DirtyLog {
    /// Compaction can go up to this offset now.
    pub upto: i64,
    /// Size of the segments up to `upto`.
    pub bytes: u64,
    pub compacted_bytes: u64,
    /// The first offset and the size of the segment that accepts entries, if it has records.
    pub unsealed: Option<(i64, u64)>,
    pub log_end: i64,
}

impl DirtyLog {
    /// Size of all segments that are not compacted.
    pub(crate) fn all_dirty_bytes(&self) -> u64 {
        self.bytes + self.unsealed.map_or(0, |(_, bytes)| bytes)
    }
}

impl CompactionPlan {
    /// Encodes the compaction plan as the payload of a Raft log entry.
    pub(crate) fn encode(&self) -> Bytes {
        let fields = [
            self.upto,
            self.tombstones_upto,
            self.next_tombstones_upto,
            self.since,
        ];
        Bytes::from([&TAG[..], &fields.map(i64::to_be_bytes).concat()].concat())
    }

    /// Decodes a compaction plan from the payload of a Raft log entry. Returns `None` if the payload is not a
    /// compaction plan.
    pub(crate) fn decode(data: &[u8]) -> Option<Self> {
        let mut fields = data.strip_prefix(&TAG)?;
        let plan = Self {
            upto: fields.try_get_i64().ok()?,
            tombstones_upto: fields.try_get_i64().ok()?,
            next_tombstones_upto: fields.try_get_i64().ok()?,
            since: fields.try_get_i64().ok()?,
        };
        fields.is_empty().then_some(plan)
    }
}

impl LogView {
    /// The first offset that the log stores, including compacted segments. After `DeleteRecords`, the log start offset
    /// that clients see can be higher.
    pub(crate) fn first_offset(&self) -> i64 {
        self.compacted
            .first()
            .map_or(self.log_start, |segment| segment.base_offset)
    }

    /// The offset at which the compacted part of the log ends (exclusive); the log start offset if there are no
    /// compacted segments.
    pub(crate) fn compacted_end(&self) -> i64 {
        self.compacted
            .last()
            .map_or(self.log_start, |segment| segment.end_offset)
    }

    /// Adds a segment written by log compaction. Removes and returns the older compacted segments that end within its
    /// offset range.
    pub(crate) fn add_compacted_segment(&mut self, new_segment: Segment) -> Vec<Segment> {
        let is_replaced = |old: &mut Segment| {
            new_segment.base_offset < old.end_offset && old.end_offset <= new_segment.end_offset
        };
        let replaced = self.compacted.extract_if(.., is_replaced).collect();
        let at = (self.compacted).partition_point(|old| old.end_offset <= new_segment.base_offset);
        self.compacted.insert(at, new_segment);
        replaced
    }

    /// Removes and returns the compacted segments before the offset `log_start`. Also stores `tombstones_upto` as the
    /// offset up to which tombstones have been deleted.
    ///
    /// Keeps the last compacted segment while the Raft log still holds its uncompacted records, because clients would
    /// otherwise see those records again.
    pub(crate) fn trim_compacted(&mut self, log_start: i64, tombstones_upto: i64) -> Vec<Segment> {
        self.tombstones_upto = self.tombstones_upto.max(tombstones_upto);
        let removed = self.trimmed(log_start);
        self.compacted.drain(..removed).collect()
    }

    /// Whether [`Self::trim_compacted`] can remove a compacted segment because all its records lie before the offset
    /// `log_start`.
    pub(crate) fn can_trim_compacted(&self, log_start: i64) -> bool {
        self.trimmed(log_start) > 0
    }

    fn trimmed(&self, log_start: i64) -> usize {
        let last = self.compacted_end();
        let purged_upto = self.log_start;
        self.compacted.partition_point(|old| {
            old.end_offset <= log_start && (old.end_offset < last || last <= purged_upto)
        })
    }
}

impl GroupLog {
    /// Returns how far to compact this log: the offset before which superseded records are removed, and the one before
    /// which tombstones are removed too. The leader chooses both, so that all replicas remove the same records.
    pub(crate) fn compaction_plan(&self) -> CompactionPlan {
        self.inner.lock().plan
    }

    /// Sets the two offsets up to which compaction may remove data: one for superseded records, and one for tombstones.
    /// Neither offset moves backward, because compaction cannot be undone. The plan reaches the disk only with a Raft
    /// snapshot.
    pub(crate) fn set_compaction_plan(&self, plan: CompactionPlan) {
        let last = &mut self.inner.lock().plan;
        *last = CompactionPlan {
            upto: plan.upto.max(last.upto),
            tombstones_upto: plan.tombstones_upto.max(last.tombstones_upto),
            ..plan
        };
    }

    /// Returns the size in bytes at which this log rolls a segment: `topic_segment_bytes`, capped at the node-wide
    /// segment size.
    pub(crate) fn segment_bytes(&self, topic_segment_bytes: u64) -> u64 {
        topic_segment_bytes.min(self.shared().segment_bytes)
    }

    /// Returns this replica's compaction progress as two offsets. Records before the first offset are compacted.
    /// Tombstones before the second offset are removed.
    pub(crate) fn compacted_upto(&self) -> (i64, i64) {
        let view = &self.inner.lock().view;
        (view.compacted_end(), view.tombstones_upto)
    }

    /// Returns the end offset and size of the part of the log that is ready for compaction. That part ends before the
    /// first segment that is not ready.
    ///
    /// A segment is ready if it accepts no more appends, ends at or before `last_stable_offset`, and has no timestamp
    /// after `max_timestamp` (Unix time in ms).
    pub(crate) fn compactable_part(&self, max_timestamp: i64, last_stable_offset: i64) -> DirtyLog {
        let segment_bytes = self.shared().segment_bytes;
        let view = &self.inner.lock().view;
        let from = view.compacted_end();
        let can_compact = |segment: &&Segment| {
            view.ends_sealed_segment(segment.last.index, segment_bytes)
                && segment.end_offset <= last_stable_offset
                && segment.max_timestamp <= max_timestamp
        };
        let mut found = DirtyLog {
            upto: from,
            bytes: 0,
            compacted_bytes: view.compacted.iter().map(|one| one.bytes).sum(),
            unsealed: None,
            log_end: view.next_offset,
        };
        let dirty = view.segments.iter().filter(|one| one.end_offset > from);
        for segment in dirty.take_while(can_compact) {
            found.upto = segment.end_offset;
            found.bytes += segment.bytes;
        }
        let last = view.segments.last().filter(|last| {
            !view.opens_segment(segment_bytes) && last.end_offset > last.base_offset
        });
        found.unsealed = last.map(|last| (last.base_offset, last.bytes));
        found
    }

    /// Adds a compacted segment to this log or trims old ones, as `change` specifies. Readers see the result at once,
    /// and the disk write is queued. `log_guard` is the caller's lock on this log's in-memory state. Fails if the
    /// storage has stopped.
    pub(crate) fn change_compacted(
        &self,
        mut log_guard: MutexGuard<'_, VisibleLog>,
        change: LogChange,
    ) -> io::Result<()> {
        log_guard.apply_change(&change)?;
        let op = self.build_write_op(&mut log_guard, vec![change], None);
        self.shared().queue.push(op, Urgency::Now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_parameters_of_a_compaction_pass_round_trip_through_encoding() {
        let plan = CompactionPlan {
            upto: 9,
            tombstones_upto: 3,
            next_tombstones_upto: 7,
            since: 1_700_000_000_000,
        };
        assert_eq!(CompactionPlan::decode(&plan.encode()), Some(plan));
        assert_eq!(CompactionPlan::decode(&plan.encode()[..35]), None);
        assert_eq!(CompactionPlan::decode(b"from"), None);
    }

    fn segment(number: u64, base_offset: i64, end_offset: i64) -> Segment {
        Segment {
            number,
            base_offset,
            end_offset,
            ..Segment::default()
        }
    }

    fn numbers(segments: &[Segment]) -> Vec<u64> {
        segments.iter().map(|segment| segment.number).collect()
    }

    #[test]
    fn a_new_compacted_segment_replaces_older_ones_that_lie_within_its_offset_range() {
        let mut view = LogView::default();
        for (number, base, end) in [(1, 0, 10), (2, 10, 20), (3, 20, 30)] {
            assert_eq!(view.add_compacted_segment(segment(number, base, end)), []);
        }
        assert_eq!(numbers(&view.add_compacted_segment(segment(4, 0, 15))), [1]);
        assert_eq!(numbers(&view.compacted), [4, 2, 3]);
        assert_eq!(
            numbers(&view.add_compacted_segment(segment(5, 15, 40))),
            [2, 3]
        );
        assert_eq!(numbers(&view.compacted), [4, 5]);
        assert_eq!((view.first_offset(), view.compacted_end()), (0, 40));
    }

    #[test]
    fn the_last_compacted_segment_is_not_deleted_while_it_overlaps_the_raft_log() {
        let mut view = LogView::default();
        view.add_compacted_segment(segment(1, 0, 10));
        view.add_compacted_segment(segment(2, 10, 20));
        assert_eq!(view.trim_compacted(9, 5), []);
        assert_eq!(numbers(&view.trim_compacted(30, 0)), [1]);
        assert_eq!((view.first_offset(), view.tombstones_upto), (10, 5));
        view.log_start = 20;
        assert_eq!(numbers(&view.trim_compacted(30, 0)), [2]);
        assert_eq!(view.first_offset(), 20);
    }
}
