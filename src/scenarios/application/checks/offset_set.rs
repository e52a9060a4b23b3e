//! The offsets of a partition that a group has fetched.

use std::ops::Range;

/// Sorted ranges of offsets that do not touch each other. An empty one is a position.
#[derive(Debug, Default)]
pub struct OffsetSet(Vec<Range<i64>>);

impl OffsetSet {
    /// Returns how many of the offsets were in the set already.
    pub fn insert(&mut self, new: &Range<i64>) -> u64 {
        let first = self.0.partition_point(|range| range.end < new.start);
        let after = self.0.partition_point(|range| range.start <= new.end);
        let (mut merged, mut known) = (new.clone(), 0);
        for old in self.0.drain(first..after) {
            known += old.end.min(new.end).abs_diff(old.start.max(new.start));
            merged = merged.start.min(old.start)..merged.end.max(old.end);
        }
        self.0.insert(first, merged);
        known
    }

    /// The first offsets below `end` that are missing after the start of the set.
    pub fn first_gap(&self, end: i64) -> Option<Range<i64>> {
        let to = self.0.get(1).map_or(end, |next| next.start.min(end));
        Some(self.0.first()?.end..to).filter(|gap| !gap.is_empty())
    }
}
