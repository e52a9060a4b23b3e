//! Runs a shard for each partition of an internal topic on this node, and finds the shard of a key.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use chronik_model::NodeId;
use chronik_platform::host::HashMap;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::find_coordinator_response::Coordinator;
use kafka_protocol::protocol::StrBytes;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::find::{coordinator, error_entry};
use super::internal_topic::partition_of;
use super::{CoordinatorShard, InternalTopic, StateMachine, limits};
use crate::cluster::{Cluster, prioritize_elections};
use crate::metadata::TopicImage;
use crate::partition::Partition;

/// The coordinator of a key, or the error for the client.
pub(crate) type CoordinatorLookup<M, L> = Result<Arc<CoordinatorShard<M, L>>, ResponseError>;

pub(crate) type LocalCoordinator<M> = Arc<CoordinatorShard<M, Partition>>;

/// The coordinators of one internal topic on this node.
pub(crate) struct HostedCoordinators<M: StateMachine> {
    pub cluster: Cluster,
    topic: InternalTopic,
    create: fn(&Cluster) -> M,
    shards: Mutex<HashMap<u32, LocalShard<M>>>,
    applied: Arc<Notify>,
    tasks: TaskTracker,
    stop: CancellationToken,
}

/// The coordinator for a partition that has a replica on this node.
struct LocalShard<M: StateMachine> {
    /// A partition that leaves this node and returns has another replica.
    replica: Arc<Partition>,
    shard: LocalCoordinator<M>,
    stop: CancellationToken,
}

impl<M: StateMachine> HostedCoordinators<M> {
    /// Creates this node's set of group or transaction coordinators. Each stores its state in one partition of `topic`,
    /// and starts on first use. `create` builds a coordinator's empty state.
    pub(crate) fn new(cluster: Cluster, topic: InternalTopic, create: fn(&Cluster) -> M) -> Self {
        Self {
            cluster,
            topic,
            create,
            shards: Mutex::default(),
            applied: Arc::default(),
            tasks: TaskTracker::new(),
            stop: CancellationToken::new(),
        }
    }

    /// Runs `work` until it finishes or [`HostedCoordinators::close`] cancels it.
    pub(crate) async fn run_until_closed(&self, work: impl Future<Output = ()>) {
        self.stop.run_until_cancelled(work).await;
    }

    /// Stops every coordinator. Waiting requests get NOT_COORDINATOR.
    pub(crate) async fn close(&self) {
        self.stop.cancel();
        self.tasks.close();
        self.tasks.wait().await;
    }

    /// Waits until the state of a coordinator on this node may have changed, that is, until one has loaded its log or
    /// completed an append. Each change wakes only one waiter, so call this from a single task.
    pub(crate) async fn wait_for_change(&self) {
        self.applied.notified().await;
    }

    /// Returns the coordinator for `key`, a consumer group id or transactional id. Fails with `NotCoordinator` if this
    /// node has no replica of the internal topic's partition for that key.
    pub(crate) fn coordinator_for(&self, key: &str) -> CoordinatorLookup<M, Partition> {
        let image = self.cluster.image();
        let topic = image
            .topic(self.topic.name)
            .ok_or(ResponseError::NotCoordinator)?;
        self.coordinator_of(partition_of(key, topic.partitions.len() as u32))
    }

    /// Returns the coordinator for a `partition` of `__consumer_offsets` or `__transaction_state`, and starts it if
    /// necessary. Fails with `NotCoordinator` if this node has no replica of the partition.
    pub(crate) fn coordinator_of(&self, partition: u32) -> CoordinatorLookup<M, Partition> {
        let replica = self
            .cluster
            .partition(self.topic.name, partition as i32)
            .map_err(|_| ResponseError::NotCoordinator)?;
        Ok(self.start(partition, replica))
    }

    /// Returns the topic name and partition index where the state of `key`, a consumer group id or transactional id, is
    /// stored. Creates that internal topic if it is missing. Fails with `CoordinatorNotAvailable` if it cannot be
    /// created.
    pub(crate) async fn partition_for(&self, key: &str) -> Result<(String, i32), ResponseError> {
        let topic = self
            .topic
            .get_or_create(&self.cluster)
            .await
            .map_err(|_| ResponseError::CoordinatorNotAvailable)?;
        let partition = partition_of(key, topic.partitions.len() as u32);
        Ok((topic.name.clone(), partition.cast_signed()))
    }

