//! DescribeTopicPartitions (75): topics with their partitions, sorted by name and in pages
//! (KIP-966).

use std::collections::BTreeSet;

use chronik_protocol::topic::check_name;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_topic_partitions_response::{
    Cursor, DescribeTopicPartitionsResponsePartition, DescribeTopicPartitionsResponseTopic,
};
use kafka_protocol::messages::{
    DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse, TopicName,
};

use super::checks::topic_operations;
use super::view::ClusterView;
use super::{HandlerContext, text};
use crate::metadata::TopicImage;

/// Maximum number of partitions in a response: the default of Kafka's
/// `max.request.partition.size.limit`.
const MAX_PARTITIONS: i32 = 2000;

/// Handles DescribeTopicPartitions (KIP-966): returns one page of topics with their partitions, sorted by name. The
/// response may be stale if this node cannot reach a majority.
pub(crate) async fn handle(
    cx: &HandlerContext,
    request: &DescribeTopicPartitionsRequest,
) -> DescribeTopicPartitionsResponse {
    // Without a majority, local state is the best available answer.
    let _ = cx.cluster.read_barrier().await;
    respond(&ClusterView::of(&cx.cluster), request)
}

fn respond(
    view: &ClusterView<'_>,
    request: &DescribeTopicPartitionsRequest,
) -> DescribeTopicPartitionsResponse {
    let mut names: BTreeSet<&str> = request
        .topics
        .iter()
        .map(|topic| topic.name.as_str())
        .collect();
    let (first, index) = match &request.cursor {
        Some(cursor) => (cursor.topic_name.as_str(), cursor.partition_index),
        None => (names.first().copied().unwrap_or_default(), 0),
    };
    let is_requested = names.is_empty() || names.contains(first);
    let Some(index) = usize::try_from(index).ok().filter(|_| is_requested) else {
        let refused = |name| error(name, ResponseError::InvalidRequest);
        return DescribeTopicPartitionsResponse::default()
            .with_topics(names.into_iter().map(refused).collect());
    };
    if names.is_empty() {
        names = view.image.topics.keys().map(String::as_str).collect();
    }
    let limit = request.response_partition_limit.clamp(1, MAX_PARTITIONS);
    page(
        view,
        names.range::<&str, _>(first..),
        (first, index),
        limit as usize,
    )
}

/// Describes the topics until `left` partitions are in the response. `start` is the first partition
/// of its topic; all other topics start at partition 0.
fn page<'a>(
    view: &ClusterView<'_>,
    names: impl Iterator<Item = &'a &'a str>,
    start: (&str, usize),
    mut left: usize,
) -> DescribeTopicPartitionsResponse {
    let mut response = DescribeTopicPartitionsResponse::default();
    for name in names {
        if left == 0 {
            return response.with_next_cursor(Some(cursor(name, 0)));
        }
        let Some(topic) = view.image.topic(name) else {
            let code = match check_name(name) {
                Ok(()) => ResponseError::UnknownTopicOrPartition,
                Err(_) => ResponseError::InvalidTopicException,
            };
            response.topics.push(error(name, code));
            continue;
        };
        let from = if *name == start.0 { start.1 } else { 0 };
        let partitions = partitions(view, topic, from, left);
        let next = from + partitions.len();
        left -= partitions.len();
        let described = named(name)
            .with_topic_id(topic.id.0)
            .with_is_internal(topic.is_internal())
            .with_partitions(partitions);
        response.topics.push(described);
        if next < topic.partitions.len() {
            return response.with_next_cursor(Some(cursor(name, next)));
        }
    }
    response
}

fn partitions(
    view: &ClusterView<'_>,
    topic: &TopicImage,
    from: usize,
    limit: usize,
) -> Vec<DescribeTopicPartitionsResponsePartition> {
    let wanted = (0..).zip(&topic.partitions).skip(from).take(limit);
    let described = wanted.map(|(index, partition)| {
        let leader = view.leader(topic, index);
        let replicas = partition.replicas.iter().copied();
        let offline = replicas.clone().filter(|node| !view.is_live(*node));
        // Kafka reports no error for a partition without a leader, unlike in Metadata responses.
        DescribeTopicPartitionsResponsePartition::default()
            .with_partition_index(index as i32)
            .with_leader_id(leader.leader)
            .with_leader_epoch(leader.epoch)
            .with_isr_nodes(leader.isr)
            .with_eligible_leader_replicas(Some(Vec::new()))
            .with_last_known_elr(Some(Vec::new()))
            .with_offline_replicas(view.broker_ids(offline))
            .with_replica_nodes(view.broker_ids(replicas))
    });
    described.collect()
}

