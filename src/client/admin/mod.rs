//! Typed requests to one broker.
//!
//! Each call sends one request to the connected broker and returns that broker's response. The
//! caller chooses the broker: these calls do not look for a partition's leader or a group's
//! coordinator. [`ClusterAdmin`] does.

mod acls;
mod alter;
mod cluster;
mod configs;
mod groups;
mod offsets;
mod sizes;
mod view;

use std::net::SocketAddr;
use std::time::Duration;

use chronik_model::{NodeId, TopicId, defaults};
pub use cluster::{BrokerAddresses, ClusterAdmin, GroupDescription, OffsetRanges};
pub use configs::{ConfigEntry, ConfigSource};
use kafka_protocol::messages::create_topics_request::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig,
};
use kafka_protocol::messages::describe_quorum_request::{PartitionData, TopicData};
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{
    BrokerId, CreateTopicsRequest, CreateTopicsResponse, DeleteTopicsRequest,
    DescribeQuorumRequest, InitProducerIdRequest, MetadataRequest, TopicName,
};
use kafka_protocol::protocol::StrBytes;
pub use offsets::{Coordinator, CoordinatorOf, OffsetSpec, group_id};
pub use sizes::{TopicSize, topic_sizes};
pub use view::{
    BrokerEndpoint, ClusterView, LeaderlessPartition, PartitionView, TopicView,
    leaderless_partitions, resolve,
};

use super::api::Api;
use super::connection::{Connection, with_timeout};
use super::error::{CallError, ClientError, ErrorCode};
use crate::BrokerAddress;

/// Identity of an idempotent producer (KIP-98).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProducerIdentity {
    /// Unique in the cluster.
    pub id: i64,
    /// Incremented each time the id is initialized again.
    pub epoch: i16,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct NewTopic {
    pub name: String,
    /// The broker's default when `None` (KIP-464).
    pub partitions: Option<u32>,
    /// Replicas of each partition; the broker's default when `None`.
    pub replication_factor: Option<u16>,
    pub configs: Vec<(String, String)>,
}

impl NewTopic {
    fn into_request(self) -> CreatableTopic {
        // A number that does not fit the wire type becomes the maximum, which every broker rejects.
        let partitions = |count| i32::try_from(count).unwrap_or(i32::MAX);
        let replicas = |count| i16::try_from(count).unwrap_or(i16::MAX);
        CreatableTopic::default()
            .with_name(topic_name(&self.name))
            .with_num_partitions(self.partitions.map_or(-1, partitions))
            .with_replication_factor(self.replication_factor.map_or(-1, replicas))
            .with_configs(self.configs.into_iter().map(config).collect())
    }
}

fn config((name, value): (String, String)) -> CreatableTopicConfig {
    CreatableTopicConfig::default()
        .with_name(StrBytes::from_string(name))
        .with_value(Some(StrBytes::from_string(value)))
}

/// A connection to one broker, with a timeout for each call.
///
/// A call fails if the connection ends or times out, the response is malformed, or the broker returns an
/// error code.
#[derive(Debug)]
pub struct Admin {
    connection: Connection,
    timeout: Duration,
}

impl Admin {
    /// Connects to `addr`. `timeout` applies to connecting and then to each call. Fails if the connection is
    /// refused or times out.
    pub async fn connect(addr: &BrokerAddress, timeout: Duration) -> Result<Self, ClientError> {
        let connection = Connection::open(addr, timeout).await?;
        Ok(Self {
            connection,
            timeout,
        })
    }

    pub fn addr(&self) -> SocketAddr {
        self.connection.addr()
    }

    pub fn broker(&self) -> &BrokerAddress {
        self.connection.broker()
    }

    /// Requests this broker's view of the cluster, without creating any topic. For `topics`, `None` asks for all and
    /// `Some(&[])` for none.
    ///
    /// Fails if no valid response arrives. Errors of single topics and partitions are part of the view.
    pub async fn metadata(&self, topics: Option<&[&str]>) -> Result<ClusterView, CallError> {
        let topics = topics.map(|names| names.iter().copied().map(named).collect());
        let request = MetadataRequest::default()
            .with_topics(topics)
            .with_allow_auto_topic_creation(false);
        let answer = self.call(request).await?;
        Ok(ClusterView::from_response(answer, self.broker().profile()).await)
    }

    /// Returns the leader of the KRaft quorum and its epoch, or `None` if the responding controller does not lead.
    /// Fails if DescribeQuorum gets no valid response or a top-level error code.
    pub async fn quorum_leader(&self) -> Result<Option<(NodeId, u64)>, CallError> {
        let log = TopicData::default()
            .with_topic_name(topic_name("__cluster_metadata"))
            .with_partitions(vec![PartitionData::default()]);
        let answer = self
            .call(DescribeQuorumRequest::default().with_topics(vec![log]))
            .await?;
        self.check(answer.error_code, None)?;
        let quorum = self.only(self.only(answer.topics)?.partitions)?;
        let leader = self
            .broker()
            .profile()
            .broker_ids
            .node(quorum.leader_id.0)
            .filter(|_| quorum.error_code == 0);
        Ok(leader.zip(u64::try_from(quorum.leader_epoch).ok()))
    }

