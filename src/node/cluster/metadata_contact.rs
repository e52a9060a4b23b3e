//! Keeps each node in contact with the metadata leader, and fences a node that has lost it.
//!
//! With old metadata, a node would accept records for a deleted topic, or commit offsets for it. So it takes
//! no appends until it has caught up again; see `NodeContext::is_metadata_current`.

use std::collections::BTreeSet;

use super::Cluster;
use super::space::hand_over_partitions;
use crate::model::{GroupId, NodeId, defaults};
use crate::node::leadership::{PeerTable, move_partition, next_candidate};

/// The metadata leader hands over to a node that has reached more nodes at this many ticks in a row. A
/// node that starts reaches its peers at slightly different times.
const TRANSFER_AFTER_TICKS: u32 = 2;
/// A node is fenced after this many ticks without the metadata leader. An election or a transfer ends earlier.
const FENCE_AFTER_TICKS: u32 = 4;

/// Checks the contact every second, until the node shuts down.
pub async fn run_metadata_contact(cluster: Cluster) {
    let mut ticks = cluster.context.ticks.clone();
    let (mut without_leader, mut with_better_leader) = (0, 0);
    while ticks.changed().await.is_ok() {
        without_leader = if cluster.reaches_controller() {
            0
        } else {
            without_leader + 1
        };
        if without_leader >= FENCE_AFTER_TICKS {
            cluster.set_metadata_outdated();
            if cluster.reaches_most_nodes() {
                hand_over_partitions(&cluster).await;
            }
        }
        let Some(group) = cluster.groups.get(GroupId::METADATA) else {
            continue;
        };
        let peers = cluster.context.peers.borrow().clone();
        let better = next_candidate(&group, &peers, &reach_no_more(group.me(), &peers));
        let better = better.filter(|_| group.status().leads);
        with_better_leader = better.map_or(0, |_| with_better_leader + 1);
        if let Some(node) = better.filter(|_| with_better_leader >= TRANSFER_AFTER_TICKS) {
            move_partition(&group, node, defaults::HANDOVER_BUDGET).await;
        }
    }
}

/// All peers except those that reach every node that this one reaches, and at least one more.
fn reach_no_more(me: NodeId, peers: &PeerTable) -> Vec<NodeId> {
    let nodes = peers.peers.keys().copied().chain([me]);
    let own: BTreeSet<NodeId> = nodes.filter(|node| peers.reaches(me, *node)).collect();
    let others = peers.peers.iter();
    let others = others.filter(|(_, peer)| peer.reaches == own || !peer.reaches.is_superset(&own));
    others.map(|(node, _)| *node).collect()
}

impl Cluster {
    fn reaches_controller(&self) -> bool {
        let reaches = |leader| self.context.peers.borrow().reaches(self.spec.node, leader);
        self.controller().is_some_and(reaches)
    }

    pub fn is_metadata_current(&self) -> bool {
        *self.context.is_metadata_current.borrow()
    }

    /// Ends the fence if a read barrier succeeds. Gives up as soon as the metadata leader is out of reach.
    pub(super) async fn catch_up_with_metadata(&self) {
        let Some(leader) = self.controller() else {
            return;
        };
        let mut peers = self.context.peers.clone();
        let is_current = tokio::select! {
            biased;
            _ = peers.wait_for(|peers| !peers.reaches(self.spec.node, leader)) => false,
            passed = self.read_barrier() => passed.is_ok(),
        };
        if is_current {
            self.context.is_metadata_current.send_replace(true);
        }
    }

    /// Fences this node until [`Self::catch_up_with_metadata`] succeeds.
    pub(super) fn set_metadata_outdated(&self) {
        self.context
            .is_metadata_current
            .send_if_modified(std::mem::take);
    }
}
