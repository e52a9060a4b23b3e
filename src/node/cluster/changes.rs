//! Changes metadata: creates and deletes topics, and allocates producer ids.
//!
//! This node prepares a change and the controller proposes it. A topic counts as created when
//! every live node knows the leaders of its partitions.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chronik_model::{GroupId, Limit, MetadataOutcome, NodeId, TopicId, defaults};
use chronik_ports::report_limit;
use chronik_protocol::topic::SCHEMAS_TOPIC;
use futures::future::join_all;
use kafka_protocol::ResponseError;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::placement::{ReplicaPlacer, extra_voter};
use super::requests::{Propose, ReadIndex};
use super::topic_update::TopicUpdate;
use super::{ApiError, Cluster, NewTopic};
use crate::link::{LinkError, PeerCall, PeerError};
use crate::metadata::{
    Command, MetadataImage, PRODUCER_ID_BLOCK, PartitionImage, Reassignment, RecordLoss, TopicImage,
};
use crate::raft::{ApplyResult, WriteError};

/// Timeout of a request to the controller.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(5);

impl Cluster {
    /// Creates topics, and waits until every live node knows their partition leaders. If `mode` is `ValidateOnly`,
    /// only validates the topics. Returns each topic's metadata or error. The error is `RequestTimedOut` if the
    /// creation takes longer than `timeout`.
    ///
    /// If a new topic has the name of a deleted one, first waits until the deleted topic rejects writes. Otherwise it
    /// could still receive records meant for the new topic, and lose them.
    pub(crate) async fn create_topics(
        &self,
        topics: Vec<NewTopic>,
        timeout: Duration,
        mode: CreateMode,
    ) -> Vec<Result<Arc<TopicImage>, ApiError>> {
        // Without a controller, the proposals below wait for one.
        let _is_current = self.confirm_metadata().await;
        self.wait_until_closed(|old| topics.iter().any(|new| new.name == old.name))
            .await;
        let deadline = Instant::now() + timeout;
        let mut placer = self.replica_placer();
        let creations = topics.into_iter().map(|topic| {
            let assigned = check_policy(&topic).and_then(|()| self.assign(topic, &mut placer));
            async move { self.create_topic(assigned?, deadline, mode).await }
        });
        join_all(creations).await
    }

    async fn create_topic(
        &self,
        topic: TopicImage,
        deadline: Instant,
        check: CreateMode,
    ) -> Result<Arc<TopicImage>, ApiError> {
        let command = Command::CreateTopic {
            topic: topic.clone(),
            max_partitions: self.spec.settings.max_partitions(),
        };
        if check == CreateMode::ValidateOnly {
            let mut image = (*self.image()).clone();
            check_created(&topic, &command.apply(&mut image, 0))?;
        } else {
            let outcome = self
                .propose(&command, deadline)
                .await
                .map_err(proposal_error)?;
            check_created(&topic, &outcome)?;
            let update = TopicUpdate {
                topic: topic.id,
                index: 0,
                partitions: 0..topic.partitions.len() as u32,
            };
            self.await_update(&update, deadline).await?;
        }
        Ok(Arc::new(topic))
    }

    /// Deletes topics and returns one result for each. A topic fails if it is unknown or not deleted within `timeout`.
    pub(crate) async fn delete_topics(
        &self,
        topics: Vec<TopicId>,
        timeout: Duration,
    ) -> Vec<Result<(), ApiError>> {
        let deadline = Instant::now() + timeout;
        join_all(topics.into_iter().map(|id| self.delete_topic(id, deadline))).await
    }

    async fn delete_topic(&self, id: TopicId, deadline: Instant) -> Result<(), ApiError> {
        let outcome = self.propose(&Command::DeleteTopic { id }, deadline).await;
        let result = match outcome.map_err(proposal_error)? {
            MetadataOutcome::Done => Ok(()),
            _ => Err(ApiError::new(
                ResponseError::UnknownTopicId,
                "no such topic",
            )),
        };
        let mut images = self.watch_image();
        let deleted = async {
            let is_gone = |image: &Arc<MetadataImage>| image.topic_by_id(id).is_none();
            images.wait_for(is_gone).await.map(drop).ok()?;
            self.wait_until_closed(|topic| topic.id == id).await;
            Some(())
        };
        if let Ok(Some(())) = tokio::time::timeout_at(deadline, deleted).await {
            return result;
        }
        let message = "the topic is still being deleted";
        Err(ApiError::new(ResponseError::RequestTimedOut, message))
    }

