//! The clients of a scenario: producers, consumers, consumer groups, and observers of the nodes'
//! metadata.
//!
//! The history of the scenario contains every request, including each retry. Each client has its
//! own connections. The load is open-loop: 1,000 records a second for each partition. An idempotent
//! producer with five requests in flight sends three quarters of the records, and a plain producer
//! with one request in flight sends the rest. In addition, one plain producer for each node sends
//! only to that node, whether it leads the partition or not. So [`LoadProfile::FullLoad`] tests how
//! followers, deposed leaders and isolated nodes respond. This module only records; `checker`
//! checks the history.

mod attributes;
mod consumer;
mod contents;
mod context;
mod coordinator;
mod group_offsets;
mod identity;
mod idle_consumers;
mod list_offsets;
mod load_profile;
mod member;
mod metadata_observer;
mod new_group;
mod operator;
mod outcome;
mod output;
mod pace;
mod partition_producer;
mod processor;
mod protocol_check;
mod recorder;
mod replica;
mod route;
mod searcher;
mod session;
mod spans;
mod tasks;
mod window;

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use chronik_client::transactions::TransactionProtocol;
use chronik_model::NodeId;
use consumer::Cursor;
pub use context::{LoadTopic, RunContext};
use futures::future::try_join_all;
pub use group_offsets::{committed_offsets, group_of};
use identity::new_producer_id;
pub use identity::request_producer_id;
pub use idle_consumers::IdleConsumers;
pub use load_profile::LoadProfile;
use member::Member;
pub use member::{GroupKind, TIMEOUTS as MEMBER_TIMEOUTS};
use metadata_observer::MetadataObserver;
pub use metadata_observer::{Leaders, metadata_event};
pub use new_group::NewGroup;
pub use operator::{Operator, Removal};
use pace::{LoadRate, LoadState};
pub use partition_producer::MAX_BATCH_BYTES;
use partition_producer::{BrokerChoice, LoadConfig, PartitionProducer, Producer, ProducerOptions};
use processor::{KeepOpen, Processor};
pub use protocol_check::protocol_check;
pub use recorder::{HistorySink, ProcessRole, ProgressSnapshot, Recorder};
pub use replica::{Replica, write_probe};
pub use route::{ATTEMPT_TIMEOUT, Brokers, SilentBrokers, brokers};
pub use searcher::Searcher;
use session::ProcessorConfig;
pub use session::TRANSACTION_TIMEOUT;
use spans::ClientSpans;
pub use tasks::abort;
use tasks::{join, resume_panic};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::error::ScenarioError;
use super::history::{History, LoadClient, TopicPartition, ValueHeader, ValueId, topic_hash};

const MEMBERS: usize = 2;
/// Number of producers with a long timeout. Each has only one batch in flight for a partition, so
/// this is also the number of batches that are in flight when the partition's leader is paused.
const LONG_TIMEOUT_PRODUCERS: usize = 4;
/// Number of records per second that each producer with a long timeout sends to each partition.
const LONG_TIMEOUT_RATE: f64 = 20.0;
/// How long a producer with a long timeout waits for a response. Scenarios pause a leader for up to
/// 10 s. The `timeout_ms` in the request is a fifth shorter, and must be longer than the pause too.
const LONG_TIMEOUT: Duration = Duration::from_secs(20);
/// Number of records per second and partition from each producer that sends only to one node.
const STAYING_RATE: f64 = 20.0;
/// Number of records per second and partition of each of the [`LoadProfile::NewProducers`].
const NEW_PRODUCER_RATE: f64 = 10.0;
/// The history identifies a client's connections by number. For each partition of a producer, the
/// numbers start at another multiple of this, so that they do not overlap.
const CONNECTIONS: u32 = 100_000;
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub struct Workload {
    pub topic: u32,
    /// The records a second, of all partitions together, that deadlines may assume before any reduction of the load.
    pub expected_rate: f64,
    load: watch::Sender<LoadState>,
    producers: JoinSet<()>,
    consumers: JoinSet<()>,
    pollers: JoinSet<()>,
    members: JoinSet<()>,
    group_kind: GroupKind,
    generations: Vec<watch::Receiver<Option<i32>>>,
    keep_open: watch::Sender<KeepOpen>,
    /// Makes the members leave their consumer group, and the pollers send their last fetch.
    stop: watch::Sender<bool>,
    spans: ClientSpans,
}

