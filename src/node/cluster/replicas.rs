//! Starts and stops the replicas on this node as metadata requires.

use std::collections::{HashMap, HashSet};
use std::io;
use std::sync::Arc;

use super::Cluster;
use crate::model::{GroupId, NodeId, TopicId};
use crate::node::logging;
use crate::node::metadata::{MetadataImage, PartitionImage, TopicImage};
use crate::node::partition::{Partition, PartitionApplier};
use crate::node::raft::{
    Applier, GroupDeps, GroupMembership, LogLoss, RaftGroup, RecoveryState, ReplicaNodes,
};
use crate::node::storage::{GroupLog, LogKind};

/// Starts and stops replicas after each metadata change, until the node shuts down.
pub async fn reconcile_replicas(cluster: Cluster) {
    let mut image = cluster.watch_image();
    let mut ticks = cluster.context.ticks.clone();
    let mut seen = HashSet::new();
    loop {
        let now = Arc::clone(&image.borrow_and_update());
        let complete = cluster.host_all(&now).await;
        cluster.forget_deleted(&now, &mut seen);
        cluster.remove_deleted_logs(&now);
        let complete = complete & cluster.remove_moved_logs().await;
        ticks.mark_unchanged();
        let alive = tokio::select! {
            changed = image.changed() => changed.is_ok(),
            // Retry replicas that could not be started, for example because of a full disk.
            changed = ticks.changed(), if !complete => changed.is_ok(),
        };
        if !alive {
            return;
        }
    }
}

impl Cluster {
    /// Starts and stops replicas to match metadata. Returns `false` if a replica could not be
    /// started or has not recovered yet.
    async fn host_all(&self, image: &MetadataImage) -> bool {
        let wanted = wanted(image, self.spec.node);
        let running = self.partitions.read().expect("no holder panics").clone();
        let mut complete = true;
        for (group, (topic, index)) in &wanted {
            if let Some(partition) = running.get(group) {
                let nodes = replica_nodes(&topic.partitions[*index as usize]);
                partition.raft().set_nodes(nodes);
                self.initialise(partition.raft(), topic, *index);
                // Check a recovering replica again later: if its group turns out to be new, this
                // node may have to initialise it.
                complete &= partition.raft().recovery() == RecoveryState::Complete;
                continue;
            }
            if let Err(error) = self.start_replica(*group, topic, *index).await {
                tracing::error!(%group, topic = topic.name, %error, "cannot start the replica");
                complete = false;
            }
        }
        for (group, _) in running {
            if !wanted.contains_key(&group) {
                self.stop_replica(group).await;
                logging::forget_partition(group);
            }
        }
        complete
    }

    /// Removes the leader announcements of deleted topics. A topic that this node has never seen
    /// does not count as deleted: after a start, its leader's announcement may arrive before its
    /// metadata.
    fn forget_deleted(&self, image: &MetadataImage, seen: &mut HashSet<TopicId>) {
        seen.extend(image.topics.values().map(|topic| topic.id));
        let exists = |group: GroupId| {
            let topic = group.topic;
            group.is_metadata() || image.topic_by_id(topic).is_some() || !seen.contains(&topic)
        };
        self.context.leaders.retain(exists);
    }

    /// Removes the logs of replicas that have moved to other nodes. Returns `false` if some are
    /// left.
    ///
    /// Metadata on this node may be old, and the replica may have returned to this node since. So a
    /// majority has to confirm first that it has not. At that time the replica does not run, so it
    /// acknowledges no entries that could get lost here.
    async fn remove_moved_logs(&self) -> bool {
        let left = |image: &MetadataImage| {
            let wanted = wanted(image, self.spec.node);
            let groups = self.storage.group_ids().into_iter();
            let exists = |id: &GroupId| image.topic_by_id(id.topic).is_some();
            let left = groups.filter(|id| exists(id) && !wanted.contains_key(id));
            let left = left.filter(|id| self.groups.get(*id).is_none());
            left.collect::<Vec<_>>()
        };
        if left(&self.image()).is_empty() {
            return true;
        }
        if self.read_barrier().await.is_err() {
            return false;
        }
        for id in left(&self.image()) {
            self.remove_log(id);
        }
        true
    }

