//! Runs aggregations with tantivy, which reads and writes Elasticsearch's format.
//!
//! This module translates field names, merges the results of several partitions, and limits their
//! size.

use std::collections::BTreeMap;

use serde_json::Value;
use tantivy::aggregation::agg_req::Aggregations;
use tantivy::aggregation::agg_result::AggregationResults;
use tantivy::aggregation::intermediate_agg_result::{IntermediateAggregationResults, PruneMode};
use tantivy::aggregation::{
    AggContextParams, AggregationError, AggregationLimitsGuard, AggregationSegmentCollector,
};
use tantivy::collector::SegmentCollector;
use tantivy::columnar::ColumnType;
use tantivy::{SegmentReader, TantivyError};

use super::buckets::{HARD_LIMIT, SOFT_LIMIT, estimated_bytes, raise_bucket_limits};
use crate::index::schema::tokenizers;
use crate::query::{self, IndexedField};
use crate::request::Field;
use crate::results::{FieldType, FieldTypes, SearchError, SerializedAggregations, add_field_type};

/// Bytes of memory that the aggregations of one query may take for one index split.
const MEMORY: u64 = 16 << 20;
/// Maximum buckets of one response, like Elasticsearch's `search.max_buckets`.
const BUCKETS: u32 = 65_535;
/// Maximum nesting of aggregations.
const DEEPEST: usize = 16;

/// At which length lists of terms are truncated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TruncateAt {
    /// At the longest length that fits into memory, because more results may be merged into the
    /// list.
    MemoryLimit,
    /// At the requested `shard_size`, because the list will be merged with the lists of other
    /// nodes.
    ShardSize,
    /// At the requested `size`, because the list is already merged from all partitions.
    Size,
}

pub struct AggregationRequest {
    requested: Aggregations,
    /// The request with longer lists of terms: as many terms as fit into memory. With the requested
    /// length, a segment could omit a term that other segments return, and the node's count for
    /// this term would be too low.
    wide: Aggregations,
    /// The column of each requested field, by the field's name.
    columns: BTreeMap<String, String>,
    context: AggContextParams,
}

impl AggregationRequest {
    /// Parses the `aggs` object of a search request. Fails if an aggregation is unknown, malformed or nested too
    /// deeply.
    pub fn new(aggs_json: &Value) -> Result<Self, SearchError> {
        let mut aggs_json = aggs_json.clone();
        let mut columns = BTreeMap::new();
        rename_fields(&mut aggs_json, &mut columns, DEEPEST)?;
        Ok(Self {
            wide: parse(raise_bucket_limits(&aggs_json, SOFT_LIMIT))?,
            requested: parse(aggs_json)?,
            columns,
            context: AggContextParams::new(limits(), tokenizers()),
        })
    }

    /// Merges one intermediate result into the results that are already merged.
    fn add(
        &self,
        all: &mut Option<IntermediateAggregationResults>,
        part: IntermediateAggregationResults,
    ) -> Result<(), SearchError> {
        if let Some(foreign) = part.keys().find(|name| !self.requested.contains_key(*name)) {
            let what =
                format!("a partition returned an aggregation that was not requested: {foreign:?}");
            return Err(SearchError::Failed(what));
        }
        let all = match all {
            None => all.insert(part),
            Some(all) => {
                all.merge_fruits(part)
                    .map_err(|error| to_search_error(&error))?;
                all
            }
        };
        self.fit(all)
    }

    /// Truncates lists of terms when the results exceed the memory limit. If that is not enough,
    /// returns an error.
    fn fit(&self, all: &mut IntermediateAggregationResults) -> Result<(), SearchError> {
        if estimated_bytes(all) <= SOFT_LIMIT {
            return Ok(());
        }
        self.truncate(all, TruncateAt::MemoryLimit)?;
        let bytes = estimated_bytes(all);
        if bytes > HARD_LIMIT {
            let what = format!(
                "the aggregations need {} MiB, the limit is {}: request a smaller [size] or fewer levels",
                bytes >> 20,
                HARD_LIMIT >> 20
            );
            return Err(SearchError::TooManyBuckets(what));
        }
        Ok(())
    }

    fn truncate(
        &self,
        all: &mut IntermediateAggregationResults,
        at: TruncateAt,
    ) -> Result<(), SearchError> {
        let (request, mode) = match at {
            TruncateAt::MemoryLimit => (&self.wide, PruneMode::Intermediate),
            TruncateAt::ShardSize => (&self.requested, PruneMode::Intermediate),
            TruncateAt::Size => (&self.requested, PruneMode::Final),
        };
        let truncated = all.prune_intermediate_results(request, mode);
        truncated.map_err(|error| to_search_error(&error))
    }

    /// Adds the aggregation results in `collector`, which covers one part of the search index, to `total`. `total` is
    /// `None` before the first call. Fails if the results are too large or cannot be merged.
    pub fn merge_into(
        &self,
        total: &mut Option<IntermediateAggregationResults>,
        collector: AggregationSegmentCollector,
    ) -> Result<(), SearchError> {
        self.add(
            total,
            collector
                .harvest()
                .map_err(|error| to_search_error(&error))?,
        )
    }

    /// Creates the collector that runs the aggregations on `segment`. Fails if tantivy cannot run them on its columns.
    pub fn collector(
        &self,
        segment: &SegmentReader,
    ) -> Result<AggregationSegmentCollector, SearchError> {
        let request = &self.wide;
        let context = &self.context;
        AggregationSegmentCollector::from_agg_req_and_reader(request, segment, 0, context)
            .map_err(|error| to_search_error(&error))
    }