    /// Returns a producer id that this cluster has never assigned before. Each node reserves ids in blocks through the
    /// metadata log. Fails with `CoordinatorNotAvailable` if this node needs a new block and cannot reserve one.
    pub(crate) async fn allocate_producer_id(&self) -> Result<i64, ResponseError> {
        let ids = || self.producer_ids.lock().expect("no holder panics");
        // A new producer must be younger than every topic: see `TopicImage::next_producer_id`.
        let image = self.image();
        let lowest = image
            .topics
            .values()
            .map(|topic| topic.first_remembered_producer())
            .max()
            .unwrap_or(0);
        if let Some(id) = ids().find(|id| *id >= lowest) {
            return Ok(id);
        }
        let deadline = Instant::now() + PROPOSE_TIMEOUT;
        let outcome = self.propose(&Command::AllocateProducerIds, deadline).await;
        let Ok(MetadataOutcome::ProducerIds { first }) = outcome else {
            return Err(ResponseError::CoordinatorNotAvailable);
        };
        // Two callers may both have requested a block of ids. The second block then replaces the
        // rest of the first, whose ids are never used. This does no harm.
        *ids() = first + 1..first + PRODUCER_ID_BLOCK;
        Ok(first)
    }

    /// Waits until this node has applied all metadata changes that were committed before the call
    /// (ReadIndex). Request handlers call it so that their responses include changes made through
    /// other nodes. Fails if no controller responds in time.
    pub(crate) async fn read_barrier(&self) -> Result<(), ResponseError> {
        let index = self.metadata_read_index().await?;
        self.wait_until_applied(index).await
    }

    /// Waits until this node has applied the metadata log up to `index`. Fails with `RequestTimedOut` after
    /// `PROPOSE_TIMEOUT`.
    pub(super) async fn wait_until_applied(&self, index: u64) -> Result<(), ResponseError> {
        let mut images = self.watch_image();
        let applied = images.wait_for(|image| image.applied >= index);
        match tokio::time::timeout(PROPOSE_TIMEOUT, applied).await {
            Ok(Ok(_)) => Ok(()),
            _ => Err(ResponseError::RequestTimedOut),
        }
    }

    /// The controller's commit index, confirmed by a majority. Fails if no leader is known or it
    /// cannot confirm its leadership in time.
    pub(crate) async fn metadata_read_index(&self) -> Result<u64, ResponseError> {
        let leader = self.controller().ok_or(ResponseError::RequestTimedOut)?;
        if leader == self.spec.node {
            let index = self
                .groups
                .get(GroupId::METADATA)
                .ok_or(ResponseError::NotController)?
                .read_index()
                .await;
            return index.map_err(|_| ResponseError::NotController);
        }
        self.ask_read_index(leader, &ReadIndex).await
    }

    /// Requests a read index from a peer. Any failure of the call becomes `RequestTimedOut`.
    pub(super) async fn ask_read_index(
        &self,
        node: NodeId,
        call: &impl PeerCall<Response = u64>,
    ) -> Result<u64, ResponseError> {
        let index = self.links.ask(node, call, PROPOSE_TIMEOUT).await;
        index.map_err(|_| ResponseError::RequestTimedOut)
    }

    /// Sends a metadata change to the controller, and returns its outcome once it is committed. Retries only if
    /// the failed attempt certainly did not store the change.
    ///
    /// Fails with `RequestTimedOut` if `deadline` passes or an attempt's result is unknown. The change may then still
    /// take effect. Fails with `NotController` if this node is cut off from the majority, and has stored nothing. A
    /// client then asks another broker.
    pub(crate) async fn propose(
        &self,
        command: &Command,
        deadline: Instant,
    ) -> Result<MetadataOutcome, ResponseError> {
        let call = Propose(serde_json::to_string(command).expect("a command is plain data"));
        let mut leaders = self.watch_leaders();
        let mut cut_off = pin!(self.wait_until_cut_off(self.spec.node));
        loop {
            leaders.mark_unchanged();
            match self.propose_once(&call, deadline).await {
                Ok(outcome) => return Ok(outcome),
                Err(ProposeFailure::Unknown) => return Err(ResponseError::RequestTimedOut),
                Err(ProposeFailure::NotStored) => {
                    // This node may not know the new leader yet. Retry when a leader changes, but
                    // after 20 ms at the latest.
                    let pause = (Instant::now() + Duration::from_millis(20)).min(deadline);
                    tokio::select! {
                        _ = tokio::time::timeout_at(pause, leaders.changed()) => {}
                        () = &mut cut_off => return Err(ResponseError::NotController),
                    }
                }
            }
            if Instant::now() >= deadline {
                return Err(ResponseError::RequestTimedOut);
            }
        }
    }

