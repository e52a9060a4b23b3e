//! Returns partitions to their preferred leaders.
//!
//! When a node fails, other nodes take over its partitions. Some seconds after the node is back,
//! the other nodes return its partitions, one after the other, so that leaders stay spread evenly.
//! Clients can ask for it earlier (ElectLeaders). A client that sends a batch during a transfer gets
//! a retriable error.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use chronik_model::{BootId, GroupId, NodeId};
use chronik_platform::host::HashMap;
use kafka_protocol::ResponseError;
use serde::{Deserialize, Serialize};
use tokio::sync::{oneshot, watch};
use tokio::time::Instant;

use super::requests::ElectPreferred;
use super::space::can_lead;
use super::{ApiError, Cluster};
use crate::leadership::{LeaderInfo, Leaders, next_candidate, transfer_partition_leadership};
use crate::link::{LinkError, PeerTable};
use crate::raft::RaftGroup;

/// A node has to run for this long before it gets its partitions back, so that a node that fails
/// again and again does not cause a leader change each time.
const SETTLED_AFTER: Duration = Duration::from_secs(5);
/// This node transfers a partition at most once in this time, because the new leader may fail or
/// return the partition, for example if its disk is nearly full.
const TRANSFER_PAUSE: Duration = Duration::from_secs(30);
/// The partition accepts no records during a transfer. After this time its old leader steps down, and
/// the replicas elect a leader.
const TRANSFER_TIMEOUT: Duration = Duration::from_millis(500);

/// At each partition tick, tries to hand the partitions that this node leads back to their preferred leaders. Runs until the
/// node shuts down; `shutdown` signals that the shutdown has begun.
pub(crate) async fn run_preferred_leaders(cluster: Cluster, shutdown: watch::Receiver<bool>) {
    let mut ticks = cluster.context.partition_ticks.subscribe();
    let mut returner = PartitionReturner {
        cluster,
        up_since: BTreeMap::new(),
        transferred: HashMap::default(),
    };
    while ticks.changed().await.is_ok() {
        returner.update_up_since();
        for group in returner.cluster.groups.all() {
            if *shutdown.borrow() {
                return;
            }
            returner.return_partition(&group).await;
        }
    }
}

struct PartitionReturner {
    cluster: Cluster,
    /// For each peer that this node reaches: its boot id, and since when this node has reached it.
    up_since: BTreeMap<NodeId, (BootId, Instant)>,
    /// For each partition, when this node last tried to transfer it.
    transferred: HashMap<GroupId, Instant>,
}

impl PartitionReturner {
    fn update_up_since(&mut self) {
        let me = self.cluster.spec.node;
        let peers = self.cluster.context.peers.borrow();
        for (node, peer) in &peers.peers {
            let boot = peer.boot.filter(|_| peers.reaches(me, *node));
            match boot {
                Some(boot) if self.up_since.get(node).is_some_and(|up| up.0 == boot) => {}
                Some(boot) => drop(self.up_since.insert(*node, (boot, Instant::now()))),
                None => drop(self.up_since.remove(node)),
            }
        }
        self.transferred
            .retain(|_, at| at.elapsed() < TRANSFER_PAUSE);
    }

    async fn return_partition(&mut self, group: &RaftGroup) {
        let id = group.id();
        let is_preferred = group.replicas().first() == Some(&group.node_id());
        if !group.status().leads
            || is_preferred
            || id.is_metadata()
            || self.transferred.contains_key(&id)
        {
            return;
        }
        let peers = self.cluster.context.peers.borrow().clone();
        let mut excluded = self.excluded(group, &peers);
        while let Some(to) = next_candidate(group, &peers, &excluded) {
            if can_lead(&self.cluster, to).await {
                self.transferred.insert(id, Instant::now());
                transfer_partition_leadership(group, to, TRANSFER_TIMEOUT).await;
                return;
            }
            excluded.push(to);
        }
    }

    /// The voters to which this node must not transfer a partition. It may transfer the partition
    /// to the preferred leader, or to any in-sync replica if this node is only the extra voter.
    fn excluded(&self, group: &RaftGroup, peers: &PeerTable) -> Vec<NodeId> {
        let me = group.node_id();
        let replicas = group.replicas();
        let is_extra = !replicas.contains(&me);
        let returns = self.cluster.spec.settings.auto_leader_rebalance();
        let is_better = |node: &NodeId| {
            let preferred =
                returns && replicas.first() == Some(node) && self.is_settled(*node, peers);
            (is_extra || preferred) && can_take_over(&self.cluster, group, *node, peers)
        };
        let voters = group.voters();
        voters.iter().filter(|node| !is_better(node)).collect()
    }

