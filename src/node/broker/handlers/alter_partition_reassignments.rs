//! AlterPartitionReassignments (45): moves replicas to other nodes (KIP-455).
//!
//! The response is sent when the target is stored. ListPartitionReassignments shows the progress.

use chronik_model::NodeSpec;
use futures::future::join_all;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use kafka_protocol::messages::alter_partition_reassignments_response::{
    ReassignablePartitionResponse, ReassignableTopicResponse,
};
use kafka_protocol::messages::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse,
};
use tokio::time::Instant;

use super::checks::{check_replicas, find_topic};
use super::{HandlerContext, bounded_timeout, text};
use crate::cluster::{ApiError, NewReplicas, reassign};
use crate::metadata::MetadataImage;

/// The first version in which a client can forbid changes of the replication factor.
const FACTOR_CHECK: i16 = 1;

/// Handles AlterPartitionReassignments (KIP-455): starts or cancels replica moves, without waiting for them to finish.
/// Failures are reported as an error code per partition.
pub(crate) async fn handle(
    cx: &HandlerContext,
    version: i16,
    request: &AlterPartitionReassignmentsRequest,
) -> AlterPartitionReassignmentsResponse {
    // Another node may have just created a topic. If the barrier fails, the change fails as well.
    let _ = cx.cluster.read_barrier().await;
    let deadline = Instant::now() + bounded_timeout(request.timeout_ms);
    let image = cx.cluster.image();
    let checks = Checks {
        spec: cx.cluster.spec(),
        image: &image,
        keeps_factor: version >= FACTOR_CHECK && !request.allow_replication_factor_change,
    };
    let topics = request.topics.iter().map(async |topic| {
        let partitions = topic.partitions.iter().map(async |partition| {
            let result = match checks.plan(topic, partition) {
                Ok(new) => reassign(&cx.cluster, new, deadline).await,
                Err(error) => Err(error),
            };
            respond(partition.partition_index, result)
        });
        ReassignableTopicResponse::default()
            .with_name(topic.name.clone())
            .with_partitions(join_all(partitions).await)
    });
    AlterPartitionReassignmentsResponse::default()
        .with_allow_replication_factor_change(request.allow_replication_factor_change)
        .with_error_message(None)
        .with_responses(join_all(topics).await)
}

struct Checks<'a> {
    spec: &'a NodeSpec,
    image: &'a MetadataImage,
    /// Whether the client forbids changes of the replication factor.
    keeps_factor: bool,
}

impl Checks<'_> {
    /// The new replicas of a partition. Without replicas, the request cancels a move.
    fn plan(
        &self,
        topic: &ReassignableTopic,
        requested: &ReassignablePartition,
    ) -> Result<NewReplicas, ApiError> {
        let index = requested.partition_index;
        let topic = find_topic(self.image, &topic.name)?;
        let number = u32::try_from(index).ok();
        let found = number.and_then(|number| {
            let partition = topic.partitions.get(number as usize)?;
            Some((number, partition))
        });
        let (partition, current) = found.ok_or_else(|| {
            let message = format!("topic {:?} has no partition {index}", topic.name);
            ApiError::new(ResponseError::UnknownTopicOrPartition, message)
        })?;
        let replicas = requested
            .replicas
            .as_ref()
            .map(|ids| check_replicas(self.spec, index, ids))
            .transpose()?;
        let factor = current.original_assignment().replicas.len();
        if self.keeps_factor && replicas.as_ref().is_some_and(|new| new.len() != factor) {
            let message = format!("partition {index} has {factor} replicas, which may not change");
            let code = ResponseError::InvalidReplicationFactor;
            return Err(ApiError::new(code, message));
        }
        Ok(NewReplicas {
            partition: topic.group(partition),
            replicas,
        })
    }
}

fn respond(index: i32, result: Result<(), ApiError>) -> ReassignablePartitionResponse {
    let response = ReassignablePartitionResponse::default().with_partition_index(index);
    match result {
        Ok(()) => response.with_error_message(None),
        Err(error) => response
            .with_error_code(error.code.code())
            .with_error_message(Some(text(error.message))),
    }
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::{ApiKey, BrokerId, ResponseKind, TopicName};

    use super::super::fixture::{Fixture, encodes_at_all_versions};
    use super::*;

    fn partition(index: i32, replicas: Option<&[i32]>) -> ReassignablePartition {
        let replicas = replicas.map(|ids| ids.iter().copied().map(BrokerId).collect());
        ReassignablePartition::default()
            .with_partition_index(index)
            .with_replicas(replicas)
    }

    /// The new replicas of partition `index` of topic "a", or the error code.
    fn plan(fixture: &Fixture, index: i32, replicas: Option<&[i32]>) -> Result<Vec<u64>, i16> {
        let checks = Checks {
            spec: &fixture.spec,
            image: &fixture.image,
            keeps_factor: true,
        };
        let topic = ReassignableTopic::default().with_name(TopicName(text("a")));
        let planned = checks
            .plan(&topic, &partition(index, replicas))
            .map_err(|error| error.code.code())?;
        Ok(planned
            .replicas
            .into_iter()
            .flatten()
            .map(|node| node.0)
            .collect())
    }

    #[test]
    fn the_response_can_be_encoded_in_every_api_version() {
        encodes_at_all_versions(ApiKey::AlterPartitionReassignments, |_| {
            let error = ApiError::new(ResponseError::UnknownTopicOrPartition, "why");
            let partitions = vec![respond(0, Ok(())), respond(1, Err(error))];
            let topic = ReassignableTopicResponse::default().with_partitions(partitions);
            let response = AlterPartitionReassignmentsResponse::default()
                .with_error_message(None)
                .with_responses(vec![topic]);
            vec![ResponseKind::AlterPartitionReassignments(response)]
        });
    }

    #[test]
    fn a_reassignment_rejects_duplicate_and_unknown_replicas() {
        let mut fixture = Fixture::new();
        fixture.topic("a", 1);
        assert_eq!(plan(&fixture, 0, Some(&[3, 1, 2])), Ok(vec![3, 1, 2]));
        assert_eq!(plan(&fixture, 1, Some(&[3, 1, 2])), Err(3));
        assert_eq!(plan(&fixture, -1, Some(&[3, 1, 2])), Err(3));
        for invalid in [&[][..], &[1, 1, 2], &[1, 2, 9], &[1, 2, -1]] {
            assert_eq!(plan(&fixture, 0, Some(invalid)), Err(39), "{invalid:?}");
        }
        assert_eq!(plan(&fixture, 0, Some(&[1, 2])), Err(38));
    }
}
