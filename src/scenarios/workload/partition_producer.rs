//! Sends the records of one producer to one partition.
//!
//! Each record is due at a fixed time. As soon as the producer may send another batch, it puts all
//! due records into that batch. The history contains each send as one attempt. 5 ms after a
//! failure, the batch is sent to a new leader or else to the next broker, as another attempt.

use std::collections::{BTreeMap, VecDeque};
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use chronik_client::admin::{Admin, ProducerIdentity};
use chronik_client::producer::{Acks, produce_request};
use chronik_client::{ClientError, PendingResponse};
use chronik_model::NodeId;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use kafka_protocol::messages::{ProduceRequest, ProduceResponse};
use tokio::sync::watch;
use tokio::time::Instant;

use super::metadata_observer::Leaders;
use super::outcome::AttemptDecision;
use super::pace::{LoadRate, LoadState};
use super::recorder::Recorder;
use super::route::{ATTEMPT_TIMEOUT, BrokerRotation};
use super::window::{Batch, NextStep, Window};
use super::{attributes, outcome};
use crate::history::{
    BatchIdentity, ClientId, Event, LoadReduction, Micros, ProduceAttempt, ProduceOutcome,
    TopicPartition, ValueHeader, ValueId, ValueRange,
};

/// Batches that an idempotent producer has in flight (KIP-98 allows five).
const IDEMPOTENT_IN_FLIGHT: usize = 5;
/// Batches that a plain producer has in flight. With more than one, retries could reorder them.
const PLAIN_IN_FLIGHT: usize = 1;
/// Pause after a failure, for a producer that sends only to one broker.
const STAYING_PAUSE: Duration = Duration::from_millis(25);
/// The load is reduced only if an ack takes longer than this, so a producer with this pause has a batch in flight.
const MAX_PAUSE_AT_TARGET: Duration = Duration::from_millis(25);
/// Interval of the check for due records.
const TICK: Duration = Duration::from_millis(1);
/// The timeout of an attempt grows to at most four times its length.
const MAX_DOUBLINGS: u32 = 2;
/// Maximum size of a batch, well below Kafka's default `message.max.bytes` of 1 MiB.
pub const MAX_BATCH_BYTES: usize = 256 << 10;

/// Which broker a producer sends to after a failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum BrokerChoice {
    /// Sends the batch to a new leader that Metadata names, or else to the next broker, until one accepts it.
    Next,
    /// Sends to this broker while the load lasts, whether it leads or not. After that, pending
    /// batches are sent to the next broker, until one accepts them.
    Fixed(NodeId),
}

/// The client id and the attempt counter of a producer, which are the same for all its partitions.
#[derive(Debug)]
pub(super) struct Producer {
    pub client: ClientId,
    pub attempts: AtomicU64,
}

/// The settings of a producer, which are the same for all its partitions.
#[derive(Debug, Clone, Copy)]
pub(super) struct ProducerOptions {
    /// The producer id that each partition starts with; `None` without idempotence. After repeated
    /// sequence errors, a partition gets a new producer id.
    pub identity: Option<ProducerIdentity>,
    pub acks: Acks,
    /// Bytes of each value.
    pub size: usize,
    /// Timeout of an attempt.
    pub timeout: Duration,
    pub broker_choice: BrokerChoice,
}

/// What a [`PartitionProducer`] sends, and to which partition.
#[derive(Debug, Clone)]
pub(super) struct LoadConfig {
    pub recorder: Recorder,
    pub leaders: Leaders,
    pub producer: Arc<Producer>,
    pub options: ProducerOptions,
    pub load: watch::Receiver<LoadState>,
    pub topic: Arc<str>,
    pub partition: TopicPartition,
    pub value_header: ValueHeader,
    pub lane: u32,
    pub pace: LoadRate,
}

struct AttemptResult {
    number: u64,
    first: u64,
    answered: Micros,
    answer: Result<ProduceResponse, ClientError>,
}