    /// Gets a new producer id and epoch for an idempotent producer without a transactional id. Fails if no valid
    /// response arrives or the broker returns an error code.
    pub async fn init_producer_id(&self) -> Result<ProducerIdentity, CallError> {
        let request = InitProducerIdRequest::default()
            .with_transactional_id(None)
            .with_transaction_timeout_ms(i32::MAX)
            .with_producer_id((-1).into())
            .with_producer_epoch(-1);
        let answer = self.call(request).await?;
        self.check(answer.error_code, None)?;
        Ok(ProducerIdentity {
            id: answer.producer_id.0,
            epoch: answer.producer_epoch,
        })
    }

    /// Creates one topic and returns its id, or `None` if the broker does not support topic ids. Fails if the request
    /// fails or the broker rejects it, for example because the topic exists.
    pub async fn create_topic(&self, topic: NewTopic) -> Result<Option<TopicId>, CallError> {
        self.create(topic.into_request()).await
    }

    /// Like [`Self::create_topic`], for a topic with one partition on `replicas`. The first replica is the preferred
    /// leader. Brokers reject a `topic` that also has a partition count or a replication factor.
    pub async fn create_topic_on(
        &self,
        topic: NewTopic,
        replicas: &[NodeId],
    ) -> Result<Option<TopicId>, CallError> {
        let assignment =
            CreatableReplicaAssignment::default().with_broker_ids(self.broker_ids(replicas));
        self.create(topic.into_request().with_assignments(vec![assignment]))
            .await
    }

    async fn create(&self, topic: CreatableTopic) -> Result<Option<TopicId>, CallError> {
        let created = self.only(self.request_creation(vec![topic]).await?.topics)?;
        self.check(created.error_code, created.error_message.as_ref())?;
        Ok((!created.topic_id.is_nil()).then_some(TopicId(created.topic_id)))
    }

    /// The timeout grows with the number of partitions, because the broker waits until each has a leader.
    async fn request_creation(
        &self,
        topics: Vec<CreatableTopic>,
    ) -> Result<CreateTopicsResponse, ClientError> {
        let partitions = topics
            .iter()
            .map(|topic| topic.num_partitions.max(1).cast_unsigned());
        let partitions = partitions.fold(0, u32::saturating_add);
        let timeout = self.timeout + defaults::TIME_PER_PARTITION * partitions;
        let request = CreateTopicsRequest::default()
            .with_topics(topics)
            .with_timeout_ms(broker_timeout_ms(timeout));
        self.connection.call(request, timeout).await
    }

    /// Deletes the topic `name`. Fails if the broker gives no valid response or rejects the deletion, for example
    /// because the topic does not exist.
    pub async fn delete_topic(&self, name: &str) -> Result<(), CallError> {
        let request = DeleteTopicsRequest::default()
            .with_topic_names(vec![topic_name(name)])
            .with_timeout_ms(self.timeout_ms());
        let deleted = self.only(self.call(request).await?.responses)?;
        self.check(deleted.error_code, deleted.error_message.as_ref())
    }

    /// Sends any Kafka request and returns its response. Fails if no valid response arrives in time. Does not check the
    /// error codes in the response.
    pub async fn call<R: Api>(&self, request: R) -> Result<R::Answer, ClientError> {
        self.connection.call(request, self.timeout).await
    }

    pub(crate) fn check(&self, code: i16, message: Option<&StrBytes>) -> Result<(), CallError> {
        ErrorCode::check(code).map_err(|code| CallError::Broker {
            addr: self.addr(),
            code,
            message: message.map(ToString::to_string),
        })
    }

    /// Returns the only element of a response about one item.
    pub(crate) fn only<T>(&self, answers: impl IntoIterator<Item = T>) -> Result<T, ClientError> {
        let mut answers = answers.into_iter();
        match (answers.next(), answers.next()) {
            (Some(only), None) => Ok(only),
            _ => Err(ClientError::malformed(
                self.addr(),
                "expected exactly one result",
            )),
        }
    }

    fn broker_ids(&self, nodes: &[NodeId]) -> Vec<BrokerId> {
        let ids = &self.broker().profile().broker_ids;
        nodes.iter().map(|node| BrokerId(ids.of(*node))).collect()
    }

    fn timeout_ms(&self) -> i32 {
        broker_timeout_ms(self.timeout)
    }
}

/// The broker's timeout is shorter, so that its error arrives before the client gives up.
fn broker_timeout_ms(client_timeout: Duration) -> i32 {
    i32::try_from(client_timeout.as_millis() * 4 / 5).unwrap_or(i32::MAX)
}

/// Requests the metadata of `topics` from the broker at `addr`, on a new connection. `None` requests all topics. Fails
/// if the broker is unreachable or sends no valid response within `timeout`.
pub async fn metadata(
    addr: &BrokerAddress,
    topics: Option<&[&str]>,
    timeout: Duration,
) -> Result<ClusterView, CallError> {
    let asking = async { Admin::connect(addr, timeout).await?.metadata(topics).await };
    with_timeout(addr.socket, timeout, asking).await
}

fn named(topic: &str) -> MetadataRequestTopic {
    MetadataRequestTopic::default().with_name(Some(topic_name(topic)))
}

pub fn topic_name(topic: &str) -> TopicName {
    TopicName(StrBytes::from_string(topic.to_owned()))
}

#[cfg(test)]
mod tests;
