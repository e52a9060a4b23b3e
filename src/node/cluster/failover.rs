//! Holds a Metadata response back while a leader is being replaced, and keeps a shutdown from looking like a failure.
//!
//! A client asks for Metadata a millisecond after it has lost its connection to a leader. If the response names the
//! dead leader or none, librdkafka asks again only a second later.

use std::collections::BTreeSet;
use std::time::Duration;

use chronik_model::{GroupId, NodeId, Voters, defaults};
use futures::future::join_all;

use super::Cluster;
use super::requests::{Leaving, Probe};
use crate::link::PeerState;
use crate::raft::ReplicaNodes;

/// If a leader's last ping is older than this and it has no successor, a short wait will not bring one.
const RECENT_FAILURE: Duration = Duration::from_secs(1);

/// Returns when none of `partitions` is about to get a new leader after a failure. Takes one round trip in a healthy
/// cluster, and at most [`defaults::LEADER_PROBE_TIMEOUT`] plus [`defaults::FAILOVER_WAIT_TIMEOUT`].
pub(crate) async fn wait_for_failover(cluster: &Cluster, partitions: &[GroupId]) {
    if !cluster.spec.settings.election_delay().is_zero() {
        return prioritize_elections(cluster, partitions.iter().copied());
    }
    probe_leaders(cluster, partitions).await;
    prioritize_elections(cluster, partitions.iter().copied());
    let mut peers = cluster.links.peers();
    let mut leaders = cluster.watch_leaders();
    let elected = async {
        for partition in partitions {
            while is_failing_over(cluster, *partition) {
                tokio::select! {
                    Ok(()) = peers.changed() => {}
                    Ok(()) = leaders.changed() => {}
                    else => return,
                }
            }
        }
    };
    let _elected_or_late = tokio::time::timeout(defaults::FAILOVER_WAIT_TIMEOUT, elected).await;
}

/// Call this for the `partitions` that a client needs. Those without a leader are then elected before idle partitions.
pub(crate) fn prioritize_elections(cluster: &Cluster, partitions: impl Iterator<Item = GroupId>) {
    let leaderless: Vec<_> = partitions
        .filter(|partition| cluster.leadership(*partition).leader.is_none())
        .collect();
    if !leaderless.is_empty() {
        cluster.context.gossip.prioritize_elections(leaderless);
    }
}

/// Returns when the peers that are up know that this node shuts down, or after [`defaults::DEAD_AFTER`]. Otherwise they
/// would keep listing it as a failed broker.
pub(crate) async fn confirm_shutdown(cluster: &Cluster) {
    let peers = cluster.context.peers.borrow().clone();
    let reached = peers
        .peers
        .keys()
        .filter(|peer| peers.reaches(cluster.spec.node, **peer));
    join_all(reached.map(|peer| cluster.links.ask(*peer, &Leaving, defaults::DEAD_AFTER))).await;
}

/// The client may have noticed a kill before this node. The probe of a killed leader ends with the loss of its
/// connection, which the peer table then shows.
async fn probe_leaders(cluster: &Cluster, partitions: &[GroupId]) {
    let peers: BTreeSet<NodeId> = partitions
        .iter()
        .filter_map(|partition| cluster.leadership(*partition).leader)
        .filter(|leader| *leader != cluster.spec.node)
        .collect();
    join_all(peers.into_iter().map(|peer| {
        cluster
            .links
            .ask(peer, &Probe, defaults::LEADER_PROBE_TIMEOUT)
    }))
    .await;
}

/// Whether the leader has just failed, and enough voters are left to elect another one.
fn is_failing_over(cluster: &Cluster, partition: GroupId) -> bool {
    let Some(leader) = cluster
        .leaders()
        .get(partition)
        .and_then(|info| info.leader)
    else {
        return false;
    };
    let image = cluster.image();
    let peers = cluster.context.peers.borrow();
    peers.peers.get(&leader).is_some_and(has_just_failed)
        && image.partition(partition).is_some_and(|partition| {
            let voters: Vec<NodeId> = ReplicaNodes::from(partition).all().collect();
            Voters::uniform(&voters)
                .have_majority(|voter| voter != leader && peers.reaches(cluster.spec.node, voter))
        })
}

fn has_just_failed(peer: &PeerState) -> bool {
    (peer.alive && !peer.linked)
        || peer
            .failed_at
            .is_some_and(|at| at.elapsed() < RECENT_FAILURE)
}
