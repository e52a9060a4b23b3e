//! The offsets of a partition that a group has fetched.

use std::ops::Range;

/// Sorted ranges of offsets that do not touch each other. An empty one is a position.
#[derive(Debug, Default)]
pub(super) struct OffsetSet(Vec<Range<i64>>);

impl OffsetSet {
    /// Adds a range of offsets to the set, and returns how many of them it already contained.
    pub(super) fn insert(&mut self, offsets: &Range<i64>) -> u64 {
        let first = self.0.partition_point(|range| range.end < offsets.start);
        let after = self.0.partition_point(|range| range.start <= offsets.end);
        let mut merged = offsets.clone();
        let mut known = 0;
        for old in self.0.drain(first..after) {
            known += old
                .end
                .min(offsets.end)
                .abs_diff(old.start.max(offsets.start));
            merged = merged.start.min(old.start)..merged.end.max(old.end);
        }
        self.0.insert(first, merged);
        known
    }

    /// Returns the first range of missing offsets between the set's lowest offset and `end` (exclusive). `None` if no
    /// offset is missing there, or the set is empty.
    pub(super) fn first_gap(&self, end: i64) -> Option<Range<i64>> {
        let to = self.0.get(1).map_or(end, |next| next.start.min(end));
        Some(self.0.first()?.end..to).filter(|gap| !gap.is_empty())
    }
}
