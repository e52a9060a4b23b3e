//! Handles the responses to a producer's requests, and requests without a response.

use std::net::SocketAddr;

use chronik_model::NodeId;
use kafka_protocol::messages::ProduceResponse;
use kafka_protocol::messages::produce_response::PartitionProduceResponse;
use tokio::time::Instant;

use super::Producer;
use super::batch::SealedBatch;
use super::event::{Acked, AttemptError, Failed, ProducerEvent, RecordRange};
use super::work::{BatchRef, ProduceResult};
use crate::connection::Connection;
use crate::error::{CallError, ClientError, ErrorCode};

/// The connection that a request used: the broker and the connection's number.
type ConnectionId = (NodeId, u64);

impl Producer {
    /// Reports each batch of a finished Produce request as acked or failed. `result` holds the request's response or
    /// connection error.
    ///
    /// A failed batch is queued for a retry if possible, and abandoned otherwise. A failed connection is closed.
    pub(crate) fn handle_produce_result(&mut self, result: ProduceResult) {
        let connection_id = (result.broker, result.generation);
        match result.response {
            Ok(response) => self.handle_response(result.broker, &result.batch_refs, &response),
            Err(error) => self.handle_connection_loss(connection_id, &result.batch_refs, &error),
        }
    }

    fn handle_response(
        &mut self,
        broker: NodeId,
        batch_refs: &[BatchRef],
        response: &ProduceResponse,
    ) {
        for batch_ref in batch_refs {
            match result_of(response, batch_ref.partition) {
                Some(result) => self.handle_partition_response(broker, *batch_ref, result),
                None => self.handle_missing_partition(broker, *batch_ref),
            }
        }
    }

    fn handle_partition_response(
        &mut self,
        broker: NodeId,
        batch_ref: BatchRef,
        result: &PartitionProduceResponse,
    ) {
        let offset = Some(result.base_offset).filter(|offset| *offset >= 0);
        match ErrorCode::of(result.error_code) {
            None => self.ack_batch(broker, batch_ref, offset),
            Some(ErrorCode::DUPLICATE_SEQUENCE) => self.ack_batch(broker, batch_ref, None),
            // Another leader would reject the batch too, so the producer does not look for one.
            Some(code) if code.is_too_large() => {
                self.fail_attempt(batch_ref, AttemptError::Code(code));
            }
            Some(code) => {
                self.fail_attempt(batch_ref, AttemptError::Code(code));
                self.queues[batch_ref.partition as usize].forget_leader(broker, None);
            }
        }
    }

    fn handle_missing_partition(&mut self, broker: NodeId, batch_ref: BatchRef) {
        // The broker may or may not have appended the batch. UNKNOWN_SERVER_ERROR means the same.
        self.fail_attempt(
            batch_ref,
            AttemptError::Code(ErrorCode::UNKNOWN_SERVER_ERROR),
        );
        self.queues[batch_ref.partition as usize].forget_leader(broker, None);
    }

    fn ack_batch(&mut self, broker: NodeId, batch_ref: BatchRef, base_offset: Option<i64>) {
        let queue = &mut self.queues[batch_ref.partition as usize];
        let Some(batch) = queue.remove_in_flight(batch_ref.first) else {
            return;
        };
        self.unacked -= batch.weight;
        self.events.push_back(ProducerEvent::Acked(Acked {
            range: record_range(batch_ref.partition, &batch),
            base_offset,
            broker,
            at: Instant::now(),
            due: batch.due,
        }));
    }

    /// Closes a broken broker connection, and records a failed attempt with `error` for each batch in `batch_refs`,
    /// which were sent on it.
    pub(crate) fn handle_connection_loss(
        &mut self,
        connection_id: ConnectionId,
        batch_refs: &[BatchRef],
        error: &ClientError,
    ) {
        let (broker, generation) = connection_id;
        self.brokers.disconnect(broker, generation);
        for batch_ref in batch_refs {
            self.fail_attempt(*batch_ref, AttemptError::Client(error.clone()));
        }
        self.forget_broker(broker, error);
    }

