//! The changes that a relay makes to messages: error responses, addresses, API versions and the size of fetches.

use bytes::Bytes;
use chronik_model::{BrokerIds, ClientListener};
use chronik_protocol::api::supported_api;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::api_versions_response::ApiVersion;
use kafka_protocol::messages::offset_commit_response::{
    OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};
use kafka_protocol::messages::produce_response::{PartitionProduceResponse, TopicProduceResponse};
use kafka_protocol::messages::txn_offset_commit_response::{
    TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};
use kafka_protocol::messages::{
    ApiKey, ApiVersionsResponse, BrokerId, ConsumerGroupHeartbeatResponse, EndTxnResponse,
    InitProducerIdResponse, JoinGroupResponse, OffsetCommitResponse, ProduceResponse, RequestKind,
    ResponseKind, TxnOffsetCommitRequest, TxnOffsetCommitResponse,
};
use kafka_protocol::protocol::StrBytes;

use crate::api::RequestFilter;

/// All other requests and their responses pass without being decoded.
const DECODED: [ApiKey; 15] = [
    ApiKey::ApiVersions,
    ApiKey::Produce,
    ApiKey::Fetch,
    ApiKey::Metadata,
    ApiKey::DescribeCluster,
    ApiKey::FindCoordinator,
    ApiKey::JoinGroup,
    ApiKey::Heartbeat,
    ApiKey::ConsumerGroupHeartbeat,
    ApiKey::EndTxn,
    ApiKey::DeleteTopics,
    ApiKey::DeleteRecords,
    ApiKey::OffsetCommit,
    ApiKey::TxnOffsetCommit,
    ApiKey::InitProducerId,
];
/// Later versions have topic ids, which a client may have learned without passing a relay.
const LAST_FETCH_WITH_NAMES: i16 = 12;

/// The most bytes of records in a fetch response; only its first batch may be larger. A relay holds a whole
/// response for each client that does not read. This is what clients fetch from one partition by default.
const FETCH_BYTES: i32 = 1 << 20;

/// Caps the response size that a Fetch request asks for at [`FETCH_BYTES`], because the relay holds each response in
/// memory. Returns whether it changed `request`.
pub(super) fn limit_fetch(request: &mut RequestKind) -> bool {
    match request {
        RequestKind::Fetch(fetch) if fetch.max_bytes > FETCH_BYTES => {
            fetch.max_bytes = FETCH_BYTES;
            true
        }
        _ => false,
    }
}

/// Returns the Kafka API with the number `key`, if the relay between clients and brokers decodes its messages. Returns
/// `None` for all other APIs.
pub(super) fn decoded_api(key: i16) -> Option<ApiKey> {
    DECODED.into_iter().find(|api| *api as i16 == key)
}

/// The error response for a request that would change the cluster.
pub(super) enum Rejection {
    Whole(ResponseKind),
    /// The errors for one topic, and the request for the other topics, which the node executes.
    Part(ResponseKind, Box<RequestKind>),
}

/// Builds a response with the injected error `code` for the parts of `request` that match `filter`, such as some of its
/// topics. Returns `None` if nothing matches. Also returns `None` for read-only requests, which [`fail_response`]
/// handles.
pub(super) fn reject(
    request: &RequestKind,
    filter: &RequestFilter,
    code: i16,
) -> Option<Rejection> {
    let mut rest = request.clone();
    let (response, rejected, left) = match &mut rest {
        RequestKind::Produce(request) if request.acks != 0 => {
            let error = PartitionProduceResponse::default()
                .with_error_code(code)
                .with_base_offset(-1);
            let topics: Vec<_> = request
                .topic_data
                .extract_if(.., |topic| filter.selects(&topic.name))
                .map(|topic| {
                    let errors = topic
                        .partition_data
                        .iter()
                        .map(|partition| error.clone().with_index(partition.index));
                    TopicProduceResponse::default()
                        .with_partition_responses(errors.collect())
                        .with_name(topic.name)
                })
                .collect();
            let rejected = topics.len();
            let response = ProduceResponse::default().with_responses(topics);
            (response.into(), rejected, request.topic_data.len())
        }
        RequestKind::OffsetCommit(request) => {
            let error = OffsetCommitResponsePartition::default().with_error_code(code);
            let topics: Vec<_> = request
                .topics
                .extract_if(.., |topic| filter.selects(&topic.name))
                .map(|topic| {
                    let errors = topic.partitions.iter().map(|partition| {
                        error
                            .clone()
                            .with_partition_index(partition.partition_index)
                    });
                    OffsetCommitResponseTopic::default()
                        .with_partitions(errors.collect())
                        .with_name(topic.name)
                })
                .collect();
            let rejected = topics.len();
            let response = OffsetCommitResponse::default().with_topics(topics);
            (response.into(), rejected, request.topics.len())
        }
        other => return reject_whole(other, code).map(Rejection::Whole),
    };
    match (rejected, left) {
        (0, _) => None,
        (_, 0) => Some(Rejection::Whole(response)),
        _ => Some(Rejection::Part(response, Box::new(rest))),
    }
}

/// The error response for a request that no filter selects in part.
fn reject_whole(request: &RequestKind, code: i16) -> Option<ResponseKind> {
    Some(match request {
        RequestKind::JoinGroup(request) => {
            let response = JoinGroupResponse::default().with_member_id(request.member_id.clone());
            response.with_error_code(code).into()
        }
        RequestKind::InitProducerId(_) => {
            let response = InitProducerIdResponse::default().with_producer_epoch(-1);
            response.with_error_code(code).into()
        }
        RequestKind::ConsumerGroupHeartbeat(_) => ConsumerGroupHeartbeatResponse::default()
            .with_error_code(code)
            .into(),
        RequestKind::EndTxn(_) => EndTxnResponse::default().with_error_code(code).into(),
        RequestKind::TxnOffsetCommit(request) => reject_offsets(request, code).into(),
        _ => return None,
    })
}

