//! Builds the response of a fetch for its version.

use std::collections::BTreeMap;

use bytes::Bytes;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::fetch_request::FetchTopic;
use kafka_protocol::messages::fetch_response::{
    EpochEndOffset, FetchableTopicResponse, LeaderIdAndEpoch, NodeEndpoint, PartitionData,
};
use kafka_protocol::messages::{FetchRequest, FetchResponse, ProducerId, fetch_response};

use super::super::view::LeaderHint;
use super::PartitionResult;
use crate::partition::AbortedTransaction;
use crate::planted_bugs;

/// The first version with an error for the whole request.
const TOP_ERROR: i16 = 7;
/// The first version that reports diverging logs.
const DIVERGING: i16 = 12;
/// The first version that identifies topics by id.
const IDS: i16 = 13;
/// The first version whose errors name the current leader (KIP-951).
const LEADERS: i16 = 16;

/// Builds the response that rejects a whole Fetch request with `error`. Versions before 7 have no top-level error code,
/// so there each requested partition gets the error.
pub(super) fn error_response(
    version: i16,
    request: &FetchRequest,
    error: ResponseError,
) -> FetchResponse {
    if version >= TOP_ERROR {
        return FetchResponse::default().with_error_code(error.code());
    }
    let results = request
        .topics
        .iter()
        .flat_map(|topic| &topic.partitions)
        .map(|_| Err(error))
        .collect();
    respond(version, request, results, |_, _| None)
}

/// Builds a Fetch response from `results`, one per partition in request order. If a partition's leader has changed,
/// `find_leader` looks up the new one, so that the response can redirect the client (KIP-951).
pub(super) fn respond(
    version: i16,
    request: &FetchRequest,
    results: Vec<PartitionResult>,
    find_leader: impl Fn(&FetchTopic, i32) -> Option<LeaderHint>,
) -> FetchResponse {
    let mut results = results.into_iter();
    let mut endpoints = BTreeMap::new();
    let mut responses = Vec::with_capacity(request.topics.len());
    for topic in &request.topics {
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for (requested, result) in topic.partitions.iter().zip(results.by_ref()) {
            let mut data = entry(version, result).with_partition_index(requested.partition);
            if version >= LEADERS
                && is_moved(data.error_code)
                && let Some(hint) = find_leader(topic, requested.partition)
            {
                data.current_leader = LeaderIdAndEpoch::default()
                    .with_leader_id(hint.endpoint.id)
                    .with_leader_epoch(hint.epoch);
                endpoints.insert(hint.endpoint.id, hint.endpoint);
            }
            partitions.push(data);
        }
        responses.push(named(version, topic).with_partitions(partitions));
    }
    let endpoints = endpoints.into_values().map(|endpoint| {
        NodeEndpoint::default()
            .with_node_id(endpoint.id)
            .with_host(endpoint.host)
            .with_port(endpoint.port)
    });
    FetchResponse::default()
        .with_responses(responses)
        .with_node_endpoints(endpoints.collect())
}

fn named(version: i16, topic: &FetchTopic) -> FetchableTopicResponse {
    match version {
        IDS.. => FetchableTopicResponse::default().with_topic_id(topic.topic_id),
        _ => FetchableTopicResponse::default().with_topic(topic.topic.clone()),
    }
}

fn is_moved(code: i16) -> bool {
    [
        ResponseError::NotLeaderOrFollower,
        ResponseError::FencedLeaderEpoch,
    ]
    .iter()
    .any(|error| error.code() == code)
}

fn entry(version: i16, result: PartitionResult) -> PartitionData {
    let data = PartitionData::default().with_records(Some(Bytes::new()));
    let read = match result {
        Ok(read) => read,
        Err(error) => {
            return data
                .with_error_code(error.code())
                .with_high_watermark(-1)
                .with_aborted_transactions(None);
        }
    };
    let high_watermark = planted_bugs::reported_high_watermark(read.offsets.high_watermark);
    let data = data
        .with_high_watermark(high_watermark)
        .with_last_stable_offset(high_watermark.min(read.offsets.last_stable))
        .with_log_start_offset(read.offsets.log_start)
        .with_aborted_transactions(read.aborted.map(aborted))
        .with_records(Some(read.records));
    match read.diverging {
        Some((epoch, end)) if version >= DIVERGING => data.with_diverging_epoch(
            EpochEndOffset::default()
                .with_epoch(epoch)
                .with_end_offset(end),
        ),
        _ => data,
    }
}

fn aborted(transactions: Vec<AbortedTransaction>) -> Vec<fetch_response::AbortedTransaction> {
    let transactions = transactions.into_iter().map(|aborted| {
        fetch_response::AbortedTransaction::default()
            .with_producer_id(ProducerId(aborted.producer_id))
            .with_first_offset(aborted.first_offset)
    });
    transactions.collect()
}
