//! Keeps each node in contact with the controller, and fences a node that has lost it.
//!
//! With old metadata, a node would accept records for a deleted topic, or commit offsets for it. So it takes
//! no appends until it has caught up again; see `NodeContext::is_metadata_current`.

use std::collections::BTreeSet;
use std::sync::MutexGuard;
use std::time::{Duration, Instant};

use chronik_model::{GroupId, NodeId, Voters, defaults};
use futures::stream::{FuturesUnordered, StreamExt};
use tokio::time::{timeout, timeout_at};

use super::requests::ForwardReadIndex;
use super::space::hand_over_partitions;
use super::topic_update::TopicUpdate;
use super::{Cluster, FenceTimer};
use crate::leadership::{next_candidate, transfer_partition_leadership};
use crate::link::PeerTable;
use crate::metadata::{DeletedTopic, PartitionImage, TopicImage};
use crate::raft::ReplicaNodes;

/// The controller hands over to a node that has reached more nodes at this many ticks in a row. A
/// node that starts reaches its peers at slightly different times.
const TRANSFER_AFTER_TICKS: u32 = 2;
/// A fenced node hands its partitions over after this many ticks. A short fence ends earlier.
const HAND_OVER_AFTER_TICKS: u32 = 2;
/// A change of metadata fails when its node has been cut off for this long, whatever the client's timeout is. On a busy
/// machine, a node can miss the pings of its peers for a moment.
const CUT_OFF_TIMEOUT: Duration = Duration::from_secs(2);

/// Checks every second, until shutdown, that this node can reach the controller. A node that loses contact may
/// have stale metadata, so it rejects appends and transfers its partition leaderships.
///
/// If this node is itself the controller and a peer can reach more nodes, transfers that role to
/// that peer.
pub(crate) async fn run_metadata_contact(cluster: Cluster) {
    tokio::join!(fence(&cluster), hand_over(&cluster));
}

async fn fence(cluster: &Cluster) {
    let mut ticks = cluster.context.ticks.clone();
    loop {
        let deadline = cluster.lock_fence_timer().deadline();
        let next_tick = timeout_at(deadline.into(), ticks.changed()).await;
        let now = Instant::now();
        if cluster.lock_fence_timer().take_expiry(now) {
            cluster.set_metadata_outdated();
        }
        let was_paused = cluster.lock_fence_timer().is_tick_late(now);
        match next_tick {
            Ok(Ok(())) if cluster.reaches_controller() => {
                cluster.lock_fence_timer().on_tick_with_contact(now);
            }
            Ok(Ok(())) => cluster.lock_fence_timer().on_tick(now),
            Ok(Err(_closed)) => return,
            Err(_elapsed) => continue,
        }
        if was_paused {
            confirm_after_pause(cluster).await;
        }
    }
}

/// Asks the controller at once, because the pings are from before the pause, and the next tick may come too late.
async fn confirm_after_pause(cluster: &Cluster) {
    let asked_at = Instant::now();
    let deadline = cluster.lock_fence_timer().deadline();
    let confirmed = timeout_at(deadline.into(), cluster.confirm_metadata_after_pause()).await;
    if confirmed == Ok(true) {
        cluster.lock_fence_timer().on_confirmation(asked_at);
    }
}

/// Transfers the partitions of a fenced node, and the metadata group if another node reaches more nodes.
async fn hand_over(cluster: &Cluster) {
    let mut ticks = cluster.context.ticks.clone();
    let mut fenced = 0;
    let mut with_better_leader = 0;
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
        let better = next_candidate(&group, &peers, &reach_no_more(group.node_id(), &peers));
        let better = better.filter(|_| group.status().leads);
        with_better_leader = better.map_or(0, |_| with_better_leader + 1);
        if let Some(node) = better.filter(|_| with_better_leader >= TRANSFER_AFTER_TICKS) {
            transfer_partition_leadership(&group, node, defaults::HANDOVER_BUDGET).await;
        }
    }
}

/// All peers except those that reach every node that this one reaches, and at least one more.
fn reach_no_more(me: NodeId, peers: &PeerTable) -> Vec<NodeId> {
    let own: BTreeSet<NodeId> = peers
        .peers
        .keys()
        .copied()
        .chain([me])
        .filter(|node| peers.reaches(me, *node))
        .collect();
    peers
        .peers
        .iter()
        .filter(|(_, peer)| peer.reaches == own || !peer.reaches.is_superset(&own))
        .map(|(node, _)| *node)
        .collect()
}

impl Cluster {
    /// Waits until the recently deleted topics that `topic_filter` selects have stopped accepting records. A partition
    /// can still commit records until a majority of its replicas has applied the deletion.
    ///
    /// Waits at most [`defaults::FENCING_TIMEOUT`], because by then any node that missed the deletion has stopped
    /// serving.
    pub(crate) async fn wait_until_closed(&self, topic_filter: impl Fn(&TopicImage) -> bool) {
        let image = self.image();
        for deleted in &image.recently_deleted {
            if topic_filter(&deleted.topic) && deleted.closed_by > Instant::now() {
                let known = self.wait_until_known(deleted);
                let _known_or_fenced = timeout_at(deleted.closed_by.into(), known).await;
            }
        }
    }

