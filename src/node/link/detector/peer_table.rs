//! What the failure detector publishes about the peers.

use std::collections::{BTreeMap, BTreeSet};

use chronik_model::{BootId, NodeId, Voters};
use tokio::time::Instant;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PeerState {
    /// Both control streams are open: this node's to the peer and the peer's to this node.
    pub linked: bool,
    /// False once the detector has marked the peer as down; true at the start.
    pub alive: bool,
    /// `None` while `alive` is true.
    pub down_cause: Option<DownCause>,
    /// For a peer that is down without having announced a shutdown: the time of its last ping.
    pub failed_at: Option<Instant>,
    /// `None` before the peer's first HELLO.
    pub boot: Option<BootId>,
    /// The nodes whose pings the peer receives, as of its last ping; includes the peer itself.
    pub receives_from: BTreeSet<NodeId>,
    /// The nodes that the peer reaches in both directions, as of its last ping; includes the peer
    /// itself. Empty before its first ping.
    pub reaches: BTreeSet<NodeId>,
    /// The peer has announced that it is shutting down.
    pub leaving: bool,
    /// Why `linked` is false.
    pub reason: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DownCause {
    /// The peer's pings have timed out. It may be running behind a cut link.
    Silent,
    /// The peer refuses connections.
    Exited,
}

/// The detector's state of all peers. Each change replaces the whole table.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct PeerTable {
    /// Contains all other nodes of the cluster from the start.
    pub peers: BTreeMap<NodeId, PeerState>,
}

impl PeerTable {
    /// Whether `local_node` and `node` receive each other's pings.
    ///
    /// A Raft request needs both directions: one for the request and one for its response.
    pub(crate) fn reaches(&self, local_node: NodeId, node: NodeId) -> bool {
        let receives_me = |peer: &PeerState| peer.alive && peer.receives_from.contains(&local_node);
        node == local_node || self.peers.get(&node).is_some_and(receives_me)
    }

    /// Whether `node` is a peer that is not known to have exited.
    pub(crate) fn may_be_running(&self, node: NodeId) -> bool {
        self.peers
            .get(&node)
            .is_some_and(|peer| peer.down_cause != Some(DownCause::Exited))
    }

    /// Whether a node is running, according to its own pings or to a peer that receives them.
    pub(crate) fn is_up(&self, node: NodeId) -> bool {
        let receives_node = |peer: &PeerState| peer.alive && peer.receives_from.contains(&node);
        self.peers.get(&node).is_some_and(|peer| peer.alive)
            || self.peers.values().any(receives_node)
    }

    /// Whether `local_node` reaches a majority of the voters, itself included. Without a majority it can neither commit
    /// entries nor know what other nodes have committed.
    pub(crate) fn reaches_majority(&self, local_node: NodeId, voters: &Voters) -> bool {
        voters.have_majority(|voter| self.reaches(local_node, voter))
    }
}