impl Workload {
    fn new(context: &RunContext, topic: &LoadTopic) -> Self {
        Self {
            topic: topic.number,
            expected_rate: 0.0,
            load: watch::Sender::new(LoadState::Off),
            producers: JoinSet::new(),
            consumers: JoinSet::new(),
            pollers: JoinSet::new(),
            members: JoinSet::new(),
            group_kind: context.group_kind,
            generations: Vec::new(),
            keep_open: watch::Sender::new(KeepOpen::No),
            stop: watch::Sender::new(false),
            spans: ClientSpans::new(&context.recorder),
        }
    }

    /// Starts a transactional consume-transform-produce workload from `input` to `output`, with one client per input
    /// partition. Also starts a `read_committed` consumer for each replica of `output`. `value_bytes` is the size of an
    /// output value in bytes.
    pub(crate) fn start_transactional(
        context: &RunContext,
        [input, output]: [&LoadTopic; 2],
        value_bytes: usize,
        protocols: &'static [TransactionProtocol],
    ) -> Self {
        let mut workload = Self::new(context, output);
        workload.spans.add_group(input);
        for partition in input.all_partitions() {
            let config = ProcessorConfig {
                context: context.clone(),
                input_topic: input.clone(),
                input: partition,
                output: output.clone(),
                size: value_bytes,
                protocols,
            };
            let load = workload.load.subscribe();
            let keep_open = workload.keep_open.clone();
            let processor = Processor::new(config, load, keep_open);
            workload.producers.spawn(processor.run());
        }
        for partition in output.all_partitions() {
            for node in context.brokers.keys().copied() {
                workload
                    .spans
                    .add_consumer(LoadClient::ReadCommitted(node), partition);
                let context = context.clone();
                let topic = Arc::clone(&output.name);
                workload.consumers.spawn(async move {
                    let replica = Replica {
                        context: &context,
                        node,
                        topic: &topic,
                        partition,
                    };
                    replica.poll_read_committed().await;
                });
            }
        }
        workload.begin();
        workload
    }

    /// Creates the producers and consumers that put load on `topic`, with records of `record_size` bytes. They send no
    /// records before [`Workload::begin`]. Fails if no broker returns a producer id in time.
    pub async fn prepare(
        context: &RunContext,
        topic: &LoadTopic,
        profile: LoadProfile,
        record_size: usize,
    ) -> Result<Self, ScenarioError> {
        let mut workload = Self::new(context, topic);
        let plain = ProducerOptions {
            identity: None,
            acks: context.acks,
            size: record_size,
            timeout: ATTEMPT_TIMEOUT,
            broker_choice: BrokerChoice::Next,
        };
        let idempotent = ProducerOptions {
            identity: new_producer_id(context, context.brokers.values()).await?,
            ..plain
        };
        let default_rate = profile.rate(context.brokers.len(), record_size);
        let rate = context.rate.map_or(default_rate, f64::from);
        if profile.has_main_producers() {
            // The machine may not carry a higher `--rate`.
            workload.expected_rate = rate.min(default_rate) * f64::from(topic.partitions);
        }
        let endless = |share| move |_partition| pace(rate * share, u64::MAX);
        match profile {
            LoadProfile::FullLoad | LoadProfile::ReducedLoad => {
                workload.add_producer(context, topic, idempotent, endless(0.75));
                workload.add_producer(context, topic, plain, endless(0.25));
                workload.add_staying(context, topic, plain);
                workload.add_group(context, topic);
                workload.add_consumers(context, topic);
            }
            LoadProfile::Idempotent | LoadProfile::ReducedIdempotent => {
                workload.add_producer(context, topic, idempotent, endless(1.0));
            }
            LoadProfile::GroupOnly => {
                workload.add_producer(context, topic, idempotent, endless(1.0));
                workload.add_group(context, topic);
            }
            LoadProfile::NewProducers => {
                workload.add_for_each_broker(context, topic, plain).await?;
            }
            LoadProfile::Exactly(total) => {
                let parts = u64::from(topic.partitions);
                let share = |partition: u32| {
                    let extra = u64::from(u64::from(partition) < total % parts);
                    pace(rate, total / parts + extra)
                };
                workload.add_producer(context, topic, idempotent, share);
                workload.add_consumers(context, topic);
            }
            LoadProfile::LongTimeout => {
                let patient = ProducerOptions {
                    timeout: LONG_TIMEOUT,
                    ..plain
                };
                for _ in 0..LONG_TIMEOUT_PRODUCERS {
                    let pace = |_partition| pace(LONG_TIMEOUT_RATE, u64::MAX);
                    workload.add_producer(context, topic, patient, pace);
                }
            }
        }
        Ok(workload)
    }