fn reject_offsets(request: &TxnOffsetCommitRequest, code: i16) -> TxnOffsetCommitResponse {
    let error = TxnOffsetCommitResponsePartition::default().with_error_code(code);
    let topics = request.topics.iter().map(|topic| {
        let errors = topic
            .partitions
            .iter()
            .map(|asked| asked.partition_index)
            .map(|index| error.clone().with_partition_index(index));
        TxnOffsetCommitResponseTopic::default()
            .with_name(topic.name.clone())
            .with_partitions(errors.collect())
    });
    TxnOffsetCommitResponse::default().with_topics(topics.collect())
}

/// Adds injected `errors` to a node's Produce or OffsetCommit response. Used when the relay has rejected one topic of a
/// request and forwarded the others ([`Rejection::Part`]).
pub(super) fn merge(response: &mut ResponseKind, errors: ResponseKind) {
    match (response, errors) {
        (ResponseKind::Produce(all), ResponseKind::Produce(errors)) => {
            all.responses.extend(errors.responses);
        }
        (ResponseKind::OffsetCommit(all), ResponseKind::OffsetCommit(errors)) => {
            all.topics.extend(errors.topics);
        }
        _ => unreachable!("only these requests are rejected in part"),
    }
}

/// Injects the error `code` into a Fetch, Metadata or FindCoordinator response. For Fetch and Metadata, only the topics
/// that match `filter` get the error. Returns whether an error was injected.
///
/// The relay changes the response instead of blocking the request, because a blocked Fetch would invalidate the
/// client's fetch session (KIP-227).
pub(super) fn fail_response(
    response: &mut ResponseKind,
    filter: &RequestFilter,
    code: i16,
) -> bool {
    let mut failed = false;
    match response {
        ResponseKind::Fetch(response) => {
            let topics = response
                .responses
                .iter_mut()
                .filter(|topic| filter.selects(&topic.topic));
            for partition in topics.flat_map(|topic| &mut topic.partitions) {
                partition.error_code = code;
                partition.records = Some(Bytes::new());
                partition.high_watermark = -1;
                partition.last_stable_offset = -1;
                partition.log_start_offset = -1;
                failed = true;
            }
        }
        ResponseKind::Metadata(response) => {
            for topic in &mut response.topics {
                if topic.name.as_ref().is_some_and(|name| filter.selects(name)) {
                    topic.error_code = code;
                    topic.partitions = Vec::new();
                    failed = true;
                }
            }
        }
        ResponseKind::FindCoordinator(it) => {
            let nowhere = || (code, BrokerId(-1), StrBytes::default(), -1);
            if it.coordinators.is_empty() {
                (it.error_code, it.node_id, it.host, it.port) = nowhere();
            }
            for it in &mut it.coordinators {
                (it.error_code, it.node_id, it.host, it.port) = nowhere();
            }
            failed = true;
        }
        _ => {}
    }
    failed
}

/// Rewrites a Kafka response so that the client keeps connecting through the relays. Replaces broker addresses with the
/// relay addresses in `listener`, and caps the advertised API versions at those that a relay can decode. Returns
/// whether the response was rewritten.
pub(super) fn advertise_relays(
    response: &mut ResponseKind,
    listener: &ClientListener,
    ids: &BrokerIds,
) -> bool {
    let mut changed = false;
    let mut set = |id: BrokerId, host: &mut StrBytes, port: &mut i32| {
        let node = ids.node(id.0);
        if let Some(relay) = node.and_then(|node| listener.advertised_port(node)) {
            *host = listener.host.clone().into();
            *port = relay.into();
            changed = true;
        }
    };
    match response {
        ResponseKind::Metadata(it) => {
            for it in &mut it.brokers {
                set(it.node_id, &mut it.host, &mut it.port);
            }
        }
        ResponseKind::DescribeCluster(it) => {
            for it in &mut it.brokers {
                set(it.broker_id, &mut it.host, &mut it.port);
            }
        }
        ResponseKind::Produce(it) => {
            for it in &mut it.node_endpoints {
                set(it.node_id, &mut it.host, &mut it.port);
            }
        }
        ResponseKind::FindCoordinator(it) => {
            set(it.node_id, &mut it.host, &mut it.port);
            for it in &mut it.coordinators {
                set(it.node_id, &mut it.host, &mut it.port);
            }
        }
        ResponseKind::ApiVersions(it) if it.error_code == 0 => {
            for api in &mut it.api_keys {
                api.max_version = api.max_version.min(max_version(api.api_key));
            }
            changed = true;
        }
        _ => {}
    }
    changed
}

/// Builds an ApiVersions response with `UNSUPPORTED_VERSION`. It makes the client retry with a version that the relay
/// supports.
pub(super) fn unsupported_api_versions() -> ResponseKind {
    let key = ApiKey::ApiVersions as i16;
    let own = ApiVersion::default()
        .with_api_key(key)
        .with_max_version(max_version(key));
    let response = ApiVersionsResponse::default().with_api_keys(vec![own]);
    response
        .with_error_code(ResponseError::UnsupportedVersion.code())
        .into()
}

/// Returns the highest version of a Kafka API that clients may use through the relay. An API that the relay forwards
/// without decoding has no limit, and gets `i16::MAX`.
pub(super) fn max_version(api_key: i16) -> i16 {
    match decoded_api(api_key).zip(supported_api(api_key)) {
        Some((ApiKey::Fetch, _)) => LAST_FETCH_WITH_NAMES,
        Some((_, supported)) => supported.max,
        None => i16::MAX,
    }
}
