//! Queries on a single field.

use std::ops::Bound;

use tantivy::query::{
    AllQuery, ExistsQuery, PhraseQuery, Query as Compiled, RangeQuery, TermQuery,
};
use tantivy::schema::{IndexRecordOption, Term};
use tantivy::tokenizer::TokenStream;
use tantivy::{BitSet, DocId, SegmentReader};

use super::docs::DocsQuery;
use super::indexed_field::{FieldPath, IndexedField, NumericField};
use super::{Result, SplitCompiler, any, joined, nothing, to_search_error, typed, unreadable};
use crate::index::indexed_record::LONG_KEY;
use crate::index::schema::{FIELDS, word_analyzer};
use crate::request::{Field, Operator, Query, Scalar};
use crate::results::SearchError;

/// Splits `text` into words as the search indexer does. Returns `(position, word)` pairs; positions count words from 0.
pub fn words_of(text: &str) -> Vec<(usize, String)> {
    let mut analyzer = word_analyzer();
    let mut stream = analyzer.token_stream(text);
    let mut words = Vec::new();
    stream.process(&mut |token| words.push((token.position, token.text.clone())));
    words
}

fn term(term: Term) -> Box<dyn Compiled> {
    Box::new(TermQuery::new(term, IndexRecordOption::WithFreqs))
}

impl SplitCompiler<'_> {
    /// Compiles a single-field search query, such as a phrase or range query, into executable form. Panics if `query`
    /// is not a single-field query. Fails if the field does not support the query, the query is too large (such as a
    /// pattern that matches too many words), or the index cannot be read.
    pub fn compile_leaf(&mut self, query: &Query) -> Result<Box<dyn Compiled>> {
        match query {
            Query::Match { field, text, words } => {
                self.matching(&IndexedField::of(field), text, *words)
            }
            Query::Phrase { field, text, slop } => {
                self.phrase(&IndexedField::of(field), text, *slop)
            }
            Query::Terms { field, values } => self.terms(&IndexedField::of(field), values),
            Query::Range {
                field,
                lower,
                upper,
            } => self.range(field, lower, upper),
            Query::Exists { field } => Ok(exists(&IndexedField::of(field))),
            Query::Prefix { field, prefix } => self.prefix_query(&IndexedField::of(field), prefix),
            Query::Wildcard { field, pattern } => self.wildcard(&IndexedField::of(field), pattern),
            Query::Regexp { field, pattern } => self.regexp(&IndexedField::of(field), pattern),
            Query::All
            | Query::Nothing
            | Query::Bool { .. }
            | Query::Best(_)
            | Query::Boosted { .. } => unreachable!("not a query of one field"),
        }
    }

    fn matching(
        &mut self,
        field: &IndexedField,
        text: &str,
        words: Operator,
    ) -> Result<Box<dyn Compiled>> {
        let IndexedField::Text(place) = field else {
            return self.terms(field, &[Scalar::Text(text.to_owned())]);
        };
        let mut all: Vec<String> = words_of(text).into_iter().map(|(_, word)| word).collect();
        all.sort_unstable();
        all.dedup();
        self.count(all.len())?;
        let all = all.iter().map(|word| term(place.word_term(word))).collect();
        let mut found = vec![joined(all, words)];
        if place.is_document() {
            found.extend(
                typed::parse_typed_values(text)
                    .iter()
                    .map(|value| value.query(place)),
            );
        }
        Ok(any(found))
    }

    fn phrase(&mut self, field: &IndexedField, text: &str, slop: u32) -> Result<Box<dyn Compiled>> {
        let words = words_of(text);
        match (field, words.len()) {
            (IndexedField::Text(place), 2..) => {
                self.count(words.len())?;
                let words = words.iter();
                let words = words
                    .map(|(at, word)| (*at, place.word_term(word)))
                    .collect();
                let phrase = PhraseQuery::new_with_offset_and_slop(words, slop);
                let mut found: Vec<Box<dyn Compiled>> = vec![Box::new(phrase)];
                if place.is_document() {
                    // `-15.375` and dates have several words, but may be indexed as one number or
                    // date. So the query also searches for that number or date.
                    found.extend(
                        typed::parse_typed_values(text)
                            .iter()
                            .map(|value| value.query(place)),
                    );
                }
                Ok(any(found))
            }
            _ => self.matching(field, text, Operator::Every),
        }
    }

    fn terms(&mut self, field: &IndexedField, values: &[Scalar]) -> Result<Box<dyn Compiled>> {
        self.count(values.len())?;
        let mut found = Vec::with_capacity(values.len());
        for value in values {
            found.push(self.exactly(field, value)?);
        }
        Ok(any(found))
    }

    fn exactly(&mut self, field: &IndexedField, value: &Scalar) -> Result<Box<dyn Compiled>> {
        match field {
            IndexedField::Text(place) | IndexedField::Exact(place) if !place.is_document() => {
                Ok(term(place.word_term(&typed::to_text(value))))
            }
            IndexedField::Text(place)
            | IndexedField::Exact(place)
            | IndexedField::Keyword(place) => {
                let mut found = Vec::new();
                match (field, value) {
                    (IndexedField::Keyword(_), Scalar::Text(text)) => {
                        found.push(self.whole(place, text)?);
                    }
                    (_, Scalar::Text(text)) => found.push(term(place.word_term(text))),
                    _ => {}
                }
                found.extend(
                    typed::interpretations(value)
                        .iter()
                        .map(|value| value.query(place)),
                );
                Ok(any(found))
            }
            IndexedField::Number(number) => {
                let value = typed::to_integer(value)?;
                self.number(*number, Bound::Included(value), Bound::Included(value))
            }
        }
    }

    /// A query for the records whose text at a path is exactly `text`. Looks up the number of this
    /// text in the column once, and then compares only numbers.
    fn whole(&self, place: &FieldPath, text: &str) -> Result<Box<dyn Compiled>> {
        let column = self.segment.fast_fields().str(&place.column());
        let Some(column) = column.map_err(|error| to_search_error(&error))? else {
            return Ok(nothing());
        };
        let ord = column.dictionary().term_ord(text);
        let Some(ord) = ord.map_err(|error| unreadable(&error))? else {
            return Ok(nothing());
        };
        let mut docs = Vec::new();
        let all = 0..self.segment.max_doc();
        column
            .ords()
            .get_docids_for_value_range(ord..=ord, all, &mut docs);
        Ok(self.match_docs(docs))
    }

    /// A query that matches exactly these documents.
    pub fn match_docs(&self, docs: impl IntoIterator<Item = DocId>) -> Box<dyn Compiled> {
        let mut set = BitSet::with_max_value(self.segment.max_doc());
        for doc in docs {
            set.insert(doc);
        }
        Box::new(DocsQuery::new(set))
    }

    fn range(
        &mut self,
        field: &Field,
        lower: &Bound<Scalar>,
        upper: &Bound<Scalar>,
    ) -> Result<Box<dyn Compiled>> {
        let field = IndexedField::of(field);
        if matches!((lower, upper), (Bound::Unbounded, Bound::Unbounded)) {
            return Ok(exists(&field));
        }
        match &field {
            IndexedField::Number(number) => self.number(
                *number,
                typed::integer_bound(lower)?,
                typed::integer_bound(upper)?,
            ),
            IndexedField::Text(place) if !place.is_document() => Err(SearchError::Invalid(
                String::from("a range needs a field: all text has no order"),
            )),
            IndexedField::Exact(place) => {
                let word = |value: &Scalar| place.word_term(&typed::to_text(value));
                Ok(column_range(
                    lower.as_ref().map(word),
                    upper.as_ref().map(word),
                ))
            }
            IndexedField::Text(place) | IndexedField::Keyword(place) => {
                typed::range_queries(place, lower, upper).map(any)
            }
        }
    }

    fn number(
        &self,
        number: NumericField,
        lower: Bound<i64>,
        upper: Bound<i64>,
    ) -> Result<Box<dyn Compiled>> {
        match number {
            NumericField::Partition => {
                let here = i64::from(self.shared.partition);
                let is_in = std::ops::RangeBounds::contains(&(lower, upper), &here);
                Ok(if is_in { Box::new(AllQuery) } else { nothing() })
            }
            NumericField::Offset => self.offsets(lower, upper),
            NumericField::Timestamp => Ok(typed::time_range(FIELDS.timestamp, lower, upper)),
            NumericField::Date => Ok(typed::time_range(FIELDS.moment, lower, upper)),
        }
    }

    /// Finds a range of offsets by binary search, because offsets ascend in an index split.
    fn offsets(&self, lower: Bound<i64>, upper: Bound<i64>) -> Result<Box<dyn Compiled>> {
        let from = match lower {
            Bound::Included(bound) => first_matching_doc(self.segment, |offset| offset >= bound)?,
            Bound::Excluded(bound) => first_matching_doc(self.segment, |offset| offset > bound)?,
            Bound::Unbounded => 0,
        };
        let to = match upper {
            Bound::Included(bound) => first_matching_doc(self.segment, |offset| offset > bound)?,
            Bound::Excluded(bound) => first_matching_doc(self.segment, |offset| offset >= bound)?,
            Bound::Unbounded => self.segment.max_doc(),
        };
        Ok(self.match_docs(from..to.max(from)))
    }
}