    /// Waits until too few replicas lack a deletion to commit. A node without a connection may lack it, because
    /// a link that is reset looks like a dead process.
    async fn wait_until_known(&self, deleted: &DeletedTopic) {
        let update = TopicUpdate {
            topic: deleted.topic.id,
            index: deleted.index,
            partitions: 0..0,
        };

        let ask = async |node| {
            let answer = self.links.ask(node, &update, defaults::FENCING_TIMEOUT);
            answer.await.is_ok().then_some(node)
        };
        let nodes = self.spec.node_ids().into_iter();
        let mut unaware: BTreeSet<NodeId> = nodes.filter(|node| *node != self.spec.node).collect();
        let mut answers: FuturesUnordered<_> = unaware.iter().copied().map(ask).collect();
        let can_commit = |partition: &PartitionImage, unaware: &BTreeSet<NodeId>| {
            let nodes = ReplicaNodes::from(partition);
            let count = nodes.all().filter(|node| unaware.contains(node)).count();
            count > nodes.members.len() / 2 || (nodes.are_changing && count > 0)
        };
        let partitions = &deleted.topic.partitions;
        while partitions
            .iter()
            .any(|partition| can_commit(partition, &unaware))
        {
            let Some(aware) = answers.next().await else {
                return std::future::pending().await;
            };
            unaware.retain(|node| Some(*node) != aware);
        }
    }

    /// Whether this process was paused a moment ago. Its peers may have stopped waiting for it meanwhile.
    pub(crate) fn was_paused_lately(&self) -> bool {
        self.lock_fence_timer().was_paused_lately(Instant::now())
    }

    fn lock_fence_timer(&self) -> MutexGuard<'_, FenceTimer> {
        self.fence_timer.lock().expect("no holder panics")
    }

    /// Returns when this node has been cut off from `node`, or from the majority, for [`CUT_OFF_TIMEOUT`] without a break.
    pub(super) async fn wait_until_cut_off(&self, node: NodeId) {
        let me = self.spec.node;
        let voters = Voters::uniform(&self.spec.node_ids());
        let has_contact =
            |peers: &PeerTable| peers.reaches(me, node) && peers.reaches_majority(me, &voters);
        let mut peers = self.context.peers.clone();
        while peers.wait_for(|peers| !has_contact(peers)).await.is_ok() {
            let contact = timeout(CUT_OFF_TIMEOUT, peers.wait_for(has_contact));
            if !contact.await.is_ok_and(|waited| waited.is_ok()) {
                return;
            }
        }
    }

    fn reaches_controller(&self) -> bool {
        let reaches = |leader| self.context.peers.borrow().reaches(self.spec.node, leader);
        self.controller().is_some_and(reaches)
    }

    /// Whether this node's cluster metadata is up to date. It is `false` after a start or a loss of contact with the
    /// metadata Raft group, until the node has caught up. During that time, the node's replicas reject appends.
    pub(crate) fn is_metadata_current(&self) -> bool {
        *self.context.is_metadata_current.borrow()
    }

    /// Waits until this node has applied all committed metadata. Returns `false` if the wait fails or times out, or if
    /// the controller is unknown or unreachable.
    pub(crate) async fn confirm_metadata(&self) -> bool {
        let Some(leader) = self.controller() else {
            return false;
        };
        self.while_reaching(leader, self.read_barrier())
            .await
            .is_some()
    }

    /// Waits until this node has applied all committed metadata. Use this when the controller is not directly
    /// reachable: a peer forwards the request for the leader's commit index. Returns `false` if no peer can forward it,
    /// or if the request or the wait fails.
    pub(crate) async fn confirm_metadata_through_peer(&self) -> bool {
        let last_known = self.context.leaders.get(GroupId::METADATA);
        let Some(peer) = last_known.and_then(|info| self.peer_reaching(info.leader?)) else {
            return false;
        };
        let barrier = async {
            let index = self.ask_read_index(peer, &ForwardReadIndex);
            self.wait_until_applied(index.await?).await
        };
        self.while_reaching(peer, barrier).await.is_some()
    }

    /// Tries to confirm the metadata for a moment, if this node reaches a majority. A stall of the machine ends the requests
    /// that were on their way, and may cause an election.
    pub(crate) async fn confirm_metadata_after_pause(&self) -> bool {
        self.reaches_node_majority() && self.confirm_metadata_within(defaults::TICK_EVERY).await
    }

    /// The read index for a peer that does not reach the controller. `None` if this node cannot
    /// get one either.
    pub(super) async fn forward_read_index(&self) -> Option<u64> {
        self.while_reaching(self.controller()?, self.metadata_read_index())
            .await
    }

    /// Waits until this node has applied all committed metadata. Returns `false` if the wait times out or the node
    /// shuts down. `timeout` is raised to at least [`defaults::TICK_EVERY`], so that even a zero timeout leaves time to
    /// ask the controller.
    pub(crate) async fn confirm_metadata_within(&self, timeout: Duration) -> bool {
        let mut leaders = self.watch_leaders();
        let mut ticks = self.context.ticks.clone();
        let confirmed = async {
            while !self.confirm_metadata().await {
                tokio::select! {
                    Ok(()) = leaders.changed() => {}
                    Ok(()) = ticks.changed() => {}
                    else => return false,
                }
            }
            true
        };
        let timeout = timeout.max(defaults::TICK_EVERY);
        tokio::time::timeout(timeout, confirmed).await == Ok(true)
    }

    /// Waits until this node has applied all committed metadata. On success, the node is no longer fenced.
    pub(super) async fn catch_up_with_metadata(&self) {
        if self.confirm_metadata().await {
            self.context.is_metadata_current.send_replace(true);
        }
    }

    /// Fences this node, so that its replicas reject appends, until [`Self::catch_up_with_metadata`] succeeds.
    pub(super) fn set_metadata_outdated(&self) {
        self.context
            .is_metadata_current
            .send_if_modified(std::mem::take);
    }
}
