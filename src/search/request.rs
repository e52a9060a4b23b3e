//! A search query for a partition, independent of the formats of HTTP requests and node messages.

use std::fmt;
use std::ops::Bound;

use serde::{Deserialize, Serialize};
use serde_json::Value;

/// A search query. It is the same for each partition that is searched.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct SearchQuery {
    pub query: Query,
    /// Number of best hits to return: `from + size` of the page.
    pub top: usize,
    /// Empty means by descending score. Equal hits are sorted by partition, then by offset.
    pub sort: Vec<SortCriterion>,
    /// Hits are counted exactly up to this number; `u64::MAX` counts all, 0 none.
    pub count_to: u64,
    /// Aggregations in Elasticsearch's format, which tantivy can read. The parser of the HTTP
    /// request has already checked them.
    pub aggregations: Option<Value>,
}

/// How much memory a search needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cost {
    Light,
    /// Aggregations, or a large page.
    Heavy,
}

/// Maximum hits of a small page. Searches for more hits are [`Cost::Heavy`], and their responses
/// are encoded on a search thread.
pub const FEW: usize = 100;

impl SearchQuery {
    /// Classifies the query to choose its thread pool: heavy if it aggregates or wants more than `FEW` hits.
    pub fn cost(&self) -> Cost {
        if self.aggregations.is_some() || self.top > FEW {
            Cost::Heavy
        } else {
            Cost::Light
        }
    }
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Query {
    All,
    Nothing,
    /// Records with words of `text`. The text is split into words in the same way as the indexed
    /// text.
    Match {
        field: Field,
        text: String,
        /// Whether any word or all words must match.
        words: Operator,
    },
    /// Records with the words of `text` next to each other.
    Phrase {
        field: Field,
        text: String,
        /// By how many positions in total the words may be moved to match.
        slop: u32,
    },
    /// Records with at least one of these values. Text must equal an indexed word, or the whole
    /// value of a [`Field::Keyword`].
    Terms {
        field: Field,
        values: Vec<Scalar>,
    },
    Range {
        field: Field,
        lower: Bound<Scalar>,
        upper: Bound<Scalar>,
    },
    /// Records with a word that starts with `prefix`.
    Prefix {
        field: Field,
        /// In lower case if the field is split into words, because the index has words in lower
        /// case.
        prefix: String,
    },
    /// Records with a word that matches a pattern: `*` stands for any characters, `?` for one.
    Wildcard {
        field: Field,
        pattern: String,
    },
    /// Records with a word that a regular expression matches completely.
    Regexp {
        field: Field,
        /// In the syntax of the `regex` crate, which has no look-around.
        pattern: String,
    },
    /// Records with any value in the field.
    Exists {
        field: Field,
    },
    Bool {
        /// All must match; they add to the score.
        must: Vec<Query>,
        /// All must match; they do not change the score.
        filter: Vec<Query>,
        /// At least `at_least` must match; they add to the score.
        should: Vec<Query>,
        /// None may match.
        must_not: Vec<Query>,
        at_least: usize,
    },
    /// Matches any of the queries. The score is the highest one, as in `multi_match`.
    Best(Vec<Query>),
    /// Multiplies the score of a query.
    Boosted {
        query: Box<Query>,
        by: f32,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Operator {
    Any,
    Every,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Field {
    /// All text of the value, the key and the headers: `*`, `_all`, or no field name.
    AllText,
    /// The key as text (`_key`).
    Key,
    /// A header by name (`_headers.NAME`).
    Header(String),
    /// `_partition`.
    Partition,
    /// `_offset`.
    Offset,
    /// The record's timestamp in ms since the epoch (`_timestamp`).
    Timestamp,
    /// The document's own `@timestamp` if it has a valid one, or else the record's timestamp.
    Date,
    /// A path in a JSON document (`user.name`). Plain text is the document `{"message": TEXT}`.
    Path(String),
    /// The whole value at a path, not its words (`user.name.keyword`).
    Keyword(String),
}

/// The name of the field in requests.
impl fmt::Display for Field {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::AllText => f.write_str("*"),
            Self::Key => f.write_str("_key"),
            Self::Header(name) => write!(f, "_headers.{name}"),
            Self::Partition => f.write_str("_partition"),
            Self::Offset => f.write_str("_offset"),
            Self::Timestamp => f.write_str("_timestamp"),
            Self::Date => f.write_str("@timestamp"),
            Self::Path(path) => f.write_str(path),
            Self::Keyword(path) => write!(f, "{path}.keyword"),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Scalar {
    Text(String),
    Integer(i64),
    Float(f64),
    Bool(bool),
    /// In ms since the epoch; for [`Field::Timestamp`], [`Field::Date`] and dates in documents.
    Date(i64),
}

/// The value at one end of a range; `None` if that end is open.
pub fn bound_value<T>(bound: &Bound<T>) -> Option<&T> {
    match bound {
        Bound::Unbounded => None,
        Bound::Included(value) | Bound::Excluded(value) => Some(value),
    }
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct SortCriterion {
    pub key: SortKey,
    pub order: Order,
    /// Whether the search succeeds although no record has the field (`unmapped_type`).
    pub may_be_unmapped: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum SortKey {
    Score,
    /// The position in the log: partition, then offset (`_doc`).
    Place,
    /// Records without a value come last.
    Field(Field),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Order {
    Asc,
    Desc,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct DocumentsRequest {
    pub offsets: Vec<i64>,
    pub highlight: Option<Highlight>,
    pub source: SourceInclusion,
}

/// Whether the values of the records are returned.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum SourceInclusion {
    Included,
    Excluded,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Highlight {
    pub query: Query,
    /// The fields to highlight. [`Field::AllText`] stands for all text fields.
    pub fields: Vec<Field>,
    /// Inserted before a match.
    pub before: String,
    /// Inserted after a match.
    pub after: String,
    /// Maximum characters of a fragment; 0 for the whole text.
    pub fragment: usize,
    /// Maximum fragments of a field.
    pub fragments: usize,
}
