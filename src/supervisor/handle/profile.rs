//! Checks that a port still belongs to its cluster.

use std::sync::Arc;

use chronik_client::BrokerProfile;
use chronik_client::profiles::IdentityCheck;
use chronik_model::{Capability, ClusterSpec, Settings};
use futures::FutureExt;

use super::cluster_handle::ClusterHandle;

impl ClusterHandle {
    /// Like [`BrokerProfile::of`], but each new connection verifies that its port still belongs to this cluster.
    pub fn broker_profile(&self, spec: &ClusterSpec) -> BrokerProfile {
        let mut profile = BrokerProfile::of(spec);
        profile.identity = Some(identity(spec.clone(), self.clone()));
        profile
    }
}

/// Another engine may report no cluster id, or one of its own, and many clusters may have the same chosen id. Then the supervisor confirms that the
/// node's process runs: it would have exited without its port.
fn identity(spec: ClusterSpec, supervisor: ClusterHandle) -> IdentityCheck {
    let id = spec.id;
    let reports_id =
        spec.engine.has(Capability::ClusterId) && spec.settings.get(Settings::CLUSTER_ID).is_none();
    Arc::new(move |addr, reported| {
        let supervisor = supervisor.clone();
        let node = spec.node_ids().find(|node| {
            [
                spec.ports.ports_of(*node).kafka,
                spec.advertised_port(*node),
            ]
            .contains(&addr.port())
        });
        let is_expected = async move {
            if reports_id {
                return reported == Some(id.to_string());
            }
            let status = supervisor.quick_status().await;
            status.is_ok_and(|status| {
                status.cluster_id == id
                    && node.is_none_or(|node| status.nodes[node.position()].pid.is_some())
            })
        };
        is_expected.boxed()
    })
}
