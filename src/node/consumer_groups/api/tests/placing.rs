//! Tests of FindCoordinator.

use chronik_model::NodeId;
use kafka_protocol::ResponseError;

use super::*;
use crate::coordinator::find::{coordinator, error_entry, response};

#[test]
fn the_find_coordinator_response_has_the_node_id_host_and_port_in_every_api_version() {
    for version in versions(ApiKey::FindCoordinator) {
        let found = coordinator(&chronik_model::Settings::DEFAULTS, NodeId(2), 9192);
        let response = response(version, vec![text("g")], vec![found]);
        let body = ResponseKind::FindCoordinator(response);
        let ResponseKind::FindCoordinator(read) =
            through_the_wire(ApiKey::FindCoordinator, version, &body)
        else {
            panic!("another kind");
        };
        let (node, host, port) = if version >= 4 {
            let only = &read.coordinators[0];
            assert_eq!(only.key, text("g"));
            (only.node_id, only.host.clone(), only.port)
        } else {
            (read.node_id, read.host, read.port)
        };
        assert_eq!((node.0, &*host, port), (2, "127.0.0.1", 9192));
    }
}

#[test]
fn a_coordinator_not_available_response_can_be_encoded_in_every_api_version() {
    for version in versions(ApiKey::FindCoordinator) {
        let error = error_entry(ResponseError::CoordinatorNotAvailable, "no leader");
        let response = response(version, vec![text("g")], vec![error]);
        let body = ResponseKind::FindCoordinator(response);
        let ResponseKind::FindCoordinator(read) =
            through_the_wire(ApiKey::FindCoordinator, version, &body)
        else {
            panic!("another kind");
        };
        let (code, node, message) = if version >= 4 {
            let only = &read.coordinators[0];
            (only.error_code, only.node_id, only.error_message.clone())
        } else {
            (read.error_code, read.node_id, read.error_message)
        };
        assert_eq!(code, ResponseError::CoordinatorNotAvailable.code());
        assert_eq!(node.0, -1);
        if version >= 1 {
            assert_eq!(message, Some(text("no leader")));
        }
    }
}
