//! Finds the coordinator of a group, and removes expired offsets.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::coordinator::Coordinator;
use crate::cluster::Cluster;
use crate::coordinator::{self, HostedCoordinators, InternalTopic};

/// The internal topic that holds the state of all groups.
const OFFSETS_TOPIC: &str = "__consumer_offsets";

/// The coordinator of a group, or the error for the client.
pub(super) type CoordinatorLookup<L> = coordinator::CoordinatorLookup<Coordinator, L>;

/// The group coordinators of this node. Clones share their state.
#[derive(Clone)]
pub(crate) struct GroupCoordinators {
    pub hosted: Arc<HostedCoordinators<Coordinator>>,
}

impl GroupCoordinators {
    /// Creates this node's set of group coordinators. Each starts later, with its first request or with
    /// [`GroupCoordinators::run`].
    pub(crate) fn new(cluster: Cluster) -> Self {
        let settings = &cluster.spec().settings;
        let nodes = cluster.spec().node_ids().len();
        let topic = InternalTopic::new(OFFSETS_TOPIC, settings.offsets_topic(nodes));
        let create = |cluster: &Cluster| {
            let delay = cluster.spec().settings.initial_rebalance_delay_ms();
            Coordinator::new(Duration::from_millis(delay))
        };
        let hosted = Arc::new(HostedCoordinators::new(cluster, topic, create));
        Self { hosted }
    }

    /// Keeps a group coordinator running for each local replica of `__consumer_offsets`, so that consumer groups are
    /// loaded as soon as the replica becomes the leader. Periodically removes committed offsets that have expired or
    /// whose topic was deleted. Returns when the coordinators are closed.
    pub(crate) async fn run(&self) {
        let mut ticks = self.hosted.cluster.watch_partition_ticks();
        ticks.mark_changed();
        let mut expired = Instant::now();
        let cleaning = async {
            while ticks.changed().await.is_ok() {
                self.purge_topics().await;
                self.expire_offsets(&mut expired);
            }
        };
        self.hosted.run_until_closed(cleaning).await;
    }

    /// Removes the offsets of deleted topics after each metadata change, and after a coordinator
    /// has loaded its log.
    async fn purge_topics(&self) {
        let cluster = &self.hosted.cluster;
        let applied = cluster.image().applied;
        let shards = self.hosted.all();
        let is_due = shards.iter().any(|shard| {
            shard.run_maintenance(|coordinator, _| coordinator.is_purged_at(applied)) == Some(false)
        });
        // Wait for the latest metadata first: with a stale image, new topics would look deleted.
        if !is_due || cluster.read_barrier().await.is_err() {
            return;
        }
        for shard in shards {
            shard.run_maintenance(|coordinator, effects| {
                // The image is read under the shard's lock. An older image could lack a new topic
                // whose first offset was committed in the meantime.
                coordinator.purge_topics(&cluster.image(), effects);
            });
        }
    }

    /// Removes expired offsets every `offsets.retention.check.interval.ms`.
    fn expire_offsets(&self, last: &mut Instant) {
        let settings = &self.hosted.cluster.spec().settings;
        if last.elapsed() >= Duration::from_millis(settings.offsets_check_ms()) {
            for shard in self.hosted.all() {
                shard.run_maintenance(|coordinator, effects| {
                    coordinator.expire_offsets(settings.offsets_retention(), effects);
                });
            }
            *last = Instant::now();
        }
    }
}