    /// Returns the node that coordinates `key`, a consumer group id or transactional id, as far as this node knows.
    /// Fails with `CoordinatorNotAvailable` if the internal topic is missing or the key's partition has no leader.
    pub(crate) fn leader_of(&self, key: &str) -> Result<NodeId, ResponseError> {
        let image = self.cluster.image();
        let topic = image
            .topic(self.topic.name)
            .ok_or(ResponseError::CoordinatorNotAvailable)?;
        let partition = partition_of(key, topic.partitions.len() as u32);
        let leader = self
            .cluster
            .advertised_leadership(topic.group(partition))
            .leader;
        leader.ok_or(ResponseError::CoordinatorNotAvailable)
    }

    /// Returns the coordinators that have been started on this node. Each serves one partition of an internal topic,
    /// such as `__consumer_offsets`.
    pub(crate) fn running(&self) -> Vec<LocalCoordinator<M>> {
        let shards = self.shards();
        shards
            .values()
            .map(|hosted| Arc::clone(&hosted.shard))
            .collect()
    }

    /// Returns this node's coordinators: one for each local replica of the topic that stores their state
    /// (`__consumer_offsets` or `__transaction_state`).
    ///
    /// As a side effect, starts a coordinator for each new replica, and stops coordinators whose replica is gone.
    pub(crate) fn all(&self) -> Vec<LocalCoordinator<M>> {
        let mut hosted = self.cluster.local_replicas();
        hosted.retain(|replica| replica.topic() == self.topic.name);
        self.shards().retain(|_, shard| {
            let stays = hosted
                .iter()
                .any(|replica| Arc::ptr_eq(replica, &shard.replica));
            if !stays {
                shard.stop.cancel();
            }
            stays
        });
        for replica in hosted {
            let partition = replica.index().cast_unsigned();
            self.start(partition, replica);
        }
        self.running()
    }

    /// Finds the coordinator of each of `keys`, which are consumer group ids or transactional ids. Returns one
    /// FindCoordinator entry per key (KIP-699), with a broker or an error code.
    ///
    /// A coordinator is the leader of a partition of an internal topic. This call creates that topic if it is missing,
    /// and waits up to [`limits::LEADER_WAIT`] for leaders to be elected.
    pub(crate) async fn find(&self, keys: &[StrBytes]) -> Vec<Coordinator> {
        let topic = match self.topic.get_or_create(&self.cluster).await {
            Ok(topic) => topic,
            Err(error) => {
                let error = error_entry(ResponseError::CoordinatorNotAvailable, error.message);
                return vec![error; keys.len()];
            }
        };
        let partition_count = topic.partitions.len() as u32;
        let partitions = keys
            .iter()
            .map(|key| topic.group(partition_of(key, partition_count)));
        prioritize_elections(&self.cluster, partitions);
        let mut leaders = self.cluster.watch_leaders();
        let wait = tokio::time::sleep(limits::LEADER_WAIT);
        tokio::pin!(wait);
        loop {
            leaders.borrow_and_update();
            let found: Vec<_> = keys.iter().map(|key| self.leader(&topic, key)).collect();
            if found.iter().all(|coordinator| coordinator.error_code == 0) {
                return found;
            }
            tokio::select! {
                Ok(()) = leaders.changed() => {}
                () = &mut wait => return found,
            }
        }
    }

    fn leader(&self, topic: &TopicImage, key: &str) -> Coordinator {
        let partition = partition_of(key, topic.partitions.len() as u32);
        let cluster = &self.cluster;
        let leader = cluster.advertised_leadership(topic.group(partition)).leader;
        match leader.and_then(|node| Some((node, cluster.spec().kafka_port(node)?))) {
            Some((node, port)) => coordinator(&cluster.spec().settings, node, port),
            None => error_entry(
                ResponseError::CoordinatorNotAvailable,
                "the coordinator's partition has no leader",
            ),
        }
    }

    fn shards(&self) -> MutexGuard<'_, HashMap<u32, LocalShard<M>>> {
        self.shards.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the coordinator of a hosted partition. Starts it if there is none.
    fn start(&self, partition: u32, replica: Arc<Partition>) -> LocalCoordinator<M> {
        let mut shards = self.shards();
        if let Some(local) = shards.get(&partition) {
            if Arc::ptr_eq(&local.replica, &replica) {
                return Arc::clone(&local.shard);
            }
            local.stop.cancel();
        }
        let create = self.create;
        let cluster = self.cluster.clone();
        let applied = Arc::clone(&self.applied);
        let shard = CoordinatorShard::new(Arc::clone(&replica), move || create(&cluster), applied);
        let shard = Arc::new(shard);
        let stop = self.stop.child_token();
        self.tasks.spawn(Arc::clone(&shard).run(stop.clone()));
        let local = LocalShard {
            replica,
            shard: Arc::clone(&shard),
            stop,
        };
        shards.insert(partition, local);
        shard
    }
}