    /// Removes the logs of deleted topics that are left because the node was killed before it
    /// removed the files.
    fn remove_deleted_logs(&self, image: &MetadataImage) {
        let groups = self.storage.group_ids().into_iter();
        let left = groups.filter(|id| image.deleted.contains(&id.topic));
        for id in left.filter(|id| self.groups.get(*id).is_none()) {
            self.remove_log(id);
        }
    }

    fn remove_log(&self, id: GroupId) {
        if let Err(error) = self.storage.remove_group(id) {
            tracing::error!(group = %id, %error, "cannot remove the deleted partition's files");
        }
    }

    async fn start_replica(
        &self,
        id: GroupId,
        topic: &Arc<TopicImage>,
        index: u32,
    ) -> io::Result<()> {
        logging::name_partition(id, &topic.name);
        let log = self.storage.group(id, LogKind::Records);
        let log = log.map_err(io::Error::other)?;
        let (machine, applied) = PartitionApplier::new(log.clone());
        let partition = &topic.partitions[index as usize];
        let members = GroupMembership {
            me: self.spec.node,
            nodes: replica_nodes(partition),
            log_loss: if self.may_have_hosted(topic, index) {
                LogLoss::Possible
            } else {
                LogLoss::Impossible
            },
        };
        let group = self
            .start_group(id, members, log, Box::new(machine))
            .await?;
        let context = self.context.clone();
        let partition = Partition::start(Arc::clone(topic), Arc::clone(&group), applied, context);
        self.partitions
            .write()
            .expect("no holder panics")
            .insert(id, partition);
        self.groups.insert(Arc::clone(&group));
        self.initialise(&group, topic, index);
        Ok(())
    }

    /// Starts a Raft group on its log. The caller adds it to the node's groups.
    pub async fn start_group(
        &self,
        id: GroupId,
        members: GroupMembership,
        log: GroupLog,
        applier: Box<dyn Applier>,
    ) -> io::Result<Arc<RaftGroup>> {
        let deps = GroupDeps {
            links: &self.links,
            signals: &self.events,
            tasks: &self.tasks,
        };
        RaftGroup::start(id, members, log, applier, deps).await
    }

    /// Initialises a new group if metadata names this node as its initialiser.
    fn initialise(&self, group: &Arc<RaftGroup>, topic: &TopicImage, index: u32) {
        let (partition, me) = (&topic.partitions[index as usize], self.spec.node);
        // A partition whose replicas have moved was initialised before.
        let named = partition.initialiser == me && partition.reassignment.since.is_empty();
        let is_new = group.log().state().last.is_none()
            && group.recovery() == RecoveryState::Complete
            && self.leadership(group.id()).epoch < 0;
        if named && is_new {
            let group = Arc::clone(group);
            self.tasks.spawn(async move { group.initialize().await });
        }
    }

    /// Whether this node may have had records of a partition on a disk that was lost. As long as
    /// the metadata log itself has to recover, the answer is yes for every partition.
    fn may_have_hosted(&self, topic: &TopicImage, index: u32) -> bool {
        let metadata = self.groups.get(GroupId::METADATA);
        let knows = metadata.is_some_and(|group| {
            let recovery = group.recovery();
            !matches!(recovery, RecoveryState::Empty | RecoveryState::Damaged)
        });
        let moved = &topic.partitions[index as usize].reassignment.since;
        let since = moved.get(&self.spec.node).copied();
        let since = since.unwrap_or_else(|| topic.partition_created_at(index));
        !knows || since <= self.disk_loss.until()
    }

    async fn stop_replica(&self, id: GroupId) {
        self.partitions
            .write()
            .expect("no holder panics")
            .remove(&id);
        if let Some(group) = self.groups.remove(id) {
            group.shutdown().await;
        }
        self.context.leaders.forget(id);
    }
}

fn replica_nodes(partition: &PartitionImage) -> ReplicaNodes {
    ReplicaNodes {
        replicas: partition.replicas.clone(),
        extra_voter: partition.extra_voter,
        are_changing: partition.reassignment.is_active(),
    }
}

/// The partitions whose log `me` stores.
fn wanted(image: &MetadataImage, me: NodeId) -> HashMap<GroupId, (Arc<TopicImage>, u32)> {
    let mut wanted = HashMap::new();
    for topic in image.topics.values() {
        for (index, partition) in (0..).zip(&topic.partitions) {
            if partition.nodes().any(|node| node == me) {
                wanted.insert(topic.group(index), (Arc::clone(topic), index));
            }
        }
    }
    wanted
}
