//! Changes existing topics: their configs and their number of partitions.

use std::sync::Arc;
use std::time::Duration;

use chronik_model::{MetadataOutcome, NodeId, TopicId};
use futures::future::join_all;
use kafka_protocol::ResponseError;
use tokio::time::Instant;

use super::changes::{
    CreateMode, assign_replicas, partition_images, proposal_error, replica_placer,
    too_many_partitions, unexpected_response,
};
use super::topic_update::{TopicUpdate, await_update};
use super::{ApiError, Cluster};
use crate::metadata::{Command, ConfigChange, PartitionImage, TopicImage};

/// AlterConfigs requests have no timeout of their own.
const ALTER_TIMEOUT: Duration = Duration::from_secs(5);

/// Partitions that a topic gets in addition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct NewPartitions {
    pub topic: Arc<TopicImage>,
    /// How many to add. The caller has checked the cluster's limit.
    pub count: u32,
    /// The replicas of each new partition, if the client chose them.
    pub assignments: Option<Vec<Vec<NodeId>>>,
}

/// Changes a topic's configs. Returns when every live node uses the new ones. Fails if the topic
/// was deleted or the controller does not respond in time.
pub(crate) async fn alter_configs(
    cluster: &Cluster,
    topic: TopicId,
    change: ConfigChange,
) -> Result<(), ApiError> {
    let deadline = Instant::now() + ALTER_TIMEOUT;
    let command = Command::AlterConfigs { topic, change };
    match cluster
        .propose(&command, deadline)
        .await
        .map_err(proposal_error)?
    {
        MetadataOutcome::ConfigsAltered { index } => {
            let update = TopicUpdate {
                topic,
                index,
                partitions: 0..0,
            };
            // The change is committed. A node that is too busy now applies it a little later.
            drop(await_update(cluster, &update, deadline).await);
            Ok(())
        }
        MetadataOutcome::NoSuchTopic => Err(deleted()),
        _ => Err(unexpected_response()),
    }
}

/// Commits a command that cannot be rejected, such as a change of a broker's configs. Other nodes may apply it
/// after this call returns. Fails if no controller responds in time.
pub(crate) async fn commit_command(cluster: &Cluster, command: Command) -> Result<(), ApiError> {
    let deadline = Instant::now() + ALTER_TIMEOUT;
    let altered = cluster.propose(&command, deadline).await;
    altered.map(drop).map_err(proposal_error)
}

/// Adds partitions to topics, and waits until every live node knows their leaders. With `CreateMode::ValidateOnly`,
/// only checks the request.
///
/// Returns one result per topic, in order. A topic fails if its partitions cannot be added, or have no leaders
/// within `timeout`.
pub(crate) async fn create_partitions(
    cluster: &Cluster,
    topics: Vec<NewPartitions>,
    timeout: Duration,
    mode: CreateMode,
) -> Vec<Result<(), ApiError>> {
    let deadline = Instant::now() + timeout;
    let topics = topics.into_iter();
    join_all(topics.map(|new| add_partitions(cluster, new, deadline, mode))).await
}

async fn add_partitions(
    cluster: &Cluster,
    new: NewPartitions,
    deadline: Instant,
    mode: CreateMode,
) -> Result<(), ApiError> {
    let topic = new.topic.id;
    let count = new.count;
    let first = new.topic.partitions.len();
    let command = Command::CreatePartitions {
        topic,
        first,
        partitions: new_partitions(cluster, new)?,
        max_partitions: cluster.spec.settings.max_partitions(),
    };
    if mode == CreateMode::ValidateOnly {
        let mut image = (*cluster.image()).clone();
        return check_added(count, &command.apply(&mut image, 0));
    }
    let outcome = cluster
        .propose(&command, deadline)
        .await
        .map_err(proposal_error)?;
    check_added(count, &outcome)?;
    let first = first as u32;
    let update = TopicUpdate {
        topic,
        index: 0,
        partitions: first..first + count,
    };
    await_update(cluster, &update, deadline).await
}

fn new_partitions(cluster: &Cluster, new: NewPartitions) -> Result<Vec<PartitionImage>, ApiError> {
    let mut placer = replica_placer(cluster);
    let replicas = if let Some(assignments) = new.assignments {
        assignments
    } else {
        let factor = new
            .topic
            .partitions
            .first()
            .map(|partition| partition.replicas.len());
        assign_replicas(cluster, Some(new.count), factor, &mut placer)?
    };
    partition_images(cluster, replicas, &placer.live)
}

fn check_added(count: u32, outcome: &MetadataOutcome) -> Result<(), ApiError> {
    match outcome {
        MetadataOutcome::Done => Ok(()),
        MetadataOutcome::NoSuchTopic => Err(deleted()),
        MetadataOutcome::TooManyPartitions { have, max } => {
            Err(too_many_partitions(count as usize, *have, *max))
        }
        MetadataOutcome::PartitionsExist { have } => {
            let message = format!("the topic has {have} partitions already");
            Err(ApiError::new(ResponseError::InvalidPartitions, message))
        }
        _ => Err(unexpected_response()),
    }
}

fn deleted() -> ApiError {
    let code = ResponseError::UnknownTopicOrPartition;
    ApiError::new(code, "the topic was deleted")
}