    async fn propose_once(
        &self,
        call: &Propose,
        deadline: Instant,
    ) -> Result<MetadataOutcome, ProposeFailure> {
        let leader = self.controller().ok_or(ProposeFailure::NotStored)?;
        tokio::select! {
            proposed = self.propose_at(leader, call, deadline) => proposed,
            () = self.wait_until_cut_off(leader) => Err(ProposeFailure::Unknown),
        }
    }

    async fn propose_at(
        &self,
        leader: NodeId,
        call: &Propose,
        deadline: Instant,
    ) -> Result<MetadataOutcome, ProposeFailure> {
        if leader == self.spec.node {
            // A client may set a timeout of 0, and still expects the change.
            let deadline = deadline.max(Instant::now() + defaults::TICK_EVERY);
            let proposed =
                tokio::time::timeout_at(deadline, self.propose_here(call.0.clone().into()));
            return proposed.await.unwrap_or(Err(ProposeFailure::Unknown));
        }
        let timeout = deadline.saturating_duration_since(Instant::now());
        match self.links.ask(leader, call, timeout).await {
            Ok(result) => result,
            Err(LinkError::Down(_) | LinkError::Refused(_, PeerError::Starting)) => {
                Err(ProposeFailure::NotStored)
            }
            Err(_) => Err(ProposeFailure::Unknown),
        }
    }

    /// Proposes an encoded metadata command to this node's replica of the metadata Raft group, and returns the outcome
    /// once the command is applied. Fails with `NotStored` if this node is not the group's leader. Any other failure is
    /// `Unknown`, which means that the command may still take effect.
    pub(crate) async fn propose_here(
        &self,
        payload: Bytes,
    ) -> Result<MetadataOutcome, ProposeFailure> {
        let group = self
            .groups
            .get(GroupId::METADATA)
            .ok_or(ProposeFailure::NotStored)?;
        let status = group.status();
        if !status.leads {
            return Err(ProposeFailure::NotStored);
        }
        let commit = group.propose(payload, status.term).await;
        let applied = commit.map_err(|_| ProposeFailure::Unknown)?.await;
        match applied.map(|entry| entry.result) {
            Ok(ApplyResult::Metadata(outcome)) => Ok(outcome),
            Err(WriteError::NotLeader) => Err(ProposeFailure::NotStored),
            Ok(_) | Err(WriteError::Lost) => Err(ProposeFailure::Unknown),
        }
    }

    /// Completes a new topic: chooses its id, its replicas, and the node that initializes each
    /// partition's Raft group.
    fn assign(&self, topic: NewTopic, placer: &mut ReplicaPlacer) -> Result<TopicImage, ApiError> {
        let replicas = match topic.assignments {
            Some(assignments) => assignments,
            None => self.assign_replicas(topic.partitions, topic.replication_factor, placer)?,
        };
        Ok(TopicImage {
            name: topic.name,
            id: TopicId::random(),
            created_at: 0,
            next_producer_id: 0,
            partitions: self.partition_images(replicas, &placer.live)?,
            configs: topic.configs,
        })
    }

    /// Builds the metadata of new partitions; `replicas` has one list of nodes per partition. Picks a node from each
    /// list to initialize the partition's Raft group, preferring one in `live_nodes`. Fails if a list is empty.
    pub(crate) fn partition_images(
        &self,
        replicas: Vec<Vec<NodeId>>,
        live_nodes: &[NodeId],
    ) -> Result<Vec<PartitionImage>, ApiError> {
        let image = |replicas: Vec<NodeId>| {
            let alive = replicas.iter().find(|node| live_nodes.contains(node));
            let initializer = alive.or(replicas.first()).copied().ok_or_else(|| {
                let code = ResponseError::InvalidReplicaAssignment;
                ApiError::new(code, "each partition needs a replica")
            })?;
            Ok(PartitionImage {
                extra_voter: extra_voter(&self.spec.node_ids(), live_nodes, &replicas),
                replicas,
                initializer,
                added_at: 0,
                loss: RecordLoss::default(),
                reassignment: Reassignment::default(),
            })
        };
        replicas.into_iter().map(image).collect()
    }

