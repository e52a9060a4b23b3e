//! Writes the hits of a search in Elasticsearch's format.

use std::collections::BTreeMap;

use axum::http::StatusCode;
use serde::Serialize;
use serde_json::value::RawValue;
use serde_json::{Map, Value, json};

use super::error::{ErrorResponse, status_and_type};
use super::parse::{SearchRequest, SourceFilter};
use crate::fan_out::{Shard, ShardFailure};
use crate::order::ShardHit;
use crate::{Document, PartitionHits, Scalar, SearchError, SourceInclusion};

/// The partitions that did not answer or returned an error.
#[derive(Debug, Default)]
pub struct Failures {
    by_shard: BTreeMap<usize, ShardFailure>,
}

impl Failures {
    /// Records the partitions on which a search failed. Each failure comes with the partition's index in the list of
    /// searched partitions, and replaces any earlier failure of that partition.
    pub fn extend(&mut self, failures: impl IntoIterator<Item = (usize, ShardFailure)>) {
        self.by_shard.extend(failures);
    }

    /// Fails if a partition reported an error that the request itself caused, such as an invalid query. The search then
    /// fails even if other partitions answered.
    pub fn check_query(&self) -> Result<(), SearchError> {
        let mut failures = self.by_shard.values();
        let invalid = failures.find_map(|failure| match failure {
            ShardFailure::Refused(_, error) => match error {
                SearchError::Invalid(_)
                | SearchError::TooMuch(_)
                | SearchError::TooManyBuckets(_)
                | SearchError::NotSearchable => Some(error.clone()),
                _ => None,
            },
            _ => None,
        });
        invalid.map_or(Ok(()), Err)
    }

    /// Checks whether a search may return results despite these failures. `shards` lists the searched partitions. Fails
    /// if all of them failed, or if some failed and `allow_partial` is false.
    pub fn check(&self, shards: &[Shard], allow_partial: bool) -> Result<(), ErrorResponse> {
        let failed = self.by_shard.len();
        let Some((shard, failure)) = self.by_shard.first_key_value() else {
            return Ok(());
        };
        if failed < shards.len() && allow_partial {
            return Ok(());
        }
        let (status, kind) = kind_of(failure);
        let Shard { topic, partition } = &shards[*shard];
        let reason = format!(
            "{failed} of {} partitions did not answer; {}/{partition}: {failure}",
            shards.len(),
            topic.name
        );
        Err(ErrorResponse::new(status, kind, reason))
    }

    /// Whether any partition reported that its search timed out.
    pub fn timed_out(&self) -> bool {
        let mut failures = self.by_shard.values();
        failures.any(|failure| matches!(failure, ShardFailure::Refused(_, SearchError::TimedOut)))
    }

    /// Builds the `_shards` object of an Elasticsearch response. It says how many of the searched partitions (`shards`)
    /// succeeded, and which failed and why.
    pub fn shards_json(&self, shards: &[Shard]) -> Value {
        let failed = self.by_shard.len();
        let mut summary = json!({
            "total": shards.len(),
            "successful": shards.len() - failed,
            "skipped": 0,
            "failed": failed,
        });
        if failed > 0 {
            let failure = |(shard, failure): (&usize, &ShardFailure)| {
                json!({
                    "shard": shards[*shard].partition,
                    "index": shards[*shard].topic.name,
                    "node": failure.node().map(|node| node.to_string()),
                    "reason": { "type": kind_of(failure).1, "reason": failure.to_string() },
                })
            };
            summary["failures"] = self.by_shard.iter().map(failure).collect();
        }
        summary
    }
}

fn kind_of(failure: &ShardFailure) -> (StatusCode, &'static str) {
    match failure {
        ShardFailure::Refused(_, error) => status_and_type(error),
        ShardFailure::NoLeader | ShardFailure::Unreached(..) => {
            status_and_type(&SearchError::NotLeader)
        }
    }
}

#[derive(Debug, Serialize)]
pub struct HitList {
    #[serde(skip_serializing_if = "Option::is_none")]
    total: Option<Value>,
    max_score: Option<f32>,
    hits: Vec<HitBody>,
}

