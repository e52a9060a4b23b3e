//! DescribeLogDirs (35): the sizes of the replicas on this node, and the space on its disk
//! (KIP-113, KIP-827).

use std::collections::BTreeMap;

use chronik_platform::host::HashSet;
use kafka_protocol::messages::describe_log_dirs_response::{
    DescribeLogDirsPartition, DescribeLogDirsResult, DescribeLogDirsTopic,
};
use kafka_protocol::messages::{DescribeLogDirsRequest, DescribeLogDirsResponse, TopicName};

use super::{HandlerContext, text};

/// The topic, the partition, and the size of its log in bytes.
type ReplicaSize<'a> = (&'a str, i32, i64);

/// Responds to DescribeLogDirs (KIP-113) with this node's data directory, its disk space and the sizes of the requested
/// replicas. Reports the disk space as -1 if it cannot be read.
pub(crate) async fn handle(
    cx: &HandlerContext,
    request: &DescribeLogDirsRequest,
) -> DescribeLogDirsResponse {
    let storage = cx.storage.clone();
    let space = chronik_ports::panics::contain_blocking(move || storage.disk_space()).await;
    // -1 if unknown, as in Kafka.
    let (total, usable) = space.and_then(Result::ok).unwrap_or((-1, -1));
    let me = cx.cluster.spec().node;
    let hosted = cx.cluster.local_replicas();
    // Clients do not see the copy of an extra voter.
    let sizes = hosted
        .iter()
        .filter(|replica| replica.raft().replicas().contains(&me))
        .map(|replica| {
            (
                replica.topic(),
                replica.index(),
                replica.raft().log().bytes() as i64,
            )
        });
    let directory = DescribeLogDirsResult::default()
        .with_log_dir(text(cx.cluster.spec().data_dir.to_string_lossy()))
        .with_topics(topics(request, sizes.collect()))
        .with_total_bytes(total)
        .with_usable_bytes(usable);
    DescribeLogDirsResponse::default().with_results(vec![directory])
}

/// The requested replicas by topic. Like Apache Kafka, leaves out those that are not on this node.
fn topics(
    request: &DescribeLogDirsRequest,
    mut replicas: Vec<ReplicaSize<'_>>,
) -> Vec<DescribeLogDirsTopic> {
    if let Some(topics) = &request.topics {
        let partitions = topics.iter().flat_map(|topic| {
            let name = topic.topic.as_str();
            topic.partitions.iter().map(move |index| (name, *index))
        });
        let requested: HashSet<(&str, i32)> = partitions.collect();
        replicas.retain(|(topic, index, _)| requested.contains(&(*topic, *index)));
    }
    replicas.sort_unstable();
    let mut topics = BTreeMap::<&str, Vec<DescribeLogDirsPartition>>::new();
    for (topic, index, bytes) in replicas {
        let partition = DescribeLogDirsPartition::default()
            .with_partition_index(index)
            .with_partition_size(bytes);
        topics.entry(topic).or_default().push(partition);
    }
    let topics = topics.into_iter().map(|(name, partitions)| {
        DescribeLogDirsTopic::default()
            .with_name(TopicName(text(name)))
            .with_partitions(partitions)
    });
    topics.collect()
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::describe_log_dirs_request::DescribableLogDirTopic;
    use kafka_protocol::messages::{ApiKey, ResponseKind};

    use super::super::fixture::encodes_at_all_versions;
    use super::*;

    const REPLICAS: [ReplicaSize<'_>; 3] = [("b", 0, 7), ("a", 2, 6), ("a", 0, 5)];

    fn request(topics: Option<&[(&'static str, i32)]>) -> DescribeLogDirsRequest {
        let topics = topics.map(|topics| {
            let topics = topics.iter().map(|(name, partition)| {
                DescribableLogDirTopic::default()
                    .with_topic(TopicName(text(*name)))
                    .with_partitions(vec![*partition])
            });
            topics.collect()
        });
        DescribeLogDirsRequest::default().with_topics(topics)
    }

    /// The topic, partition and size of each replica in the response.
    fn described(request: &DescribeLogDirsRequest) -> Vec<(String, i32, i64)> {
        let topics = topics(request, REPLICAS.to_vec());
        let replicas = topics.iter().flat_map(|topic| {
            topic.partitions.iter().map(|partition| {
                (
                    topic.name.to_string(),
                    partition.partition_index,
                    partition.partition_size,
                )
            })
        });
        replicas.collect()
    }

    #[test]
    fn the_describe_log_dirs_response_can_be_encoded_in_every_api_version() {
        encodes_at_all_versions(ApiKey::DescribeLogDirs, |_| {
            let directory = DescribeLogDirsResult::default()
                .with_log_dir(text("/data"))
                .with_topics(topics(&request(None), REPLICAS.to_vec()))
                .with_total_bytes(1 << 40)
                .with_usable_bytes(1 << 30);
            let response = DescribeLogDirsResponse::default().with_results(vec![directory]);
            vec![ResponseKind::DescribeLogDirs(response)]
        });
    }

    #[test]
    fn describe_log_dirs_lists_all_replicas_sorted_if_the_topic_list_is_null() {
        let all = [("a", 0, 5), ("a", 2, 6), ("b", 0, 7)];
        let all = all.map(|(topic, index, size)| (topic.to_owned(), index, size));
        assert_eq!(described(&request(None)), all);
        assert_eq!(described(&request(Some(&[]))), []);
    }

    #[test]
    fn replicas_not_hosted_on_this_node_are_omitted() {
        let some = request(Some(&[("a", 1), ("a", 2), ("a", 2), ("c", 0), ("b", -1)]));
        assert_eq!(described(&some), [("a".to_owned(), 2, 6)]);
    }
}