    /// Chooses the replicas for each partition of a new topic. If `partitions` or `replication_factor` is `None`, the
    /// cluster's default applies. Fails if the replication factor is 0 or exceeds the number of nodes.
    pub(super) fn assign_replicas(
        &self,
        partitions: Option<u32>,
        replication_factor: Option<usize>,
        placer: &mut ReplicaPlacer,
    ) -> Result<Vec<Vec<NodeId>>, ApiError> {
        let nodes = self.spec.node_ids();
        let settings = &self.spec.settings;
        let count = partitions.unwrap_or_else(|| settings.num_partitions());
        let factor = replication_factor.unwrap_or_else(|| settings.replication_factor(nodes.len()));
        if factor == 0 || factor > nodes.len() {
            let count = nodes.len();
            let message =
                format!("replication factor {factor} is invalid for a cluster of {count} nodes");
            return Err(ApiError::new(
                ResponseError::InvalidReplicationFactor,
                message,
            ));
        }
        Ok((0..count).map(|_| placer.next_replicas(factor)).collect())
    }

    /// Returns a placer that knows the existing partitions. All topics of a request share one placer. Otherwise each of
    /// them would choose the same node as its first leader.
    pub(super) fn replica_placer(&self) -> ReplicaPlacer {
        let mut led = BTreeMap::new();
        let image = self.image();
        let partitions = image.topics.values().flat_map(|topic| &topic.partitions);
        for first in partitions.filter_map(|partition| partition.replicas.first()) {
            *led.entry(*first).or_default() += 1;
        }
        // A killed peer loses its connections a few milliseconds before it counts as down.
        let mut live = self.connected_peers();
        live.push(self.spec.node);
        ReplicaPlacer {
            nodes: self.spec.node_ids(),
            live,
            led,
        }
    }
}

/// Refuses a topic for the Schema Registry whose schemas would expire.
fn check_policy(topic: &NewTopic) -> Result<(), ApiError> {
    let policy = topic.configs.get("cleanup.policy");
    if topic.name == SCHEMAS_TOPIC && policy.is_none_or(|policy| policy != "compact") {
        let message = "the topic of the Schema Registry needs cleanup.policy=compact";
        return Err(ApiError::new(ResponseError::PolicyViolation, message));
    }
    Ok(())
}

/// Whether topics or partitions are created or only validated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CreateMode {
    /// For requests with `validate_only`.
    ValidateOnly,
    Create,
}

/// Why a proposal returned no outcome.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ProposeFailure {
    /// The command was certainly not stored, so it can be proposed again.
    NotStored,
    /// The command may have been stored.
    Unknown,
}

impl ApiError {
    pub(crate) fn new(code: ResponseError, message: impl Into<String>) -> Self {
        let message = message.into();
        Self { code, message }
    }
}

/// Explains an error of [`Cluster::propose`] to the client.
pub(super) fn proposal_error(code: ResponseError) -> ApiError {
    let message = match code {
        ResponseError::NotController => "this broker reaches no majority of the brokers",
        _ => "the controller did not answer in time; try again",
    };
    ApiError::new(code, message)
}

fn check_created(topic: &TopicImage, outcome: &MetadataOutcome) -> Result<(), ApiError> {
    match outcome {
        MetadataOutcome::Done => Ok(()),
        MetadataOutcome::TopicExists => {
            let message = format!("topic {:?} already exists", topic.name);
            Err(ApiError::new(ResponseError::TopicAlreadyExists, message))
        }
        MetadataOutcome::TooManyPartitions { have, max } => {
            Err(too_many_partitions(topic.partitions.len(), *have, *max))
        }
        _ => Err(unexpected_response()),
    }
}

/// Reports the limit, and builds the `InvalidPartitions` error for a request whose additional partitions would exceed the
/// cluster's partition `limit`.
pub(crate) fn too_many_partitions(
    additional_count: usize,
    current_count: usize,
    limit: usize,
) -> ApiError {
    report_limit(Limit::Partitions(limit));
    let message = format!(
        "the cluster has {current_count} partitions and allows {limit}; {additional_count} more are too many \
         (start it with --set max.partitions=N for more)"
    );
    ApiError::new(ResponseError::InvalidPartitions, message)
}

/// Builds the `UnknownServerError` to return when a response from the metadata Raft group does not match the request.
pub(super) fn unexpected_response() -> ApiError {
    let message = "unexpected response from the controller";
    ApiError::new(ResponseError::UnknownServerError, message)
}
