//! The load of the scenarios on one topic, and their checks of the resulting logs.
//!
//! The test injects the faults itself. All loads on the topic are recorded in one history.

use std::collections::BTreeSet;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use chronik_model::NodeId;
use chronik_scenarios::Invariant;
use chronik_scenarios::checker::{CheckReport, InvariantResult, check_history};
use chronik_scenarios::history::{
    EndReason, EnginePromises, Event, GapLimits, Header, Healed, History, InapplicableInvariant,
    LoadClient, Micros, MinimumEvidence, ProduceAttempt, ProduceOutcome, ScenarioEnd, Topic,
    TopicPartition, VERSION, ValueHeader, ValueId, encode_value, topic_hash,
};
use chronik_scenarios::metrics::measure_waits;
use chronik_scenarios::workload::{
    Leaders, LoadProfile, LoadTopic, Recorder, Replica, RunContext, SilentBrokers, Workload,
    brokers,
};
use tokio::time::Instant;

use crate::support::cluster::{Cluster, NODES};
use crate::support::output::print_line;
use crate::support::wait::until;

/// Bytes of each value.
const SIZE: usize = 100;
const AROUND: Duration = Duration::from_millis(300);
/// Timeout for the acks of pending records, and for reading a whole replica.
const SETTLE_TIMEOUT: Duration = Duration::from_mins(1);
/// The number of the run, which every value contains.
const RUN: u64 = 1;
/// The invariants of logs. Each must have something to check.
const OF_LOGS: [Invariant; 6] = [
    Invariant::AckedIsDurable,
    Invariant::OneOffsetOneValue,
    Invariant::NoDuplicate,
    Invariant::NoPhantomRecords,
    Invariant::Order,
    Invariant::ReplicasConverge,
];

/// The times of one load.
struct Load {
    started: Micros,
    /// When the action began.
    acted: Micros,
    /// When the last record was due.
    stopped: Micros,
}

/// A topic and all loads on it.
pub(crate) struct Loaded<'a> {
    cluster: &'a Cluster,
    context: RunContext,
    topic: LoadTopic,
    clients: Vec<LoadProfile>,
    around: Duration,
    loads: Vec<Load>,
}

impl<'a> Loaded<'a> {
    /// Creates a topic for idempotent producers.
    pub(crate) async fn create(cluster: &'a Cluster, name: &str, partitions: u32) -> Self {
        cluster.create_topic(name, partitions).await;
        let recorder = Recorder::begin(Box::new(std::io::sink()), header());
        let loaded = Self {
            cluster,
            context: RunContext {
                group_kind: chronik_scenarios::workload::GroupKind::Eager,
                acks: chronik_client::producer::Acks::All,
                recorder: recorder.expect("nothing is written"),
                brokers: brokers(NODES.map(|node| (node, cluster.kafka(node)))),
                leaders: Leaders::default(),
                silent: SilentBrokers::default(),
                run: RUN,
                rate: None,
            },
            topic: LoadTopic {
                name: Arc::from(name),
                number: 0,
                partitions,
            },
            clients: vec![LoadProfile::Idempotent],
            around: AROUND,
            loads: Vec::new(),
        };
        loaded.context.recorder.record(Event::Topic(Topic {
            at: loaded.now(),
            name: name.to_owned(),
            partitions: vec![NODES.into(); partitions as usize],
            moves: false,
        }));
        for partition in loaded.topic.all_partitions() {
            let leader = cluster.leader(name, partition.1).await;
            loaded.context.leaders.record_leader(partition, 0, leader);
        }
        loaded
    }

    /// Replaces the clients.
    pub(crate) fn by(self, clients: &[LoadProfile]) -> Self {
        let clients = clients.to_vec();
        Self { clients, ..self }
    }

    /// Sets how long the load runs before and after the action.
    pub(crate) fn around(self, around: Duration) -> Self {
        Self { around, ..self }
    }

