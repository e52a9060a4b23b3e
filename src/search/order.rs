//! The order of hits, and the selection of the first ones.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::ops::ControlFlow;

use chronik_protocol::records::Record;
use serde::Serialize;

use crate::document::{self, Place, ValueSink};
use crate::query::Field;
use crate::scalar::{Number, Scalar};

/// Texts are sorted by this many bytes, which limits the memory of a large page.
const MAX_SORTED_TEXT_BYTES: usize = 512;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SortKey {
    pub field: Field,
    pub direction: Direction,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Direction {
    Ascending,
    Descending,
}

/// A date counts as its ms since the epoch, and a boolean as 0 or 1. Numbers come before texts.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(untagged)]
pub(crate) enum SortValue {
    Number(Number),
    Text(String),
}

/// A value whose natural order is the requested one. One sort key never has both directions.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Directed<T> {
    Ascending(T),
    Descending(Reverse<T>),
    /// A record without the field comes last.
    Missing,
}

impl Direction {
    fn of<T>(self, value: T) -> Directed<T> {
        match self {
            Self::Ascending => Directed::Ascending(value),
            Self::Descending => Directed::Descending(Reverse(value)),
        }
    }
}

impl<T> Directed<T> {
    fn value(&self) -> Option<&T> {
        match self {
            Self::Ascending(value) | Self::Descending(Reverse(value)) => Some(value),
            Self::Missing => None,
        }
    }
}

/// A matching record. It holds only the position of the record, so that large records cost no memory here.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Hit {
    keys: Vec<Directed<SortValue>>,
    /// Timestamp and offset decide between equal keys.
    age: Directed<(i64, i64)>,
    /// The position of the partition among those that are searched.
    pub shard: usize,
    pub offset: i64,
}

impl Hit {
    /// One value for each sort key; `None` if the record lacks the field.
    pub(crate) fn sort_values(&self) -> impl Iterator<Item = Option<&SortValue>> {
        self.keys.iter().map(Directed::value)
    }
}

/// Counts hits, and keeps the first ones in the order of the sort keys.
pub(crate) struct TopHits<'s> {
    sort: &'s [SortKey],
    limit: usize,
    /// The last of the kept hits is at the top.
    kept: BinaryHeap<Hit>,
    pub total: u64,
}

impl<'s> TopHits<'s> {
    /// Without sort keys, the newest hits come first. Hits with equal keys follow the direction of the first key: the
    /// oldest come first if it ascends.
    pub(crate) fn new(sort: &'s [SortKey], limit: usize) -> Self {
        Self {
            sort,
            limit,
            kept: BinaryHeap::new(),
            total: 0,
        }
    }

    pub(crate) fn add(&mut self, shard: usize, partition: u32, record: &Record) {
        self.total += 1;
        if self.limit == 0 {
            return;
        }
        let mut keys = KeyCollector {
            sort: self.sort,
            values: vec![Directed::Missing; self.sort.len()],
        };
        if !self.sort.is_empty() {
            let _never_stops = document::visit(partition, record, &mut keys);
        }
        let direction = self
            .sort
            .first()
            .map_or(Direction::Descending, |key| key.direction);
        let hit = Hit {
            keys: keys.values,
            age: direction.of((record.timestamp, record.offset)),
            shard,
            offset: record.offset,
        };
        if self.kept.len() < self.limit {
            self.kept.push(hit);
        } else if let Some(mut last) = self.kept.peek_mut().filter(|last| hit < **last) {
            *last = hit;
        }
    }

    pub(crate) fn into_sorted(self) -> Vec<Hit> {
        self.kept.into_sorted_vec()
    }
}

/// If a field has several values, the one that sorts first counts.
struct KeyCollector<'s> {
    sort: &'s [SortKey],
    values: Vec<Directed<SortValue>>,
}

impl ValueSink for KeyCollector<'_> {
    fn value(&mut self, place: Place<'_>, value: Scalar<'_>) -> ControlFlow<()> {
        for (key, best) in self.sort.iter().zip(&mut self.values) {
            if key.field.has(place) {
                let value = if key.field.has_typed_texts() {
                    value.typed()
                } else {
                    value
                };
                let candidate = key.direction.of(sort_value(value));
                if candidate < *best {
                    *best = candidate;
                }
            }
        }
        ControlFlow::Continue(())
    }

    fn needs_document(&self) -> bool {
        self.sort.iter().any(|key| key.field.is_in_document())
    }

    fn restart(&mut self) {
        self.values.fill(Directed::Missing);
    }
}

fn sort_value(value: Scalar<'_>) -> SortValue {
    match value {
        Scalar::Text(text) => {
            SortValue::Text(text[..text.floor_char_boundary(MAX_SORTED_TEXT_BYTES)].to_owned())
        }
        Scalar::Number(number) => SortValue::Number(number),
        Scalar::Bool(flag) => SortValue::Number(Number::integer(flag)),
        Scalar::Time(time) => SortValue::Number(Number::ms_of(time)),
    }
}
