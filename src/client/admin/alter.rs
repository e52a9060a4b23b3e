//! Changes existing topics.

use chronik_model::{NodeId, TopicId};
use kafka_protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsTopic,
};
use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use kafka_protocol::messages::{
    AlterPartitionReassignmentsRequest, CreatePartitionsRequest, DeleteRecordsRequest,
    DeleteTopicsRequest, IncrementalAlterConfigsRequest, ListPartitionReassignmentsRequest,
};
use kafka_protocol::protocol::StrBytes;

use super::configs::{BROKER, ConfigSource, TOPIC};
use super::{Admin, topic_name};
use crate::ErrorCode;
use crate::api::InVersion;
use crate::error::CallError;

const SET: i8 = 0;
const DELETE: i8 = 1;
/// The first version of DeleteTopics with topic ids.
const DELETES_BY_ID: i16 = 6;

impl Admin {
    /// Changes configs of a topic. A config without a value gets the broker's default. Fails if no valid
    /// response arrives or the broker returns an error code.
    pub async fn alter_configs(
        &self,
        topic: &str,
        configs: impl IntoIterator<Item = (String, Option<String>)>,
    ) -> Result<(), CallError> {
        self.alter_resource(TOPIC, topic, configs).await
    }

    /// Deletes the broker configs that were set at runtime. To delete those of the connected broker, pass its id as
    /// `broker`. To delete the cluster-wide ones, pass an empty string. Fails if no valid response arrives or the
    /// broker rejects a request.
    pub async fn delete_dynamic_configs(&self, broker: &str) -> Result<(), CallError> {
        let mut configs = self.configs(BROKER, broker).await?;
        configs.retain(|config| config.source == ConfigSource::DynamicBroker);
        for config in configs {
            match self
                .alter_resource(BROKER, broker, [(config.name, None)])
                .await
            {
                // Apache Kafka sets `min.insync.replicas` itself, and refuses to delete it (KIP-966).
                Err(error) if error.code() == Some(ErrorCode::INVALID_CONFIG) => {}
                result => result?,
            }
        }
        Ok(())
    }

    pub(super) async fn alter_resource(
        &self,
        resource_type: i8,
        name: &str,
        configs: impl IntoIterator<Item = (String, Option<String>)>,
    ) -> Result<(), CallError> {
        let resource = AlterConfigsResource::default()
            .with_resource_type(resource_type)
            .with_resource_name(StrBytes::from_string(name.to_owned()))
            .with_configs(configs.into_iter().map(change).collect());
        let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
        let altered = self.only(self.call(request).await?.responses)?;
        self.check(altered.error_code, altered.error_message.as_ref())
    }

    /// Adds partitions to a topic, so that it has `count` in total. Fails if no valid response arrives or the
    /// broker returns an error code.
    pub async fn create_partitions(&self, topic: &str, count: u32) -> Result<(), CallError> {
        // A number that does not fit the wire type becomes the maximum, which every broker rejects.
        let topic = CreatePartitionsTopic::default()
            .with_name(topic_name(topic))
            .with_count(i32::try_from(count).unwrap_or(i32::MAX))
            .with_assignments(None);
        let request = CreatePartitionsRequest::default()
            .with_topics(vec![topic])
            .with_timeout_ms(self.timeout_ms());
        let created = self.only(self.call(request).await?.results)?;
        self.check(created.error_code, created.error_message.as_ref())
    }

    /// Deletes the records of a partition before `offset`. Fails if no valid response arrives or the broker
    /// returns an error code, as it does if it is not the leader.
    pub async fn delete_records(
        &self,
        topic: &str,
        partition: u32,
        offset: i64,
    ) -> Result<(), CallError> {
        let partition = DeleteRecordsPartition::default()
            .with_partition_index(partition.cast_signed())
            .with_offset(offset);
        let topic = DeleteRecordsTopic::default()
            .with_name(topic_name(topic))
            .with_partitions(vec![partition]);
        let request = DeleteRecordsRequest::default()
            .with_topics(vec![topic])
            .with_timeout_ms(self.timeout_ms());
        let topic = self.only(self.call(request).await?.topics)?;
        self.check(self.only(topic.partitions)?.error_code, None)
    }

    /// Deletes a topic by its id (KIP-516), so that a late request cannot hit a new topic of that name. Fails
    /// if no valid response arrives or the broker returns an error code.
    pub async fn delete_topic_id(&self, id: TopicId) -> Result<(), CallError> {
        let request = DeleteTopicsRequest::default()
            .with_topics(vec![
                DeleteTopicState::default()
                    .with_name(None)
                    .with_topic_id(id.0),
            ])
            .with_timeout_ms(self.timeout_ms());
        let version = DELETES_BY_ID;
        let deleted = self.only(self.call(InVersion { version, request }).await?.responses)?;
        self.check(deleted.error_code, deleted.error_message.as_ref())
    }

    /// Starts to move the replicas of a partition to these nodes (KIP-455). `None` cancels a move. Fails if no
    /// valid response arrives or the broker returns an error code.
    pub async fn reassign(
        &self,
        topic: &str,
        partition: u32,
        replicas: Option<&[NodeId]>,
    ) -> Result<(), CallError> {
        let partition = ReassignablePartition::default()
            .with_partition_index(partition.cast_signed())
            .with_replicas(replicas.map(|nodes| self.broker_ids(nodes)));
        let topic = ReassignableTopic::default()
            .with_name(topic_name(topic))
            .with_partitions(vec![partition]);
        let request = AlterPartitionReassignmentsRequest::default()
            .with_topics(vec![topic])
            .with_timeout_ms(self.timeout_ms());
        let answer = self.call(request).await?;
        self.check(answer.error_code, answer.error_message.as_ref())?;
        let moved = self.only(self.only(answer.responses)?.partitions)?;
        self.check(moved.error_code, moved.error_message.as_ref())
    }

    /// Lists the partitions that are being reassigned (KIP-455), as names such as `orders/0`. Fails if no valid
    /// response arrives or the broker returns an error code.
    pub async fn reassignments(&self) -> Result<Vec<String>, CallError> {
        let request = ListPartitionReassignmentsRequest::default()
            .with_topics(None)
            .with_timeout_ms(self.timeout_ms());
        let answer = self.call(request).await?;
        self.check(answer.error_code, answer.error_message.as_ref())?;
        let names = answer.topics.iter().flat_map(|topic| {
            topic
                .partitions
                .iter()
                .map(|moving| format!("{}/{}", *topic.name, moving.partition_index))
        });
        Ok(names.collect())
    }
}

fn change((name, value): (String, Option<String>)) -> AlterableConfig {
    AlterableConfig::default()
        .with_name(StrBytes::from_string(name))
        .with_config_operation(if value.is_some() { SET } else { DELETE })
        .with_value(value.map(StrBytes::from_string))
}
