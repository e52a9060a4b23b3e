//! Sort keys of hits.
//!
//! Within an index split, each key is a number: a text column stores the rank of each value.
//! Between splits, the values themselves are compared.

use std::cmp::Ordering;

use tantivy::columnar::{Column, ColumnType, DynamicColumn, MonotonicallyMappableToU64, StrColumn};
use tantivy::query::Scorer;
use tantivy::{DateTime, DocId, Score, SegmentReader};

use crate::order::{ValueClass, compare_in_order};
use crate::query::{IndexedField, to_search_error, unreadable};
use crate::request::{Order, Scalar, SortCriterion, SortKey};
use crate::results::{Hit, SearchError};

/// A document's value for one sort key: its type, and a number that sorts like the value within an
/// index split. `None` if the document has no value.
pub type SortValue = Option<(ValueClass, u64)>;

pub struct SortKeyReader {
    keys: Vec<(SortKeySource, Order)>,
    offsets: Column<i64>,
}

enum SortKeySource {
    Score,
    Position,
    Columns(Vec<ValueColumn>),
}

struct ValueColumn {
    class: ValueClass,
    kind: ColumnType,
    numbers: Column<u64>,
    texts: Option<StrColumn>,
}

impl SortKeyReader {
    /// Creates a reader for the values by which the search hits in `segment` are sorted. If `sort` is empty, hits are
    /// sorted by descending score. Fails if a field is not sortable or its values cannot be read.
    pub fn new(sort: &[SortCriterion], segment: &SegmentReader) -> Result<Self, SearchError> {
        let offsets = segment.fast_fields().i64("offset");
        let source = |by: &SortCriterion| Ok((SortKeySource::of(&by.key, segment)?, by.order));
        let mut keys = sort.iter().map(source).collect::<Result<Vec<_>, _>>()?;
        if keys.is_empty() {
            keys.push((SortKeySource::Score, Order::Desc));
        }
        Ok(Self {
            keys,
            offsets: offsets.map_err(|error| to_search_error(&error))?,
        })
    }

    /// Whether one of the sort keys is the relevance score.
    pub fn need_scores(&self) -> bool {
        let mut keys = self.keys.iter();
        keys.any(|(source, _)| matches!(source, SortKeySource::Score))
    }

    /// Converts a search hit's relevance score to a sort key: `ValueClass::Number`, and a `u64` that sorts in the same
    /// order as the score.
    pub fn score_key(score: Score) -> (ValueClass, u64) {
        (ValueClass::Number, f64::from(score).to_u64())
    }

    /// Decodes the score from a sort value that [`Self::score_key`] has encoded.
    pub fn decode_score((_, number): (ValueClass, u64)) -> Score {
        f64::from_u64(number) as Score
    }

    /// Replaces the contents of `sort_values` with the sort values of `doc`, the scorer's current document.
    pub fn read(&self, doc: DocId, scorer: &mut dyn Scorer, sort_values: &mut Vec<SortValue>) {
        sort_values.clear();
        sort_values.extend(self.keys.iter().map(|(source, order)| match source {
            SortKeySource::Score => Some(Self::score_key(scorer.score())),
            SortKeySource::Position => Some((ValueClass::Number, u64::from(doc))),
            // If the document has several values, the one that sorts first is used.
            SortKeySource::Columns(columns) => {
                let values = columns.iter().flat_map(|column| column.values(doc));
                match order {
                    Order::Asc => values.min(),
                    Order::Desc => values.max(),
                }
            }
        }));
    }

    /// Orders two documents by their sort values; `Less` if `a` ranks first. Documents without a value come last.
    pub fn compare(&self, a: &[SortValue], b: &[SortValue]) -> Ordering {
        let pairs = a.iter().zip(b).zip(&self.keys);
        let mut orderings = pairs
            .map(|((a, b), (_, order))| compare_in_order(a.as_ref(), b.as_ref(), *order, Ord::cmp));
        let ordering = orderings.find(|ordering| ordering.is_ne());
        ordering.unwrap_or(Ordering::Equal)
    }

