//! Keeps each node in contact with the metadata leader, and fences a node that has lost it.
//!
//! With old metadata, a node would accept records for a deleted topic, or commit offsets for it. So it takes
//! no appends until it has caught up again; see `NodeContext::is_metadata_current`.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::stream::{FuturesUnordered, StreamExt};

use super::Cluster;
use super::space::hand_over_partitions;
use super::topic_update::TopicUpdate;
use crate::model::{GroupId, NodeId, defaults};
use crate::node::leadership::{PeerTable, move_partition, next_candidate};
use crate::node::link::{LinkError, PeerMethod};
use crate::node::metadata::{PartitionImage, TopicImage};
use crate::node::raft::ReplicaNodes;

/// The metadata leader hands over to a node that has reached more nodes at this many ticks in a row. A
/// node that starts reaches its peers at slightly different times.
const TRANSFER_AFTER_TICKS: u32 = 2;
/// A node is fenced after this many ticks without the metadata leader. An election or a transfer ends earlier.
const FENCE_AFTER_TICKS: u32 = 4;
/// A fenced node hands its partitions over after this many ticks. A short fence ends earlier.
const HAND_OVER_AFTER_TICKS: u32 = 2;
/// A node whose tick is this late was paused, so it cannot tell for how long it has had no contact.
const PAUSED_AFTER: Duration = Duration::from_millis(1500);
/// A node is fenced within this time after it has lost the metadata leader.
const FENCED_WITHIN: Duration = defaults::TICK_EVERY.saturating_mul(FENCE_AFTER_TICKS + 1);

/// Checks the contact every second, until the node shuts down.
pub async fn run_metadata_contact(cluster: Cluster) {
    tokio::join!(fence(&cluster), hand_over(&cluster));
}

async fn fence(cluster: &Cluster) {
    let mut ticks = cluster.context.ticks.clone();
    let (mut without_leader, mut last_tick) = (0, Instant::now());
    while ticks.changed().await.is_ok() {
        without_leader = if cluster.reaches_controller() {
            0
        } else {
            without_leader + 1
        };
        if without_leader >= FENCE_AFTER_TICKS || last_tick.elapsed() > PAUSED_AFTER {
            cluster.set_metadata_outdated();
        }
        last_tick = Instant::now();
    }
}

/// Transfers the partitions of a fenced node, and the metadata group if another node reaches more nodes.
async fn hand_over(cluster: &Cluster) {
    let mut ticks = cluster.context.ticks.clone();
    let (mut fenced, mut with_better_leader) = (0, 0);
    while ticks.changed().await.is_ok() {
        fenced = if cluster.is_metadata_current() {
            0
        } else {
            fenced + 1
        };
        if fenced >= HAND_OVER_AFTER_TICKS {
            hand_over_partitions(cluster).await;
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
    /// Waits until no partition of a topic can commit records. This node has applied its deletion. A majority of
    /// the voters may lack it, but then they are fenced after [`FENCED_WITHIN`].
    pub(super) async fn wait_until_closed(&self, topic: &TopicImage) {
        let update = TopicUpdate {
            topic: topic.id,
            index: self.image().applied,
            partitions: 0..0,
        };
        let payload = Bytes::from(serde_json::to_vec(&update).expect("an update is plain data"));
        let ask = async |node| {
            let answer = self.call(node, PeerMethod::Await, payload.clone(), FENCED_WITHIN);
            // A node without a connection is down, or has been fenced.
            matches!(answer.await, Ok(_) | Err(LinkError::Down(_))).then_some(node)
        };
        let mut unaware: BTreeSet<NodeId> = self.spec.peers.iter().map(|peer| peer.id).collect();
        let mut answers: FuturesUnordered<_> = unaware.iter().copied().map(ask).collect();
        let can_commit = |partition: &PartitionImage, unaware: &BTreeSet<NodeId>| {
            let nodes = ReplicaNodes::of(partition);
            let count = nodes.all().filter(|node| unaware.contains(node)).count();
            count > nodes.members.len() / 2 || (nodes.are_changing && count > 0)
        };
        while topic
            .partitions
            .iter()
            .any(|partition| can_commit(partition, &unaware))
            && let Some(aware) = answers.next().await
        {
            unaware.retain(|node| Some(*node) != aware);
        }
    }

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
