//! A client that writes to its own topic and triggers the removal of records.
//!
//! The checker requires every acked record, so this topic is not in the history. The operator compares each
//! replica with its acks itself, and records a difference as a failed expectation.

mod acked;
mod commits;
mod verify;

use std::convert::Infallible;
use std::time::Duration;

use acked::AckedRecords;
use bytes::Bytes;
use chronik_client::admin::{Admin, CoordinatorOf, NewTopic, ProducerIdentity};
use chronik_client::producer::{Acks, now_ms, produce_request};
use chronik_client::transactions::{TransactionProtocol, TransactionalProducer, init_request};
use chronik_client::{BrokerAddress, Connection, ErrorCode};
use chronik_model::TopicId;
use chronik_protocol::records::{BatchBuilder, Record};
use commits::{GROUPS, GroupCommits};
use kafka_protocol::messages::{InitProducerIdResponse, TransactionalId};
use kafka_protocol::protocol::StrBytes;
use rand::rngs::StdRng;
use rand::seq::IteratorRandom;
use rand::{RngExt, SeedableRng};

use super::outcome::partition_result;
use super::{ANSWER_TIMEOUT, RunContext};

const RETENTION_MS: i64 = 3000;
/// Shorter than most faults, so that requests also end without a result.
const TIMEOUT_IN_FAULTS: Duration = Duration::from_millis(500);
/// Pause between two operations.
const PAUSE: Duration = Duration::from_millis(50);
/// The share of operations that write a record.
const WRITES: f64 = 0.8;
/// The share of tombstones among the records.
const TOMBSTONES: f64 = 0.1;
/// This many keys are in use at once. After as many writes, a new one replaces the oldest.
const KEYS: u64 = 5;
const MAX_PARTITIONS: u32 = 3;
/// Longer than the scenario waits for the transactional id, so that no timeout ends a transaction for it.
const TRANSACTION_TIMEOUT: Duration = Duration::from_mins(5);

/// Why a request has failed, as the last status of a wait.
type RequestResult<T = ()> = Result<T, Box<dyn std::error::Error + Send + Sync>>;

/// What removes the records of a topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Removal {
    Compaction,
    Retention,
    DeleteRecords,
    /// The topic gets more partitions. Then it is deleted during a transaction, and created again with one.
    /// Groups commit offsets for it.
    DeleteTopic,
}

impl Removal {
    pub const ALL: [Self; 4] = [
        Self::Compaction,
        Self::Retention,
        Self::DeleteRecords,
        Self::DeleteTopic,
    ];

    fn topic_suffix(self) -> &'static str {
        match self {
            Self::Compaction => "compacted",
            Self::Retention => "expiring",
            Self::DeleteRecords => "truncated",
            Self::DeleteTopic => "resized",
        }
    }

    fn configs(self) -> Vec<(&'static str, String)> {
        match self {
            Self::Compaction => vec![
                ("cleanup.policy", "compact".into()),
                ("max.compaction.lag.ms", "500".into()),
                ("delete.retention.ms", "1000".into()),
            ],
            Self::Retention => vec![
                ("retention.ms", RETENTION_MS.to_string()),
                ("segment.ms", "1000".into()),
            ],
            Self::DeleteRecords | Self::DeleteTopic => Vec::new(),
        }
    }
}

#[derive(Debug)]
pub struct Operator {
    context: RunContext,
    pub topic: String,
    pub removal: Removal,
    /// `None` from the request to delete the topic until its creation has succeeded.
    id: Option<TopicId>,
    /// One for each partition whose creation has succeeded.
    partitions: Vec<AckedRecords>,
    /// Only for [`Removal::DeleteTopic`].
    commits: [GroupCommits; GROUPS],
    writes: u64,
    timeout: Duration,
    rng: StdRng,
}

impl Operator {
    /// Creates a test client that checks one way of removing records (`removal`), such as compaction or retention.
    /// `seed` determines its random choices.
    ///
    /// The client uses its own topic, whose name begins with `prefix`. The first call of [`Self::verify`] creates that
    /// topic.
    pub fn new(context: &RunContext, prefix: &str, removal: Removal, seed: u64) -> Self {
        Self {
            context: context.clone(),
            topic: format!("{prefix}-{}", removal.topic_suffix()),
            removal,
            id: None,
            partitions: Vec::new(),
            commits: Default::default(),
            writes: 0,
            timeout: ANSWER_TIMEOUT,
            rng: StdRng::seed_from_u64(seed),
        }
    }

