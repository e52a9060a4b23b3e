//! Writes the records of transactions to one partition.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use chronik_client::InVersion;
use chronik_client::admin::ProducerIdentity;
use chronik_client::producer::{Acks, produce_request};
use chronik_client::transactions::TransactionalProducer;
use kafka_protocol::messages::ProduceRequest;

use super::outcome::{self, AttemptDecision};
use super::partition_producer::Producer;
use super::recorder::PendingEntry;
use super::route::BrokerRotation;
use super::session::ProcessorConfig;
use super::{ANSWER_TIMEOUT, CONNECTIONS, attributes};
use crate::history::{
    BatchIdentity, ProduceAttempt, ProduceOutcome, TopicPartition, ValueHeader, ValueId,
    ValueRange, topic_hash,
};

#[derive(Debug)]
pub(super) struct Output {
    config: Arc<ProcessorConfig>,
    producer: Arc<Producer>,
    partition: TopicPartition,
    route: BrokerRotation,
    lane: u32,
    /// The number of values so far.
    sent: u64,
    /// The producer id and epoch of the last batch, and the next sequence number.
    sequence: Option<(ProducerIdentity, i32)>,
}

impl Output {
    /// Creates a writer that sends the records of `producer`'s transactions to `partition`.
    pub(super) fn new(
        config: &Arc<ProcessorConfig>,
        producer: &Arc<Producer>,
        partition: TopicPartition,
    ) -> Self {
        Self {
            producer: Arc::clone(producer),
            partition,
            route: config.context.route(None, partition.1 * CONNECTIONS),
            lane: config.context.recorder.next_lane(),
            sent: 0,
            sequence: None,
            config: Arc::clone(config),
        }
    }

    /// Allocates unique ids for the test records that a transaction will write to this partition. The transaction's
    /// `total_records` are spread evenly over the topic's partitions. Returns `None` if this partition gets none.
    pub(super) fn allocate_ids(&mut self, total_records: u32) -> Option<ValueRange> {
        let records = (total_records + self.partition.1) / self.config.output.partitions;
        let first = ValueId::of(self.lane, self.sent);
        self.sent += u64::from(records);
        (records > 0).then_some(ValueRange(first, records))
    }

    /// Writes the test records with the ids in `values` to this output's partition, as one batch in the producer's
    /// transaction. Retries until a broker accepts the batch or returns a non-retriable error. Returns the Kafka error
    /// code, or 0 on success.
    pub(super) async fn write(
        &mut self,
        producer: &TransactionalProducer,
        values: ValueRange,
    ) -> i16 {
        let first = ValueHeader {
            run: self.config.context.run,
            topic: topic_hash(&self.config.output.name),
            partition: self.partition.1,
            producer: self.producer.client,
            value: values.0,
        };
        let identity = self.identify(producer.identity, values.1);
        let batch = attributes::batch(first, values.1, self.config.size)
            .producer(identity.producer, identity.epoch, identity.sequence)
            .transactional()
            .build();
        loop {
            let request = producer.produce_request(self.request(batch.clone()));
            match self.try_to_write(request, identity, values).await {
                Some((AttemptDecision::Retry, _)) | None => {
                    tokio::time::sleep(self.config.context.recorder.retry_pause()).await;
                }
                Some((AttemptDecision::Appended, _)) => return 0,
                Some((_, code)) => return code,
            }
        }
    }

    /// Sequence numbers begin at 0 in each epoch.
    fn identify(&mut self, producer: ProducerIdentity, records: u32) -> BatchIdentity {
        let sequence = self
            .sequence
            .filter(|(last, _)| *last == producer)
            .map_or(0, |(_, next)| next);
        self.sequence = Some((producer, sequence + records as i32));
        BatchIdentity {
            producer: producer.id,
            epoch: producer.epoch,
            sequence,
        }
    }

    fn request(&self, batch: Bytes) -> ProduceRequest {
        let batches = [(self.partition.1, batch)];
        produce_request(
            &self.config.output.name,
            batches,
            Acks::All,
            self.config.context.recorder.extend_timeout(ANSWER_TIMEOUT),
        )
    }

    /// Sends a batch once. Also returns the error code. Returns `None` if there was no connection.
    async fn try_to_write(
        &mut self,
        request: InVersion<ProduceRequest>,
        identity: BatchIdentity,
        values: ValueRange,
    ) -> Option<(AttemptDecision, i16)> {
        let context = &self.config.context;
        if let Some(leader) = context.leaders.leader_of(self.partition) {
            self.route.switch_to(leader);
        }
        let broker = self.route.broker();
        let line = self.route.get_or_connect().await.ok()?;
        let sent = context.recorder.now();
        let attempt = ProduceAttempt {
            client: self.producer.client,
            number: self.producer.attempts.fetch_add(1, Ordering::Relaxed),
            connection: line.number,
            identity: Some(identity),
            partition: self.partition,
            values,
            intended: sent,
            sent,
            answered: sent,
            broker,
            outcome: ProduceOutcome::Unknown {
                code: None,
                why: String::from("the scenario ended before a response"),
            },
        };
        let mut pending = PendingEntry::new(&context.recorder, attempt);
        let answer = line
            .connection
            .call(request, context.recorder.extend_timeout(ANSWER_TIMEOUT))
            .await;
        let (outcome, decision) =
            outcome::classify(&answer, &self.config.output.name, self.partition.1);
        pending.entry.answered = context.recorder.now();
        pending.entry.outcome = outcome;
        if let Err(error) = &answer {
            self.route.record_failure(error);
        }
        Some((decision, pending.entry.code().unwrap_or_default()))
    }
}
