//! Search results of one partition, independent of the formats of HTTP responses and node messages.

use std::collections::BTreeMap;
use std::time::Instant;

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use tantivy::aggregation::intermediate_agg_result::IntermediateAggregationResults;

use super::request::Scalar;

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct PartitionHits {
    /// Number of hits, at most the query's `count_to`.
    pub total: u64,
    /// The best hits in the query's sort order, at most the query's `top`.
    pub hits: Vec<Hit>,
    /// Intermediate results of the aggregations. A node merges the results of all its partitions
    /// and puts them into its first successful response. `None` in its other responses.
    pub aggregations: Option<SerializedAggregations>,
    /// Whether each aggregated field has numbers (`Double`), dates (`Date`) or both (`Text`).
    /// Results are written as dates only for fields without numbers.
    pub kinds: FieldTypes,
    /// The sort fields that no record of the partition has, as positions in the query's `sort`.
    pub unmapped: Vec<usize>,
    /// Records below this offset are indexed.
    pub indexed_to: i64,
    /// Records below this offset are committed. Records from `indexed_to` on cannot be found yet.
    pub high_watermark: i64,
}

/// Serialized intermediate results of aggregations. Deserialized, they would take at least ten
/// times the memory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SerializedAggregations(Vec<u8>);

impl SerializedAggregations {
    /// Encodes intermediate results. Fails if they cannot be serialized as MessagePack.
    pub fn encode(results: &IntermediateAggregationResults) -> Result<Self, SearchError> {
        let packed = rmp_serde::to_vec(results).map(Self);
        packed.map_err(|error| SearchError::Failed(error.to_string()))
    }

    /// Deserializes the intermediate aggregation results from MessagePack. Fails if the bytes are malformed.
    pub fn decode(self) -> Result<IntermediateAggregationResults, SearchError> {
        rmp_serde::from_slice(&self.0).map_err(|error| SearchError::Failed(error.to_string()))
    }
}

impl Serialize for SerializedAggregations {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.0)
    }
}

impl<'de> Deserialize<'de> for SerializedAggregations {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Vec::deserialize(deserializer).map(Self)
    }
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Hit {
    pub offset: i64,
    /// `None` when the sort order does not use the score.
    pub score: Option<f32>,
    /// The value of each sort key; `None` where the record has none.
    pub sort: Vec<Option<Scalar>>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Document {
    pub offset: i64,
    /// In ms since the epoch; -1 if the record has no timestamp.
    pub timestamp: i64,
    /// Invalid UTF-8 is replaced.
    pub key: Option<String>,
    /// In the order of the record; invalid UTF-8 is replaced.
    pub headers: Vec<(String, Option<String>)>,
    /// The value as JSON text: an object as it was produced, anything else as `{"message": TEXT}`.
    /// `None` if it was not requested.
    pub source: Option<String>,
    /// Highlighted fragments by field name.
    pub highlight: BTreeMap<String, Vec<String>>,
}

impl Document {
    /// Estimates how many bytes this document takes up in a search response.
    pub fn estimated_bytes(&self) -> usize {
        let length = |text: &Option<String>| text.as_ref().map_or(0, String::len);
        let headers = self.headers.iter();
        let headers = headers.map(|(name, value)| name.len() + length(value));
        let marks = self.highlight.values().flatten().map(String::len);
        64 + length(&self.key) + length(&self.source) + headers.chain(marks).sum::<usize>()
    }
}

/// Value types by field name, such as the JSON path `user.name`.
pub type FieldTypes = BTreeMap<String, FieldType>;

/// The type of a value, as the `_mapping` API names it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum FieldType {
    Text,
    Long,
    Double,
    Boolean,
    Date,
}

impl FieldType {
    /// The type of a path that has values of both types.
    fn with(self, other: Self) -> Self {
        match (self, other) {
            (same, other) if same == other => same,
            (Self::Long | Self::Double, Self::Long | Self::Double) => Self::Double,
            _ => Self::Text,
        }
    }
}

/// Records in `mapping` that the JSON field at `path` has the type `kind`. If the field already has another type, it is
/// widened to a type that covers both.
pub fn add_field_type(mapping: &mut FieldTypes, path: &str, kind: FieldType) {
    match mapping.get_mut(path) {
        Some(known) => *known = known.with(kind),
        None => drop(mapping.insert(path.to_owned(), kind)),
    }
}

/// Adds the JSON field types in `new_types` to `mapping`. If they disagree about a field, it gets a type that covers
/// both.
pub fn add_field_types(mapping: &mut FieldTypes, new_types: &FieldTypes) {
    for (path, kind) in new_types {
        add_field_type(mapping, path, *kind);
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct IndexStats {
    /// Number of indexed records.
    pub records: u64,
    /// Records below this offset are indexed.
    pub indexed_to: i64,
    /// Committed records that are not indexed yet.
    pub lag: u64,
    /// Number of index splits on disk.
    pub splits: u64,
    /// Size of the index splits on disk.
    pub bytes: u64,
}

/// Returns [`SearchError::TimedOut`] once the deadline has passed.
pub fn check_deadline(deadline: Instant) -> Result<(), SearchError> {
    if Instant::now() < deadline {
        Ok(())
    } else {
        Err(SearchError::TimedOut)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum SearchError {
    #[error("the topic is not searchable: create it with searchable.enabled=true")]
    NotSearchable,
    /// The caller should retry with the current leader.
    #[error("this node is not the leader of the partition")]
    NotLeader,
    /// The query is invalid; the text says why.
    #[error("{0}")]
    Invalid(String),
    /// The query exceeds a limit; the text names it.
    #[error("{0}")]
    TooMuch(String),
    /// The aggregations have too many buckets; the text names the limit.
    #[error("{0}")]
    TooManyBuckets(String),
    #[error("the search did not finish within its time limit")]
    TimedOut,
    /// The index on disk cannot be read; the text says why.
    #[error("the index cannot be read: {0}")]
    Unreadable(String),
    /// Any other failure, such as an unreadable log; the text says why.
    #[error("{0}")]
    Failed(String),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_search_field_with_values_of_two_types_gets_the_wider_type() {
        assert_eq!(FieldType::Long.with(FieldType::Double), FieldType::Double);
        assert_eq!(FieldType::Long.with(FieldType::Text), FieldType::Text);
        assert_eq!(FieldType::Date.with(FieldType::Date), FieldType::Date);
    }
}
