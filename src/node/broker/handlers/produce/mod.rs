//! Produce (0): appends one batch to each partition of a request.
//!
//! ```text
//! validate: check each batch                             (in another thread, if one is compressed)
//! start:    put each append into its partition's queue   (in arrival order)
//! then:     wait for all appends, respond
//! ```
//! The appends are polled once before `start` returns. This enqueues them, so requests of one
//! connection reach a partition in arrival order, however many are in flight. Produce never creates
//! topics. It never returns `UnknownServerError`, because after that error a Java client duplicates
//! records.

mod check;
mod transaction;
mod validate;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chronik_protocol::topic::{ADMIN_CLIENT, SCHEMAS_TOPIC, check_name};
use futures::FutureExt;
use futures::future::{BoxFuture, Either, Ready, join_all, ready};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::produce_request::TopicProduceData;
use kafka_protocol::messages::produce_response::{
    BatchIndexAndErrorMessage, LeaderIdAndEpoch, NodeEndpoint, PartitionProduceResponse,
    TopicProduceResponse,
};
use kafka_protocol::messages::{ProduceRequest, ProduceResponse, TopicName};
use tokio::task::unconstrained;
use tokio::time::Instant;

use self::check::RejectedBatch;
use self::transaction::{Guards, client_error, partition_check, reject_unverified, take_guards};
use self::validate::{CheckedBatch, ValidatedRequest};
pub(crate) use self::validate::{needs_codec, validate, validate_in_thread};
use super::view::LeaderHint;
use super::{HandlerContext, bounded_timeout, bugs, text};
use crate::metadata::{MetadataImage, TopicImage};
use crate::partition::{Acks, Appended, Partition, TransactionGuard};

/// The first version with record errors and messages (KIP-467).
const MESSAGES: i16 = 8;
/// The first version whose errors name the current leader (KIP-951).
const LEADERS: i16 = 10;

/// How long a request waits until the producer's last transaction is complete: Kafka's
/// `add.partitions.to.txn.retry.backoff.max.ms`.
const BUSY_WAIT: Duration = Duration::from_millis(100);
/// Pause between two questions meanwhile. Most transactions are complete after one or two.
const BUSY_PAUSE: Duration = Duration::from_millis(5);

type AppendResult = Result<Appended, RejectedBatch>;
/// The result for a partition, or the append that produces it.
type PendingAppend = Either<BoxFuture<'static, AppendResult>, Ready<AppendResult>>;

/// The results by topic and partition, in the order of the request.
type TopicResults = Vec<(TopicName, Vec<(i32, AppendResult)>)>;

/// A request whose appends are enqueued.
pub(crate) struct PendingProduce {
    version: i16,
    acks: i16,
    topics: Vec<(TopicName, Vec<i32>)>,
    /// One append per partition, in the order of the request.
    pending: Vec<PendingAppend>,
}

/// Checks that the transactional batches in `request` belong to an open transaction (KIP-890), and asks the transaction
/// coordinator if necessary. For each partition with such a batch, returns an error or a guard that makes the append
/// fail if the transaction ends first.
///
/// If the producer's previous transaction is still completing, retries for up to [`BUSY_WAIT`], as Apache Kafka does.
/// That is faster than letting the client back off and retry.
pub(crate) async fn verify_transaction(
    cx: &HandlerContext,
    version: i16,
    request: &ProduceRequest,
) -> Guards {
    let until = Instant::now() + BUSY_WAIT;
    loop {
        // Taken again after each wait, because the markers change them.
        let (mut guards, verification) = take_guards(request, |topic, index, producer| {
            let partition = cx.cluster.partition(topic, index)?;
            if partition.accepts_appends() {
                Ok(partition.transaction_guard(producer))
            } else {
                Err(ResponseError::NotLeaderOrFollower)
            }
        });
        let Some(verification) = verification else {
            return guards;
        };
        let id = &verification.transactional_id;
        let partitions = &verification.partitions;
        let checked = cx.transactions.check_partitions(
            id,
            verification.producer,
            partitions,
            partition_check(version),
        );
        match checked.await {
            Ok(()) => return guards,
            Err(ResponseError::ConcurrentTransactions) if Instant::now() < until => {
                tokio::time::sleep(BUSY_PAUSE).await;
            }
            Err(error) => {
                let error = client_error(version, error);
                reject_unverified(&mut guards, verification.partitions, error);
                return guards;
            }
        }
    }
}

