//! Assigns a number to each distinct content of a record. The values that were sent get the lowest
//! numbers.

use chronik_platform::host::HashMap;

use super::all_records;
use crate::history::{History, Records, UnexpectedKind, ValueId, ValueRange, ValueSet};

/// The number of a record's content. For a sent value, this is its index in the [`ValueIndexMap`].
/// Other contents have larger numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct ContentId(pub u32);

/// The content of a record that is not a sent value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum UnsentContent {
    /// An intact value of this run that no producer sent.
    Phantom(ValueId),
    /// An unexpected record, with its kind and its hash.
    Unexpected(UnexpectedKind, u64),
}

/// What the number in a [`ContentId`] stands for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ContentKind {
    /// The index of a sent value.
    Sent(u32),
    UnsentContent(UnsentContent),
}

/// All distinct contents of the records in a history, with their numbers.
#[derive(Debug)]
pub(crate) struct ContentTable {
    /// The values that were sent.
    pub values: ValueIndexMap,
    numbers: HashMap<UnsentContent, u32>,
    others: Vec<UnsentContent>,
}

impl ContentTable {
    /// Builds a table that assigns a number to each distinct record content that clients sent or read in `history`.
    pub(crate) fn new(history: &History) -> Self {
        let mut contents = Self {
            values: ValueIndexMap::new(history.attempts.iter().map(|attempt| attempt.values)),
            numbers: HashMap::default(),
            others: Vec::new(),
        };
        for (_, _, records) in all_records(history) {
            contents.learn(records);
        }
        contents
    }

    /// Classifies the record value that `content` identifies: either a test producer sent it, or it appeared in a read
    /// without having been sent.
    pub(crate) fn kind(&self, content: ContentId) -> ContentKind {
        match (content.0 as usize).checked_sub(self.values.len()) {
            None => ContentKind::Sent(content.0),
            Some(place) => ContentKind::UnsentContent(self.others[place]),
        }
    }

    /// Describes a record's content for a report. A value that the scenario sent is shown as its id, such as `v3.17`.
    /// For any other value, the text says what is wrong, for example that it is corrupt.
    pub(crate) fn describe(&self, content: ContentId) -> String {
        match self.kind(content) {
            ContentKind::Sent(index) => self.values.id(index).to_string(),
            ContentKind::UnsentContent(UnsentContent::Phantom(value)) => {
                format!("{value}, which was never sent")
            }
            ContentKind::UnsentContent(UnsentContent::Unexpected(
                UnexpectedKind::Foreign,
                hash,
            )) => {
                format!("a value that is not from this run ({hash:016x})")
            }
            ContentKind::UnsentContent(UnsentContent::Unexpected(
                UnexpectedKind::Corrupt,
                hash,
            )) => {
                format!("a corrupt value ({hash:016x})")
            }
            ContentKind::UnsentContent(UnsentContent::Unexpected(
                UnexpectedKind::Altered,
                value,
            )) => {
                let value = ValueId(value);
                format!("{value} with a changed key, header or timestamp")
            }
        }
    }

    /// Calls `visit` with each record's offset and an id for its content; records with equal values get the same id.
    /// The calls are not necessarily in offset order.
    pub(crate) fn for_each_record(&self, records: &Records, mut visit: impl FnMut(i64, ContentId)) {
        for run in &records.values {
            self.values
                .for_each_piece(run.range(), |place, count, index| {
                    for step in place..place + count {
                        let content = match index {
                            Some(index) => ContentId(index + (step - place)),
                            None => self
                                .number(UnsentContent::Phantom(ValueId(run.1.0 + u64::from(step)))),
                        };
                        visit(run.0 + i64::from(step), content);
                    }
                });
        }
        for unexpected in &records.unexpected {
            let other = UnsentContent::Unexpected(unexpected.kind, unexpected.hash);
            visit(unexpected.offset, self.number(other));
        }
    }

    fn number(&self, other: UnsentContent) -> ContentId {
        ContentId(self.numbers[&other])
    }

    fn learn(&mut self, records: &Records) {
        for run in &records.values {
            for value in self.not_sent(run.range()) {
                self.intern(UnsentContent::Phantom(value));
            }
        }
        for unexpected in &records.unexpected {
            self.intern(UnsentContent::Unexpected(unexpected.kind, unexpected.hash));
        }
    }