    /// Builds the search hit for `doc`, with its record offset, score and sort values. `sort_values` holds the
    /// document's encoded value for each criterion in `sort`. Fails if a value cannot be read from the index.
    pub fn hit(
        &self,
        doc: DocId,
        sort_values: &[SortValue],
        sort: &[SortCriterion],
    ) -> Result<Hit, SearchError> {
        let offset = self.offsets.first(doc).unwrap_or(-1);
        let mut score = None;
        let mut values = Vec::with_capacity(sort.len());
        for (sort_value, (source, _)) in sort_values.iter().zip(&self.keys) {
            let value = match (source, sort_value) {
                (SortKeySource::Score, Some((_, number))) => {
                    let found = f64::from_u64(*number);
                    score = Some(found as f32);
                    Some(Scalar::Float(found))
                }
                (SortKeySource::Position, _) => Some(Scalar::Integer(offset)),
                (SortKeySource::Columns(columns), Some((class, number))) => {
                    let column = columns.iter().find(|column| column.class == *class);
                    let value = column.map(|column| column.value(*number));
                    value.transpose()?.flatten()
                }
                (_, None) => None,
            };
            values.push(value);
        }
        values.truncate(sort.len());
        Ok(Hit {
            offset,
            score,
            sort: values,
        })
    }
}

impl SortKeySource {
    fn of(key: &SortKey, segment: &SegmentReader) -> Result<Self, SearchError> {
        let field = match key {
            SortKey::Score => return Ok(Self::Score),
            SortKey::Place => return Ok(Self::Position),
            SortKey::Field(field) => field,
        };
        let Some(name) = IndexedField::of(field).column() else {
            let what = "cannot sort by all text: sort by a field";
            return Err(SearchError::Invalid(what.to_owned()));
        };
        let handles = segment.fast_fields().dynamic_column_handles(&name);
        let mut columns = Vec::new();
        for handle in handles.map_err(|error| to_search_error(&error))? {
            let column = handle.open().map_err(|error| unreadable(&error))?;
            columns.extend(ValueColumn::of(column));
        }
        Ok(Self::Columns(columns))
    }
}

impl ValueColumn {
    fn of(column: DynamicColumn) -> Option<Self> {
        let kind = column.column_type();
        let (class, numbers, texts) = match column {
            DynamicColumn::Bool(column) => (ValueClass::Bool, column.to_u64_monotonic(), None),
            DynamicColumn::I64(column) => (ValueClass::Number, column.to_u64_monotonic(), None),
            DynamicColumn::U64(column) => (ValueClass::Number, column.to_u64_monotonic(), None),
            DynamicColumn::F64(column) => (ValueClass::Number, column.to_u64_monotonic(), None),
            DynamicColumn::DateTime(column) => (ValueClass::Date, column.to_u64_monotonic(), None),
            DynamicColumn::Str(column) => (ValueClass::Text, column.ords().clone(), Some(column)),
            DynamicColumn::IpAddr(_) | DynamicColumn::Bytes(_) => return None,
        };
        Some(Self {
            class,
            kind,
            numbers,
            texts,
        })
    }

    fn values(&self, doc: DocId) -> impl Iterator<Item = (ValueClass, u64)> {
        let values = self.numbers.values_for_doc(doc);
        values.map(|value| (self.class, value))
    }

    fn value(&self, number: u64) -> Result<Option<Scalar>, SearchError> {
        if let Some(texts) = &self.texts {
            let mut text = String::new();
            let found = texts.ord_to_str(number, &mut text);
            let found = found.map_err(|error| unreadable(&error))?;
            return Ok(found.then_some(Scalar::Text(text)));
        }
        Ok(Some(match self.kind {
            ColumnType::Bool => Scalar::Bool(number != 0),
            ColumnType::I64 => Scalar::Integer(i64::from_u64(number)),
            ColumnType::U64 => Scalar::Integer(i64::try_from(number).unwrap_or(i64::MAX)),
            ColumnType::F64 => Scalar::Float(f64::from_u64(number)),
            ColumnType::DateTime => {
                Scalar::Date(DateTime::from_u64(number).into_timestamp_millis())
            }
            ColumnType::Str | ColumnType::IpAddr | ColumnType::Bytes => return Ok(None),
        }))
    }
}
