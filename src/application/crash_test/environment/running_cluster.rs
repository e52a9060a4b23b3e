//! The environment of a real test. It uses the nodes' own ports, so all recorded traffic is that of the service.

use std::collections::BTreeMap;
use std::time::{Duration, UNIX_EPOCH};

use async_trait::async_trait;
use chronik_client::admin::{CoordinatorOf, NewTopic};
use chronik_client::producer::{Producer, ProducerEvent, ProducerSettings};
use chronik_client::{ErrorCode, bootstrap};
use chronik_model::rule::{Column, Rule, Side};
use chronik_model::{ClusterSpec, NodeId};
use chronik_protocol::records::Record;
use chronik_registry::client::Encoder;
use chronik_supervisor::traffic::{Activity, Partition, Traffic};
use chronik_supervisor::wait::{Unmet, poll_until, unmet};
use chronik_supervisor::{ClusterHandle, Fault, FaultId, HealScope};
use futures::FutureExt;
use futures::future::{BoxFuture, try_join_all};
use tokio::time::Instant;

use super::{
    ClusterProperties, Environment, ExtraMember, Result, TransactionSize, aborted_transaction,
};
use crate::crash_test::CrashTestError;
use crate::crash_test::feed::{FedRecord, TopicFormat};
use crate::outcome::Topics;
use crate::postgres::TableRow;
use crate::topics::{TopicReader, partitions};
use crate::{CheckError, PostgresError};

pub(crate) struct RunningCluster<'a> {
    handle: &'a ClusterHandle,
    pub reader: TopicReader,
    properties: ClusterProperties,
    /// One for each topic that the test feeds.
    producers: BTreeMap<String, Producer>,
}

impl<'a> RunningCluster<'a> {
    pub(crate) fn new(handle: &'a ClusterHandle, spec: &ClusterSpec) -> Self {
        let reader = TopicReader::new(spec, handle);
        Self {
            handle,
            properties: ClusterProperties {
                description: crate::describe_broker(spec),
                nodes: spec.node_count(),
                request_timeout: reader.timeout,
                election_delay: spec.settings.election_delay(),
            },
            reader,
            producers: BTreeMap::new(),
        }
    }
}

