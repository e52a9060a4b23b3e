//! The cluster as one broker describes it, and the partitions for which no broker names a leader.

use std::cmp::Reverse;
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use chronik_model::{BrokerIds, NodeId, TopicId};
use futures::future::join_all;
use kafka_protocol::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use kafka_protocol::messages::{BrokerId, MetadataResponse};
use serde::{Deserialize, Serialize};

use crate::error::ErrorCode;
use crate::{BrokerAddress, BrokerProfile};

/// A decoded Metadata response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterView {
    /// Text, because the cluster ids of other Kafka implementations are not always UUIDs.
    pub cluster_id: Option<String>,
    /// The controller. In a chronik-dev cluster this is the metadata group's leader.
    pub controller: Option<NodeId>,
    /// Sorted by id.
    pub brokers: Vec<BrokerEndpoint>,
    /// The requested topics, sorted by name.
    pub topics: Vec<TopicView>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BrokerEndpoint {
    /// At least 1 in a chronik-dev cluster, but other Kafka clusters can have a broker 0.
    pub id: NodeId,
    pub host: String,
    pub port: u16,
    /// The resolved address; `None` if the host cannot be resolved.
    pub addr: Option<BrokerAddress>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicView {
    pub name: String,
    /// `None` if the broker does not support topic ids.
    pub id: Option<TopicId>,
    /// Whether this is an internal topic such as `__consumer_offsets`.
    pub internal: bool,
    /// Why the broker does not describe the topic.
    pub error: Option<ErrorCode>,
    /// Sorted by index.
    pub partitions: Vec<PartitionView>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionView {
    pub index: u32,
    /// `None` while there is no leader.
    pub leader: Option<NodeId>,
    /// The leader epoch; -1 if unknown.
    pub epoch: i32,
    /// All replicas, the preferred one first.
    pub replicas: Vec<NodeId>,
    pub isr: Vec<NodeId>,
    /// For example LEADER_NOT_AVAILABLE.
    pub error: Option<ErrorCode>,
}

impl ClusterView {
    /// The metadata of the topic `name`; `None` if this view does not list it.
    pub fn topic(&self, name: &str) -> Option<&TopicView> {
        let position = self.topics.binary_search_by_key(&name, |topic| &topic.name);
        self.topics.get(position.ok()?)
    }

    /// The leader of a partition. `None` if the partition is not in this view, or has no leader.
    pub fn leader(&self, topic: &str, partition: u32) -> Option<NodeId> {
        self.topic(topic)?.partition(partition)?.leader
    }

    /// The broker's socket address. `None` if it is not in this view, or its host could not be resolved.
    pub fn addr(&self, broker: NodeId) -> Option<BrokerAddress> {
        let known = self.brokers.iter().find(|known| known.id == broker)?;
        known.addr.clone()
    }

    /// Merges two Metadata responses. For each partition, the higher leader epoch wins.
    #[must_use]
    pub fn merge(mut self, other: Self) -> Self {
        for topic in other.topics {
            let Some(known) = self
                .topics
                .iter_mut()
                .find(|candidate| candidate.name == topic.name)
            else {
                self.topics.push(topic);
                continue;
            };
            known.partitions.extend(topic.partitions);
            known.partitions.sort_by_key(|partition| {
                (
                    partition.index,
                    Reverse(partition.epoch),
                    partition.leader.is_none(),
                )
            });
            known.partitions.dedup_by_key(|partition| partition.index);
        }
        self.topics.sort_by(|one, other| one.name.cmp(&other.name));
        self
    }

    /// Builds a view of the cluster from a Metadata response, and resolves the brokers' host names. If a lookup fails,
    /// that broker is listed without a socket address.
    pub(crate) async fn from_response(response: MetadataResponse, profile: &BrokerProfile) -> Self {
        let mut brokers = Vec::with_capacity(response.brokers.len());
        for broker in response.brokers {
            brokers.extend(broker_endpoint(broker, profile).await);
        }
        brokers.sort_by_key(|broker: &BrokerEndpoint| broker.id);
        let ids = &profile.broker_ids;
        let mut topics: Vec<TopicView> = response
            .topics
            .into_iter()
            .map(|topic| topic_view(topic, ids))
            .collect();
        topics.sort_by(|one, other| one.name.cmp(&other.name));
        Self {
            cluster_id: response.cluster_id.map(|id| id.to_string()),
            controller: ids.node(response.controller_id.0),
            brokers,
            topics,
        }
    }
}

impl TopicView {
    /// The metadata of partition `index`; `None` if the topic has no such partition.
    pub fn partition(&self, index: u32) -> Option<&PartitionView> {
        let position = self
            .partitions
            .binary_search_by_key(&index, |partition| partition.index);
        self.partitions.get(position.ok()?)
    }
}

async fn broker_endpoint(
    broker: MetadataResponseBroker,
    profile: &BrokerProfile,
) -> Option<BrokerEndpoint> {
    let id = profile.broker_ids.node(broker.node_id.0)?;
    let port = u16::try_from(broker.port).ok()?;
    let host = broker.host.to_string();
    let addr = profile.resolve(&host, port).await;
    Some(BrokerEndpoint {
        id,
        host,
        port,
        addr,
    })
}

/// The host's first IPv4 address, or its first address if it has no IPv4 address. `None` if the lookup fails.
pub async fn resolve(host: &str, port: u16) -> Option<SocketAddr> {
    if let Ok(ip) = host.parse::<IpAddr>() {
        return Some(SocketAddr::new(ip, port));
    }
    let found: Vec<SocketAddr> = tokio::net::lookup_host((host, port)).await.ok()?.collect();
    let first_v4 = found.iter().find(|addr| addr.is_ipv4());
    first_v4.or_else(|| found.first()).copied()
}

fn topic_view(topic: MetadataResponseTopic, ids: &BrokerIds) -> TopicView {
    let mut partitions: Vec<PartitionView> = topic
        .partitions
        .into_iter()
        .filter_map(|partition| partition_view(partition, ids))
        .collect();
    partitions.sort_by_key(|partition| partition.index);
    TopicView {
        name: topic.name.map_or_default(|name| name.to_string()),
        id: (!topic.topic_id.is_nil()).then_some(TopicId(topic.topic_id)),
        internal: topic.is_internal,
        error: ErrorCode::of(topic.error_code),
        partitions,
    }
}

fn partition_view(partition: MetadataResponsePartition, ids: &BrokerIds) -> Option<PartitionView> {
    let nodes = |brokers: Vec<BrokerId>| brokers.iter().filter_map(|id| ids.node(id.0)).collect();
    Some(PartitionView {
        index: u32::try_from(partition.partition_index).ok()?,
        leader: ids.node(partition.leader_id.0),
        epoch: partition.leader_epoch,
        replicas: nodes(partition.replica_nodes),
        isr: nodes(partition.isr_nodes),
        error: ErrorCode::of(partition.error_code),
    })
}

/// A partition for which no broker names a leader.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaderlessPartition {
    pub topic: String,
    pub partition: u32,
    pub replicas: Vec<NodeId>,
}

impl fmt::Display for LeaderlessPartition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let replicas: Vec<String> = self.replicas.iter().map(ToString::to_string).collect();
        let replicas = replicas.join(", ");
        write!(f, "{}/{} (replicas {replicas})", self.topic, self.partition)
    }
}

