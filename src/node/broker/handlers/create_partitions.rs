//! CreatePartitions (37): adds partitions to topics (KIP-195).
//!
//! The response is sent when every new partition has a leader that all live nodes know, so that the
//! client can use the partitions at once.

use std::sync::Arc;

use chronik_model::{NodeId, NodeSpec};
use chronik_protocol::topic::SCHEMAS_TOPIC;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::create_partitions_request::{
    CreatePartitionsAssignment, CreatePartitionsTopic,
};
use kafka_protocol::messages::create_partitions_response::CreatePartitionsTopicResult;
use kafka_protocol::messages::{CreatePartitionsRequest, CreatePartitionsResponse};

use super::checks::{check_replicas, duplicates, find_topic};
use super::{HandlerContext, bounded_timeout, text};
use crate::cluster::{ApiError, CreateMode, NewPartitions, create_partitions, too_many_partitions};
use crate::metadata::{MetadataImage, TopicImage};

/// Responds to CreatePartitions (KIP-195): raises the partition count of each requested topic. A topic that cannot be
/// changed gets its own error code in the response.
pub(crate) async fn handle(
    cx: &HandlerContext,
    request: &CreatePartitionsRequest,
) -> CreatePartitionsResponse {
    // Another node may have just created a topic. If the barrier fails, the change fails as well.
    let _ = cx.cluster.read_barrier().await;
    let plans = plan(cx.cluster.spec(), &cx.cluster.image(), request);
    let wanted = plans.iter().flatten().cloned().collect();
    let timeout = bounded_timeout(request.timeout_ms);
    let mode = if request.validate_only {
        CreateMode::ValidateOnly
    } else {
        CreateMode::Create
    };
    let mut created = create_partitions(&cx.cluster, wanted, timeout, mode)
        .await
        .into_iter();
    let mut next = |_: NewPartitions| created.next().expect("each valid topic has an answer");
    let answers = plans.into_iter().map(|plan| plan.and_then(&mut next));
    respond(request, answers.collect())
}

/// Validates the request. Returns the new partitions or an error for each topic, in the same order.
fn plan(
    spec: &NodeSpec,
    image: &MetadataImage,
    request: &CreatePartitionsRequest,
) -> Vec<Result<NewPartitions, ApiError>> {
    let repeated = duplicates(request.topics.iter().map(|topic| topic.name.as_str()));
    let plan = |topic: &CreatePartitionsTopic| {
        if repeated.contains(topic.name.as_str()) {
            let message = format!("the request names topic {:?} more than once", *topic.name);
            return Err(ApiError::new(ResponseError::InvalidRequest, message));
        }
        plan_topic(spec, image, topic)
    };
    request.topics.iter().map(plan).collect()
}

fn plan_topic(
    spec: &NodeSpec,
    image: &MetadataImage,
    requested: &CreatePartitionsTopic,
) -> Result<NewPartitions, ApiError> {
    let topic = find_topic(image, &requested.name)?;
    let count = added(topic, requested.count)?;
    let have = image.partition_count();
    let max = spec.settings.max_partitions();
    if have.saturating_add(count as usize) > max {
        return Err(too_many_partitions(count as usize, have, max));
    }
    let assignments = requested
        .assignments
        .as_deref()
        .map(|all| replicas(spec, (topic, count), all));
    Ok(NewPartitions {
        topic: Arc::clone(topic),
        count,
        assignments: assignments.transpose()?,
    })
}

/// How many partitions a topic gets in addition, so that it has `wanted` ones.
fn added(topic: &TopicImage, wanted: i32) -> Result<u32, ApiError> {
    let name = &topic.name;
    let have = topic.partitions.len() as u32;
    let message = if topic.is_internal() {
        format!("the number of partitions of {name} is fixed: it decides where a group is stored")
    } else if name == SCHEMAS_TOPIC {
        String::from("the topic of the Schema Registry has one partition")
    } else {
        let added = u32::try_from(wanted).unwrap_or(0).saturating_sub(have);
        if added > 0 {
            return Ok(added);
        }
        format!("topic {name:?} has {have} partitions already: their number can only grow")
    };
    Err(ApiError::new(ResponseError::InvalidPartitions, message))
}

