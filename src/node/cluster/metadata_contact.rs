//! Keeps each node in contact with the controller, and fences a node that has lost it.
//!
//! With old metadata, a node would accept records for a deleted topic, or commit offsets for it. So it takes
//! no appends until it has caught up again; see `NodeContext::is_metadata_current`.

use std::collections::BTreeSet;

use chronik_model::{GroupId, NodeId, defaults};
use futures::stream::{FuturesUnordered, StreamExt};
use tokio::time::{Instant, timeout_at};

use super::space::hand_over_partitions;
use super::topic_update::TopicUpdate;
use super::{Cluster, SharedFenceTimer};
use crate::leadership::{next_candidate, transfer_partition_leadership};
use crate::link::PeerTable;
use crate::metadata::{DeletedTopic, PartitionImage, TopicImage};
use crate::raft::ReplicaNodes;

/// The controller hands over to a node that has reached more nodes at this many ticks in a row. A
/// node that starts reaches its peers at slightly different times.
const TRANSFER_AFTER_TICKS: u32 = 2;
/// A fenced node hands its partitions over after this many ticks. A short fence ends earlier.
const HAND_OVER_AFTER_TICKS: u32 = 2;

/// Checks every second, until shutdown, that this node can reach the controller. A node that loses contact may
/// have stale metadata, so it rejects appends and transfers its partition leaderships.
///
/// If this node is itself the controller and a peer can reach more nodes, transfers that role to
/// that peer.
pub(crate) async fn run_metadata_contact(cluster: Cluster, timer: SharedFenceTimer) {
    tokio::join!(fence(&cluster, &timer), hand_over(&cluster));
}

async fn fence(cluster: &Cluster, timer: &SharedFenceTimer) {
    let mut ticks = cluster.context.ticks.clone();
    loop {
        let deadline = timer.lock().deadline();
        let next_tick = timeout_at(deadline, ticks.changed()).await;
        let now = Instant::now();
        if timer.lock().take_expiry(now) {
            set_metadata_outdated(cluster);
        }
        let was_paused = timer.lock().is_tick_late(now);
        match next_tick {
            Ok(Ok(())) if reaches_controller(cluster) => {
                timer.lock().on_tick_with_contact(now);
            }
            Ok(Ok(())) => timer.lock().on_tick(now),
            Ok(Err(_closed)) => return,
            Err(_elapsed) => continue,
        }
        if was_paused {
            confirm_after_pause(cluster, timer).await;
        }
    }
}

/// Asks the controller at once, because the pings are from before the pause, and the next tick may come too late.
async fn confirm_after_pause(cluster: &Cluster, timer: &SharedFenceTimer) {
    let asked_at = Instant::now();
    let deadline = timer.lock().deadline();
    let confirmed = timeout_at(deadline, cluster.confirm_metadata_after_pause()).await;
    if confirmed == Ok(true) {
        timer.lock().on_confirmation(asked_at);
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

/// Waits until the recently deleted topics that `topic_filter` selects have stopped accepting records. A partition
/// can still commit records until a majority of its replicas has applied the deletion.
///
/// Waits at most [`defaults::FENCING_TIMEOUT`], because by then any node that missed the deletion has stopped
/// serving.
pub(crate) async fn wait_until_closed(
    cluster: &Cluster,
    topic_filter: impl Fn(&TopicImage) -> bool,
) {
    let image = cluster.image();
    for deleted in &image.recently_deleted {
        if topic_filter(&deleted.topic) && deleted.closed_by > Instant::now() {
            let known = wait_until_known(cluster, deleted);
            let _known_or_fenced = timeout_at(deleted.closed_by, known).await;
        }
    }
}

/// Waits until too few replicas lack a deletion to commit. A node without a connection may lack it, because
/// a link that is reset looks like a dead process.
async fn wait_until_known(cluster: &Cluster, deleted: &DeletedTopic) {
    let update = TopicUpdate {
        topic: deleted.topic.id,
        index: deleted.index,
        partitions: 0..0,
    };

    let ask = async |node| {
        let answer = cluster.links.ask(node, &update, defaults::FENCING_TIMEOUT);
        answer.await.is_ok().then_some(node)
    };
    let nodes = cluster.spec.node_ids().into_iter();
    let mut unaware: BTreeSet<NodeId> = nodes.filter(|node| *node != cluster.spec.node).collect();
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

fn reaches_controller(cluster: &Cluster) -> bool {
    let reaches = |leader| {
        cluster
            .context
            .peers
            .borrow()
            .reaches(cluster.spec.node, leader)
    };
    cluster.controller().is_some_and(reaches)
}

/// Waits until this node has applied all committed metadata. On success, the node is no longer fenced.
pub(super) async fn catch_up_with_metadata(cluster: &Cluster) {
    if cluster.confirm_metadata().await {
        cluster.context.is_metadata_current.send_replace(true);
    }
}

/// Fences this node, so that its replicas reject appends, until [`catch_up_with_metadata`] succeeds.
pub(super) fn set_metadata_outdated(cluster: &Cluster) {
    cluster
        .context
        .is_metadata_current
        .send_if_modified(std::mem::take);
}
