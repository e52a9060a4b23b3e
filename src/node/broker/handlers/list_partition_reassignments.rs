//! ListPartitionReassignments (46): the replicas that are moving to other nodes (KIP-455).
//!
//! Like Apache Kafka, reports no error for topics and partitions that do not exist.

use chronik_model::NodeId;
use kafka_protocol::messages::list_partition_reassignments_response::{
    OngoingPartitionReassignment, OngoingTopicReassignment,
};
use kafka_protocol::messages::{
    ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse, TopicName,
};

use super::view::ClusterView;
use super::{HandlerContext, text};
use crate::metadata::{PartitionImage, TopicImage};

/// Handles ListPartitionReassignments (KIP-455): lists the replica moves in progress. If this node cannot reach a
/// majority, it responds from its local metadata, which may be stale.
pub(crate) async fn handle(
    cx: &HandlerContext,
    request: &ListPartitionReassignmentsRequest,
) -> ListPartitionReassignmentsResponse {
    // Without a majority, local state is the best available answer.
    let _ = cx.cluster.read_barrier().await;
    respond(&ClusterView::of(&cx.cluster), request)
}

fn respond(
    view: &ClusterView<'_>,
    request: &ListPartitionReassignmentsRequest,
) -> ListPartitionReassignmentsResponse {
    let is_requested = |topic: &TopicImage, index: i32| {
        request.topics.as_ref().is_none_or(|topics| {
            topics
                .iter()
                .filter(|requested| requested.name.as_str() == topic.name)
                .any(|requested| requested.partition_indexes.contains(&index))
        })
    };
    let topics = view.image.topics.values().filter_map(|topic| {
        let moving: Vec<_> = (0..)
            .zip(&topic.partitions)
            .filter(|(index, partition)| {
                partition.reassignment.is_active() && is_requested(topic, *index)
            })
            .map(|(index, partition)| ongoing(view, index, partition))
            .collect();
        let name = TopicName(text(&*topic.name));
        let response = OngoingTopicReassignment::default().with_name(name);
        (!moving.is_empty()).then(|| response.with_partitions(moving))
    });
    ListPartitionReassignmentsResponse::default()
        .with_error_message(None)
        .with_topics(topics.collect())
}

fn ongoing(
    view: &ClusterView<'_>,
    index: i32,
    partition: &PartitionImage,
) -> OngoingPartitionReassignment {
    let ids = |nodes: &[NodeId]| view.broker_ids(nodes.iter().copied());
    OngoingPartitionReassignment::default()
        .with_partition_index(index)
        .with_replicas(ids(&partition.replicas))
        .with_adding_replicas(ids(&partition.reassignment.adding))
        .with_removing_replicas(ids(&partition.reassignment.removing))
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::list_partition_reassignments_request::ListPartitionReassignmentsTopics;
    use kafka_protocol::messages::{ApiKey, BrokerId, ResponseKind};

    use super::super::fixture::{Fixture, encodes_at_all_versions};
    use super::*;
    use crate::metadata::Assignment;

    /// Partition 1 of topic "a" moves from nodes 1 and 2 to nodes 3 and 2.
    fn moving() -> Fixture {
        let mut fixture = Fixture::new();
        fixture.topic("a", 2);
        let mut topic = fixture.image.topics["a"].as_ref().clone();
        topic.partitions[1].replicas = vec![NodeId(1), NodeId(2)];
        topic.partitions[1].start_reassignment(
            &Assignment {
                replicas: vec![NodeId(3), NodeId(2)],
                extra_voter: None,
            },
            9,
        );
        fixture.image.topics.insert(topic);
        fixture
    }

    fn request(partitions: &[i32]) -> ListPartitionReassignmentsRequest {
        let topic = ListPartitionReassignmentsTopics::default()
            .with_name(TopicName(text("a")))
            .with_partition_indexes(partitions.to_vec());
        ListPartitionReassignmentsRequest::default().with_topics(Some(vec![topic]))
    }

    #[test]
    fn the_response_can_be_encoded_in_every_api_version() {
        encodes_at_all_versions(ApiKey::ListPartitionReassignments, |_| {
            let all = ListPartitionReassignmentsRequest::default().with_topics(None);
            let response = respond(&moving().view(), &all);
            vec![ResponseKind::ListPartitionReassignments(response)]
        });
    }

    #[test]
    fn only_ongoing_reassignments_are_listed() {
        let fixture = moving();
        let view = fixture.view();
        let listed = respond(&view, &request(&[0, 1, 7]));
        let moving = &listed.topics[0].partitions[..];
        let ids = |ids: &[i32]| ids.iter().copied().map(BrokerId).collect::<Vec<_>>();
        assert_eq!((moving.len(), moving[0].partition_index), (1, 1));
        assert_eq!(moving[0].replicas, ids(&[3, 2, 1]));
        assert_eq!(moving[0].adding_replicas, ids(&[3]));
        assert_eq!(moving[0].removing_replicas, ids(&[1]));
        assert_eq!(respond(&view, &request(&[0])).topics, []);
    }
}
