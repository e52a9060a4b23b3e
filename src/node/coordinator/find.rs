//! FindCoordinator (10): its responses at every version.

use chronik_model::{NodeId, Settings};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::find_coordinator_response::Coordinator;
use kafka_protocol::messages::{BrokerId, FindCoordinatorResponse};
use kafka_protocol::protocol::StrBytes;

/// The first FindCoordinator version whose requests can ask for several keys.
pub(crate) const BATCHED: i16 = 4;

/// Builds the entry of a FindCoordinator response that names `node` as the coordinator. `port` is the Kafka port at
/// which clients reach that node.
pub(crate) fn coordinator(settings: &Settings, node: NodeId, port: u16) -> Coordinator {
    Coordinator::default()
        .with_node_id(BrokerId(settings.broker_ids().of(node)))
        .with_host(settings.advertised_host().to_owned().into())
        .with_port(i32::from(port))
        .with_error_message(None)
}

/// Builds the FindCoordinator response entry that reports the error `code` instead of a coordinator's address.
pub(crate) fn error_entry(code: ResponseError, message: impl Into<String>) -> Coordinator {
    Coordinator::default()
        .with_node_id(BrokerId(-1))
        .with_port(-1)
        .with_error_code(code.code())
        .with_error_message(Some(StrBytes::from_string(message.into())))
}

/// Builds a FindCoordinator response. `coordinators` holds the answer for each of `keys`, in the same order. Before API
/// version 4 (KIP-699), there must be exactly one key.
pub(crate) fn response(
    version: i16,
    keys: Vec<StrBytes>,
    coordinators: Vec<Coordinator>,
) -> FindCoordinatorResponse {
    let mut coordinators = keys
        .into_iter()
        .zip(coordinators)
        .map(|(key, found)| found.with_key(key));
    let response = FindCoordinatorResponse::default().with_error_message(None);
    if version >= BATCHED {
        return response.with_coordinators(coordinators.collect());
    }
    let only = coordinators.next().expect("an older version has one key");
    response
        .with_error_code(only.error_code)
        .with_error_message(only.error_message)
        .with_node_id(only.node_id)
        .with_host(only.host)
        .with_port(only.port)
}