    /// Runs the load during `action`, and waits until no record is pending.
    pub(crate) async fn during<T>(&mut self, action: impl Future<Output = T>) -> T {
        let mut workloads = Vec::new();
        for clients in &self.clients {
            let prepared = until("the clients have producer ids", async || {
                let workload = Workload::prepare(&self.context, &self.topic, *clients, SIZE).await;
                workload.map_err(|error| error.to_string())
            });
            workloads.push(prepared.await);
        }
        let started = self.now();
        workloads.iter_mut().for_each(Workload::begin);
        tokio::time::sleep(self.around).await;
        let acted = self.now();
        let done = action.await;
        tokio::time::sleep(self.around).await;
        self.loads.push(Load {
            started,
            acted,
            stopped: self.now(),
        });
        let deadline = Instant::now() + SETTLE_TIMEOUT;
        for mut workload in workloads {
            workload.stop_load();
            // `judge` finds records that are still pending at the deadline.
            until("the load ends", async || {
                let is_over = workload.producers_have_ended() || Instant::now() > deadline;
                is_over
                    .then_some(())
                    .ok_or_else(|| String::from("records are pending"))
            })
            .await;
            workload.end().await;
        }
        done
    }

    /// Runs a short load without an action.
    pub(crate) async fn for_a_moment(&mut self) {
        self.during(async {}).await;
    }

    fn now(&self) -> Micros {
        self.context.recorder.now()
    }

    /// Records everything that the clients do; its clones share one history.
    pub(crate) fn recorder(&self) -> Recorder {
        self.context.recorder.clone()
    }

    fn history<T: Default>(&self, read: impl FnOnce(&History) -> T) -> T {
        self.context.recorder.with_history(read)
    }

    /// The results of all attempts that were not acked, of clients without idempotence.
    pub(crate) fn failures(&self) -> Vec<ProduceOutcome> {
        let failed = |one: &&ProduceAttempt| one.identity.is_none() && one.acked_offset().is_none();
        self.history(|history| {
            history
                .attempts
                .iter()
                .filter(failed)
                .map(|attempt| attempt.outcome.clone())
                .collect()
        })
    }

    /// The value of the record `number` of the last load on partition 0, counted from 0.
    pub(crate) fn value(&self, number: u64) -> Vec<u8> {
        let since = self.loads.last().expect("there was a load").started;
        let first = |one: &&ProduceAttempt| one.partition.1 == 0 && one.sent >= since;
        let first = self.history(|history| {
            let first = history.attempts.iter().find(first);
            first.map(|first| (first.client, first.values.0))
        });
        let (producer, ValueId(first)) = first.expect("it was sent");
        let mark = ValueHeader {
            run: RUN,
            topic: topic_hash(&self.topic.name),
            partition: 0,
            producer,
            value: ValueId(first + number),
        };
        encode_value(&mark, SIZE)
    }

    /// The longest time without an ack in any partition, from the action to the end of a load.
    fn gap(&self, load: &Load) -> Duration {
        let longest = self.history(|history| {
            let mut clients = measure_waits(history);
            clients.retain(|client| matches!(client.span.client, LoadClient::Producer { .. }));
            clients
                .into_iter()
                .flat_map(|client| client.gaps)
                .filter(|gap| gap.during.end > load.acted && gap.during.start < load.stopped)
                .map(|gap| gap.length)
                .max()
        });
        longest.expect("records were sent")
    }

    /// The longest time without an ack in the last load.
    pub(crate) fn last_gap(&self) -> Duration {
        self.gap(self.loads.last().expect("there was a load"))
    }

    /// Prints the longest time without an ack in the last load. No test checks it.
    pub(crate) fn say_gap(&self, of: &str) {
        let acked = self.context.recorder.acked_count();
        let gap = self.last_gap();
        print_line(&format!("{of}: largest gap {gap:?}, {acked} acked so far"));
    }