fn error(name: &str, error: ResponseError) -> DescribeTopicPartitionsResponseTopic {
    named(name).with_error_code(error.code())
}

fn named(name: &str) -> DescribeTopicPartitionsResponseTopic {
    DescribeTopicPartitionsResponseTopic::default()
        .with_name(Some(TopicName(text(name))))
        .with_topic_authorized_operations(topic_operations(true))
}

fn cursor(name: &str, partition: usize) -> Cursor {
    Cursor::default()
        .with_topic_name(TopicName(text(name)))
        .with_partition_index(partition as i32)
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::describe_topic_partitions_request::{
        Cursor as RequestCursor, TopicRequest,
    };
    use kafka_protocol::messages::{ApiKey, ResponseKind};

    use super::super::fixture::{Fixture, encodes_at_all_versions};
    use super::*;

    fn request(names: &[&str]) -> DescribeTopicPartitionsRequest {
        let topic = |name: &&str| TopicRequest::default().with_name(TopicName(text(*name)));
        DescribeTopicPartitionsRequest::default().with_topics(names.iter().map(topic).collect())
    }

    fn from(name: &str, partition: i32) -> RequestCursor {
        let cursor = RequestCursor::default().with_partition_index(partition);
        cursor.with_topic_name(TopicName(text(name)))
    }

    /// The name, error code and partitions of each topic.
    fn topics(response: &DescribeTopicPartitionsResponse) -> Vec<(&str, i16, Vec<i32>)> {
        let topics = response.topics.iter().map(|topic| {
            let partitions = topic
                .partitions
                .iter()
                .map(|partition| partition.partition_index);
            let name = topic.name.as_ref().unwrap().as_str();
            (name, topic.error_code, partitions.collect())
        });
        topics.collect()
    }

    #[test]
    fn the_response_can_be_encoded_in_every_api_version() {
        let mut fixture = Fixture::new();
        fixture.topic("a", 3);
        encodes_at_all_versions(ApiKey::DescribeTopicPartitions, |_| {
            let first_page = request(&[]).with_response_partition_limit(2);
            [first_page, request(&["a", "b", "/"])]
                .iter()
                .map(|request| respond(&fixture.view(), request))
                .map(ResponseKind::DescribeTopicPartitions)
                .collect()
        });
    }

    #[test]
    fn following_the_pagination_cursor_returns_every_partition_exactly_once() {
        let mut fixture = Fixture::new();
        for (name, partitions) in [("a", 2), ("b", 3), ("c", 1)] {
            fixture.topic(name, partitions);
        }
        let mut request = request(&[]).with_response_partition_limit(2);
        let mut pages = Vec::new();
        loop {
            let response = respond(&fixture.view(), &request);
            let page = topics(&response)
                .into_iter()
                .map(|(name, _, all)| format!("{name}{all:?}"));
            pages.push(page.collect::<Vec<_>>());
            let Some(next) = response.next_cursor else {
                break;
            };
            request.cursor = Some(from(&next.topic_name, next.partition_index));
        }
        assert_eq!(
            pages,
            [vec!["a[0, 1]"], vec!["b[0, 1]"], vec!["b[2]", "c[0]"]]
        );
    }

    #[test]
    fn topics_are_sorted_by_name_and_unknown_ones_get_an_error() {
        let mut fixture = Fixture::new();
        fixture.topic("b", 1);
        let response = respond(&fixture.view(), &request(&["c", "b", "b", "a/"]));
        let expected = [("a/", 17, vec![]), ("b", 0, vec![0]), ("c", 3, vec![])];
        assert_eq!(topics(&response), expected);
    }

    #[test]
    fn an_invalid_cursor_returns_invalid_request_for_each_requested_topic() {
        let mut fixture = Fixture::new();
        fixture.topic("a", 1);
        for (name, partition) in [("b", 0), ("a", -1)] {
            let request = request(&["a"]).with_cursor(Some(from(name, partition)));
            let response = respond(&fixture.view(), &request);
            assert_eq!(topics(&response), [("a", 42, vec![])]);
        }
        let behind = request(&["a"]).with_cursor(Some(from("a", i32::MAX)));
        let response = respond(&fixture.view(), &behind);
        assert_eq!(topics(&response), [("a", 0, vec![])]);
    }

    #[test]
    fn the_response_has_no_error_code_for_a_leaderless_partition() {
        let mut fixture = Fixture::new();
        fixture.topic("a", 1);
        fixture.kill(1);
        let response = respond(&fixture.view(), &request(&["a"]));
        let partition = &response.topics[0].partitions[0];
        let leader = (partition.leader_id.0, partition.leader_epoch);
        assert_eq!((partition.error_code, leader), (0, (-1, 7)));
        assert_eq!(partition.offline_replicas, [1]);
    }
}
