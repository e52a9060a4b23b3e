//! Classifies queries, because some of them can be answered without visiting each hit.

use tantivy::SegmentReader;
use tantivy::query::{AllQuery, ConstScoreQuery, Query as Compiled, RangeQuery, TermQuery, Weight};

use crate::index::schema::FIELDS;
use crate::query::DocsQuery;

/// How a query can be answered without visiting each hit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum QueryFastPath {
    /// A single word, searched in all text of a record. The index has the number of hits, and the
    /// best score of each block of documents, so whole blocks can be skipped.
    Word,
    /// One value at a path. The index has the number of hits. No block can be skipped: tantivy
    /// stores no text lengths for JSON fields, so the best scores of their blocks are wrong.
    Value,
    All,
    /// A query whose hits have equal scores, so the first hits are the best. The index also has the
    /// number of hits.
    Set,
    /// Like `Set`, but the number of hits is not known in advance.
    Level,
    /// Any other query: each hit is visited.
    None,
}

impl QueryFastPath {
    /// Chooses, from the type of `query`, which optimization can be used to count or rank its hits.
    pub fn for_query(query: &dyn Compiled) -> Self {
        if let Some(query) = query.downcast_ref::<TermQuery>() {
            match query.term().field() {
                field if field == FIELDS.all => Self::Word,
                field if field == FIELDS.doc => Self::Value,
                // `key`, `headers` and `long` are indexed without text lengths and term
                // frequencies, so all hits have the same score.
                _ => Self::Set,
            }
        } else if query.is::<AllQuery>() {
            Self::All
        } else if query.is::<DocsQuery>() {
            Self::Set
        } else if query.is::<ConstScoreQuery>() || query.is::<RangeQuery>() {
            Self::Level
        } else {
            Self::None
        }
    }

    /// Counts the hits in `segment` without iterating over them. `weight` is the query as tantivy prepared it for this
    /// search. Returns `None` if this kind of query has no such shortcut. Fails if the index is unreadable.
    pub fn count(
        self,
        weight: &dyn Weight,
        segment: &SegmentReader,
    ) -> tantivy::Result<Option<u32>> {
        match self {
            Self::All => Ok(Some(segment.num_docs())),
            Self::Word | Self::Value | Self::Set => weight.count(segment).map(Some),
            Self::Level | Self::None => Ok(None),
        }
    }

    /// Whether the query searches for a single term and its hits can differ in relevance score.
    pub fn is_scored_term(self) -> bool {
        matches!(self, Self::Word | Self::Value)
    }

    /// Whether all hits have the same score.
    pub fn has_equal_scores(self) -> bool {
        matches!(self, Self::All | Self::Set | Self::Level)
    }
}
