//! Waits until all live nodes know a change of a topic, so that its client can rely on the change
//! whichever broker it asks next.

use std::ops::Range;
use std::time::Duration;

use chronik_model::{GroupId, NodeId, TopicId};
use futures::future::join_all;
use kafka_protocol::ResponseError;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::{ApiError, Cluster};
use crate::link::LinkError;

/// A committed change of a topic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TopicUpdate {
    pub topic: TopicId,
    /// The index of the change in the metadata log. 0 if the new partitions show that a node has
    /// applied the change.
    pub index: u64,
    /// The new partitions. A node knows the update when it knows their leaders.
    pub partitions: Range<u32>,
}

/// Waits until every live node has applied a topic change and knows the leaders of its new partitions. Fails with
/// `RequestTimedOut` at `deadline`.
pub(crate) async fn await_update(
    cluster: &Cluster,
    update: &TopicUpdate,
    deadline: Instant,
) -> Result<(), ApiError> {
    let me = cluster.spec.node;
    let others = cluster.live_nodes().into_iter().filter(|node| *node != me);
    let timeout = deadline.saturating_duration_since(Instant::now());
    let others = join_all(others.map(|node| update_known_by(cluster, node, update, timeout)));
    let (here, there) = tokio::join!(await_update_here(cluster, update, timeout), others);
    if here && there.into_iter().all(|known| known) {
        return Ok(());
    }
    let message = "the change was made, but not every new partition has a leader yet";
    Err(ApiError::new(ResponseError::RequestTimedOut, message))
}

/// Whether `peer` knows the update. Also returns true if the peer is down, paused or cut off,
/// so that the client does not wait for it. The check uses pings, because a paused node keeps
/// its connections open.
async fn update_known_by(
    cluster: &Cluster,
    peer: NodeId,
    update: &TopicUpdate,
    timeout: Duration,
) -> bool {
    let call = cluster.links.ask(peer, update, timeout);
    let me = cluster.spec.node;
    let mut peers = cluster.context.peers.clone();
    tokio::select! {
        result = call => !matches!(result, Err(LinkError::Timeout(_) | LinkError::Refused(..))),
        _ = peers.wait_for(|peers| !peers.reaches(me, peer)) => true,
    }
}

/// Waits until this node has applied a topic change and knows the leaders of its new partitions. Returns `false`
/// after `timeout` or at shutdown.
pub(crate) async fn await_update_here(
    cluster: &Cluster,
    update: &TopicUpdate,
    timeout: Duration,
) -> bool {
    let mut leaders = cluster.watch_leaders();
    let mut image = cluster.watch_image();
    let mut peers = cluster.context.peers.clone();
    let mut rest = update.clone();
    let known = async {
        while !skip_known(cluster, &mut rest) {
            let changed = tokio::select! {
                changed = leaders.changed() => changed.is_ok(),
                changed = image.changed() => changed.is_ok(),
                changed = peers.changed() => changed.is_ok(),
            };
            if !changed {
                return false;
            }
        }
        true
    };
    tokio::time::timeout(timeout, known).await.unwrap_or(false)
}

/// Advances `update` to its first partition without a leader. Returns whether this node knows the whole update.
fn skip_known(cluster: &Cluster, update: &mut TopicUpdate) -> bool {
    let image = cluster.image();
    let topic = image.topic_by_id(update.topic);
    let count = topic.map_or(0, |topic| topic.partitions.len());
    let is_led = |index| {
        let group = GroupId::partition(update.topic, index);
        let replicas = image.partition(group).map(|partition| &partition.replicas);
        cluster.leadership(group).leader.is_some()
            || replicas
                .is_some_and(|replicas| replicas.iter().any(|node| is_behind_cut(cluster, *node)))
    };
    while !update.partitions.is_empty() && is_led(update.partitions.start) {
        update.partitions.start += 1;
    }
    image.applied >= update.index
        && count >= update.partitions.end as usize
        && update.partitions.is_empty()
}

/// Whether a node runs, but has no link to this one. Then this node may never learn that it leads.
fn is_behind_cut(cluster: &Cluster, node: NodeId) -> bool {
    let peers = cluster.context.peers.borrow();
    peers.is_up(node) && !peers.reaches(cluster.spec.node, node)
}