/// Finds the first document in `segment` whose Kafka offset satisfies `predicate`. Returns the segment's document count
/// if there is none. Fails if the offset column cannot be read.
///
/// This is a binary search, so `predicate` must also hold for all later offsets.
pub fn first_matching_doc(
    segment: &SegmentReader,
    predicate: impl Fn(i64) -> bool,
) -> Result<DocId> {
    let offsets = segment.fast_fields().i64("offset");
    let offsets = offsets.map_err(|error| to_search_error(&error))?.values;
    let mut low = 0;
    let mut high = segment.max_doc();
    while low < high {
        let middle = low.midpoint(high);
        if predicate(offsets.get_val(middle)) {
            high = middle;
        } else {
            low = middle + 1;
        }
    }
    Ok(low)
}

/// Builds a query for the records whose field value is between `lower` and `upper`. The tantivy `Term` in each bound
/// names the field.
pub fn column_range(lower: Bound<Term>, upper: Bound<Term>) -> Box<dyn Compiled> {
    Box::new(RangeQuery::new(lower, upper))
}

fn exists(field: &IndexedField) -> Box<dyn Compiled> {
    let column = |name| Box::new(ExistsQuery::new(name, true)) as Box<dyn Compiled>;
    let long = |mark: &str| term(Term::from_field_text(FIELDS.long, mark));
    match field {
        IndexedField::Text(place) | IndexedField::Keyword(place) if place.is_document() => {
            let path = place.long_value_term().unwrap_or_default();
            any(vec![column(place.column()), long(&path)])
        }
        IndexedField::Exact(place) if place.schema_field() == FIELDS.key => {
            any(vec![column(place.column()), long(LONG_KEY)])
        }
        IndexedField::Exact(place) => column(place.column()),
        IndexedField::Number(number @ (NumericField::Timestamp | NumericField::Date)) => {
            column(number.column().to_owned())
        }
        IndexedField::Text(_) | IndexedField::Keyword(_) | IndexedField::Number(_) => {
            Box::new(AllQuery)
        }
    }
}
