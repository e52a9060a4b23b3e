//! The parts of a search response, in Elasticsearch's format.

use std::borrow::Cow;
use std::collections::BTreeMap;

use axum::http::StatusCode;
use chronik_client::scan::PartitionScan;
use chronik_protocol::records::Record;
use serde::Serialize;
use serde_json::value::RawValue;
use serde_json::{Map, Value, json};

use crate::document;
use crate::error::{ErrorResponse, NO_SHARD};
use crate::highlight::MarkedTexts;
use crate::order::{Hit, SortValue};
use crate::parse::{SearchRequest, SourceFilter};
use crate::reader::Shard;

/// How much of its partitions a search has read.
pub(crate) struct Coverage {
    partitions: usize,
    has_unread_offsets: bool,
    /// Whether records were deleted during the search. The result then fits neither the old log nor the new one.
    pub has_lost_records: bool,
    /// The partitions whose last step has failed, by their position among the shards.
    failures: BTreeMap<usize, ShardFailure>,
}

#[derive(Serialize)]
struct ShardFailure {
    index: String,
    shard: u32,
    reason: FailureReason,
}

#[derive(Serialize)]
struct FailureReason {
    r#type: &'static str,
    reason: String,
}

#[derive(Serialize)]
pub(crate) struct ShardCounts {
    total: usize,
    successful: usize,
    skipped: usize,
    failed: usize,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    failures: Vec<ShardFailure>,
}

impl Coverage {
    pub(crate) fn of(shards: &[Shard]) -> Self {
        let mut coverage = Self {
            partitions: shards.len(),
            has_unread_offsets: false,
            has_lost_records: shards.iter().any(|shard| shard.has_lost_records),
            failures: BTreeMap::new(),
        };
        coverage.add(shards);
        coverage
    }

    /// Adds another pass over the same partitions.
    pub(crate) fn add(&mut self, shards: &[Shard]) {
        for (position, shard) in shards
            .iter()
            .enumerate()
            .filter(|(_, shard)| !shard.is_finished())
        {
            self.has_unread_offsets = true;
            if let Some(error) = &shard.error {
                let failure = ShardFailure {
                    index: shard.scan.topic.clone(),
                    shard: shard.scan.partition,
                    reason: FailureReason {
                        r#type: NO_SHARD,
                        reason: error.to_string(),
                    },
                };
                self.failures.insert(position, failure);
            }
        }
    }

    pub(crate) fn is_complete(&self) -> bool {
        !self.has_unread_offsets && !self.has_lost_records
    }

    pub(crate) fn total(&self, value: u64) -> Total {
        let relation = if self.is_complete() { "eq" } else { "gte" };
        Total { value, relation }
    }

    /// Fails if no partition has answered, or if the result is partial although the request forbids that.
    pub(crate) fn check(&self, request: &SearchRequest) -> Result<(), ErrorResponse> {
        let failed = self.failures.len();
        if self.is_complete() || (request.allows_partial_results && failed < self.partitions) {
            return Ok(());
        }
        let Some(ShardFailure {
            index,
            shard,
            reason,
        }) = self.failures.values().next()
        else {
            let reason = if self.has_lost_records {
                "records were deleted during the search: try again"
            } else {
                "the search did not reach the end in time: raise [timeout], or search fewer records"
            };
            return Err(ErrorResponse::new(
                StatusCode::GATEWAY_TIMEOUT,
                "timeout_exception",
                reason,
            ));
        };
        Err(ErrorResponse::unavailable(format!(
            "{failed} of {} partitions did not answer; {index}/{shard}: {}",
            self.partitions, reason.reason
        )))
    }

    pub(crate) fn into_counts(self) -> ShardCounts {
        ShardCounts {
            total: self.partitions,
            successful: self.partitions - self.failures.len(),
            skipped: 0,
            failed: self.failures.len(),
            failures: self.failures.into_values().collect(),
        }
    }
}

#[derive(Serialize)]
pub(crate) struct HitList {
    pub total: Total,
    /// Always null, because search has no ranking. Typed clients expect the field.
    pub max_score: Option<f32>,
    pub hits: Vec<Box<RawValue>>,
}

#[derive(Serialize)]
pub(crate) struct Total {
    value: u64,
    /// `eq`, or `gte` if there may be more hits.
    relation: &'static str,
}

#[derive(Serialize)]
pub(crate) struct HitBody<'a> {
    #[serde(rename = "_index")]
    topic: &'a str,
    /// `PARTITION-OFFSET`.
    #[serde(rename = "_id")]
    id: String,
    /// Always null, like [`HitList::max_score`].
    #[serde(rename = "_score")]
    score: Option<f32>,
    #[serde(rename = "_partition")]
    partition: u32,
    #[serde(rename = "_offset")]
    offset: i64,
    #[serde(rename = "_timestamp", skip_serializing_if = "Option::is_none")]
    timestamp: Option<i64>,
    #[serde(rename = "_key", skip_serializing_if = "Option::is_none")]
    key: Option<Cow<'a, str>>,
    #[serde(rename = "_headers", skip_serializing_if = "Map::is_empty")]
    headers: Map<String, Value>,
    #[serde(rename = "_source", skip_serializing_if = "Option::is_none")]
    source: Option<Box<RawValue>>,
    #[serde(skip_serializing_if = "MarkedTexts::is_empty")]
    highlight: MarkedTexts,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    sort: Vec<Option<&'a SortValue>>,
}

impl<'a> HitBody<'a> {
    /// `record` must be decoded.
    pub(crate) fn new(
        scan: &'a PartitionScan,
        record: &'a Record,
        hit: &'a Hit,
        request: &SearchRequest,
    ) -> Self {
        let partition = scan.partition;
        Self {
            topic: &scan.topic,
            id: format!("{partition}-{}", record.offset),
            score: None,
            partition,
            offset: record.offset,
            timestamp: (record.timestamp >= 0).then_some(record.timestamp),
            key: record.key.as_deref().map(String::from_utf8_lossy),
            headers: headers(record),
            source: match &request.source {
                SourceFilter::Nothing => None,
                filter => filter.apply(document::source(record.value.as_deref())),
            },
            highlight: request
                .highlight
                .as_ref()
                .map_or_default(|highlight| highlight.apply(&request.query, partition, record)),
            sort: hit.sort_values().collect(),
        }
    }

    pub(crate) fn to_json(&self) -> Box<RawValue> {
        serde_json::value::to_raw_value(self).expect("all keys of a hit are strings")
    }
}

/// Headers by name. If a name is repeated, its value is a list.
fn headers(record: &Record) -> Map<String, Value> {
    let mut by_name = Map::new();
    for (name, value) in &record.headers {
        let name = String::from_utf8_lossy(name).into_owned();
        let value = json!(value.as_deref().map(String::from_utf8_lossy));
        match by_name.get_mut(&name) {
            None => drop(by_name.insert(name, value)),
            Some(Value::Array(values)) => values.push(value),
            Some(first) => *first = json!([first.take(), value]),
        }
    }
    by_name
}