    /// Prints the median and the maximum of the largest gaps of all loads.
    pub(crate) fn print_gaps(&self, of: &str) {
        let mut gaps: Vec<Duration> = self.loads.iter().map(|load| self.gap(load)).collect();
        gaps.sort_unstable();
        let median = gaps[gaps.len() / 2];
        let largest = gaps[gaps.len() - 1];
        print_line(&format!(
            "{of}: {} gaps, median {median:?}, largest {largest:?}",
            gaps.len()
        ));
    }

    /// Checks that every record was acked, and that every replica has exactly the sent records.
    pub(crate) async fn judge(self) {
        let unacked = self.unacked();
        assert!(unacked.is_empty(), "never acked: {unacked:?}");
        let report = self.check().await;
        let broken: Vec<_> = report.violations().collect();
        assert!(broken.is_empty(), "{broken:#?}");
        for invariant in OF_LOGS {
            let found = report.invariant(invariant);
            assert_eq!(found.result, InvariantResult::Passed, "{found:#?}");
        }
    }

    fn unacked(&self) -> BTreeSet<ValueId> {
        self.history(|history| {
            let sent = history.attempts.iter();
            let stored = sent.clone().filter(|attempt| attempt.is_acked());
            let mut left: BTreeSet<_> = sent.flat_map(|one| one.values.ids()).collect();
            for value in stored.flat_map(|one| one.values.ids()) {
                left.remove(&value);
            }
            left
        })
    }

    /// Reads all replicas and checks the history.
    pub(crate) async fn check(self) -> CheckReport {
        let recorder = &self.context.recorder;
        recorder.record(Event::Healed(Healed { at: self.now() }));
        for partition in self.topic.all_partitions() {
            let end = self.common_end(partition.1).await;
            for node in NODES {
                let read = self
                    .replica(node, partition)
                    .read(0..end, SETTLE_TIMEOUT)
                    .await;
                recorder.record(Event::Replica(read));
            }
        }
        let at = self.now();
        let how = EndReason::Complete;
        recorder.record(Event::End(ScenarioEnd { at, how }));
        let history = recorder.finish().expect("every event is valid");
        check_history(&history)
    }

    pub(crate) fn replica(&self, node: NodeId, partition: TopicPartition) -> Replica<'_> {
        Replica {
            context: &self.context,
            node,
            topic: &self.topic.name,
            partition,
        }
    }

    /// Waits until all replicas have the same log end and have committed all of it. Returns that
    /// end.
    async fn common_end(&self, partition: u32) -> i64 {
        until("all replicas have the same end", async || {
            let mut ends = Vec::new();
            for node in NODES {
                let status = self.cluster.node_status(node).await?;
                let found = (status.partitions.iter())
                    .find(|found| found.topic == *self.topic.name && found.partition == partition)
                    .ok_or_else(|| format!("{node} has no such replica"))?;
                ends.push((found.log_end, found.high_watermark));
            }
            let (first, _) = ends[0];
            if ends.iter().all(|end| *end == (first, first)) {
                Ok(first)
            } else {
                Err(format!("log ends and high watermarks {ends:?}"))
            }
        })
        .await
    }
}

fn header() -> Header {
    let progress = InapplicableInvariant {
        invariant: Invariant::Progress,
        why: String::from(
            "each test waits for its own acks, and shares the cores with other tests",
        ),
    };
    Header {
        untested: Vec::new(),
        engine: Some(EnginePromises {
            excepted: vec![progress],
            allowed_loss: None,
        }),
        limits: GapLimits::default(),
        version: VERSION,
        scenario: String::from("integration test"),
        seed: 0,
        run: RUN,
        target: String::from("the cluster of a test"),
        repeat: String::from("cargo test"),
        nodes: NODES.into(),
        settings: Vec::new(),
        skipped: Vec::new(),
        minimum: MinimumEvidence::acks_only(),
    }
}
