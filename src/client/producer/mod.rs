//! A producer without a background task and without a channel per record.
//!
//! The caller pushes records and calls [`Producer::next`], which sends them and returns events.
//! ```text
//! push ─► a queue per partition ─► one request per broker ─► responses ─► events ─► the caller
//! ```
//! Guarantees:
//! - Queued records are sent in batches, without a wait for more (`linger.ms=0`).
//! - At most five requests per partition are in flight.
//! - A batch is retried only if the settings allow it, and then with the same bytes and sequence
//!   numbers. A batch that is too large for the broker is retried as two; the records keep their
//!   sequence numbers.
//! - Every failed attempt is an event. After a failure, the other brokers are asked in turn for the
//!   leader.
//!
//! The producer does not choose partitions and does not compress.

mod batch;
mod brokers;
mod event;
mod failure;
mod partition_queue;
mod settings;
mod work;

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::time::Duration;

pub use batch::{NewRecord, now_ms};
use brokers::Brokers;
use bytes::Bytes;
use chronik_model::NodeId;
pub use event::{Acked, AttemptError, Failed, ProducerEvent, RecordRange, ScheduledRecords};
use futures::FutureExt;
use futures::stream::{FuturesUnordered, StreamExt};
use partition_queue::{Leader, PartitionQueue};
pub use settings::{Acks, Idempotence, ProducerSettings};
use tokio::time::Instant;
pub use work::produce_request;
use work::{BatchRef, PendingWork, WorkOutcome};

use super::admin::{ClusterView, ProducerIdentity, TopicView};
use super::bootstrap::{self, BootstrapError};
use super::error::{CallError, ClientError, ErrorCode};

