//! A model of the cluster and its relays. It has the topics `in` and `out`, each with three partitions, and one group.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use async_trait::async_trait;
use chronik_client::admin::CoordinatorOf;
use chronik_client::json_record::InputRecord;
use chronik_model::NodeId;
use chronik_model::rule::{Column, Rule, Side};
use chronik_protocol::records::Record;
use chronik_registry::client::{Decoder, Encoder, SubjectSchema};
use chronik_registry::schema::{Bundle, Format, SchemaSource};
use chronik_supervisor::traffic::{Activity, Client, FaultPeriod, Partition, Traffic};
use chronik_supervisor::wait::Unmet;
use chronik_supervisor::{Fault, FaultId, HealScope, ProcessFault};
use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::time::{Instant, sleep};

use super::group::Group;
use crate::crash_test::CrashTestError;
use crate::crash_test::environment::{
    ClusterProperties, Environment, ExtraMember, TransactionSize,
};
use crate::crash_test::feed::{FedRecord, TopicFormat};
use crate::fault::KAFKA_OUTAGE;
use crate::outcome::{BatchState, PartitionLog, Topics};
use crate::postgres::TableRow;

type Result<T = ()> = std::result::Result<T, CrashTestError>;

pub(super) const PARTITIONS: i32 = 3;
pub(super) const GROUP: &str = "billing";
pub(super) const GROUP_COORDINATOR: NodeId = NodeId(1);
pub(super) const TRANSACTION_COORDINATOR: NodeId = NodeId(2);
/// How often a model looks at a condition that it waits for.
pub(super) const POLL: Duration = Duration::from_millis(10);

#[derive(Clone)]
pub(super) struct ModelCluster {
    state: Arc<Mutex<ClusterState>>,
    properties: Arc<ClusterProperties>,
    pub has_schema: bool,
}

pub(super) struct ClusterState {
    started: Instant,
    pub logs: BTreeMap<Partition, ModelLog>,
    pub group: Group,
    /// The rows of the store that the rule `exec:ids` lists.
    pub stored_ids: Vec<String>,
    /// The number that the rule `exec:balance` reads.
    pub balance: i64,
    pub faults: Vec<(FaultId, Fault)>,
    injections: u64,
    pub traffic: Traffic,
    pub activity: Activity,
}

/// Each record is a batch of its own, so its offset is its index in both lists.
pub(super) struct ModelLog {
    pub start: i64,
    pub records: Vec<Record>,
    pub summary: PartitionLog,
}

pub(super) fn partition(topic: &str, index: i32) -> Partition {
    Partition {
        topic: topic.into(),
        index,
    }
}

/// An input and its output have different leaders, so the service still fetches while its writes fail.
pub(super) fn leader_of(partition: &Partition) -> NodeId {
    let shift = i32::from(*partition.topic == *"out");
    NodeId(((partition.index + shift) % PARTITIONS + 1) as u64)
}

impl ModelCluster {
    pub(super) fn new() -> Self {
        let mut logs = BTreeMap::new();
        for topic in ["in", "out"] {
            for index in 0..PARTITIONS {
                let log = ModelLog {
                    start: 0,
                    records: Vec::new(),
                    summary: PartitionLog::new(std::iter::empty()),
                };
                logs.insert(partition(topic, index), log);
            }
        }
        let state = ClusterState {
            started: Instant::now(),
            logs,
            group: Group::default(),
            stored_ids: Vec::new(),
            balance: 0,
            faults: Vec::new(),
            injections: 0,
            traffic: Traffic {
                clients: vec![Client::default()],
                ..Traffic::default()
            },
            activity: Activity::default(),
        };
        let properties = ClusterProperties {
            description: "model".into(),
            nodes: 3,
            request_timeout: Duration::from_secs(3),
            election_delay: Duration::ZERO,
        };
        Self {
            state: Arc::new(Mutex::new(state)),
            properties: Arc::new(properties),
            has_schema: false,
        }
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, ClusterState> {
        self.state.lock().unwrap()
    }

    /// Waits until `attempt` returns something.
    pub(super) async fn until<T>(&self, attempt: impl Fn(&mut ClusterState) -> Option<T>) -> T {
        loop {
            if let Some(value) = attempt(&mut self.lock()) {
                return value;
            }
            sleep(POLL).await;
        }
    }
}

impl ModelLog {
    /// Adds the new records with their ids, and updates the states of transactions.
    fn copy_to(&self, copy: &mut PartitionLog, topic: &str) {
        for record in &self.records[copy.end as usize..] {
            let batch =
                copy.summarize_batch(topic, std::slice::from_ref(record), &Decoder::default());
            copy.batches.push(batch);
            copy.end += 1;
        }
        for (batch, original) in copy.batches.iter_mut().zip(&self.summary.batches) {
            batch.state = original.state;
            batch.timestamp_ms = original.timestamp_ms;
        }
    }
}

impl ClusterState {
    fn list(&self, store: &Side) -> Vec<String> {
        if *store == Side::Command("balance".into()) {
            return vec![self.balance.to_string()];
        }
        self.stored_ids.clone()
    }

