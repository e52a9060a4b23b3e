//! Transfers leadership to other nodes: before this node exits, when its disk is nearly full, or
//! when a preferred leader is back.

use std::sync::Arc;
use std::time::Duration;

use chronik_model::{NodeId, defaults};
use futures::{StreamExt, stream};

use super::{LeaderTable, Leaders};
use crate::link::{Links, PeerTable};
use crate::raft::{RaftGroup, RaftGroups};

/// How many entries a follower may be behind when leadership is transferred to it.
const MAX_LAG: u64 = 64;
/// If thousands of transfers ran together, none would end in time.
const MAX_CONCURRENT_TRANSFERS: usize = 64;

/// Transfers the leadership of this node's Raft groups to other nodes before this node stops. Skips groups that would
/// have no majority without this node.
///
/// Waits until the new leaders have announced themselves, because they may need this node's vote to be elected. After
/// [`defaults::HANDOVER_BUDGET`], logs a warning and gives up.
pub(crate) async fn hand_over(groups: &RaftGroups, links: &Links, leaders: &LeaderTable) {
    let mut led = groups.all();
    led.retain(|group| group.status().leads);
    // The time may not suffice for all groups. So the metadata group goes first, and groups with lagging followers go last.
    led.sort_by_cached_key(|group| {
        let successor = next_candidate(group, &links.peers().borrow(), &[]);
        (!group.id().is_metadata(), successor.is_none())
    });
    let handovers = stream::iter(led).for_each_concurrent(MAX_CONCURRENT_TRANSFERS, |group| {
        hand_over_one(group, links.clone(), leaders.clone())
    });
    if tokio::time::timeout(defaults::HANDOVER_BUDGET, handovers)
        .await
        .is_err()
    {
        tracing::warn!("not every leadership was handed over in time; this node stops anyway");
    }
}

async fn hand_over_one(group: Arc<RaftGroup>, links: Links, leaders: LeaderTable) {
    let term = group.status().term;
    let mut tried: Vec<NodeId> = Vec::new();
    while group.status().leads {
        let mut next = next_candidate(&group, &links.peers().borrow(), &tried);
        if next.is_none() {
            // Every follower was tried, and none took over in time. Start again with the first.
            tried.clear();
            next = next_candidate(&group, &links.peers().borrow(), &tried);
        }
        if !others_can_serve(&group, &links.peers().borrow()) {
            tracing::warn!(partition = %group.id(), "no follower can take over as the leader; this node stops anyway");
            return;
        }
        let Some(next) = next else {
            // A lagging follower is still catching up. The caller's timeout limits this wait.
            group.watch_progress().changed().await;
            continue;
        };
        tried.push(next);
        group.transfer_leadership(next).await;
        if lost_leadership(&group, defaults::NEXT_HANDOVER).await {
            tracing::info!(partition = %group.id(), to = %next, "leadership handed over, because this node is stopping");
        }
    }
    let mut peers = links.peers();
    tokio::select! {
        () = new_leader_serves(&group, &leaders, term) => {}
        // If all nodes shut down together, there is no new leader to wait for.
        _ = peers.wait_for(|peers| !others_can_serve(&group, peers)) => {}
    }
}

/// Transfers the leadership of each partition that this node leads to a follower that is not in `excluded_nodes`. A
/// partition without an available follower keeps its leader. If a transfer times out, this node steps down, and the
/// replicas elect a leader.
pub(crate) async fn move_partitions(groups: &RaftGroups, links: &Links, excluded_nodes: &[NodeId]) {
    let mut led = groups.all();
    led.retain(|group| group.status().leads && !group.id().is_metadata());
    let transfer = |group: Arc<RaftGroup>| async move {
        let next = next_candidate(&group, &links.peers().borrow(), excluded_nodes);
        if let Some(next) = next {
            transfer_partition_leadership(&group, next, defaults::HANDOVER_BUDGET).await;
        }
    };
    stream::iter(led)
        .for_each_concurrent(MAX_CONCURRENT_TRANSFERS, transfer)
        .await;
}

/// Transfers the leadership of a partition's Raft group from this node to `successor`. Returns whether this node
/// stopped leading within `timeout`. If not, it steps down, so that the voters elect a leader.
///
/// Do not cancel this future: the partition rejects records until the transfer ends.
pub(crate) async fn transfer_partition_leadership(
    group: &RaftGroup,
    successor: NodeId,
    timeout: Duration,
) -> bool {
    group.transfer_leadership(successor).await;
    let is_transferred = lost_leadership(group, timeout).await;
    if is_transferred {
        tracing::info!(partition = %group.id(), to = %successor, "transferred leadership");
    } else {
        tracing::warn!(partition = %group.id(), to = %successor, "cannot transfer leadership; stepping down instead");
        group.step_down(successor).await;
    }
    is_transferred
}

/// Whether a majority of the voters remains after this node has exited.
fn others_can_serve(group: &RaftGroup, peers: &PeerTable) -> bool {
    group.voters().have_majority(|voter| {
        let peer = peers.peers.get(&voter);
        peer.is_some_and(|peer| peer.alive && !peer.leaving)
    })
}

/// Waits until another leader announces itself in a later term.
async fn new_leader_serves(group: &RaftGroup, leaders: &LeaderTable, term: u64) {
    let serves = |leaders: &Leaders| {
        let info = leaders.get(&group.id());
        info.is_some_and(|info| info.term > term && info.leader.is_some())
    };
    drop(leaders.watch().wait_for(serves).await);
}

async fn lost_leadership(group: &RaftGroup, timeout: Duration) -> bool {
    let mut status = group.watch_status();
    let lost = status.wait_for(|status| !status.leads);
    tokio::time::timeout(timeout, lost).await.is_ok()
}

/// Chooses the Raft voter to which this node should transfer leadership; `None` if no voter qualifies. The voter must
/// be connected, not shutting down, not in `excluded_nodes`, and at most [`MAX_LAG`] entries behind. Voters that Kafka
/// clients see as the partition's replicas rank first, and the longest log breaks ties.
pub(crate) fn next_candidate(
    group: &RaftGroup,
    peers: &PeerTable,
    excluded_nodes: &[NodeId],
) -> Option<NodeId> {
    let end = group.log().state().last.map_or(0, |last| last.index);
    let fit = |node: &NodeId| {
        let peer = peers.peers.get(node);
        !excluded_nodes.contains(node)
            && peer.is_some_and(|peer| peer.linked && peer.alive && !peer.leaving)
    };
    let voters = group.voters();
    group
        .match_indexes()
        .into_iter()
        .filter(|(node, at)| voters.contains(*node) && fit(node) && at + MAX_LAG >= end)
        .max_by_key(|(node, at)| (group.replicas().contains(node), *at))
        .map(|(node, _)| node)
}