    async fn add_for_each_broker(
        &mut self,
        context: &RunContext,
        topic: &LoadTopic,
        plain: ProducerOptions,
    ) -> Result<(), ScenarioError> {
        let identities = context
            .brokers
            .values()
            .map(|broker| new_producer_id(context, [broker]));
        for identity in try_join_all(identities).await? {
            let few = |_partition| pace(NEW_PRODUCER_RATE, u64::MAX);
            self.add_producer(context, topic, ProducerOptions { identity, ..plain }, few);
        }
        Ok(())
    }

    /// Adds one producer for each node. The producer sends only to that node, and only to
    /// partitions with a replica there.
    fn add_staying(&mut self, context: &RunContext, topic: &LoadTopic, plain: ProducerOptions) {
        for node in context.brokers.keys() {
            let producer_options = ProducerOptions {
                broker_choice: BrokerChoice::Fixed(*node),
                ..plain
            };
            self.add_producer(context, topic, producer_options, |_| {
                pace(STAYING_RATE, u64::MAX)
            });
        }
    }

    fn add_producer(
        &mut self,
        context: &RunContext,
        topic: &LoadTopic,
        producer_options: ProducerOptions,
        pace: impl Fn(u32) -> LoadRate,
    ) {
        let producer = Arc::new(Producer {
            client: context.recorder.next_client(),
            attempts: AtomicU64::new(0),
        });
        for partition in topic.all_partitions() {
            let first = match producer_options.broker_choice {
                BrokerChoice::Next => context.leaders.leader_of(partition),
                BrokerChoice::Fixed(node) if !holds(context, partition, node) => continue,
                BrokerChoice::Fixed(node) => Some(node),
            };
            let lane = context.recorder.next_lane();
            let config = LoadConfig {
                recorder: context.recorder.clone(),
                leaders: context.leaders.clone(),
                producer: Arc::clone(&producer),
                options: producer_options,
                load: self.load.subscribe(),
                topic: Arc::clone(&topic.name),
                partition,
                value_header: ValueHeader {
                    run: context.run,
                    topic: topic_hash(&topic.name),
                    partition: partition.1,
                    producer: producer.client,
                    value: ValueId::of(lane, 0),
                },
                lane,
                pace: pace(partition.1),
            };
            self.spans.add_producer(&config);
            let base = partition.1 * CONNECTIONS;
            let route = context.route(first, base);
            self.producers
                .spawn(PartitionProducer::new(config, route).run());
        }
    }

    fn add_group(&mut self, context: &RunContext, topic: &LoadTopic) {
        for _ in 0..MEMBERS {
            self.add_member(context, topic);
        }
        self.spans.add_group(topic);
    }

    fn add_member(&mut self, context: &RunContext, topic: &LoadTopic) {
        let kind = self.group_kind.of_member(self.generations.len());
        let member = Member::new(context, topic, kind, self.stop.subscribe());
        self.generations.push(member.settled_in.subscribe());
        self.members.spawn(member.run());
    }

    fn add_consumers(&mut self, context: &RunContext, topic: &LoadTopic) {
        let reader = context.recorder.next_client();
        let poller = context.recorder.next_client();
        for partition in topic.all_partitions() {
            let cursor = || Cursor::new(context, topic, partition, 0);
            self.spans
                .add_consumer(LoadClient::Consumer(reader), partition);
            self.consumers.spawn(cursor().consume_forever(reader));
            let stop = self.stop.subscribe();
            self.pollers
                .spawn(cursor().poll_high_watermark(poller, stop));
        }
    }

