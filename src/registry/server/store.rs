//! Keeps the state of the registry in a compacted topic, of which it is the only writer.
//!
//! A write without an ack may still reach the log. So it is repeated, with the same producer id and sequence number,
//! before any later change is computed. Otherwise two schemas could get one id.

use std::collections::VecDeque;
use std::time::Duration;

use chronik_client::CallError;
use chronik_client::admin::{BrokerAddresses, ClusterAdmin, NewTopic, ProducerIdentity};
use chronik_client::producer::now_ms;
use chronik_model::TopicId;
use chronik_protocol::records::BatchBuilder;
use chronik_protocol::topic::{ADMIN_CLIENT, SCHEMAS_TOPIC};
use tokio::time::{Instant, MissedTickBehavior, interval, timeout};

use super::state::{Change, RegistryState, STORAGE_VERSION};
use super::{RegistryError, Result, SchemaTrial};

/// Longer than a failover of Apache Kafka.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
/// A paused leader never answers. Each attempt gets twice the time of the one before.
const FIRST_ATTEMPT_TIMEOUT: Duration = Duration::from_millis(500);
const RETRY_PAUSE: Duration = Duration::from_millis(20);
const MAX_RECORD_BYTES: usize = 16 << 20;

type CallResult<T> = std::result::Result<T, CallError>;

pub(super) struct Store {
    brokers: BrokerAddresses,
    state: RegistryState,
    is_loaded: bool,
    topic: Option<TopicId>,
    /// Each is one batch. Their order is such that the state is valid after each of them.
    unwritten: VecDeque<Change>,
    /// The producer that writes them, and the sequence number of the first.
    producer: Option<(ProducerIdentity, i32)>,
}

/// Each async method fails if the topic is not available within [`REQUEST_TIMEOUT`].
impl Store {
    pub(super) fn new(brokers: BrokerAddresses, trial: SchemaTrial) -> Self {
        Self {
            brokers,
            state: RegistryState {
                trial: Some(trial),
                ..RegistryState::default()
            },
            is_loaded: false,
            topic: None,
            unwritten: VecDeque::new(),
            producer: None,
        }
    }

    /// The changes that the topic has acknowledged.
    pub(super) fn state(&self) -> &RegistryState {
        &self.state
    }

    /// Creates or reads the topic, unless that has been done. Fails if its schemas have another storage version.
    pub(super) async fn load(&mut self) -> Result<()> {
        if !self.is_loaded {
            self.retry(Self::try_load).await?;
        }
        let mut schemas = self.state.schemas.values();
        if schemas.any(|schema| schema.storage_version != STORAGE_VERSION) {
            return Err(RegistryError::OtherStorageVersion);
        }
        Ok(())
    }

    /// Stores and applies the changes. After a failure, the next [`Self::flush`] does that.
    pub(super) async fn write(&mut self, changes: Vec<Change>) -> Result<()> {
        self.unwritten.extend(changes);
        self.flush().await
    }

    /// Completes the last write.
    pub(super) async fn flush(&mut self) -> Result<()> {
        if self.unwritten.is_empty() {
            Ok(())
        } else {
            self.retry(Self::try_flush).await
        }
    }

    /// Writes the whole state again if the cluster has lost the topic. Otherwise that happens only with the next change.
    pub(super) async fn restore_topic(&mut self) -> Result<()> {
        self.retry(Self::try_flush).await
    }

    async fn retry(&mut self, attempt: impl AsyncFn(&mut Self) -> CallResult<()>) -> Result<()> {
        let began = Instant::now();
        let mut limit = FIRST_ATTEMPT_TIMEOUT;
        let mut attempts = interval(RETRY_PAUSE);
        attempts.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut last = String::from("no broker answers");
        while attempts.tick().await < began + REQUEST_TIMEOUT && began.elapsed() < REQUEST_TIMEOUT {
            match timeout(limit, attempt(self)).await {
                Ok(Ok(())) => return Ok(()),
                Ok(Err(error)) => last = error.to_string(),
                Err(_elapsed) => limit *= 2,
            }
        }
        Err(RegistryError::Store(last))
    }

    /// The topic has a replica on every node, so that any majority of the nodes can serve it.
    async fn connect(&self) -> CallResult<ClusterAdmin> {
        let admin = self.brokers.connect().await?;
        let nodes = self.brokers.all().len();
        if admin.topic(SCHEMAS_TOPIC).is_ok() {
            return Ok(admin);
        }
        let configs = [
            ("cleanup.policy", "compact".to_owned()),
            ("retention.ms", "-1".to_owned()),
            ("min.insync.replicas", (nodes / 2 + 1).to_string()),
            ("max.message.bytes", MAX_RECORD_BYTES.to_string()),
            ("segment.bytes", MAX_RECORD_BYTES.to_string()),
        ];
        let topic = NewTopic {
            name: SCHEMAS_TOPIC.to_owned(),
            partitions: Some(1),
            replication_factor: Some(nodes as u16),
            configs: configs.map(|(name, value)| (name.to_owned(), value)).into(),
        };
        admin.create_missing(vec![topic]).await?;
        self.brokers.connect().await
    }

    async fn try_load(&mut self) -> CallResult<()> {
        let admin = self.connect().await?;
        self.topic = admin.topic(SCHEMAS_TOPIC)?.id;
        let range = admin.offset_range(SCHEMAS_TOPIC, 0).await?;
        let records = admin
            .last_records(
                SCHEMAS_TOPIC,
                &[(0, range.clone())].into(),
                range.end as usize,
            )
            .await?;
        // Other engines let any client write to the topic, and its records must not disable the registry.
        for change in records
            .iter()
            .rev()
            .filter_map(|(_, record)| serde_json::from_slice(record.value.as_ref()?).ok())
        {
            self.state.apply(change);
        }
        self.is_loaded = true;
        Ok(())
    }

    async fn try_flush(&mut self) -> CallResult<()> {
        let mut admin = self.connect().await?;
        admin.client_id = ADMIN_CLIENT;
        let topic = admin.topic(SCHEMAS_TOPIC)?.id;
        if topic != self.topic {
            // A client has deleted the topic, which other engines allow.
            self.unwritten = self
                .state
                .snapshot()
                .chain(self.unwritten.drain(..))
                .collect();
            self.topic = topic;
            self.producer = None;
        }
        while let Some(change) = self.unwritten.front().cloned() {
            let (producer, sequence) = match self.producer {
                Some(known) => known,
                None => *self
                    .producer
                    .insert((admin.controller().await?.init_producer_id().await?, 0)),
            };
            let mut batch = BatchBuilder::new().producer(producer.id, producer.epoch, sequence);
            batch.push(
                now_ms(),
                Some(change.key().as_bytes()),
                Some(serde_json::json!(change).to_string().as_bytes()),
                &[],
            );
            admin.append(SCHEMAS_TOPIC, 0, batch.build()).await?;
            self.unwritten.pop_front();
            self.state.apply(change);
            self.producer = Some((producer, sequence + 1));
        }
        // The brokers may forget this producer before the next write.
        self.producer = None;
        Ok(())
    }
}