/// Checks the replicas that the client chose for the new partitions.
fn replicas(
    spec: &NodeSpec,
    (topic, count): (&TopicImage, u32),
    assignments: &[CreatePartitionsAssignment],
) -> Result<Vec<Vec<NodeId>>, ApiError> {
    let first = topic.partitions.len();
    let factor = topic
        .partitions
        .first()
        .map_or(0, |partition| partition.replicas.len());
    if assignments.len() != count as usize {
        let given = assignments.len();
        let message = format!("{given} assignments for {count} new partitions: use one for each");
        return Err(invalid_assignment(message));
    }
    let replicas = (first..).zip(assignments).map(|(index, assignment)| {
        let replicas = check_replicas(spec, index as i32, &assignment.broker_ids)?;
        if replicas.len() == factor {
            return Ok(replicas);
        }
        let message = format!("partition {index}: the topic's partitions have {factor} replicas");
        Err(invalid_assignment(message))
    });
    replicas.collect()
}

fn invalid_assignment(message: String) -> ApiError {
    ApiError::new(ResponseError::InvalidReplicaAssignment, message)
}

fn respond(
    request: &CreatePartitionsRequest,
    answers: Vec<Result<(), ApiError>>,
) -> CreatePartitionsResponse {
    let results = request.topics.iter().zip(answers).map(|(topic, answer)| {
        let result = CreatePartitionsTopicResult::default().with_name(topic.name.clone());
        match answer {
            Ok(()) => result.with_error_message(None),
            Err(error) => result
                .with_error_code(error.code.code())
                .with_error_message(Some(text(error.message))),
        }
    });
    CreatePartitionsResponse::default().with_results(results.collect())
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::{ApiKey, BrokerId, ResponseKind, TopicName};

    use super::super::fixture::{Fixture, encodes_at_all_versions};
    use super::*;

    fn topic(name: &str, count: i32) -> CreatePartitionsTopic {
        CreatePartitionsTopic::default()
            .with_name(TopicName(text(name)))
            .with_count(count)
            .with_assignments(None)
    }

    fn assigned(count: i32, assignments: &[&[i32]]) -> CreatePartitionsTopic {
        let assignments = assignments.iter().map(|ids| {
            let ids = ids.iter().copied().map(BrokerId).collect();
            CreatePartitionsAssignment::default().with_broker_ids(ids)
        });
        topic("a", count).with_assignments(Some(assignments.collect()))
    }

    /// Plans a request in a cluster where topic "a" has two partitions.
    fn plan_all(topics: Vec<CreatePartitionsTopic>) -> Vec<Result<NewPartitions, i16>> {
        let mut fixture = Fixture::new();
        fixture.topic("a", 2);
        fixture.topic("__consumer_offsets", 2);
        let request = CreatePartitionsRequest::default().with_topics(topics);
        plan(&fixture.spec, &fixture.image, &request)
            .into_iter()
            .map(|plan| plan.map_err(|error| error.code.code()))
            .collect()
    }

    fn refused(topic: CreatePartitionsTopic) -> i16 {
        plan_all(vec![topic]).remove(0).unwrap_err()
    }

    #[test]
    fn the_create_partitions_response_can_be_encoded_in_every_api_version() {
        let topics = vec![topic("a", 3), topic("b", 3)];
        let request = CreatePartitionsRequest::default().with_topics(topics);
        encodes_at_all_versions(ApiKey::CreatePartitions, |_| {
            let error = ApiError::new(ResponseError::InvalidPartitions, "words");
            let answer = respond(&request, vec![Ok(()), Err(error)]);
            vec![ResponseKind::CreatePartitions(answer)]
        });
    }

    #[test]
    fn the_partition_count_can_only_increase() {
        let new = plan_all(vec![topic("a", 5)]).remove(0).unwrap();
        assert_eq!((new.count, new.assignments), (3, None));
        for count in [2, 1, 0, -1, i32::MIN, i32::MAX, 10_001] {
            assert_eq!(refused(topic("a", count)), 37, "{count}");
        }
        assert_eq!(refused(topic("b", 5)), 3);
        assert_eq!(refused(topic("__consumer_offsets", 5)), 37);
    }

    #[test]
    fn create_partitions_rejects_a_topic_that_is_listed_twice_in_one_request() {
        let plans = plan_all(vec![topic("a", 3), topic("a", 4)]);
        assert_eq!(plans, [Err(42), Err(42)]);
    }

    #[test]
    fn create_partitions_rejects_an_invalid_replica_assignment() {
        let new = plan_all(vec![assigned(4, &[&[3, 1, 2], &[1, 2, 3]])]);
        let new = new[0].clone().unwrap().assignments.unwrap();
        assert_eq!(new[0], [NodeId(3), NodeId(1), NodeId(2)]);
        for bad in [
            assigned(4, &[&[1, 2, 3]]),
            assigned(3, &[]),
            assigned(3, &[&[]]),
            assigned(3, &[&[1, 2]]),
            assigned(3, &[&[1, 2, 2]]),
            assigned(3, &[&[1, 2, 4]]),
        ] {
            assert_eq!(refused(bad), 39);
        }
    }
}