    /// Adds clients that ask the present and former leaders for the ends of their logs.
    pub(crate) fn add_list_offsets(&mut self, context: &RunContext, topic: &LoadTopic) {
        for partition in topic.all_partitions() {
            for node in context.brokers.keys() {
                let name = Arc::clone(&topic.name);
                self.consumers
                    .spawn(list_offsets::poll(context.clone(), *node, name, partition));
            }
        }
    }

    /// Lets the prepared producers start sending, and starts measuring the clients' progress.
    pub fn begin(&mut self) {
        self.spans.record_start();
        self.load.send_replace(LoadState::On(Instant::now()));
    }

    /// Asks the workload's transactional client to postpone its next planned abort. That transaction then stays open
    /// until [`Self::abort_open_transaction`] is called.
    pub(crate) fn keep_transaction_open(&self) {
        self.keep_open.send_replace(KeepOpen::Requested);
    }

    /// Triggers a rebalance by adding a member to the workload's consumer group. Does nothing if the workload has no
    /// group.
    pub fn rebalance(&mut self, context: &RunContext, topic: &LoadTopic) {
        if !self.members.is_empty() {
            self.add_member(context, topic);
        }
    }

    /// Whether a heartbeat of every member has succeeded in the same generation.
    pub(crate) fn is_group_settled(&self) -> bool {
        let first = self.generations.first().and_then(|first| *first.borrow());
        let is_same = |other: &watch::Receiver<_>| first.is_some() && *other.borrow() == first;
        self.generations.iter().all(is_same)
    }

    /// Whether a transaction is being kept open after [`Self::keep_transaction_open`].
    pub(crate) fn has_open_transaction(&self) -> bool {
        *self.keep_open.borrow() == KeepOpen::Open
    }

    /// Undoes [`Self::keep_transaction_open`]: signals the workload's transactional client to abort its open
    /// transaction. Does not wait for the abort.
    pub(crate) fn abort_open_transaction(&self) {
        self.keep_open.send_replace(KeepOpen::No);
    }

    /// Stops generating new records. The producers keep running until each pending record is acked or abandoned.
    pub fn stop_load(&mut self) {
        self.abort_open_transaction();
        self.spans.record_load_stop();
        self.load.send_modify(|load| {
            if let LoadState::On(since) = *load {
                *load = LoadState::Stopped(since);
            }
        });
    }

    /// Whether all producers have ended.
    pub fn producers_have_ended(&mut self) -> bool {
        while let Some(ended) = self.producers.try_join_next() {
            resume_panic(ended);
        }
        self.producers.is_empty()
    }

    /// Returns the workload's consumers and consumer groups, each paired with a partition that it reads.
    pub fn consumers(&self) -> &[(LoadClient, TopicPartition)] {
        self.spans.consumers()
    }

    /// Ends all clients; requests in flight are recorded with an unknown result.
    pub async fn end(mut self) {
        abort(&mut self.producers).await;
        abort(&mut self.consumers).await;
        self.spans.record();
        self.stop.send_replace(true);
        // Give the members time to leave their consumer group. Each of their waits is shorter than
        // this, or is interrupted by `stop`.
        let ended = async { tokio::join!(join(&mut self.members), join(&mut self.pollers)) };
        drop(tokio::time::timeout(ANSWER_TIMEOUT, ended).await);
        abort(&mut self.pollers).await;
        abort(&mut self.members).await;
    }
}

/// Starts one background task per node that polls the node's Kafka metadata.
pub(crate) fn start_metadata_observers(context: &RunContext) -> JoinSet<()> {
    let observers = context.brokers.iter().map(|(node, addr)| MetadataObserver {
        context: context.clone(),
        node: *node,
        addr: addr.clone(),
    });
    observers.map(MetadataObserver::run).collect()
}

fn pace(per_second: f64, most: u64) -> LoadRate {
    LoadRate { per_second, most }
}

fn holds(context: &RunContext, partition: TopicPartition, node: NodeId) -> bool {
    let holds = |history: &History| history.replicas_of(partition).contains(&node);
    context.recorder.with_history(holds)
}