    pub(super) fn now(&self) -> Duration {
        self.started.elapsed()
    }

    /// When a node that is down was killed.
    pub(super) fn killed_at(&self, node: NodeId) -> Option<Duration> {
        let mut open = self
            .traffic
            .faults
            .iter()
            .filter(|period| period.ended.is_none());
        open.find(|period| period.fault == Fault::Process(node, ProcessFault::Kill))
            .map(|period| period.began)
    }

    /// The next node takes over when a killed one has been down for as long as in Apache Kafka.
    pub(super) fn leader(&self, partition: &Partition) -> Option<NodeId> {
        let usual = leader_of(partition);
        match self.killed_at(usual) {
            Some(killed) => {
                (self.now() >= killed + KAFKA_OUTAGE).then_some(NodeId(usual.0 % 3 + 1))
            }
            None => Some(usual),
        }
    }

    /// Returns the offset of the record.
    pub(super) fn append(
        &mut self,
        to: &Partition,
        record: &InputRecord,
        state: BatchState,
    ) -> i64 {
        let timestamp = self.now().as_millis() as i64;
        let log = self.logs.get_mut(to).unwrap();
        let offset = log.summary.end;
        let record = Record {
            offset,
            timestamp,
            key: record.key.clone(),
            value: record.value.clone(),
            headers: Vec::new(),
        };
        let records = std::slice::from_ref(&record);
        let mut batch = log
            .summary
            .summarize_batch(&to.topic, records, &Decoder::default());
        batch.state = state;
        batch.timestamp_ms = timestamp;
        log.summary.batches.push(batch);
        log.summary.end += 1;
        log.records.push(record);
        offset
    }

    /// The relays record a fault of clients only when it hits a request.
    pub(super) fn begin_fault(&mut self, id: FaultId, fault: Fault) {
        if self.traffic.faults.iter().all(|period| period.id != id) {
            let began = self.now();
            self.traffic.faults.push(FaultPeriod {
                id,
                ended: matches!(fault, Fault::Application(_)).then_some(began),
                fault,
                began,
                election: None,
            });
        }
    }

    pub(super) fn end_faults(&mut self, scope: HealScope) {
        let now = self.now();
        let ended: BTreeSet<u64> = self
            .faults
            .extract_if(.., |(id, fault)| match scope {
                HealScope::One(chosen) => chosen == *id,
                HealScope::Network => fault.is_network(),
                HealScope::All => true,
            })
            .map(|(id, _)| id.0)
            .collect();
        for period in &mut self.traffic.faults {
            if ended.contains(&period.id.0) {
                period.ended = Some(now);
            }
        }
    }
}

#[async_trait(?Send)]
impl Environment for ModelCluster {
    fn properties(&self) -> &ClusterProperties {
        &self.properties
    }

    /// The model starts at the epoch, so that each run of a test feeds the same ids to the same partitions.
    fn unix_time(&self) -> Duration {
        self.lock().now()
    }

    async fn activity(&self) -> Result<Activity> {
        Ok(self.lock().activity.clone())
    }

    async fn traffic(&self) -> Result<Traffic> {
        let state = self.lock();
        Ok(Traffic {
            now: state.now(),
            open_connections: state.activity.open_connections,
            ..state.traffic.clone()
        })
    }

    async fn inject(&self, fault: Fault) -> Result<FaultId> {
        let mut state = self.lock();
        state.injections += 1;
        let id = FaultId(state.injections);
        if !matches!(fault, Fault::Client(_)) {
            state.begin_fault(id, fault.clone());
        }
        if !matches!(fault, Fault::Application(_)) {
            state.faults.push((id, fault));
        }
        Ok(id)
    }

    async fn heal(&self, scope: HealScope) -> Result {
        self.lock().end_faults(scope);
        Ok(())
    }

    async fn create_topic(&self, _: &str, _: u32) -> Result<bool> {
        Ok(false)
    }

    async fn open_input(&mut self, _: &str) -> Result<TopicFormat> {
        let encoder = Encoder {
            key: None,
            value: self.has_schema.then(any_json),
        };
        Ok(TopicFormat {
            partitions: PARTITIONS as u32,
            encoder,
        })
    }

