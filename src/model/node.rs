//! The spec file that a parent process writes for `chronik-dev node --spec FILE`.

use std::net::SocketAddr;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use super::security::Security;
use super::setup::SetupId;
use super::{ClusterId, NodeId, NodePorts, Settings};

/// Another node of the same cluster, and how this node reaches it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Peer {
    /// Must match the id that the peer sends in the handshake (HELLO).
    pub id: NodeId,
    /// The address to connect to: a relay of the supervisor, or the peer's Raft port.
    pub dial: SocketAddr,
    /// The port that this node advertises to clients for the peer.
    pub kafka_port: u16,
}

/// Everything that a node process needs to start.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct NodeSpec {
    /// Only used in logs and messages.
    pub cluster_name: String,
    /// The node rejects the data directory of another cluster.
    pub cluster_id: ClusterId,
    /// The secret with which nodes authenticate to each other, and with which the setup of a project authenticates to them.
    pub secret: String,
    pub node: NodeId,
    /// The process that must be this node's parent. A node with another parent exits at once.
    /// `None` if the node is started by hand, for example in a debugger.
    pub parent_pid: Option<u32>,
    pub ports: NodePorts,
    /// The ports of all nodes, node 1 first. Search and the browser page use them to bypass the relays.
    pub all_ports: Vec<NodePorts>,
    /// For each node, the port of its relay, or its Kafka port if it has none. The browser page writes through these.
    pub client_ports: Vec<u16>,
    /// The port that this node advertises for itself, if it is not its Kafka port.
    pub advertised_port: Option<u16>,
    /// All other nodes. A cluster never gains or loses nodes.
    pub peers: Vec<Peer>,
    /// An absolute path.
    pub data_dir: PathBuf,
    pub settings: Settings,
    #[serde(default, skip_serializing_if = "Security::is_off")]
    pub security: Security,
    /// Clients wait until the metadata log shows that this setup is complete. `None` if the cluster has no project.
    pub awaited_setup: Option<SetupId>,
}

impl NodeSpec {
    /// All nodes of the cluster in order, including this one.
    pub fn node_ids(&self) -> Vec<NodeId> {
        let mut ids: Vec<NodeId> = self.peers.iter().map(|peer| peer.id).collect();
        ids.push(self.node);
        ids.sort_unstable();
        ids
    }

    /// Number of nodes that form a majority of the cluster.
    pub fn majority(&self) -> usize {
        self.node_ids().len() / 2 + 1
    }

    /// The node of this cluster that has this broker id.
    pub fn node_of_broker(&self, broker_id: i32) -> Option<NodeId> {
        let node = self.settings.broker_ids().node(broker_id)?;
        self.node_ids().contains(&node).then_some(node)
    }

    /// The broker ids of all nodes for an error message, such as `1, 2, 3`.
    pub fn broker_id_list(&self) -> String {
        let ids = self.settings.broker_ids();
        let all: Vec<_> = self
            .node_ids()
            .into_iter()
            .map(|node| ids.of(node).to_string())
            .collect();
        all.join(", ")
    }

    /// The advertised Kafka port of a node; `None` if the node is not in this cluster.
    pub fn kafka_port(&self, node: NodeId) -> Option<u16> {
        if node == self.node {
            return Some(self.advertised_port.unwrap_or(self.ports.kafka));
        }
        self.peers
            .iter()
            .find(|peer| peer.id == node)
            .map(|peer| peer.kafka_port)
    }
}