#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// No broker gave a usable response in time.
    #[error("no broker answers: {0}")]
    Unreachable(#[source] CallError),
    /// A broker answered, but none returned a producer id, which requires a majority.
    #[error("cannot get a producer id, which needs a majority of the brokers: {0}")]
    NoIdentity(#[source] CallError),
    #[error("there is no topic {0:?}")]
    NoTopic(String),
    #[error("no bootstrap address was given")]
    NoBootstrap,
}

impl OpenError {
    /// Ranks the error by how far [`Producer::open`] came before it. [`Producer::open`] returns the
    /// error with the highest rank, because it says most about the cause.
    fn closeness(&self) -> u8 {
        match self {
            Self::Unreachable(CallError::Client(ClientError::Refused { .. })) => 0,
            Self::Unreachable(_) => 1,
            Self::NoIdentity(_) | Self::NoTopic(_) | Self::NoBootstrap => 2,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum PushError {
    /// Too many bytes are unacked, or a full batch waits for a producer id. There is room again
    /// after [`Producer::next`] has reported records as acked or given up.
    #[error("too many unacked records")]
    Full,
    #[error("there is no partition {0}")]
    NoPartition(u32),
}

/// A producer for one topic. Dropping it discards unacked records.
pub struct Producer {
    settings: ProducerSettings,
    brokers: Brokers,
    queues: Vec<PartitionQueue>,
    work: FuturesUnordered<PendingWork>,
    events: VecDeque<ProducerEvent>,
    refreshing: bool,
    identifying: bool,
    unacked: usize,
}

impl Producer {
    /// Creates a producer by asking the bootstrap brokers, one after another, for the topic's metadata and a producer
    /// id. Fails if no broker provides them within `timeout`. Fails without retrying if `settings.bootstrap` is empty
    /// or the topic does not exist.
    pub async fn open(settings: ProducerSettings, timeout: Duration) -> Result<Self, OpenError> {
        let give_up = Instant::now() + timeout;
        let mut brokers = Brokers::new(&settings.bootstrap);
        if settings.bootstrap.is_empty() {
            return Err(OpenError::NoBootstrap);
        }
        let mut closest = None;
        loop {
            let error = match request_topic_and_id(&settings, &mut brokers).await {
                Ok((view, identity)) => {
                    return Self::from_metadata(settings, brokers, &view, identity);
                }
                Err(error @ OpenError::NoTopic(_)) => return Err(error),
                Err(error) => error,
            };
            // An earlier broker's error may say more about the cause than the last one.
            let told = closest.take().into_iter().chain([error]);
            closest = told.max_by_key(OpenError::closeness);
            if Instant::now() >= give_up
                && let Some(error) = closest
            {
                return Err(error);
            }
            tokio::time::sleep(settings.retry_pause).await;
        }
    }

    fn from_metadata(
        settings: ProducerSettings,
        brokers: Brokers,
        view: &ClusterView,
        identity: Option<ProducerIdentity>,
    ) -> Result<Self, OpenError> {
        let topic = find_topic(view, &settings)?;
        let queue = |_| {
            identity.map_or_else(
                PartitionQueue::non_idempotent,
                PartitionQueue::new_idempotent,
            )
        };
        let mut producer = Self {
            queues: topic.partitions.iter().map(queue).collect(),
            settings,
            brokers,
            work: FuturesUnordered::new(),
            events: VecDeque::new(),
            refreshing: false,
            identifying: false,
            unacked: 0,
        };
        producer.update_leader(view);
        // The initial leaders are not reported as events.
        producer.events.clear();
        Ok(producer)
    }

    /// The number of partitions of the topic.
    pub fn partition_count(&self) -> u32 {
        self.queues.len() as u32
    }

    /// Queues a record for a partition and returns the record's number in this partition, from 0.
    ///
    /// `due_at` is the time at which the record was due to be sent. [`Acked::due`] returns it, so that the caller
    /// can compute latencies. Fails if the partition does not exist or the buffer is full.
    pub fn push(
        &mut self,
        partition: u32,
        record: NewRecord<'_>,
        due_at: Instant,
    ) -> Result<u64, PushError> {
        let queue = self
            .queues
            .get_mut(partition as usize)
            .ok_or(PushError::NoPartition(partition))?;
        let size = record.max_encoded_size();
        if self.unacked > 0 && self.unacked + size > self.settings.max_unacked {
            return Err(PushError::Full);
        }
        let number = queue
            .push(record, due_at, self.settings.max_batch)
            .ok_or(PushError::Full)?;
        self.unacked += size;
        Ok(number)
    }

    /// Whether a record is queued or in flight, or [`Self::next`] still has an event to return.
    pub fn is_busy(&self) -> bool {
        !self.events.is_empty() || self.queues.iter().any(PartitionQueue::is_busy)
    }

    /// Whether any record of the partition is queued or in flight.
    pub fn has_pending_records(&self, partition: u32) -> bool {
        self.queues
            .get(partition as usize)
            .is_some_and(PartitionQueue::is_busy)
    }

    /// Sends queued records and returns the next event, such as an ack or a failed attempt. Returns `None` if no
    /// request or retry is pending.
    ///
    /// Cancel safe: no event is lost if the returned future is dropped.
    pub async fn next(&mut self) -> Option<ProducerEvent> {
        loop {
            if let Some(event) = self.events.pop_front() {
                return Some(event);
            }
            // Before sending, return all results that have arrived. The caller may then push more
            // records, which fit into the same requests as those that are queued now.
            if let Some(Some(done)) = self.work.next().now_or_never() {
                self.handle_outcome(done);
                continue;
            }
            self.flush();
            if !self.events.is_empty() {
                continue;
            }
            let done = self.work.next().await?;
            self.handle_outcome(done);
        }
    }

    /// Sends everything that can be sent, and requests leaders and producer ids for the rest.
    fn flush(&mut self) {
        let now = Instant::now();
        let mut tried: Vec<NodeId> = Vec::new();
        for index in 0..self.queues.len() {
            let Some(broker) = self.queues[index].next_broker() else {
                continue;
            };
            if !tried.contains(&broker) {
                tried.push(broker);
                self.send_all(broker);
            }
        }
        self.start_refresh(now);
        self.start_producer_id_request(now);
    }

    fn send_all(&mut self, broker: NodeId) {
        if self.brokers.connection(broker).is_none() {
            self.dial(broker);
            return;
        }
        while self.send_one(broker) {}
    }

    fn dial(&mut self, broker: NodeId) {
        if let Some((addr, generation)) = self.brokers.mark_connecting(broker) {
            let timeout = self.settings.attempt_timeout;
            self.work
                .push(work::connect((broker, generation), addr, timeout));
        }
    }

    /// Sends one request to a broker. Returns whether there may be more to send to it.
    fn send_one(&mut self, broker: NodeId) -> bool {
        let Some((connection, generation)) = self.brokers.connection(broker) else {
            return false;
        };
        if !connection.has_room() {
            return false;
        }
        let (batch_refs, batches) = take_batches(&mut self.queues, broker);
        if batch_refs.is_empty() {
            return false;
        }
        let topic = &self.settings.topic;
        let timeout = self.settings.attempt_timeout;
        let request = produce_request(topic, batches, self.settings.acks, timeout);
        let connection_id = (broker, generation);
        match connection.try_send(request) {
            Ok(response) => {
                self.work.push(work::await_response(
                    connection_id,
                    batch_refs,
                    response,
                    timeout,
                ));
                true
            }
            Err(error) => {
                self.handle_connection_loss(connection_id, &batch_refs, &error);
                false
            }
        }
    }

    fn start_refresh(&mut self, now: Instant) {
        let wanted = |queue: &PartitionQueue| queue.is_leader_unknown() && queue.is_busy();
        self.expire_batches(now);
        if self.refreshing || !self.queues.iter().any(wanted) {
            return;
        }
        self.refreshing = true;
        let addr = self.brokers.next_to_ask(now);
        let topic = self.settings.topic.clone();
        let after = now + self.settings.retry_pause;
        self.work.push(work::refresh_metadata(
            addr,
            topic,
            self.queues.len(),
            after,
        ));
    }

    fn start_producer_id_request(&mut self, now: Instant) {
        let wanted = self
            .queues
            .iter_mut()
            .any(PartitionQueue::needs_producer_id);
        if self.identifying || !wanted {
            return;
        }
        self.identifying = true;
        let addr = self.brokers.next_to_ask(now);
        let after = now + self.settings.retry_pause;
        self.work.push(work::request_producer_id(addr, after));
    }

    fn handle_outcome(&mut self, done: WorkOutcome) {
        match done {
            WorkOutcome::Completed(landed) => self.handle_produce_result(landed),
            WorkOutcome::Dialed {
                broker,
                generation,
                addr,
                dialed,
            } => self.handle_connect_result((broker, generation), addr, dialed),
            WorkOutcome::Refreshed { addr, view } => {
                self.refreshing = false;
                match view {
                    Ok(view) => self.update_leader(&view),
                    Err(error) => self.record_unreachable(addr, error),
                }
            }
            WorkOutcome::Identified { addr, identity } => {
                self.identifying = false;
                match identity {
                    Ok(identity) => self.set_producer_id(identity),
                    Err(error) => self.record_unreachable(addr, error),
                }
            }
        }
    }

    fn set_producer_id(&mut self, identity: ProducerIdentity) {
        // Sequence numbers are counted per partition, so all partitions can share the id.
        for queue in &mut self.queues {
            if queue.needs_producer_id() {
                queue.set_identity(identity);
            }
        }
    }

    /// Takes the leaders from a metadata response.
    fn update_leader(&mut self, view: &ClusterView) {
        self.brokers.update_addresses(view);
        let at = Instant::now();
        let Some(topic) = view.topic(&self.settings.topic) else {
            return;
        };
        for partition in &topic.partitions {
            let Some(node) = partition.leader.filter(|node| self.brokers.knows(*node)) else {
                continue;
            };
            let epoch = partition.epoch;
            let queue = self.queues.get_mut(partition.index as usize);
            if queue.is_some_and(|queue| queue.update_leader(Leader { node, epoch }, at)) {
                self.events.push_back(ProducerEvent::Moved {
                    partition: partition.index,
                    leader: node,
                });
            }
        }
    }
}

/// Takes the batches for the next request to a broker.
fn take_batches(
    queues: &mut [PartitionQueue],
    broker: NodeId,
) -> (Vec<BatchRef>, Vec<(u32, Bytes)>) {
    let mut batch_refs = Vec::new();
    let mut batches = Vec::new();
    for (partition, queue) in (0..).zip(queues) {
        if queue.next_broker() != Some(broker) {
            continue;
        }
        let Some(batch) = queue.take_next_batch() else {
            continue;
        };
        batch_refs.push(BatchRef {
            partition,
            first: batch.first,
        });
        batches.push((partition, batch.bytes.clone()));
    }
    (batch_refs, batches)
}

fn find_topic<'a>(
    view: &'a ClusterView,
    settings: &ProducerSettings,
) -> Result<&'a TopicView, OpenError> {
    view.topic(&settings.topic)
        .filter(|topic| has_all_partitions(topic))
        .ok_or_else(|| OpenError::NoTopic(settings.topic.clone()))
}

/// Whether the partitions are numbered from 0 without a gap.
fn has_all_partitions(topic: &TopicView) -> bool {
    let indexes = topic.partitions.iter().map(|partition| partition.index);
    !topic.partitions.is_empty() && indexes.eq(0..topic.partitions.len() as u32)
}

/// Asks the next broker for the topic and, if idempotence is on, for a producer id.
async fn request_topic_and_id(
    settings: &ProducerSettings,
    brokers: &mut Brokers,
) -> Result<(ClusterView, Option<ProducerIdentity>), OpenError> {
    let timeout = settings.attempt_timeout;
    // A paused broker accepts the connection, and would use up the time.
    let admin = match bootstrap::connect_any(&brokers.rotated_addresses(), timeout).await {
        Ok((admin, _)) => admin,
        Err(BootstrapError::Unreachable(errors)) => {
            let errors = errors.into_iter().map(OpenError::Unreachable);
            return Err(errors
                .max_by_key(OpenError::closeness)
                .unwrap_or(OpenError::NoBootstrap));
        }
        Err(_empty) => return Err(OpenError::NoBootstrap),
    };
    let addr = admin.addr();
    let view = admin
        .metadata(Some(&[&settings.topic]))
        .await
        .map_err(OpenError::Unreachable)?;
    if view.controller.is_none() {
        return Err(no_controller(addr));
    }
    find_topic(&view, settings)?;
    let identity = match settings.idempotence {
        Idempotence::On => {
            let identity = work::init_producer_id(admin.broker(), timeout).await;
            Some(identity.map_err(OpenError::NoIdentity)?)
        }
        Idempotence::Off => None,
    };
    Ok((view, identity))
}

/// The error for a broker that knows no controller. Such a broker may not know the topic and cannot
/// assign producer ids.
fn no_controller(addr: SocketAddr) -> OpenError {
    OpenError::NoIdentity(CallError::Broker {
        addr,
        code: ErrorCode::LEADER_NOT_AVAILABLE,
        message: Some(String::from("the broker knows no controller")),
    })
}

#[cfg(test)]
mod tests;