    /// Generates load on this test client's own topic until the future is dropped, which is safe at any time. Randomly
    /// mixes writes with admin requests, such as deleting records or recreating the topic. Ignores failed requests,
    /// because they are expected during faults.
    pub async fn run(&mut self) -> Infallible {
        self.timeout = TIMEOUT_IN_FAULTS;
        loop {
            let _any_result = self.operate().await;
            // An operation takes several connections and requests.
            tokio::time::sleep(PAUSE + 2 * self.context.recorder.load_pause()).await;
        }
    }

    async fn operate(&mut self) -> RequestResult {
        let began = self.context.recorder.now();
        let count = self.partitions.len() as u32;
        let is_write = self.rng.random_bool(WRITES);
        match self.removal {
            _ if self.id.is_none() => self.create_again().await?,
            Removal::DeleteRecords if !is_write => self.delete_records().await?,
            Removal::DeleteTopic if !is_write && count < MAX_PARTITIONS => {
                self.add_partition().await?;
            }
            Removal::DeleteTopic if !is_write => self.shrink().await?,
            Removal::DeleteTopic if self.rng.random() => {
                let group = self.rng.random_range(0..GROUPS);
                return self.check_and_commit(group).await;
            }
            _ => {
                let partition = self.rng.random_range(0..count);
                return self.write(partition).await;
            }
        }
        self.context.recorder.record_operation(began);
        Ok(())
    }

    async fn write(&mut self, partition: u32) -> RequestResult {
        let leader =
            Connection::open(self.leader(partition).await?.broker(), self.timeout()).await?;
        let mut record = self.next_record();
        let mut batch = BatchBuilder::new();
        batch.push(
            record.timestamp,
            record.key.as_deref(),
            record.value.as_deref(),
            &[],
        );
        let timeout = self.timeout();
        let request = produce_request(
            &self.topic,
            [(partition, batch.build())],
            Acks::All,
            timeout,
        );
        let acked = &mut self.partitions[partition as usize];
        let is_only_unacked =
            record.value.is_none() && acked.unacked_tombstone_keys.insert(record.key.clone());
        let answer = leader.call(request, timeout).await?;
        let (code, offset) = partition_result(&answer, &self.topic, partition)
            .ok_or("the response lacks the partition")?;
        check(code)?;
        if is_only_unacked {
            acked.unacked_tombstone_keys.remove(&record.key);
        }
        if offset < acked.end() {
            let why = format!(
                "{}-{partition} acked offset {offset} after offset {}",
                self.topic,
                acked.end() - 1
            );
            self.context
                .recorder
                .record_failed_check("acked offsets increase", why);
        }
        // A broker with LogAppendTime has replaced the timestamp (KIP-32).
        let appended = answer
            .responses
            .iter()
            .flat_map(|topic| &topic.partition_responses)
            .map(|result| result.log_append_time_ms)
            .find(|time| *time >= 0);
        record.timestamp = appended.unwrap_or(record.timestamp);
        record.offset = offset;
        acked.records.insert(offset, record);
        Ok(())
    }

    fn next_record(&mut self) -> Record {
        self.writes += 1;
        let key = self.writes / KEYS + self.rng.random_range(0..KEYS);
        let value =
            (!self.rng.random_bool(TOMBSTONES)).then(|| Bytes::from(self.writes.to_string()));
        Record {
            offset: -1,
            timestamp: now_ms(),
            key: Some(key.to_string().into()),
            value,
            headers: Vec::new(),
        }
    }

    /// Deletes about half of the records.
    async fn delete_records(&mut self) -> RequestResult {
        let leader = self.leader(0).await?;
        let acked = &mut self.partitions[0];
        let offset = (acked.acked_start + acked.end() + 1) / 2;
        acked.requested_start = acked.requested_start.max(offset);
        leader.delete_records(&self.topic, 0, offset).await?;
        acked.acked_start = offset;
        Ok(())
    }

    async fn add_partition(&mut self) -> RequestResult {
        let broker = self.any_broker().await?;
        let count = self.partitions.len() as u32 + 1;
        match broker.create_partitions(&self.topic, count).await {
            // An earlier request without a result has added it.
            Err(error) if error.code() == Some(ErrorCode::INVALID_PARTITIONS) => {
                drop(self.leader(count - 1).await?);
            }
            other => other?,
        }
        self.partitions.push(AckedRecords::default());
        Ok(())
    }

