//! Runs the periodic maintenance of a node.
//!
//! Once per `defaults::TICK_EVERY`, the maintenance task sends a tick to all replicas, repeats this
//! node's leader announcements, and, on the controller, replaces nodes that have not
//! initialized their new Raft groups in time. When this node becomes the controller, it
//! announces that to all nodes. A peer that connects again receives all leader announcements of
//! this node. An idle node skips most of this work.

use std::collections::BTreeMap;
use std::time::Duration;

use chronik_model::{BootId, GroupId, NodeId, defaults};
use tokio::sync::watch;
use tokio_util::task::TaskTracker;

use super::Cluster;
use crate::leadership::{Announcer, InitializerReplacer};
use crate::link::PeerTable;
use crate::metadata::Command;

/// Timeout of a metadata change. A later tick proposes a failed change again.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(2);
/// A node with more replicas looks at them only as often as an idle node does. Each takes about 20 µs.
const MAX_REPLICAS_PER_SECOND: usize = 2000;

/// Removes the entries of the metadata log that snapshots have replaced. Runs until shutdown.
pub(crate) async fn purge_metadata_log(cluster: Cluster) {
    let metadata = cluster
        .groups
        .get(GroupId::METADATA)
        .expect("the metadata group runs first");
    let mut ticks = cluster.context.ticks.clone();
    while ticks.changed().await.is_ok() {
        if let Some(position) = metadata.log().purge_point() {
            tracing::info!(
                up_to_index = position.index,
                "deleting old entries of the metadata log"
            );
            metadata.purge(position).await;
        }
    }
}

/// Runs this node's periodic work until shutdown. Once per second, announces Raft leaders to the peers, and increments
/// `ticks` to trigger the replicas' periodic work.
///
/// Also announces this node when it becomes the controller, once it has committed the no-op entry that starts its
/// term. `noop_term` holds the term of the latest committed no-op entry.
pub(crate) async fn run_node_maintenance(
    cluster: Cluster,
    tasks: TaskTracker,
    ticks: watch::Sender<u64>,
    mut noop_term: watch::Receiver<u64>,
) {
    let metadata = cluster
        .groups
        .get(GroupId::METADATA)
        .expect("the metadata group runs first");
    let mut status = metadata.watch_status();
    let mut peers = cluster.context.peers.clone();
    let mut announcer = Announcer::new(metadata, cluster.context.gossip.clone());
    let mut replacer = InitializerReplacer::default();
    let mut updated = BTreeMap::new();
    let mut tick = tokio::time::interval(defaults::TICK_EVERY);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        let alive = tokio::select! {
            changed = status.changed() => changed.is_ok(),
            changed = noop_term.changed() => changed.is_ok(),
            changed = peers.changed() => changed.is_ok(),
            _ = tick.tick() => {
                ticks.send_modify(|count| *count += 1);
                let count = *ticks.borrow();
                if is_partition_tick(&cluster, count) {
                    cluster.context.partition_ticks.send_replace(count);
                    cluster.context.gossip.announce_all();
                    cluster.context.gossip.forward_announcements();
                    repeat_commit_indexes(&cluster).await;
                    if announcer.leads() {
                        replace_initializers(&cluster, &tasks, &mut replacer);
                    } else {
                        replacer = InitializerReplacer::default();
                    }
                }
                true
            }
        };
        if !alive {
            return;
        }
        let table = peers.borrow_and_update().clone();
        update_reconnected(&cluster, &table, &mut updated).await;
        announcer.update_metadata_leader(*noop_term.borrow(), &table);
    }
}

/// Replicas check their retention on ticks of a certain number, so an idle node keeps those too.
fn is_partition_tick(cluster: &Cluster, count: u64) -> bool {
    let replicas = cluster.partitions.read().expect("no holder panics").len();
    (!cluster.links.is_idle() && replicas <= MAX_REPLICAS_PER_SECOND)
        || count.is_multiple_of(defaults::IDLE_PARTITION_TICKS)
        || count.is_multiple_of(cluster.spec.settings.retention_check_ms().div_ceil(1000))
}

/// Sends this node's leader announcements to each peer that has just connected, and the commit
/// index of each group that this node leads. `updated` has the boot id of each peer that
/// received them, so that a restarted peer, which has a new boot id, receives them again.
async fn update_reconnected(
    cluster: &Cluster,
    peers: &PeerTable,
    updated: &mut BTreeMap<NodeId, BootId>,
) {
    for (peer, state) in &peers.peers {
        let Some(boot) = state.boot.filter(|_| state.linked && state.alive) else {
            updated.remove(peer);
            continue;
        };
        if updated.insert(*peer, boot) == Some(boot) {
            continue;
        }
        cluster.context.gossip.announce_all_to(*peer);
        for group in cluster.groups.all() {
            group.on_peer_reconnect(*peer).await;
        }
    }
}

async fn repeat_commit_indexes(cluster: &Cluster) {
    let peers = cluster.context.peers.borrow().clone();
    for group in cluster.groups.all() {
        group
            .repeat_commit_index(|node| peers.reaches(cluster.spec.node, node))
            .await;
    }
}

fn replace_initializers(
    cluster: &Cluster,
    tasks: &TaskTracker,
    replacer: &mut InitializerReplacer,
) {
    let image = cluster.image();
    let live = cluster.live_nodes();
    // After a restart of all nodes, only the log shows that a partition is not new. Its first leader wrote entry 1.
    // A partition without a replica on this node may still get another initializer, which then does nothing.
    let has_had_leader = |id| {
        let last_entry = || cluster.groups.get(id)?.log().state().last;
        cluster.leaders().get(id).is_some() || last_entry().is_some_and(|last| last.index > 0)
    };
    for command in replacer.replacement_commands(&image, has_had_leader, &live) {
        tasks.spawn(propose(cluster.clone(), command));
    }
}

async fn propose(cluster: Cluster, command: Command) {
    let deadline = tokio::time::Instant::now() + PROPOSE_TIMEOUT;
    if let Err(code) = cluster.propose(&command, deadline).await {
        tracing::warn!(?command, ?code, "cannot change the metadata; will retry");
    }
}
