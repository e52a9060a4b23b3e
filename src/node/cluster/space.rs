//! If this node's disk is nearly full, logs a warning and transfers leadership of its partitions to
//! other nodes.

use std::sync::atomic::Ordering;
use std::time::Duration;

use chronik_model::NodeId;
use chronik_platform::host::thread;
use futures::future::join_all;

use super::Cluster;
use super::requests::CanLead;
use crate::leadership::move_partitions;
use crate::storage::{SpaceLevel, Storage};

/// If a peer does not respond within this time, it gets no partitions.
const ASK_TIMEOUT: Duration = Duration::from_secs(1);

/// Checks the free disk space once per second, until shutdown. While space is low, transfers this node's partition
/// leaderships to other nodes.
pub(crate) async fn monitor_disk_space(cluster: Cluster, storage: Storage) {
    let mut ticks = cluster.context.ticks.clone();
    let mut before = SpaceLevel::Enough;
    while ticks.changed().await.is_ok() {
        let disk = storage.clone();
        let measured = thread::spawn_blocking(move || disk.measure_space()).await;
        if let Ok(Err(error)) = measured {
            tracing::warn!(%error, "cannot read the disk quota; the previous quota still applies");
        }
        let now = storage.space_level();
        match (before, now) {
            (SpaceLevel::Enough, SpaceLevel::Low | SpaceLevel::Reserve) => {
                tracing::warn!("the disk or its quota is nearly full; new records are rejected");
            }
            (SpaceLevel::Low | SpaceLevel::Reserve, SpaceLevel::Enough) => {
                tracing::info!("the disk has free space again; records are accepted");
            }
            _ => {}
        }
        before = now;
        let no_peer_can_lead = &cluster.groups.no_peer_can_lead;
        if now == SpaceLevel::Enough {
            no_peer_can_lead.store(false, Ordering::Relaxed);
            continue;
        }
        let unfit = unfit_peers(&cluster).await;
        no_peer_can_lead.store(unfit.len() == cluster.spec.peers.len(), Ordering::Relaxed);
        move_partitions(&cluster.groups, &cluster.links, &unfit).await;
    }
}

/// Transfers leadership to replicas that can take over. Without such a replica this node stays the
/// leader and still serves reads.
pub(super) async fn hand_over_partitions(cluster: &Cluster) {
    let unfit = unfit_peers(cluster).await;
    move_partitions(&cluster.groups, &cluster.links, &unfit).await;
}

/// The peers that cannot take over partitions.
async fn unfit_peers(cluster: &Cluster) -> Vec<NodeId> {
    let peers = cluster.spec.peers.iter();
    let responses = join_all(peers.map(async |peer| (peer.id, can_lead(cluster, peer.id).await)));
    responses
        .await
        .into_iter()
        .filter(|(_, can_lead)| !can_lead)
        .map(|(node, _)| node)
        .collect()
}

/// Asks `peer` whether it can take over the leadership of partitions. False if it does not respond in time, is
/// recovering a replica, has stale metadata, or is low on disk space.
pub(super) async fn can_lead(cluster: &Cluster, peer: NodeId) -> bool {
    cluster.links.ask(peer, &CanLead, ASK_TIMEOUT).await == Ok(true)
}