type PendingAttempts = FuturesUnordered<Pin<Box<dyn Future<Output = AttemptResult> + Send>>>;

#[derive(Debug)]
struct DueRecord {
    number: u64,
    /// It also counts the records that a reduced load has left out.
    schedule_position: u64,
}

pub(super) struct PartitionProducer {
    config: LoadConfig,
    identity: Option<ProducerIdentity>,
    route: BrokerRotation,
    window: Window,
    landings: PendingAttempts,
    /// Attempts in flight, by [`ProduceAttempt::number`].
    pending: BTreeMap<u64, ProduceAttempt>,
    sealed: u64,
    next_seal_at: Instant,
    /// The records that were due, but were left out because the load is reduced.
    skipped: u64,
    /// The first record of each pending batch.
    due_records: VecDeque<DueRecord>,
    sequence: i32,
    again_at: Option<Instant>,
    /// How often in a row the oldest pending batch has timed out.
    timeouts: u32,
}

impl PartitionProducer {
    /// Creates a test producer for one partition. `route` tracks which broker it sends to.
    pub(super) fn new(config: LoadConfig, route: BrokerRotation) -> Self {
        let identity = config.options.identity;
        let in_flight = identity.map_or(PLAIN_IN_FLIGHT, |_id| IDEMPOTENT_IN_FLIGHT);
        Self {
            config,
            identity,
            route,
            window: Window::new(in_flight),
            landings: PendingAttempts::new(),
            pending: BTreeMap::new(),
            sealed: 0,
            skipped: 0,
            due_records: VecDeque::new(),
            next_seal_at: Instant::now(),
            sequence: 0,
            again_at: None,
            timeouts: 0,
        }
    }