    /// Finds which of the aggregated fields hold numbers or dates in the index segment, and adds their types to
    /// `field_types`. Fails if a column cannot be read.
    pub fn collect_field_types(
        &self,
        segment: &SegmentReader,
        field_types: &mut FieldTypes,
    ) -> Result<(), SearchError> {
        for (field, column) in &self.columns {
            let handles = segment.fast_fields().dynamic_column_handles(column);
            for handle in handles.map_err(|error| to_search_error(&error))? {
                let kind = match handle.column_type() {
                    ColumnType::DateTime => FieldType::Date,
                    ColumnType::I64 | ColumnType::U64 | ColumnType::F64 => FieldType::Double,
                    _ => continue,
                };
                add_field_type(field_types, field, kind);
            }
        }
        Ok(())
    }
}

/// Merges a search's partial aggregation results into one; `None` if `parts` is empty. `definitions` is the request's
/// `aggs` JSON. `truncate_at` selects the limit at which the bucket lists of `terms` aggregations are truncated.
///
/// Fails if `definitions` or a partial result is malformed, or if merging exceeds the memory or bucket limit for
/// aggregations.
pub fn merge_results(
    parts: Vec<SerializedAggregations>,
    definitions: &Value,
    truncate_at: TruncateAt,
) -> Result<Option<SerializedAggregations>, SearchError> {
    let all = merged(parts, &AggregationRequest::new(definitions)?, truncate_at)?;
    all.as_ref().map(SerializedAggregations::encode).transpose()
}

/// Merges the results one by one, so that at most two are deserialized at the same time.
fn merged(
    parts: Vec<SerializedAggregations>,
    request: &AggregationRequest,
    at: TruncateAt,
) -> Result<Option<IntermediateAggregationResults>, SearchError> {
    let mut all = None;
    for part in parts {
        request.add(&mut all, part.decode()?)?;
    }
    if let Some(all) = &mut all {
        request.truncate(all, at)?;
    }
    Ok(all)
}

/// Merges `parts`, the aggregation results of the searched partitions, into the final result. `definitions` is the JSON
/// that defines the aggregations. Fails if either input is malformed, or if the result needs more than `MEMORY` bytes
/// or has more buckets than `BUCKETS`.
pub fn conclude(
    parts: Vec<SerializedAggregations>,
    definitions: &Value,
) -> Result<AggregationResults, SearchError> {
    let request = AggregationRequest::new(definitions)?;
    // Truncate the lists before they are converted to the final result, so that fewer buckets are
    // converted.
    let all = merged(parts, &request, TruncateAt::Size)?.unwrap_or_default();
    let result = all.into_final_result(request.requested, limits());
    result.map_err(|error| to_search_error(&error))
}

fn limits() -> AggregationLimitsGuard {
    AggregationLimitsGuard::new(Some(MEMORY), Some(BUCKETS))
}

/// Converts a tantivy error to the matching search error.
pub fn to_search_error(error: &TantivyError) -> SearchError {
    use AggregationError::{BucketLimitExceeded, MemoryExceeded};
    match error {
        TantivyError::AggregationError(BucketLimitExceeded { limit, current }) => {
            SearchError::TooManyBuckets(format!(
                "Trying to create too many buckets. Must be less than or equal to: [{limit}] but \
                 was [{current}]"
            ))
        }
        TantivyError::AggregationError(limit @ MemoryExceeded { .. }) => {
            SearchError::TooManyBuckets(limit.to_string())
        }
        TantivyError::AggregationError(other) => SearchError::Invalid(other.to_string()),
        TantivyError::InvalidArgument(what) | TantivyError::SchemaError(what) => {
            SearchError::Invalid(what.clone())
        }
        other => query::to_search_error(other),
    }
}

fn parse(requested: Value) -> Result<Aggregations, SearchError> {
    serde_json::from_value(requested)
        .map_err(|error| SearchError::Invalid(format!("invalid aggregations: {error}")))
}

/// Replaces the names of fields with the names of their columns, and adds both names to `columns`.
fn rename_fields(
    requested: &mut Value,
    columns: &mut BTreeMap<String, String>,
    deeper: usize,
) -> Result<(), SearchError> {
    let Some(deeper) = deeper.checked_sub(1) else {
        let what = format!("the aggregations are nested deeper than {DEEPEST} levels");
        return Err(SearchError::TooMuch(what));
    };
    let named = requested.as_object_mut().into_iter().flatten();
    for (key, part) in named.filter_map(|(_, one)| one.as_object_mut()).flatten() {
        if key == "aggs" {
            rename_fields(part, columns, deeper)?;
        } else if let Some(Value::String(field)) = part.get_mut("field") {
            let column = column(field);
            columns.insert(std::mem::replace(field, column.clone()), column);
        }
    }
    Ok(())
}

fn column(name: &str) -> String {
    let field = match name {
        "_key" => Field::Key,
        "_partition" => Field::Partition,
        "_offset" => Field::Offset,
        "_timestamp" => Field::Timestamp,
        "@timestamp" => Field::Date,
        _ => match name.strip_prefix("_headers.") {
            Some(header) => Field::Header(header.to_owned()),
            None => Field::Keyword(name.strip_suffix(".keyword").unwrap_or(name).to_owned()),
        },
    };
    IndexedField::of(&field)
        .column()
        .unwrap_or_else(|| name.to_owned())
}
