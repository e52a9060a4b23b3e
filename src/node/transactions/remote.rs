//! Kafka requests between nodes, over the links between them.

use std::time::Duration;

use chronik_model::NodeId;
use chronik_protocol::frame::{decode_response, encode_request};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::{ApiKey, RequestKind, ResponseKind};

use crate::cluster::Cluster;

/// Bytes of the length at the start of an encoded frame. The link has its own.
const LENGTH: usize = 4;

/// Sends a request to the broker of another node. Fails with the retriable `CoordinatorNotAvailable`
/// if no valid response arrives within `timeout`.
pub(super) async fn call_broker(
    cluster: &Cluster,
    node: NodeId,
    (key, version): (ApiKey, i16),
    request: &RequestKind,
    timeout: Duration,
) -> Result<ResponseKind, ResponseError> {
    let failed = |error: String| {
        tracing::debug!(%node, ?key, error, "a request to another broker failed");
        ResponseError::CoordinatorNotAvailable
    };
    let frame = encode_request(key, version, 0, "", request);
    let frame = frame.map_err(|error| failed(error.to_string()))?;
    let payload = frame.slice(LENGTH..);
    let response = cluster
        .call_broker(node, payload, timeout)
        .await
        .ok_or_else(|| failed("no response".to_owned()))?;
    let response = decode_response(key, version, response);
    response
        .map(|(_, body)| body)
        .map_err(|error| failed(error.to_string()))
}
