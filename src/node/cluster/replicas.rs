//! Starts and stops the replicas on this node as metadata requires.

use std::io;
use std::sync::Arc;

use chronik_model::{GroupId, MemberId, NodeId, TopicId};
use chronik_platform::host::{HashMap, HashSet};
use futures::future::join_all;
use tokio_util::task::TaskTracker;

use super::Cluster;
use super::initializer::Initializer;
use crate::identity::StoredIndex;
use crate::logging;
use crate::metadata::{MetadataImage, TopicImage};
use crate::partition::{Partition, PartitionApplier};
use crate::raft::{
    Applier, GroupDeps, GroupEvents, GroupMembership, LogLoss, RaftGroup, RecoveryState,
    ReplicaNodes,
};
use crate::retry::Retry;
use crate::storage::{GroupLog, LogKind, Storage};

/// What this node needs to start a replica, and what it remembers about earlier ones.
pub(crate) struct ReplicaHost {
    pub cluster: Cluster,
    pub storage: Storage,
    pub events: GroupEvents,
    pub tasks: TaskTracker,
    /// Replicas that this node got up to this index may have had records on an earlier disk. With an empty
    /// log they do not vote until the other voters have reported their log ends. 0 if no disk was lost.
    pub disk_loss: StoredIndex,
    /// The index of the metadata for which this node last added or deleted a moved replica. With older
    /// metadata it would start a former member on a log that lacks what this member has acknowledged.
    pub last_move: StoredIndex,
    /// Up to this metadata index, this node has deleted the old log of every replica that returned to it.
    pub last_added: StoredIndex,
}

