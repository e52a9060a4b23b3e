//! Gets the status of a node: from `/status` of our own node, or from the Kafka port of any other.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use chronik_model::{NodeId, NodeStatus, PartitionStatus, ReplicaRole, TopicId};
use kafka_protocol::messages::ListOffsetsRequest;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};

use super::admin::{Admin, ClusterView, topic_name};
use super::http::HttpConnection;
use crate::BrokerProfile;

/// Replica ids in ListOffsets. A consumer gets the high watermark, from the leader only. Kafka's
/// debugging id gets the log end, from any replica.
const CONSUMER: i32 = -1;
const DEBUGGING: i32 = -2;
const LATEST: i64 = -1;

/// The loopback port from which the status of a node is read.
#[derive(Debug, Clone, Copy)]
pub enum StatusPort {
    Http(u16),
    Kafka(u16),
}

#[derive(Debug)]
pub enum StatusConnection {
    Http(HttpConnection, Duration),
    Kafka(Admin),
}

impl StatusConnection {
    /// Connects to a local node to poll its status. `None` if connecting fails or exceeds `timeout`, which also
    /// applies to each later request.
    pub async fn open(
        port: StatusPort,
        profile: &BrokerProfile,
        timeout: Duration,
    ) -> Option<Self> {
        let local = |port| SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        Some(match port {
            StatusPort::Http(port) => Self::Http(
                HttpConnection::open(local(port), timeout).await.ok()?,
                timeout,
            ),
            StatusPort::Kafka(port) => Self::Kafka(
                Admin::connect(&profile.on_loopback(port), timeout)
                    .await
                    .ok()?,
            ),
        })
    }

    /// Requests the node's current status. `None` if the request fails or the response is invalid.
    pub async fn get(&mut self, node: NodeId) -> Option<NodeStatus> {
        match self {
            Self::Http(connection, timeout) => {
                let (code, body) = connection.get("/status", *timeout).await.ok()?;
                serde_json::from_slice(&body).ok().filter(|_| code == 200)
            }
            Self::Kafka(admin) => broker_status(admin, node).await,
        }
    }
}

async fn broker_status(admin: &Admin, node: NodeId) -> Option<NodeStatus> {
    let view = admin.metadata(None).await.ok()?;
    let mut partitions = replicas_on(node, &view);
    read_offsets(admin, CONSUMER, &mut partitions).await?;
    read_offsets(admin, DEBUGGING, &mut partitions).await?;
    Some(NodeStatus {
        node,
        ready: view.addr(node).is_some(),
        partitions,
        ..NodeStatus::default()
    })
}

/// Sorted by topic and partition, without offsets.
fn replicas_on(node: NodeId, view: &ClusterView) -> Vec<PartitionStatus> {
    let replicas = view.topics.iter().flat_map(|topic| {
        let from_name = TopicId(uuid::Uuid::from_u128(
            crc32c::crc32c(topic.name.as_bytes()).into(),
        ));
        topic
            .partitions
            .iter()
            .filter(move |partition| partition.replicas.contains(&node))
            .map(move |partition| PartitionStatus {
                topic: topic.name.clone(),
                topic_id: topic.id.unwrap_or(from_name),
                partition: partition.index,
                role: if partition.leader == Some(node) {
                    ReplicaRole::Leader
                } else {
                    ReplicaRole::Follower
                },
                leader: partition.leader,
                term: u64::try_from(partition.epoch).unwrap_or(0),
                replicas: partition.replicas.clone(),
                isr: partition.isr.clone(),
                log_start: 0,
                log_end: 0,
                high_watermark: 0,
                voters: Vec::new(),
            })
    });
    replicas.collect()
}

async fn read_offsets(
    admin: &Admin,
    replica_id: i32,
    replicas: &mut [PartitionStatus],
) -> Option<()> {
    let latest = |replica: &PartitionStatus| {
        ListOffsetsPartition::default()
            .with_partition_index(replica.partition as i32)
            .with_timestamp(LATEST)
    };
    let topics = replicas.chunk_by(|a, b| a.topic == b.topic).map(|topic| {
        ListOffsetsTopic::default()
            .with_name(topic_name(&topic[0].topic))
            .with_partitions(topic.iter().map(latest).collect())
    });
    let request = ListOffsetsRequest::default()
        .with_replica_id(replica_id.into())
        .with_topics(topics.collect());
    for topic in admin.call(request).await.ok()?.topics {
        for found in topic
            .partitions
            .iter()
            .filter(|partition| partition.error_code == 0)
        {
            let key = (topic.name.as_str(), found.partition_index as u32);
            let at = replicas
                .binary_search_by(|replica| (replica.topic.as_str(), replica.partition).cmp(&key));
            let replica = &mut replicas[at.ok()?];
            replica.log_end = found.offset;
            if replica_id == CONSUMER {
                replica.high_watermark = found.offset;
            }
        }
    }
    Some(())
}