/// Queues the batches of a Produce request on their partitions, in order. Returns a handle to await each partition's
/// offset or error. As in Kafka, writes to internal topics are rejected unless `client_id` is `__admin_client`.
///
/// For a transactional request, get `guards` from [`verify_transaction`]. A partition uses them to reject a batch whose transaction
/// has ended (KIP-890).
pub(crate) fn start(
    cx: &HandlerContext,
    client_id: Option<&str>,
    validated_request: ValidatedRequest,
    guards: Guards,
) -> PendingProduce {
    let ValidatedRequest {
        version,
        request,
        batches,
    } = validated_request;
    let image = cx.cluster.image();
    let starter = ProduceContext {
        cx,
        image: &image,
        acks: acks(request.acks),
        timeout: bounded_timeout(request.timeout_ms),
        is_admin: client_id == Some(ADMIN_CLIENT),
        guards,
    };
    let mut enqueued = PendingProduce {
        version,
        acks: request.acks,
        topics: Vec::with_capacity(request.topic_data.len()),
        pending: Vec::new(),
    };
    let mut batches = batches.into_iter();
    for topic in request.topic_data {
        starter.topic(topic, &mut batches, &mut enqueued);
    }
    enqueued
}

impl PendingProduce {
    /// Waits for every append and returns the response. A request with acks=0 gets no response:
    /// returns `None` if all appends succeeded. If one failed, returns an error, and the caller
    /// closes the connection to tell the client.
    pub(crate) async fn finish(
        self,
        cx: &HandlerContext,
    ) -> Result<Option<ProduceResponse>, ResponseError> {
        let version = self.version;
        let acks = self.acks;
        let outcomes = self.outcomes().await;
        cx.count(&outcomes);
        if acks != 0 {
            return Ok(Some(respond(version, &outcomes, |topic, partition| {
                cx.leader_hint(topic, partition)
            })));
        }
        let mut every = outcomes.iter().flat_map(|(_, partitions)| partitions);
        match every.find_map(|(_, outcome)| outcome.as_ref().err()) {
            None => Ok(None),
            Some(error) => Err(error.code),
        }
    }

    async fn outcomes(self) -> TopicResults {
        let mut outcomes = join_all(self.pending).await.into_iter();
        let topics = self.topics.into_iter().map(|(name, indexes)| {
            let count = indexes.len();
            let found = indexes.into_iter().zip(outcomes.by_ref().take(count));
            (name, found.collect())
        });
        topics.collect()
    }
}

impl HandlerContext {
    fn count(&self, outcomes: &TopicResults) {
        let appended = outcomes
            .iter()
            .flat_map(|(_, partitions)| partitions)
            .filter(|(_, outcome)| outcome.is_ok())
            .count();
        self.stats.produced_batches.add(appended as u64);
    }

    /// Returns a partition's current leader, to redirect a client that sent its request to the wrong node (KIP-951).
    /// Returns `None` if the partition or its leader is unknown.
    pub(crate) fn leader_hint(&self, topic: &str, partition: i32) -> Option<LeaderHint> {
        let image = self.cluster.image();
        let index = u32::try_from(partition).ok()?;
        let leadership = self
            .cluster
            .advertised_leadership(image.topic(topic)?.group(index));
        LeaderHint::of(self.cluster.spec(), &leadership)
    }
}

struct ProduceContext<'a> {
    cx: &'a HandlerContext,
    image: &'a MetadataImage,
    acks: Result<Acks, ResponseError>,
    timeout: Duration,
    is_admin: bool,
    guards: Guards,
}