/// Returns the partitions for which no broker names a leader. Asks all brokers at once, each with
/// `timeout`. If `topic` is `None`, checks all topics.
///
/// Brokers that do not answer are ignored. If none answers, the result is empty.
pub async fn leaderless_partitions(
    brokers: &[BrokerAddress],
    topic: Option<&str>,
    timeout: Duration,
) -> Vec<LeaderlessPartition> {
    let topics = topic.as_ref().map(std::slice::from_ref);
    let asked = brokers
        .iter()
        .map(|broker| super::metadata(broker, topics, timeout));
    let views: Vec<ClusterView> = join_all(asked).await.into_iter().flatten().collect();
    views
        .first()
        .map_or_else(Vec::new, |first| without_leader(first, &views))
}

fn without_leader(first: &ClusterView, views: &[ClusterView]) -> Vec<LeaderlessPartition> {
    let partitions = first.topics.iter().flat_map(|topic| {
        topic
            .partitions
            .iter()
            .map(move |partition| LeaderlessPartition {
                topic: topic.name.clone(),
                partition: partition.index,
                replicas: partition.replicas.clone(),
            })
    });
    let is_led = |candidate: &LeaderlessPartition| {
        views
            .iter()
            .map(|view| view.leader(&candidate.topic, candidate.partition))
            .any(|leader| leader.is_some())
    };
    partitions.filter(|partition| !is_led(partition)).collect()
}
