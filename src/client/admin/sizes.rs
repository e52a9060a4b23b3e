//! Counts the records and bytes of all topics, with three requests to each broker.

use std::collections::BTreeMap;
use std::time::Duration;

use chronik_model::NodeId;
use chronik_platform::host::HashMap;
use futures::future::join_all;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::{DescribeLogDirsRequest, ListOffsetsRequest};
use serde::Serialize;

use super::{Admin, ClusterView, OffsetSpec, TopicView, topic_name};
use crate::ClientError;

/// A broker that needs longer to connect is probably paused.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Enough for the offsets of thousands of partitions.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// A value is `None` if the leader of a partition has not reported it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub struct TopicSize {
    /// The number of offsets from the log start to the high watermark. It includes transaction markers, and records that
    /// compaction has removed.
    pub records: Option<i64>,
    /// The size of one replica of each partition.
    pub bytes: Option<i64>,
}

/// A number for each pair of a topic and a partition.
type PartitionNumbers = HashMap<(String, i32), i64>;

/// The numbers that one broker has reported.
#[derive(Default)]
struct BrokerNumbers {
    starts: PartitionNumbers,
    ends: PartitionNumbers,
    bytes: PartitionNumbers,
}

/// The size of each topic in `view`, by name.
pub async fn topic_sizes(view: &ClusterView) -> BTreeMap<String, TopicSize> {
    let asked = view.brokers.iter().map(async |broker| {
        let numbers = ask_broker(view, broker.id).await;
        (broker.id, numbers.unwrap_or_default())
    });
    let brokers: HashMap<NodeId, BrokerNumbers> = join_all(asked).await.into_iter().collect();
    view.topics
        .iter()
        .map(|topic| (topic.name.clone(), add_up(topic, &brokers)))
        .collect()
}

fn add_up(topic: &TopicView, brokers: &HashMap<NodeId, BrokerNumbers>) -> TopicSize {
    let sum = |numbers: fn(&BrokerNumbers) -> &PartitionNumbers| {
        topic
            .partitions
            .iter()
            .map(|partition| {
                let leader = brokers.get(&partition.leader?)?;
                numbers(leader).get(&(topic.name.clone(), partition.index.cast_signed()))
            })
            .sum::<Option<i64>>()
    };
    let starts = sum(|broker| &broker.starts);
    let ends = sum(|broker| &broker.ends);
    TopicSize {
        records: ends.zip(starts).map(|(end, start)| end - start),
        bytes: sum(|broker| &broker.bytes),
    }
}

async fn ask_broker(view: &ClusterView, broker: NodeId) -> Option<BrokerNumbers> {
    let mut admin = Admin::connect(&view.addr(broker)?, CONNECT_TIMEOUT)
        .await
        .ok()?;
    admin.timeout = RESPONSE_TIMEOUT;
    Some(BrokerNumbers {
        starts: list_offsets(&admin, offsets_request(view, broker, OffsetSpec::Earliest))
            .await
            .ok()?,
        ends: list_offsets(&admin, offsets_request(view, broker, OffsetSpec::Latest))
            .await
            .ok()?,
        // Some engines lack this API.
        bytes: replica_bytes(&admin).await.unwrap_or_default(),
    })
}

fn offsets_request(view: &ClusterView, leader: NodeId, spec: OffsetSpec) -> ListOffsetsRequest {
    let topics = view.topics.iter().map(|topic| {
        let partitions = topic
            .partitions
            .iter()
            .filter(|partition| partition.leader == Some(leader))
            .map(|partition| {
                ListOffsetsPartition::default()
                    .with_partition_index(partition.index.cast_signed())
                    .with_current_leader_epoch(-1)
                    .with_timestamp(spec.timestamp())
            });
        ListOffsetsTopic::default()
            .with_name(topic_name(&topic.name))
            .with_partitions(partitions.collect())
    });
    ListOffsetsRequest::default()
        .with_replica_id((-1).into())
        .with_topics(
            topics
                .filter(|topic| !topic.partitions.is_empty())
                .collect(),
        )
}

async fn list_offsets(
    admin: &Admin,
    request: ListOffsetsRequest,
) -> Result<PartitionNumbers, ClientError> {
    let mut offsets = PartitionNumbers::default();
    for topic in admin.call(request).await?.topics {
        for partition in topic
            .partitions
            .iter()
            .filter(|partition| partition.error_code == 0)
        {
            offsets.insert(
                (topic.name.to_string(), partition.partition_index),
                partition.offset,
            );
        }
    }
    Ok(offsets)
}

async fn replica_bytes(admin: &Admin) -> Result<PartitionNumbers, ClientError> {
    let all_topics = DescribeLogDirsRequest::default().with_topics(None);
    let directories = admin.call(all_topics).await?.results;
    let mut bytes = PartitionNumbers::default();
    for topic in directories.iter().flat_map(|directory| &directory.topics) {
        for partition in &topic.partitions {
            bytes.insert(
                (topic.name.to_string(), partition.partition_index),
                partition.partition_size,
            );
        }
    }
    Ok(bytes)
}