    fn is_settled(&self, node: NodeId, peers: &PeerTable) -> bool {
        let boot = peers.peers.get(&node).and_then(|peer| peer.boot);
        self.up_since
            .get(&node)
            .is_some_and(|(old, since)| boot == Some(*old) && since.elapsed() >= SETTLED_AFTER)
    }
}

/// Transfers the leadership of a partition's Raft `group` to `preferred_leader`, and waits until this node sees the
/// new leader. Fails if the transfer is rejected or takes longer than `timeout`.
pub(crate) async fn elect_preferred_leader(
    cluster: &Cluster,
    group: GroupId,
    preferred_leader: NodeId,
    timeout: Duration,
) -> Result<(), ApiError> {
    let elected = async {
        request_handover(cluster, group, timeout).await?;
        let leads = |info: &LeaderInfo| info.leader == Some(preferred_leader);
        let leads = |leaders: &Leaders| leaders.get(&group).is_some_and(leads);
        drop(cluster.watch_leaders().wait_for(leads).await);
        Ok(())
    };
    let late = |_elapsed| {
        let what = format!("{preferred_leader} does not lead the partition yet");
        Err(ApiError::new(ResponseError::RequestTimedOut, what))
    };
    let elected = tokio::time::timeout(timeout, elected).await;
    elected.unwrap_or_else(late)
}

async fn request_handover(
    cluster: &Cluster,
    group: GroupId,
    timeout: Duration,
) -> Result<(), ApiError> {
    let refused = |why| ApiError::new(ResponseError::PreferredLeaderNotAvailable, why);
    let leader = cluster
        .leadership(group)
        .leader
        .ok_or_else(|| refused("the partition has no leader".to_owned()))?;
    let handed = if leader == cluster.spec.node {
        transfer_to_preferred(cluster, group).await
    } else {
        match cluster
            .links
            .ask(leader, &ElectPreferred(group), timeout)
            .await
        {
            Ok(handed) => handed,
            Err(LinkError::Refused(_, why)) => return Err(refused(why.to_string())),
            // Without a response the leader may have handed over all the same.
            Err(_) => Ok(()),
        }
    };
    handed.map_err(|why| refused(why.to_string()))
}

/// Transfers a partition's leadership from this node to its preferred leader. Fails if this node does not lead, or
/// if the preferred leader is behind, declines or is not elected in time.
pub(crate) async fn transfer_to_preferred(
    cluster: &Cluster,
    id: GroupId,
) -> Result<(), HandoverError> {
    let group = cluster
        .groups
        .get(id)
        .filter(|group| group.status().leads)
        .ok_or(HandoverError::NotLeader)?;
    let preferred = group.replicas()[0];
    if preferred == group.node_id() {
        return Ok(());
    }
    let peers = cluster.context.peers.borrow().clone();
    let voters = group.voters();
    let others: Vec<NodeId> = voters.iter().filter(|voter| *voter != preferred).collect();
    if !can_take_over(cluster, &group, preferred, &peers)
        || next_candidate(&group, &peers, &others).is_none()
    {
        return Err(HandoverError::Behind(preferred));
    }
    if !can_lead(cluster, preferred).await {
        return Err(HandoverError::Declined(preferred));
    }
    // The transfer is a task, so that it also ends if the request is cancelled. Until it has ended,
    // the partition rejects records.
    let (ended, outcome) = oneshot::channel();
    let led = Arc::clone(&group);
    group.spawn(async move {
        let _ = ended.send(transfer_partition_leadership(&led, preferred, TRANSFER_TIMEOUT).await);
    });
    match outcome.await {
        Ok(true) => Ok(()),
        _ => Err(HandoverError::NotElected(preferred)),
    }
}

/// Whether another replica is in sync and reaches all voters that this node reaches.
fn can_take_over(cluster: &Cluster, group: &RaftGroup, node: NodeId, peers: &PeerTable) -> bool {
    let me = group.node_id();
    let voters = group.voters();
    let mut reached = voters.iter().filter(|voter| peers.reaches(me, *voter));
    let peer = peers.peers.get(&node);
    let is_connected = peer.is_some_and(|peer| reached.all(|one| peer.reaches.contains(&one)));
    node != me && is_connected && cluster.leadership(group.id()).isr.contains(&node)
}

/// Why the preferred leader of a partition cannot take over now.
#[derive(Debug, Serialize, Deserialize, thiserror::Error)]
pub(crate) enum HandoverError {
    #[error("the partition has another leader now")]
    NotLeader,
    #[error("{0} is down or lacks the newest records")]
    Behind(NodeId),
    #[error("{0} is recovering, or its disk is nearly full")]
    Declined(NodeId),
    #[error("{0} did not take over")]
    NotElected(NodeId),
}