impl ProduceContext<'_> {
    fn topic(
        &self,
        data: TopicProduceData,
        batches: &mut impl Iterator<Item = CheckedBatch>,
        started: &mut PendingProduce,
    ) {
        let topic = self.find(&data.name);
        let mut indexes = Vec::with_capacity(data.partition_data.len());
        for (partition, batch) in data.partition_data.iter().zip(batches) {
            indexes.push(partition.index);
            started.pending.push(match topic {
                Ok(topic) => {
                    let guard = self.guards.get(&(data.name.clone(), partition.index));
                    self.partition(topic, partition.index, batch, guard.copied())
                }
                Err(code) => rejected(code.into()),
            });
        }
        started.topics.push((data.name, indexes));
    }

    fn find(&self, name: &str) -> Result<&TopicImage, ResponseError> {
        match self.image.topic(name) {
            Some(topic) if (topic.is_internal() || name == SCHEMAS_TOPIC) && !self.is_admin => {
                Err(ResponseError::InvalidTopicException)
            }
            Some(topic) => Ok(topic),
            None if check_name(name).is_err() => Err(ResponseError::InvalidTopicException),
            None => Err(ResponseError::UnknownTopicOrPartition),
        }
    }

    fn partition(
        &self,
        topic: &TopicImage,
        index: i32,
        batch: CheckedBatch,
        guard: Option<Result<TransactionGuard, ResponseError>>,
    ) -> PendingAppend {
        match (self.checked(topic, index, batch), guard.transpose()) {
            (Ok((partition, acks, batch)), Ok(guard)) => {
                self.enqueue(partition, (acks, guard), batch)
            }
            (Err(error), _) => rejected(error),
            (_, Err(error)) => rejected(error.into()),
        }
    }

    fn checked(
        &self,
        topic: &TopicImage,
        index: i32,
        batch: CheckedBatch,
    ) -> Result<(Arc<Partition>, Acks, Bytes), RejectedBatch> {
        let acks = self.acks?;
        let partition = self.cx.cluster.partition(&topic.name, index)?;
        let (partition, batch) = bugs::corrupt_append(&self.cx.cluster, partition, batch?);
        if let Some(error) = bugs::planted_error(&partition, &batch) {
            return Err(error.into());
        }
        Ok((partition, acks, batch))
    }

    /// Polls the append once, which puts it into the partition's queue. Without `unconstrained`,
    /// tokio might postpone this poll, and a later request could be appended first.
    fn enqueue(
        &self,
        partition: Arc<Partition>,
        (acks, guard): (Acks, Option<TransactionGuard>),
        batch: Bytes,
    ) -> PendingAppend {
        let timeout = self.timeout;
        let stats = Arc::clone(&self.cx.stats);
        let append = async move {
            let bytes = batch.len() as u64;
            if let Some(copy) = bugs::second_copy(&batch) {
                let _unreported = partition.append(copy, acks, timeout).await;
            }
            let appended = match guard {
                Some(guard) => partition.append_in_transaction(batch, guard, timeout).await,
                None => partition.append(batch, acks, timeout).await,
            };
            let appended = appended.map_err(|error| RejectedBatch::from(to_client_error(error)))?;
            stats.produced_bytes.add(bytes);
            Ok(bugs::reported_offsets(appended))
        };
        let mut append: BoxFuture<'static, AppendResult> = unconstrained(append).boxed();
        match (&mut append).now_or_never() {
            Some(outcome) => Either::Right(ready(outcome)),
            None => Either::Left(append),
        }
    }
}

fn rejected(error: RejectedBatch) -> PendingAppend {
    Either::Right(ready(Err(error)))
}

fn acks(wire: i16) -> Result<Acks, ResponseError> {
    match wire {
        0 | 1 => Ok(Acks::Leader),
        -1 => Ok(Acks::All),
        _ => Err(ResponseError::InvalidRequiredAcks),
    }
}

/// Replaces `UnknownServerError`, after which a Java client duplicates records, with
/// `NotLeaderOrFollower`, which every client retries.
fn to_client_error(error: ResponseError) -> ResponseError {
    match error {
        ResponseError::UnknownServerError => ResponseError::NotLeaderOrFollower,
        known => known,
    }
}

fn respond(
    version: i16,
    outcomes: &TopicResults,
    leader: impl Fn(&str, i32) -> Option<LeaderHint>,
) -> ProduceResponse {
    let mut endpoints = BTreeMap::new();
    let mut responses = Vec::with_capacity(outcomes.len());
    for (name, partitions) in outcomes {
        let entries = partitions.iter().map(|(index, outcome)| {
            let mut response = entry(version, *index, outcome);
            let lost = response.error_code == ResponseError::NotLeaderOrFollower.code();
            if version >= LEADERS
                && lost
                && let Some(hint) = leader(name, *index)
            {
                response.current_leader = LeaderIdAndEpoch::default()
                    .with_leader_id(hint.endpoint.id)
                    .with_leader_epoch(hint.epoch);
                endpoints.insert(hint.endpoint.id, hint.endpoint);
            }
            response
        });
        responses.push(
            TopicProduceResponse::default()
                .with_name(name.clone())
                .with_partition_responses(entries.collect()),
        );
    }
    let endpoints = endpoints.into_values().map(|endpoint| {
        NodeEndpoint::default()
            .with_node_id(endpoint.id)
            .with_host(endpoint.host)
            .with_port(endpoint.port)
    });
    ProduceResponse::default()
        .with_responses(responses)
        .with_node_endpoints(endpoints.collect())
}

fn entry(version: i16, index: i32, outcome: &AppendResult) -> PartitionProduceResponse {
    let entry = PartitionProduceResponse::default().with_index(index);
    match outcome {
        Ok(appended) => entry
            .with_base_offset(appended.base_offset)
            .with_log_append_time_ms(appended.log_append_time)
            .with_log_start_offset(appended.log_start),
        Err(error) if version < MESSAGES => entry
            .with_error_code(error.code.code())
            .with_base_offset(-1),
        Err(error) => entry
            .with_error_code(error.code.code())
            .with_base_offset(-1)
            .with_error_message(error.message.as_deref().map(text))
            .with_record_errors(error.records.iter().copied().map(record_error).collect()),
    }
}

fn record_error(index: i32) -> BatchIndexAndErrorMessage {
    BatchIndexAndErrorMessage::default().with_batch_index(index)
}

#[cfg(test)]
mod tests;