    /// Produces the workload's records to this producer's partition, and records each attempt in the history, including
    /// failed ones. Returns when there are no more records to produce and every batch is acked or abandoned.
    pub(super) async fn run(mut self) {
        let mut ticks = tokio::time::interval(TICK);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Skip);
        loop {
            tokio::select! {
                biased;
                Some(landing) = self.landings.next() => self.land(landing).await,
                _now = ticks.tick() => {}
            }
            if self.is_over() {
                return;
            }
            self.send_what_may_be_sent().await;
        }
    }

    fn is_over(&self) -> bool {
        let load = *self.config.load.borrow();
        self.window.is_empty() && self.config.pace.should_stop(load, self.sealed)
    }

    async fn send_what_may_be_sent(&mut self) {
        if self.again_at.is_some_and(|at| Instant::now() < at) {
            return;
        }
        self.again_at = None;
        while self.again_at.is_none() {
            if let Some(batch) = self.window.next_to_send() {
                self.send(batch).await;
            } else if self.window.has_room()
                && let Some(batch) = self.seal()
            {
                self.window.push(batch);
            } else {
                return;
            }
        }
    }

    /// Puts due records into a batch, as many as fit; `None` if none are due, or during the pause of a reduced load.
    fn seal(&mut self) -> Option<Batch> {
        let due = self
            .config
            .pace
            .records_due(*self.config.load.borrow(), Instant::now());
        let most = (MAX_BATCH_BYTES / self.config.options.size).max(1) as u64;
        // A load of a fixed size ends by itself, and is not reduced.
        let load = if self.config.pace.most == u64::MAX {
            self.config.recorder.load()
        } else {
            LoadReduction::default()
        };
        let divisor = u64::from(load.divisor);
        let records = due
            .saturating_sub(self.sealed + self.skipped)
            .div_ceil(divisor)
            .min(most);
        if records == 0 || (records < most && Instant::now() < self.next_seal_at) {
            return None;
        }
        self.next_seal_at = Instant::now() + self.time_between_batches(load);
        let bytes = self.fill(records as u32);
        let batch = Batch::new(bytes, self.sealed, records as u32, self.sequence);
        self.due_records.push_back(DueRecord {
            number: self.sealed,
            schedule_position: self.sealed + self.skipped,
        });
        if self.due_records.len() > IDEMPOTENT_IN_FLIGHT {
            self.due_records.pop_front();
        }
        self.skipped += records * (divisor - 1);
        self.sealed += records;
        self.sequence += records as i32;
        Some(batch)
    }

    fn time_between_batches(&self, load: LoadReduction) -> Duration {
        let options = &self.config.options;
        let pause = load.pause.duration();
        // Faults aim at this partition. If they met no batch in flight, a slow broker would pass without any retry.
        if options.identity.is_some() && self.config.partition == TopicPartition(0, 0) {
            return pause.min(MAX_PAUSE_AT_TARGET);
        }
        pause
    }

    fn fill(&self, records: u32) -> Bytes {
        let first = ValueHeader {
            value: ValueId::of(self.config.lane, self.sealed),
            ..self.config.value_header
        };
        let builder = attributes::batch(first, records, self.config.options.size);
        match self.identity {
            Some(identity) => builder.producer(identity.id, identity.epoch, self.sequence),
            None => builder,
        }
        .build()
    }

    async fn send(&mut self, batch: Batch) {
        let first = batch.first;
        let broker = self.route.broker();
        let Some((response, connection, sent)) = self.put_on_the_wire(&batch).await else {
            // Nothing was sent: there is no connection, or its queue is full.
            let turn = self.window.requeue_unsent(first);
            return self.take(turn).await;
        };
        let number = self
            .config
            .producer
            .attempts
            .fetch_add(1, Ordering::Relaxed);
        let attempt = self.attempt(&batch, (number, connection), (sent, broker));
        self.pending.insert(number, attempt);
        let recorder = self.config.recorder.clone();
        let after = self.timeout();
        self.landings.push(Box::pin(async move {
            let answer = response.wait(after).await;
            AttemptResult {
                number,
                first,
                answered: recorder.now(),
                answer,
            }
        }));
    }

    /// The timeout of the next attempt. After two timeouts it doubles with each one, so that a broker
    /// that is slow, but not paused, gets the time to answer.
    fn timeout(&self) -> Duration {
        let plain = self
            .config
            .recorder
            .extend_timeout(self.config.options.timeout);
        match self.config.options.broker_choice {
            BrokerChoice::Next => plain * (1 << self.timeouts.saturating_sub(1).min(MAX_DOUBLINGS)),
            BrokerChoice::Fixed(_) => plain,
        }
    }

    /// The history's entry for an attempt that was just sent.
    fn attempt(
        &self,
        batch: &Batch,
        (number, connection): (u64, u32),
        (sent, broker): (Micros, NodeId),
    ) -> ProduceAttempt {
        let values = ValueId::of(self.config.lane, batch.first);
        ProduceAttempt {
            client: self.config.producer.client,
            number,
            connection,
            identity: self.identity.map(|identity| BatchIdentity {
                producer: identity.id,
                epoch: identity.epoch,
                sequence: batch.sequence,
            }),
            partition: self.config.partition,
            values: ValueRange(values, batch.records),
            intended: self.intended(batch.first, sent),
            sent,
            answered: sent,
            broker,
            outcome: ProduceOutcome::Unknown {
                code: None,
                why: String::from("the scenario ended before a response"),
            },
        }
    }

    async fn put_on_the_wire(
        &mut self,
        batch: &Batch,
    ) -> Option<(PendingResponse<ProduceRequest>, u32, Micros)> {
        let batches = [(self.config.partition.1, batch.bytes.clone())];
        let acks = self.config.options.acks;
        let timeout = self.timeout();
        let request = produce_request(&self.config.topic, batches, acks, timeout);
        let line = self.route.get_or_connect().await.ok()?;
        let sent = self.config.recorder.now();
        let response = line.connection.try_send(request).ok()?;
        Some((response, line.number, sent))
    }

    /// When the record should have been sent. Latencies are measured from this time on. For a
    /// producer that sends only to one broker, this is the actual send time, so that latencies do
    /// not include the wait until that broker leads.
    fn intended(&self, number: u64, sent: Micros) -> Micros {
        let due = self.due_records.iter().find(|due| due.number == number);
        let number = due.map_or(number, |due| due.schedule_position);
        let moment = self
            .config
            .pace
            .send_time(*self.config.load.borrow(), number);
        match (self.config.options.broker_choice, moment) {
            (BrokerChoice::Next, Some(moment)) => {
                self.config.recorder.scenario_time(moment).min(sent)
            }
            (BrokerChoice::Fixed(_), _) | (BrokerChoice::Next, None) => sent,
        }
    }

    async fn land(&mut self, landing: AttemptResult) {
        let (outcome, next) =
            outcome::classify(&landing.answer, &self.config.topic, self.config.partition.1);
        if next == AttemptDecision::Appended {
            self.timeouts = 0;
            self.route.note_ack();
        } else if self.window.is_oldest(landing.first) && has_timed_out(&landing.answer, &outcome) {
            self.timeouts += 1;
        }
        if let Some(attempt) = self.pending.remove(&landing.number) {
            if let Err(error) = &landing.answer
                && attempt.broker == self.route.broker()
            {
                self.route.record_failure(error);
            }
            self.config.recorder.record(Event::Produce(ProduceAttempt {
                answered: landing.answered,
                outcome,
                ..attempt
            }));
        }
        let turn = self.window.finish_attempt(landing.first, next);
        self.take(turn).await;
        if let Some(pause) = landing
            .answer
            .ok()
            .and_then(|answer| self.config.recorder.throttle_pause(answer.throttle_time_ms))
        {
            self.again_at = self.again_at.max(Some(Instant::now() + pause));
        }
    }

    async fn take(&mut self, turn: NextStep) {
        match turn {
            NextStep::None => return,
            NextStep::Elsewhere => {}
            NextStep::NewProducerId => self.begin_anew().await,
        }
        let stays = matches!(self.config.options.broker_choice, BrokerChoice::Fixed(_));
        if stays && matches!(*self.config.load.borrow(), LoadState::On(_)) {
            self.again_at =
                Some(Instant::now() + STAYING_PAUSE + 2 * self.config.recorder.load_pause());
        } else {
            self.route
                .choose_broker(self.config.leaders.leader_of(self.config.partition));
            self.again_at = Some(Instant::now() + self.config.recorder.retry_pause());
        }
    }

    /// Gets a new producer id and restarts the sequence numbers at 0. If that fails, nothing
    /// changes.
    async fn begin_anew(&mut self) {
        let Ok(line) = self.route.get_or_connect().await else {
            return;
        };
        let addr = line.connection.broker().clone();
        let asked = async {
            Admin::connect(&addr, self.config.recorder.extend_timeout(ATTEMPT_TIMEOUT))
                .await?
                .init_producer_id()
                .await
        };
        if let Ok(identity) = asked.await {
            self.identity = Some(identity);
            self.sequence = 0;
        }
    }
}

impl Drop for PartitionProducer {
    /// Records attempts in flight: a value without an attempt in the history would count as a
    /// phantom record.
    fn drop(&mut self) {
        let answered = self.config.recorder.now();
        for attempt in std::mem::take(&mut self.pending).into_values() {
            let attempt = ProduceAttempt {
                answered,
                ..attempt
            };
            self.config.recorder.record(Event::Produce(attempt));
        }
    }
}

/// Whether the client's timeout has passed, or the broker's (REQUEST_TIMED_OUT).
fn has_timed_out(answer: &Result<ProduceResponse, ClientError>, outcome: &ProduceOutcome) -> bool {
    matches!(answer, Err(ClientError::Timeout { .. }))
        || matches!(outcome, ProduceOutcome::Unknown { code: Some(7), .. })
}