    /// Creates the topic again with fewer partitions than an open transaction has.
    async fn shrink(&mut self) -> RequestResult {
        if self.id.is_some() {
            if self.partitions.len() == 1 {
                self.add_partition().await?;
            }
            self.begin_transaction().await?;
        }
        self.create_again().await
    }

    async fn create_again(&mut self) -> RequestResult {
        let broker = self.any_broker().await?;
        self.replace_topic(&broker).await
    }

    /// Deletes the topic if it exists, and creates it with one partition and a replica on every node.
    ///
    /// `broker` becomes the leader. CreateTopics waits for the leader, so with a leader behind a cut link it would
    /// return only when no node has old metadata any more.
    async fn replace_topic(&mut self, broker: &Admin) -> RequestResult {
        let view = broker.metadata(Some(&[&self.topic])).await?;
        self.id = None;
        if let Some(id) = view.topic(&self.topic).and_then(|topic| topic.id) {
            broker.delete_topic_id(id).await?;
        }
        let configs = self.removal.configs().into_iter();
        let topic = NewTopic {
            name: self.topic.clone(),
            partitions: None,
            replication_factor: None,
            configs: configs
                .map(|(key, value)| (key.to_owned(), value))
                .collect(),
        };
        let mut replicas: Vec<_> = self.context.brokers.keys().copied().collect();
        replicas.sort_by_key(|node| self.context.brokers[node].socket != broker.addr());
        self.id = broker.create_topic_on(topic, &replicas).await?;
        self.partitions = vec![AckedRecords::default()];
        for commits in &mut self.commits {
            commits.acked = None;
        }
        Ok(())
    }

    /// Aborts the last transaction, and begins one on all partitions. Also returns its coordinator.
    async fn begin_transaction(&mut self) -> RequestResult<(TransactionalProducer, Connection)> {
        let broker = self.any_broker().await?;
        let timeout = self.timeout();
        let found = broker
            .find_coordinator(CoordinatorOf::TransactionalId, &self.topic)
            .await?;
        let coordinator = Connection::open(&found.addr, timeout).await?;
        let id = TransactionalId(StrBytes::from_string(self.topic.clone()));
        let InitProducerIdResponse {
            error_code,
            producer_id,
            producer_epoch,
            ..
        } = coordinator
            .call(init_request(&id, TRANSACTION_TIMEOUT), timeout)
            .await?;
        check(error_code)?;
        let identity = ProducerIdentity {
            id: producer_id.0,
            epoch: producer_epoch,
        };
        let producer = TransactionalProducer {
            id,
            protocol: TransactionProtocol::Classic,
            identity,
        };
        let request = producer.add_partitions(&self.topic, self.partitions.len() as u32);
        let topics = coordinator
            .call(request, timeout)
            .await?
            .results_by_topic_v3_and_below;
        topics
            .iter()
            .flat_map(|topic| &topic.results_by_partition)
            .try_for_each(|partition| check(partition.partition_error_code))?;
        Ok((producer, coordinator))
    }

    /// Connects to a broker that lists itself as the leader, and not of an earlier topic of this name.
    async fn leader(&mut self, partition: u32) -> RequestResult<Admin> {
        let broker = self.any_broker().await?;
        let addr = self.leader_according_to(&broker, partition).await?;
        let leader = Admin::connect(&addr, self.timeout()).await?;
        if self.leader_according_to(&leader, partition).await? != addr {
            return Err("the leader has changed".into());
        }
        Ok(leader)
    }

    async fn leader_according_to(
        &self,
        broker: &Admin,
        partition: u32,
    ) -> RequestResult<BrokerAddress> {
        let view = broker.metadata(Some(&[&self.topic])).await?;
        let is_current = view
            .topic(&self.topic)
            .is_some_and(|topic| topic.id == self.id);
        let leader = view.leader(&self.topic, partition).filter(|_| is_current);
        Ok(leader
            .and_then(|leader| self.context.brokers.get(&leader).cloned())
            .ok_or_else(|| format!("{} lists no leader of partition {partition}", broker.addr()))?)
    }

    async fn any_broker(&mut self) -> RequestResult<Admin> {
        let addr = self.context.brokers.values().choose(&mut self.rng);
        Ok(Admin::connect(addr.expect("a cluster has a broker"), self.timeout()).await?)
    }

    fn timeout(&self) -> Duration {
        self.context.recorder.extend_timeout(self.timeout)
    }
}

fn check(code: i16) -> RequestResult {
    Ok(ErrorCode::check(code).map_err(|code| code.to_string())?)
}
