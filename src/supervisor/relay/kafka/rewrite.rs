//! The changes that a relay makes to all messages: addresses, API versions and the size of fetches.

use chronik_model::{BrokerIds, ClientListener};
use chronik_protocol::api::supported_api;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::api_versions_response::ApiVersion;
use kafka_protocol::messages::{ApiKey, ApiVersionsResponse, BrokerId, RequestKind, ResponseKind};
use kafka_protocol::protocol::StrBytes;

/// All other requests and their responses pass without being decoded.
const DECODED: &[ApiKey] = &[
    ApiKey::ApiVersions,
    ApiKey::Produce,
    ApiKey::Fetch,
    ApiKey::ListOffsets,
    ApiKey::OffsetForLeaderEpoch,
    ApiKey::Metadata,
    ApiKey::DescribeCluster,
    ApiKey::FindCoordinator,
    ApiKey::JoinGroup,
    ApiKey::SyncGroup,
    ApiKey::Heartbeat,
    ApiKey::ConsumerGroupHeartbeat,
    ApiKey::LeaveGroup,
    ApiKey::OffsetFetch,
    ApiKey::OffsetCommit,
    ApiKey::InitProducerId,
    ApiKey::AddPartitionsToTxn,
    ApiKey::AddOffsetsToTxn,
    ApiKey::TxnOffsetCommit,
    ApiKey::EndTxn,
    ApiKey::DeleteTopics,
    ApiKey::DeleteRecords,
    ApiKey::DeleteGroups,
];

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
    DECODED.iter().copied().find(|api| *api as i16 == key)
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
        ResponseKind::Fetch(it) => {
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
    decoded_api(api_key)
        .and(supported_api(api_key))
        .map_or(i16::MAX, |supported| supported.max)
}