/// Starts and stops this node's partition replicas to match the cluster metadata, and deletes the logs of removed
/// replicas. Runs until the node shuts down. If a replica cannot start, for example on a full disk, retries
/// periodically.
pub(crate) async fn reconcile_replicas(replicas: ReplicaHost) {
    let cluster = &replicas.cluster;
    let initializer = Initializer::new(cluster.clone(), replicas.tasks.clone());
    let mut image = cluster.watch_image();
    let mut ticks = cluster.context.ticks.clone();
    let mut previous = cluster.image();
    let mut retry = Retry::default();
    let mut removal = Retry::default();
    loop {
        let now = Arc::clone(&image.borrow_and_update());
        logging::use_topic_names(Arc::clone(&now));
        let complete = if replicas.may_act_on(&now).await {
            let complete = replicas.host_all(&now, &initializer, &mut retry).await;
            replicas.forget_deleted(&now, &previous);
            previous = Arc::clone(&now);
            let failure = replicas.remove_obsolete_logs(&now).await.err();
            let are_removed = failure.is_none();
            removal.record_attempt("remove the old log", failure);
            complete && are_removed
        } else {
            retry.record_failure(
                "get the newest entries",
                GroupId::METADATA,
                "no majority confirms them",
            );
            false
        };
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

impl ReplicaHost {
    /// Starts and stops replicas to match metadata. Returns `false` if a replica could not be
    /// started or has not recovered yet.
    async fn host_all(
        &self,
        image: &MetadataImage,
        initializer: &Arc<Initializer>,
        retry: &mut Retry,
    ) -> bool {
        let wanted = wanted(image, self.cluster.spec.node);
        self.stop_unwanted(&wanted).await;
        let mut complete = true;
        let mut failure = None;
        if let Err(error) = self.prepare_new_members(&wanted, image.applied).await {
            tracing::error!(%error, "cannot start the replicas that move to this node");
            let new = wanted.iter().find(|(_, replica)| self.is_new(replica));
            failure = new.map(|(group, _)| (*group, error));
        }
        let running = self
            .cluster
            .partitions
            .read()
            .expect("no holder panics")
            .clone();
        for (group, replica) in wanted.iter().filter(|(_, replica)| !self.is_new(replica)) {
            let topic = &replica.topic;
            let index = &group.partition;
            if let Some(partition) = running.get(group) {
                let nodes = ReplicaNodes::from(&topic.partitions[*index as usize]);
                partition.raft().set_nodes(nodes);
                // Check a recovering replica again later: if its group turns out to be new, this
                // node may have to initialize it.
                complete &= partition.raft().recovery_state() == RecoveryState::Complete;
                continue;
            }
            if let Err(error) = self.start_replica(*group, topic, *index).await {
                tracing::error!(partition = %group, %error, "cannot start the replica");
                failure = Some((*group, error));
            }
        }
        // This comes last, because the other nodes need as long to start their replicas.
        for id in wanted.keys() {
            initializer.initialize_if_new(*id);
        }
        complete &= failure.is_none();
        retry.record_attempt("start the replica", failure);
        complete
    }

    /// Stops the replicas that were deleted or have moved, also if they have moved back since.
    async fn stop_unwanted(&self, wanted: &WantedReplicas) {
        let unwanted = self
            .cluster
            .local_replicas()
            .into_iter()
            .filter(|partition| {
                let replica = wanted.get(&partition.group());
                replica.is_none_or(|replica| replica.member != partition.raft().member())
            });
        let ids: Vec<_> = unwanted.map(|partition| partition.group()).collect();
        join_all(ids.into_iter().map(|id| self.stop_replica(id))).await;
    }

    /// Whether a replica has moved to this node, and has never run here.
    fn is_new(&self, replica: &WantedReplica) -> bool {
        replica.member.joined_at() > self.last_added.get()
    }

    /// Removes the logs that earlier members have left in the place of new replicas, for example while
    /// this node was down. Then stores that these replicas may start.
    async fn prepare_new_members(&self, wanted: &WantedReplicas, applied: u64) -> io::Result<()> {
        if !wanted.values().any(|replica| self.is_new(replica)) {
            return Ok(());
        }
        // First, so that no kill lets the earlier member start without its log.
        self.last_move.set(applied).await?;
        for id in self.storage.group_ids() {
            if wanted.get(&id).is_some_and(|replica| self.is_new(replica)) {
                self.storage.remove_group(id).map_err(io::Error::other)?;
            }
        }
        self.last_added.set(applied).await
    }

    /// Whether this node may start and delete replicas with this metadata: not if it has done so with newer
    /// metadata. After `repair`, a majority may confirm a lower index.
    async fn may_act_on(&self, image: &MetadataImage) -> bool {
        if image.applied >= self.last_move.get() {
            return true;
        }
        let lowered = async {
            self.last_added
                .set(image.applied.min(self.last_added.get()))
                .await?;
            self.last_move.set(image.applied).await
        };
        self.is_newest(image).await && lowered.await.is_ok()
    }

    /// Whether a majority confirms that there is no later metadata.
    async fn is_newest(&self, image: &MetadataImage) -> bool {
        self.cluster.read_barrier().await.is_ok() && self.cluster.image().applied == image.applied
    }

    /// Removes the leader announcements and the logs of deleted topics, including the logs that an earlier process has left.
    ///
    /// A topic that is merely unknown does not count as deleted: after a start, its leader's announcement and its log may be
    /// newer than the metadata.
    fn forget_deleted(&self, image: &MetadataImage, previous: &MetadataImage) {
        let listed: HashSet<TopicId> = image.deleted.iter().copied().collect();
        let is_deleted = |group: GroupId| {
            let exists_in = |image: &MetadataImage| image.topic_by_id(group.topic).is_some();
            !exists_in(image) && (listed.contains(&group.topic) || exists_in(previous))
        };
        self.cluster
            .context
            .leaders
            .retain(|group| !is_deleted(group));
        for id in self.storage.group_ids() {
            if listed.contains(&id.topic) && self.cluster.groups.get(id).is_none() {
                self.remove_log(id);
            }
        }
    }

    /// Removes the logs of replicas that have moved to other nodes, and of topics whose deletion the metadata has forgotten.
    /// The error names one that is left.
    ///
    /// After a start, the metadata may be older than such a log. So a majority has to confirm it first.
    async fn remove_obsolete_logs(
        &self,
        image: &MetadataImage,
    ) -> Result<(), (GroupId, io::Error)> {
        let wanted = wanted(image, self.cluster.spec.node);
        let mut obsolete = self.storage.group_ids();
        obsolete.retain(|id| {
            let may_be_obsolete =
                image.topic_by_id(id.topic).is_some() || image.may_lack_deletions();
            may_be_obsolete && !id.is_metadata() && !wanted.contains_key(id)
        });
        let Some(&first) = obsolete.first() else {
            return Ok(());
        };
        if !self.is_newest(image).await {
            return Err((first, io::Error::other("no majority confirms the metadata")));
        }
        let stored = self.last_move.set(image.applied).await;
        stored.map_err(|error| (first, error))?;
        obsolete.into_iter().try_for_each(|id| {
            tracing::info!(partition = %id, "deleting the partition's files, because it no longer has a replica on this node");
            let removed = self.storage.remove_group(id);
            removed.map_err(|error| (id, io::Error::other(error)))
        })
    }

    fn remove_log(&self, id: GroupId) {
        if let Err(error) = self.storage.remove_group(id) {
            tracing::error!(partition = %id, %error, "cannot remove the deleted partition's files");
        }
    }

    async fn start_replica(
        &self,
        id: GroupId,
        topic: &Arc<TopicImage>,
        index: u32,
    ) -> io::Result<()> {
        let log = self
            .storage
            .open_log(id, LogKind::Records)
            .map_err(io::Error::other)?;
        let (machine, applied) = PartitionApplier::new(log.clone());
        let partition = &topic.partitions[index as usize];
        let members = GroupMembership {
            me: partition.member(self.cluster.spec.node),
            nodes: ReplicaNodes::from(partition),
            log_loss: if self.may_have_hosted(topic, index) {
                LogLoss::Possible
            } else {
                LogLoss::Impossible
            },
        };
        let group = self
            .start_group(id, members, log, Box::new(machine))
            .await?;
        let context = self.cluster.context.clone();
        let partition = Partition::start(Arc::clone(topic), Arc::clone(&group), applied, context);
        self.cluster
            .partitions
            .write()
            .expect("no holder panics")
            .insert(id, partition);
        self.cluster.groups.insert(group);
        Ok(())
    }

    /// Starts this node's replica of the Raft group `id`. The replica stores entries in `log` and passes committed ones
    /// to `applier`. The caller must add the result to the node's table of Raft groups.
    ///
    /// Fails if the newest snapshot cannot be restored or openraft does not start.
    pub(crate) async fn start_group(
        &self,
        id: GroupId,
        members: GroupMembership,
        log: GroupLog,
        applier: Box<dyn Applier>,
    ) -> io::Result<Arc<RaftGroup>> {
        let deps = GroupDeps {
            links: &self.cluster.links,
            signals: &self.events,
            tasks: &self.tasks,
        };
        RaftGroup::start(id, members, log, applier, deps).await
    }

    /// Whether this node may have had records of a partition on a disk that was lost. As long as
    /// the metadata log itself has to recover, the answer is yes for every partition.
    fn may_have_hosted(&self, topic: &TopicImage, index: u32) -> bool {
        let knows = self
            .cluster
            .groups
            .get(GroupId::METADATA)
            .is_some_and(|group| !group.recovery_state().needs_log_ends());
        let moved = &topic.partitions[index as usize].reassignment.since;
        let since = moved
            .get(&self.cluster.spec.node)
            .copied()
            .unwrap_or_else(|| topic.partition_created_at(index));
        !knows || since <= self.disk_loss.get()
    }

    async fn stop_replica(&self, id: GroupId) {
        self.cluster
            .partitions
            .write()
            .expect("no holder panics")
            .remove(&id);
        if let Some(group) = self.cluster.groups.remove(id) {
            group.shutdown().await;
        }
    }
}

/// A replica that this node has according to metadata.
struct WantedReplica {
    topic: Arc<TopicImage>,
    member: MemberId,
}

type WantedReplicas = HashMap<GroupId, WantedReplica>;

/// The partitions whose log `me` stores.
fn wanted(image: &MetadataImage, me: NodeId) -> WantedReplicas {
    let mut wanted = HashMap::default();
    for topic in image.topics.values() {
        for (index, partition) in (0..).zip(&topic.partitions) {
            if partition.nodes().any(|node| node == me) {
                let replica = WantedReplica {
                    topic: Arc::clone(topic),
                    member: partition.member(me),
                };
                wanted.insert(topic.group(index), replica);
            }
        }
    }
    wanted
}