    fn not_sent(&self, run: ValueRange) -> Vec<ValueId> {
        let mut found = Vec::new();
        self.values.for_each_piece(run, |place, count, index| {
            if index.is_none() {
                let first = run.0.0 + u64::from(place);
                found.extend((first..first + u64::from(count)).map(ValueId));
            }
        });
        found
    }

    fn intern(&mut self, other: UnsentContent) {
        let next = (self.values.len() + self.others.len()) as u32;
        if let std::collections::hash_map::Entry::Vacant(free) = self.numbers.entry(other) {
            free.insert(next);
            self.others.push(other);
        }
    }
}

/// Maps the sent values with the ids `first..end` to consecutive indexes, which start at `index`.
#[derive(Debug, Clone, Copy)]
struct Span {
    first: u64,
    end: u64,
    index: u32,
}

/// Maps the sent values to indexes without gaps, and back.
#[derive(Debug)]
pub(crate) struct ValueIndexMap {
    spans: Vec<Span>,
    len: u32,
}

impl ValueIndexMap {
    /// Maps the test record ids in `id_ranges` to consecutive indexes, starting at 0. The ranges may overlap.
    pub(crate) fn new(id_ranges: impl Iterator<Item = ValueRange>) -> Self {
        let mut len = 0;
        let spans = ValueSet::from_ranges(id_ranges).0.into_iter().map(|range| {
            let first = range.start;
            let end = range.end;
            let index = len;
            len += (end - first) as u32;
            Span { first, end, index }
        });
        Self {
            spans: spans.collect(),
            len,
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.len as usize
    }

    /// The position of `value` among all record values that the test run sent, for use as an array index. Panics if the
    /// value was never sent.
    pub(crate) fn index(&self, value: ValueId) -> usize {
        let next = self.spans.partition_point(|span| span.end <= value.0);
        let span = self.spans[next];
        assert!(span.first <= value.0, "the value was sent");
        (u64::from(span.index) + value.0 - span.first) as usize
    }

    /// Returns the id of the test record at `index`. This map numbers all sent records consecutively from 0, in the
    /// order of their ids.
    pub(crate) fn id(&self, index: u32) -> ValueId {
        let after = self.spans.partition_point(|span| span.index <= index);
        let span = self.spans[after - 1];
        ValueId(span.first + u64::from(index - span.index))
    }

    /// Splits a range of record ids into pieces that are either fully in this map or fully absent from it. Calls
    /// `visit(start, length, index)` for each piece, in order.
    ///
    /// `start` is the piece's position within `id_range`. `index` is the number that this map assigns to the piece's
    /// first id, or `None` for an absent piece.
    pub(crate) fn for_each_piece(
        &self,
        id_range: ValueRange,
        mut visit: impl FnMut(u32, u32, Option<u32>),
    ) {
        let start = id_range.0.0;
        let end = id_range.0.0 + u64::from(id_range.1);
        let mut at = start;
        let mut next = self.spans.partition_point(|span| span.end <= at);
        while at < end {
            let (until, index) = match self.spans.get(next) {
                Some(span) if span.first <= at => {
                    next += 1;
                    (span.end, Some(span.index + (at - span.first) as u32))
                }
                Some(span) => (span.first, None),
                None => (end, None),
            };
            let until = until.min(end);
            visit((at - start) as u32, (until - at) as u32, index);
            at = until;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_checker_counts_a_record_value_once_if_it_is_in_overlapping_id_ranges() {
        let runs = [(10, 5), (12, 6), (30, 1), (18, 2)];
        let values = ValueIndexMap::new(
            runs.iter()
                .map(|(first, count)| ValueRange(ValueId(*first), *count)),
        );
        assert_eq!(values.len(), 11);
        assert_eq!(
            (values.id(0), values.id(9), values.id(10)),
            (ValueId(10), ValueId(19), ValueId(30))
        );
        let mut pieces = Vec::new();
        values.for_each_piece(ValueRange(ValueId(8), 24), |place, count, index| {
            pieces.push((place, count, index));
        });
        let expected = [
            (0, 2, None),
            (2, 10, Some(0)),
            (12, 10, None),
            (22, 1, Some(10)),
            (23, 1, None),
        ];
        assert_eq!(pieces, expected);
    }
}
