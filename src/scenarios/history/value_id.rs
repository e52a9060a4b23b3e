//! The numbers of values, and ranges and sets of them.

use std::fmt;
use std::ops::Range;

use serde::{Deserialize, Serialize};

/// The number of a value, unique in a scenario.
///
/// A lane is the sequence of values that one producer sends to one partition. The values of a lane
/// have consecutive numbers, so a batch is one [`ValueRange`]. With fewer than 8,192 lanes every
/// number has at most 53 bits, which JavaScript can represent exactly.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct ValueId(pub u64);

impl ValueId {
    /// Number of low bits of a `ValueId` that hold the value's position in its lane. The higher
    /// bits hold the lane's number.
    const SEQUENCE_BITS: u32 = 40;

    /// Builds the id of a test record. `lane` identifies the stream of records from one producer to one partition, and
    /// `sequence` is the record's position in that stream. Panics unless `lane` is below 2^24 and `sequence` below
    /// 2^40.
    pub fn of(lane: u32, sequence: u64) -> Self {
        assert!(
            sequence < 1 << Self::SEQUENCE_BITS && lane < 1 << 24,
            "a lane has at most 2^40 values, and there are at most 2^24 lanes"
        );
        Self(u64::from(lane) << Self::SEQUENCE_BITS | sequence)
    }

    /// Parses the text form of a test record's id, such as `v3.17`: position 17 in lane 3. A lane is what one producer
    /// sends to one partition. Returns `None` if `text` is not a valid id.
    pub fn parse(text: &str) -> Option<Self> {
        let (lane, sequence) = text.strip_prefix('v')?.split_once('.')?;
        let lane = lane.parse().ok()?;
        let sequence = sequence.parse().ok()?;
        let fits = sequence < 1 << Self::SEQUENCE_BITS && lane < 1 << 24;
        fits.then(|| Self::of(lane, sequence))
    }
}

impl fmt::Display for ValueId {
    /// For example `v3.17`, the value at position 17 of lane 3 (see [`ValueId`]).
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let lane = self.0 >> Self::SEQUENCE_BITS;
        let sequence = self.0 & ((1 << Self::SEQUENCE_BITS) - 1);
        write!(f, "v{lane}.{sequence}")
    }
}

/// Values with consecutive numbers. In JSON: `[first, count]`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ValueRange(
    /// The first value.
    pub ValueId,
    /// The number of values.
    pub u32,
);

impl ValueRange {
    /// Returns the zero-based position of `value` in this range of test record ids, or `None` if it is outside the
    /// range.
    pub fn position(self, value: ValueId) -> Option<i64> {
        let position = value.0.checked_sub(self.0.0)?;
        (position < u64::from(self.1)).then_some(position as i64)
    }

    /// Iterates over the ids in this range, in ascending order. Each id identifies one test record of a scenario.
    pub fn ids(self) -> impl Iterator<Item = ValueId> {
        (self.0.0..self.0.0 + u64::from(self.1)).map(ValueId)
    }
}

/// A set of values as sorted ranges of their numbers. A million consecutive values need only one
/// range.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ValueSet(pub Vec<Range<u64>>);

impl ValueSet {
    /// Builds the set of all test record ids in `ranges`. The ranges may overlap.
    pub(crate) fn from_ranges(ranges: impl IntoIterator<Item = ValueRange>) -> Self {
        let mut all: Vec<Range<u64>> = ranges
            .into_iter()
            .map(|range| range.0.0..range.0.0.saturating_add(u64::from(range.1)))
            .filter(|range| !range.is_empty())
            .collect();
        all.sort_unstable_by_key(|range| range.start);
        let mut merged = Vec::<Range<u64>>::new();
        for range in all {
            match merged.last_mut() {
                Some(last) if last.end >= range.start => last.end = last.end.max(range.end),
                _ => merged.push(range),
            }
        }
        Self(merged)
    }

    /// The number of record values in the set.
    pub fn count(&self) -> u64 {
        self.0.iter().map(|range| range.end - range.start).sum()
    }

    #[must_use]
    pub(crate) fn intersect(&self, other: &Self) -> Self {
        let mut mine = self.0.iter().peekable();
        let mut theirs = other.0.iter().peekable();
        let mut both = Vec::new();
        while let (Some(a), Some(b)) = (mine.peek(), theirs.peek()) {
            let common = a.start.max(b.start)..a.end.min(b.end);
            if !common.is_empty() {
                both.push(common);
            }
            if a.end <= b.end {
                mine.next();
            } else {
                theirs.next();
            }
        }
        Self(both)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_id_is_displayed_as_v_followed_by_two_numbers_separated_by_a_dot() {
        assert_eq!(ValueId::of(3, 17).to_string(), "v3.17");
        assert_eq!(ValueId::of(3, 17).0 + 1, ValueId::of(3, 18).0);
    }

    #[test]
    fn the_id_of_a_record_value_can_be_formatted_as_text_and_parsed_back() {
        let value = ValueId::of(3, 17);
        assert_eq!(ValueId::parse(&value.to_string()), Some(value));
        for name in [
            "",
            "v",
            "v3",
            "3.17",
            "v3.17.1",
            "v3.-1",
            "v16777216.0",
            "v0.1099511627776",
        ] {
            assert_eq!(ValueId::parse(name), None, "{name}");
        }
    }

    proptest::proptest! {
        #[test]
        fn a_value_set_computes_the_size_and_intersection_of_random_ranges(
            a in proptest::collection::vec((0u64..60, 0u64..9), 0..9),
            b in proptest::collection::vec((0u64..60, 0u64..9), 0..9),
        ) {
            let set = |pairs: &[(u64, u64)]| {
                let range = |(start, len): &(u64, u64)| ValueRange(ValueId(*start), *len as u32);
                ValueSet::from_ranges(pairs.iter().map(range))
            };
            let holds = |pairs: &[(u64, u64)], n| {
                pairs.iter().any(|(start, len)| (*start..start + len).contains(&n))
            };
            let both = (0..80).filter(|n| holds(&a, *n) && holds(&b, *n)).count() as u64;
            let first = (0..80).filter(|n| holds(&a, *n)).count() as u64;
            assert_eq!(set(&a).count(), first);
            assert_eq!(set(&a).intersect(&set(&b)).count(), both);
        }
    }
}