    /// Reports a failed attempt. Then splits the batch, queues it for a retry, or abandons it.
    fn fail_attempt(&mut self, batch_ref: BatchRef, error: AttemptError) {
        let queue = &mut self.queues[batch_ref.partition as usize];
        let Some(batch) = queue.remove_in_flight(batch_ref.first) else {
            return;
        };
        let has_time_left = batch.due_at.elapsed() < self.settings.give_up_after;
        let may_resend = has_time_left && !queue.producer_id_unusable();
        let should_retry =
            may_resend && is_retriable(&error, queue.is_finished_before(batch_ref.first));
        let halves = (may_resend && is_too_large(&error)).then(|| batch.halves());
        self.events.push_back(ProducerEvent::Failed(Failed {
            range: record_range(batch_ref.partition, &batch),
            bytes: batch.bytes.len(),
            error,
        }));
        if let Some(halves) = halves.flatten() {
            // Later batches are limited to this size, so that they are not rejected as well.
            let half = batch.bytes.len() / 2;
            self.settings.max_batch = self.settings.max_batch.min(half);
            for half in halves {
                queue.requeue(half);
            }
        } else if should_retry {
            queue.requeue(batch);
        } else {
            self.abandon_from(batch_ref.partition, batch);
        }
    }

    /// Abandons a batch and all later ones that are not in flight.
    fn abandon_from(&mut self, partition: u32, batch: SealedBatch) {
        let later = self.queues[partition as usize].abandon_waiting_batches();
        for batch in std::iter::once(batch).chain(later) {
            self.report_abandoned(partition, &batch);
        }
    }

    /// Handles the `result` of connecting to `broker` at `addr`: stores the new connection, or reports the broker as
    /// unreachable. `generation` is the number of the connection attempt.
    pub(crate) fn handle_connect_result(
        &mut self,
        (broker, generation): ConnectionId,
        addr: SocketAddr,
        result: Result<Connection, ClientError>,
    ) {
        match result {
            Ok(connection) => {
                self.brokers
                    .record_connect_result(broker, generation, Some(connection));
            }
            Err(error) => {
                self.brokers.record_connect_result(broker, generation, None);
                self.forget_broker(broker, &error);
                self.record_unreachable(addr, error.into());
            }
        }
    }

    /// Marks the leader as unknown for all partitions that this broker led.
    fn forget_broker(&mut self, broker: NodeId, error: &ClientError) {
        let now = Instant::now();
        let silent_until = match error {
            ClientError::Timeout { after, .. } => Some(now + *after),
            _ => None,
        };
        self.brokers.record_failure(broker, now);
        for queue in &mut self.queues {
            queue.forget_leader(broker, silent_until);
        }
    }

    /// Fails the batches that have waited too long for their partition to get a leader. The limit is the delivery
    /// timeout or the request timeout, whichever is longer.
    pub(crate) fn expire_batches(&mut self, now: Instant) {
        // Even if `give_up_after` is zero, a batch may wait for a leader for `attempt_timeout`.
        let max_age = self
            .settings
            .give_up_after
            .max(self.settings.attempt_timeout);
        let Some(due_at) = now.checked_sub(max_age) else {
            return;
        };
        for partition in 0..self.partition_count() {
            let queue = &mut self.queues[partition as usize];
            if !queue.is_leader_unknown() {
                continue;
            }
            for batch in queue.expire(due_at) {
                self.report_abandoned(partition, &batch);
            }
        }
    }

    fn report_abandoned(&mut self, partition: u32, batch: &SealedBatch) {
        self.unacked -= batch.weight;
        self.events
            .push_back(ProducerEvent::GaveUp(record_range(partition, batch)));
    }

    /// Marks the broker at `addr` as recently failed, and queues a `ProducerEvent::Unreachable` with `error` for the
    /// producer's caller.
    pub(crate) fn record_unreachable(&mut self, addr: SocketAddr, error: CallError) {
        self.brokers.record_connect_failure(addr, Instant::now());
        self.events.push_back(ProducerEvent::Unreachable(error));
    }
}

/// OUT_OF_ORDER_SEQUENCE normally follows from an earlier batch's failure, so a retry helps. But if
/// no earlier batch is unacked, the broker has lost acked records, and a retry would hide that.
fn is_retriable(error: &AttemptError, is_head: bool) -> bool {
    match error {
        AttemptError::Client(ClientError::Unsendable { .. }) => false,
        AttemptError::Client(_) => true,
        AttemptError::Code(ErrorCode::OUT_OF_ORDER_SEQUENCE) => !is_head,
        AttemptError::Code(code) => code.is_retriable(),
    }
}

fn is_too_large(error: &AttemptError) -> bool {
    matches!(error, AttemptError::Code(code) if code.is_too_large())
}

fn result_of(response: &ProduceResponse, partition: u32) -> Option<&PartitionProduceResponse> {
    response
        .responses
        .iter()
        .flat_map(|topic| &topic.partition_responses)
        .into_iter()
        .find(|result| result.index == partition as i32)
}

fn record_range(partition: u32, batch: &SealedBatch) -> RecordRange {
    RecordRange {
        partition,
        first: batch.first,
        records: batch.records,
    }
}
