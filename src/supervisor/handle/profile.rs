//! Registers the broker profiles of a cluster.

use std::sync::Arc;

use chronik_client::profiles::{BrokerProfile, IdentityCheck};
use chronik_model::{Capability, ClusterSpec, NodeId};
use futures::FutureExt;

use super::cluster_handle::ClusterHandle;
use crate::probe::loopback;

/// Configures this process's Kafka clients with the highest API versions that they may use with each broker. If
/// `supervisor` is given, each new connection also verifies that the broker's port still belongs to this cluster.
pub fn register_profiles(spec: &ClusterSpec, supervisor: Option<&ClusterHandle>) {
    let secured = BrokerProfile::secured_by(&spec.security);
    for node in spec.node_ids() {
        if let Some(port) = spec.ports.ports_of(node).search {
            let token = spec
                .security
                .options
                .has_authentication()
                .then(|| spec.security.token.clone());
            BrokerProfile {
                token,
                ..BrokerProfile::default()
            }
            .register(loopback(port));
        }
        let profile = BrokerProfile {
            max_versions: spec.engine.max_versions(),
            identity: supervisor.map(|handle| identity(spec, handle.clone(), node)),
            ..secured.clone()
        };
        profile
            .clone()
            .register(loopback(spec.ports.ports_of(node).kafka));
        profile.register(loopback(spec.advertised_port(node)));
    }
}

/// Another engine may report no cluster id, or one of its own. Then the supervisor confirms that the
/// node's process runs: it would have exited without its port.
fn identity(spec: &ClusterSpec, supervisor: ClusterHandle, node: NodeId) -> IdentityCheck {
    let (id, reports_id) = (spec.id, spec.engine.has(Capability::ClusterId));
    Arc::new(move |reported| {
        let supervisor = supervisor.clone();
        let is_expected = async move {
            if reports_id {
                return reported == Some(id.to_string());
            }
            let status = supervisor.quick_status().await;
            status.is_ok_and(|status| {
                status.cluster_id == id && status.nodes[node.position()].pid.is_some()
            })
        };
        is_expected.boxed()
    })
}
