//! Creates and deletes topics.
//!
//! This node prepares a change and the controller proposes it. A topic counts as created when
//! every live node knows the leaders of its partitions.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use chronik_model::{Limit, MetadataOutcome, NodeId, TopicId};
use chronik_platform::host;
use chronik_ports::report_limit;
use chronik_protocol::topic::SCHEMAS_TOPIC;
use futures::future::join_all;
use kafka_protocol::ResponseError;
use tokio::time::Instant;

use super::metadata_contact::wait_until_closed;
use super::placement::{ReplicaPlacer, extra_voter};
use super::topic_update::{TopicUpdate, await_update};
use super::{ApiError, Cluster, NewTopic};
use crate::metadata::{
    Command, MetadataImage, PartitionImage, Reassignment, RecordLoss, TopicImage,
};

/// Creates topics, and waits until every live node knows their partition leaders. If `mode` is `ValidateOnly`,
/// only validates the topics. Returns each topic's metadata or error. The error is `RequestTimedOut` if the
/// creation takes longer than `timeout`.
///
/// If a new topic has the name of a deleted one, first waits until the deleted topic rejects writes. Otherwise it
/// could still receive records meant for the new topic, and lose them.
pub(crate) async fn create_topics(
    cluster: &Cluster,
    topics: Vec<NewTopic>,
    timeout: Duration,
    mode: CreateMode,
) -> Vec<Result<Arc<TopicImage>, ApiError>> {
    // Without a controller, the proposals below wait for one.
    let _is_current = cluster.confirm_metadata().await;
    wait_until_closed(cluster, |old| topics.iter().any(|new| new.name == old.name)).await;
    let deadline = Instant::now() + timeout;
    let mut placer = replica_placer(cluster);
    let creations = topics.into_iter().map(|topic| {
        let assigned = check_policy(&topic).and_then(|()| assign(cluster, topic, &mut placer));
        async move { create_topic(cluster, assigned?, deadline, mode).await }
    });
    join_all(creations).await
}

async fn create_topic(
    cluster: &Cluster,
    topic: TopicImage,
    deadline: Instant,
    check: CreateMode,
) -> Result<Arc<TopicImage>, ApiError> {
    let command = Command::CreateTopic {
        topic: topic.clone(),
        max_partitions: cluster.spec.settings.max_partitions(),
    };
    if check == CreateMode::ValidateOnly {
        let mut image = (*cluster.image()).clone();
        check_created(&topic, &command.apply(&mut image, 0))?;
    } else {
        let outcome = cluster
            .propose(&command, deadline)
            .await
            .map_err(proposal_error)?;
        check_created(&topic, &outcome)?;
        let update = TopicUpdate {
            topic: topic.id,
            index: 0,
            partitions: 0..topic.partitions.len() as u32,
        };
        await_update(cluster, &update, deadline).await?;
    }
    Ok(Arc::new(topic))
}

/// Deletes topics and returns one result for each. A topic fails if it is unknown or not deleted within `timeout`.
pub(crate) async fn delete_topics(
    cluster: &Cluster,
    topics: Vec<TopicId>,
    timeout: Duration,
) -> Vec<Result<(), ApiError>> {
    let deadline = Instant::now() + timeout;
    join_all(
        topics
            .into_iter()
            .map(|id| delete_topic(cluster, id, deadline)),
    )
    .await
}

async fn delete_topic(cluster: &Cluster, id: TopicId, deadline: Instant) -> Result<(), ApiError> {
    let outcome = cluster
        .propose(&Command::DeleteTopic { id }, deadline)
        .await;
    let result = match outcome.map_err(proposal_error)? {
        MetadataOutcome::Done => Ok(()),
        _ => Err(ApiError::new(
            ResponseError::UnknownTopicId,
            "no such topic",
        )),
    };
    let mut images = cluster.watch_image();
    let deleted = async {
        let is_gone = |image: &Arc<MetadataImage>| image.topic_by_id(id).is_none();
        images.wait_for(is_gone).await.map(drop).ok()?;
        wait_until_closed(cluster, |topic| topic.id == id).await;
        Some(())
    };
    if let Ok(Some(())) = tokio::time::timeout_at(deadline, deleted).await {
        return result;
    }
    let message = "the topic is still being deleted";
    Err(ApiError::new(ResponseError::RequestTimedOut, message))
}

/// Completes a new topic: chooses its id, its replicas, and the node that initializes each
/// partition's Raft group.
fn assign(
    cluster: &Cluster,
    topic: NewTopic,
    placer: &mut ReplicaPlacer,
) -> Result<TopicImage, ApiError> {
    let replicas = match topic.assignments {
        Some(assignments) => assignments,
        None => assign_replicas(cluster, topic.partitions, topic.replication_factor, placer)?,
    };
    Ok(TopicImage {
        name: topic.name,
        id: TopicId(host::random_uuid()),
        created_at: 0,
        next_producer_id: 0,
        partitions: partition_images(cluster, replicas, &placer.live)?,
        configs: topic.configs,
    })
}

/// Builds the metadata of new partitions; `replicas` has one list of nodes per partition. Picks a node from each
/// list to initialize the partition's Raft group, preferring one in `live_nodes`. Fails if a list is empty.
pub(crate) fn partition_images(
    cluster: &Cluster,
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
            extra_voter: extra_voter(&cluster.spec.node_ids(), live_nodes, &replicas),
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
    cluster: &Cluster,
    partitions: Option<u32>,
    replication_factor: Option<usize>,
    placer: &mut ReplicaPlacer,
) -> Result<Vec<Vec<NodeId>>, ApiError> {
    let nodes = cluster.spec.node_ids();
    let settings = &cluster.spec.settings;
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
pub(super) fn replica_placer(cluster: &Cluster) -> ReplicaPlacer {
    let mut led = BTreeMap::new();
    let image = cluster.image();
    let partitions = image.topics.values().flat_map(|topic| &topic.partitions);
    for first in partitions.filter_map(|partition| partition.replicas.first()) {
        *led.entry(*first).or_default() += 1;
    }
    // A killed peer loses its connections a few milliseconds before it counts as down.
    let mut live = cluster.connected_peers();
    live.push(cluster.spec.node);
    ReplicaPlacer {
        nodes: cluster.spec.node_ids(),
        live,
        led,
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