    async fn last_records(&self, topic: &str) -> Result<Vec<Record>> {
        let state = self.lock();
        let own = state
            .logs
            .iter()
            .filter(|(partition, _)| *partition.topic == *topic);
        Ok(own.flat_map(|(_, log)| log.records.clone()).collect())
    }

    async fn find_columns(&self, _: &[String]) -> Result<Vec<(Column, Vec<String>)>> {
        Ok(Vec::new())
    }

    async fn rows_with(&self, _: &str) -> Result<Vec<TableRow>> {
        Ok(Vec::new())
    }

    fn queue(&mut self, fed: &FedRecord) -> Result {
        self.lock()
            .append(&fed.partition, &fed.record, BatchState::Committed);
        Ok(())
    }

    fn has_queued_records(&self) -> bool {
        false
    }

    async fn send_queued(&mut self) -> Result {
        Ok(())
    }

    async fn write_aborted(&self, fed: &FedRecord, _: TransactionSize) -> Result {
        self.lock()
            .append(&fed.partition, &fed.record, BatchState::Aborted);
        Ok(())
    }

    async fn read(&self, topics: &mut Topics, traffic: &mut Traffic, rules: &[Rule]) -> Result {
        let state = self.lock();
        topics
            .committed
            .insert(GROUP.into(), state.group.offsets.clone());
        for (partition, log) in &state.logs {
            let sides = rules.iter().flat_map(Rule::sides);
            let sides = sides.filter(|side| side.topic(|name| *name == *partition.topic).is_some());
            let copy = topics
                .logs
                .entry(partition.clone())
                .or_insert(PartitionLog::new(sides.cloned()));
            log.copy_to(copy, &partition.topic);
        }
        for side in rules.iter().flat_map(Rule::sides) {
            if side.is_store() {
                topics.update_listing(side, state.list(side), traffic.now);
            }
        }
        Ok(())
    }

    async fn list(&self, store: &Side) -> Result<Vec<String>> {
        Ok(self.lock().list(store))
    }

    async fn delete_records(&self, before: &BTreeMap<Partition, i64>) -> Result {
        for (partition, offset) in before {
            self.lock().logs.get_mut(partition).unwrap().start = *offset;
        }
        Ok(())
    }

    async fn delete_offsets(&self, _: &str, partitions: &[&Partition]) -> Result {
        let offsets = &mut self.lock().group.offsets;
        offsets.retain(|partition, _| !partitions.contains(&partition));
        Ok(())
    }

    async fn leaders(&self) -> Result<BTreeMap<Partition, NodeId>> {
        let state = self.lock();
        let with_leader =
            |partition: &Partition| Some((partition.clone(), state.leader(partition)?));
        Ok(state.logs.keys().filter_map(with_leader).collect())
    }

    async fn topics_with_fewer_replicas(&self, _: usize) -> Result<BTreeMap<String, usize>> {
        Ok(BTreeMap::new())
    }

    async fn coordinator(&self, key_type: CoordinatorOf, _: &str) -> Result<Option<NodeId>> {
        Ok(Some(match key_type {
            CoordinatorOf::Group => GROUP_COORDINATOR,
            CoordinatorOf::TransactionalId => TRANSACTION_COORDINATOR,
        }))
    }

    async fn members(&self, _: &str) -> Result<BTreeMap<String, Vec<String>>> {
        let with_topic = |member: u64| (member.to_string(), vec!["in".to_owned()]);
        Ok(self.lock().group.members().map(with_topic).collect())
    }

    async fn remove_member(&self, _: &str, member: &str) -> Result {
        self.lock().group.leave(member.parse().unwrap());
        Ok(())
    }

    async fn join_group(&self, member: ExtraMember) -> Result<BoxFuture<'static, Unmet>> {
        let cluster = self.clone();
        let id = cluster.lock().group.join(None);
        member.state.send_modify(|state| state.id = id.to_string());
        Ok(async move {
            cluster.until(|state| state.group.assignment(id)).await;
            member.state.send_modify(|state| state.has_revoked = true);
            std::future::pending().await
        }
        .boxed())
    }
}

fn any_json() -> SubjectSchema {
    let source = SchemaSource {
        schema_type: Format::Json,
        schema: "{}".into(),
        references: Vec::new(),
    };
    SubjectSchema {
        subject: "in-value".into(),
        id: 1,
        schema: Bundle::collect(&source, &|_| None)
            .unwrap()
            .parse()
            .unwrap(),
    }
}