#[async_trait(?Send)]
impl Environment for RunningCluster<'_> {
    fn properties(&self) -> &ClusterProperties {
        &self.properties
    }

    fn unix_time(&self) -> Duration {
        UNIX_EPOCH.elapsed().unwrap_or_default()
    }

    async fn activity(&self) -> Result<Activity> {
        Ok(self.handle.activity().await?)
    }

    async fn traffic(&self) -> Result<Traffic> {
        Ok(self.handle.traffic().await?)
    }

    async fn inject(&self, fault: Fault) -> Result<FaultId> {
        Ok(self.handle.inject(fault, None).await?.id)
    }

    async fn heal(&self, scope: HealScope) -> Result {
        self.handle.heal(scope).await?;
        Ok(())
    }

    async fn create_topic(&self, name: &str, partitions: u32) -> Result<bool> {
        let brokers = &self.reader.brokers;
        let controller = bootstrap::connect_to_controller(brokers, self.reader.limit)
            .await
            .map_err(CheckError::from)?;
        let topic = NewTopic {
            name: name.to_owned(),
            partitions: Some(partitions),
            replication_factor: Some(brokers.len().min(3) as u16),
            configs: Vec::new(),
        };
        match controller.create_topic(topic).await {
            Err(error) if error.code() == Some(ErrorCode::TOPIC_EXISTS) => return Ok(false),
            created => created.map_err(CheckError::from)?,
        };
        bootstrap::wait_for_topic(brokers, name).await;
        Ok(true)
    }

    async fn open_input(&mut self, topic: &str) -> Result<TopicFormat> {
        let settings = ProducerSettings::new(self.reader.brokers.clone(), topic);
        let producer = Producer::open(settings, self.reader.limit)
            .await
            .map_err(Unmet::observed)?;
        let encoder = Encoder::of_topic(self.reader.registry.as_ref(), topic)
            .await
            .map_err(Unmet::observed)?;
        let partitions = producer.partition_count();
        self.producers.insert(topic.to_owned(), producer);
        Ok(TopicFormat {
            partitions,
            encoder,
        })
    }

    fn queue(&mut self, FedRecord { partition, record }: &FedRecord) -> Result {
        self.producers
            .get_mut(&*partition.topic)
            .expect("each input has been opened")
            .push(partition.index as u32, record.as_new(), Instant::now())
            .map_err(Unmet::observed)?;
        Ok(())
    }

    fn has_queued_records(&self) -> bool {
        self.producers.values().any(Producer::is_busy)
    }

    async fn send_queued(&mut self) -> Result {
        let sends = self.producers.iter_mut().map(async |(topic, producer)| {
            while let Some(event) = producer.next().await {
                if let ProducerEvent::GaveUp(range) = event {
                    return Err(unmet!(
                        "{topic}/{} does not accept a record",
                        range.partition
                    ));
                }
            }
            Ok(())
        });
        try_join_all(sends).await?;
        Ok(())
    }

    async fn write_aborted(&self, record: &FedRecord, size: TransactionSize) -> Result {
        Ok(aborted_transaction::write(&self.reader, record, size).await?)
    }

    async fn read(&self, topics: &mut Topics, traffic: &mut Traffic, rules: &[Rule]) -> Result {
        Ok(self.reader.update(topics, traffic, rules).await?)
    }

    async fn list(&self, store: &Side) -> Result<Vec<String>> {
        Ok(self.reader.list_store(store).await?)
    }

    async fn last_records(&self, topic: &str) -> Result<Vec<Record>> {
        let reader = &self.reader;
        let read = poll_until("a topic can be read", reader.limit, async || {
            let view = reader.fetch_metadata().await?;
            let mut records = Vec::new();
            for partition in partitions(&view).filter(|partition| *partition.topic == *topic) {
                records.extend(reader.last_records(&view, &partition).await?);
            }
            Ok(records)
        });
        Ok(read.await?)
    }

    async fn find_columns(&self, ids: &[String]) -> Result<Vec<(Column, Vec<String>)>> {
        or_empty_without_database(self.reader.postgres.find(ids).await)
    }

    async fn rows_with(&self, text: &str) -> Result<Vec<TableRow>> {
        or_empty_without_database(self.reader.postgres.rows_with(text).await)
    }

    async fn delete_records(&self, before: &BTreeMap<Partition, i64>) -> Result {
        let reader = &self.reader;
        let deleted = poll_until("the inputs are deleted", reader.limit, async || {
            let view = reader.fetch_metadata().await?;
            for (partition, offset) in before {
                reader
                    .connect_to_leader(&view, partition)
                    .await?
                    .delete_records(&partition.topic, partition.index as u32, *offset)
                    .await?;
            }
            Ok(())
        });
        Ok(deleted.await?)
    }

    async fn delete_offsets(&self, group: &str, partitions: &[&Partition]) -> Result {
        let reader = &self.reader;
        let deleted = poll_until("the offsets are deleted", reader.limit, async || {
            let coordinator = reader.coordinator(CoordinatorOf::Group, group).await?;
            for offset in coordinator.group_offsets(group).await? {
                let partition = Partition {
                    topic: offset.topic.as_str().into(),
                    index: offset.partition,
                };
                if partitions.contains(&&partition) {
                    coordinator.delete_offset(group, &offset).await?;
                }
            }
            Ok(())
        });
        Ok(deleted.await?)
    }

    async fn leaders(&self) -> Result<BTreeMap<Partition, NodeId>> {
        let view = self.reader.fetch_metadata().await?;
        let with_leader = |partition: Partition| {
            let leader = view.leader(&partition.topic, partition.index as u32)?;
            Some((partition, leader))
        };
        Ok(partitions(&view).filter_map(with_leader).collect())
    }

    async fn topics_with_fewer_replicas(&self, minimum: usize) -> Result<BTreeMap<String, usize>> {
        let view = self.reader.fetch_metadata().await?;
        let topics = view.topics.iter().filter_map(|topic| {
            let has_fewer = topic.partitions.first()?.replicas.len() < minimum;
            has_fewer.then(|| (topic.name.clone(), topic.partitions.len()))
        });
        Ok(topics.collect())
    }

    async fn coordinator(&self, key_type: CoordinatorOf, key: &str) -> Result<Option<NodeId>> {
        let reader = &self.reader;
        let address = reader.coordinator_address(key_type, key).await?;
        Ok((1..)
            .zip(&reader.brokers)
            .find(|(_, broker)| **broker == address)
            .map(|(node, _)| NodeId(node)))
    }

    async fn members(&self, group: &str) -> Result<BTreeMap<String, Vec<String>>> {
        let reader = &self.reader;
        let described = poll_until("a group is described", reader.limit, async || {
            let coordinator = reader.coordinator(CoordinatorOf::Group, group).await?;
            Ok(coordinator.group_members(group).await?)
        })
        .await?;
        Ok(described
            .into_iter()
            .flat_map(|described| described.members)
            .map(|member| (member.id, member.assignment.into_keys().collect()))
            .collect())
    }

    async fn remove_member(&self, group: &str, member: &str) -> Result {
        let reader = &self.reader;
        let removed = poll_until("a member is removed", reader.limit, async || {
            let coordinator = reader.coordinator(CoordinatorOf::Group, group).await?;
            Ok(coordinator.remove_member(group, member.to_owned()).await?)
        });
        Ok(removed.await?)
    }

    async fn join_group(&self, member: ExtraMember) -> Result<BoxFuture<'static, Unmet>> {
        let coordinator = self
            .reader
            .coordinator_address(CoordinatorOf::Group, &member.group)
            .await?;
        Ok(async move {
            let Err(refusal) = member.run(&coordinator).await;
            refusal
        }
        .boxed())
    }
}

fn or_empty_without_database<T>(
    found: std::result::Result<Vec<T>, PostgresError>,
) -> Result<Vec<T>> {
    match found {
        Err(PostgresError::NoUrl) => Ok(Vec::new()),
        found => found.map_err(CrashTestError::Search),
    }
}