#[derive(Debug, Serialize)]
pub struct HitBody {
    /// All fields of the hit except `_source`, such as `_id` and `_score`, as a JSON object.
    #[serde(flatten)]
    pub metadata: Value,
    /// The requested part of the document, as it was produced.
    #[serde(rename = "_source", skip_serializing_if = "Option::is_none")]
    pub source: Option<Box<RawValue>>,
}

/// Builds the `hits` object of the response to a search `request`. `page` holds the hits to return, and `shards` the
/// searched partitions. Each `usize` is an index into `shards`.
///
/// `documents` has the hits' records by partition and offset. A hit is left out if its record is missing, for example
/// because retention deleted it. `partition_hits` has each partition's matches, for the total count.
pub fn hits(
    shards: &[Shard],
    page: Vec<ShardHit>,
    mut documents: BTreeMap<(usize, i64), Document>,
    (request, partition_hits): (&SearchRequest, &[(usize, PartitionHits)]),
) -> HitList {
    let is_sorted = !request.search_query.sort.is_empty();
    // The best score is only known on the first page, and only if hits are sorted by score.
    let best = page.first().filter(|_| !is_sorted && request.from == 0);
    let max_score = best.and_then(|best| best.hit.score);
    let hits = page.into_iter().filter_map(|ShardHit { shard, hit }| {
        // Retention may have deleted the record since it was found.
        let document = documents.remove(&(shard, hit.offset))?;
        let mut body = to_hit(&shards[shard], document, request);
        body.metadata["_score"] = json!(hit.score);
        if is_sorted {
            let values = hit.sort.iter().map(|value| value.as_ref().map(plain));
            body.metadata["sort"] = values.collect();
        }
        Some(body)
    });
    HitList {
        hits: hits.collect(),
        max_score,
        total: total(partition_hits, request),
    }
}

fn total(found: &[(usize, PartitionHits)], request: &SearchRequest) -> Option<Value> {
    let count_to = request.exact_count_limit()?;
    let counts = found.iter().map(|(_, found)| found.total);
    let count = counts.fold(0_u64, u64::saturating_add);
    let value = count.min(count_to);
    let relation = if count > count_to { "gte" } else { "eq" };
    Some(if request.plain_total {
        json!(value)
    } else {
        json!({ "value": value, "relation": relation })
    })
}

/// Converts a Kafka record to an Elasticsearch hit. `document` holds the record, and `shard` names its topic and
/// partition. `request` selects which fields of the record's value appear in the hit's `_source`.
pub fn to_hit(shard: &Shard, document: Document, request: &SearchRequest) -> HitBody {
    let mut metadata = json!({
        "_index": shard.topic.name,
        "_id": format!("{}-{}", shard.partition, document.offset),
        "_partition": shard.partition,
        "_offset": document.offset,
    });
    if document.timestamp >= 0 {
        metadata["_timestamp"] = json!(document.timestamp);
    }
    if let Some(key) = &document.key {
        metadata["_key"] = json!(key);
    }
    if !document.headers.is_empty() {
        metadata["_headers"] = headers(&document.headers);
    }
    if !document.highlight.is_empty() {
        metadata["highlight"] = json!(document.highlight);
    }
    let source = document.source;
    HitBody {
        metadata,
        source: source.and_then(|source| request.source.apply(source)),
    }
}

/// Headers by name. If a name is repeated, its value is a list.
fn headers(headers: &[(String, Option<String>)]) -> Value {
    let mut by_name: Map<String, Value> = Map::new();
    for (name, value) in headers {
        match by_name.get_mut(name) {
            None => drop(by_name.insert(name.clone(), json!(value))),
            Some(Value::Array(values)) => values.push(json!(value)),
            Some(first) => *first = json!([first.take(), value]),
        }
    }
    Value::Object(by_name)
}

/// Returns whether search hits must include the record values. They must if the request asks for all or part of
/// `_source`.
pub fn source_inclusion(request: &SearchRequest) -> SourceInclusion {
    match request.source {
        SourceFilter::Nothing => SourceInclusion::Excluded,
        SourceFilter::All | SourceFilter::Paths { .. } => SourceInclusion::Included,
    }
}

fn plain(value: &Scalar) -> Value {
    match value {
        Scalar::Text(text) => json!(text),
        Scalar::Integer(number) | Scalar::Date(number) => json!(number),
        Scalar::Float(number) => json!(number),
        Scalar::Bool(truth) => json!(truth),
    }
}
