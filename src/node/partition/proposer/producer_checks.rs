//! Checks the sequence number and the transaction of a batch before it is proposed.

use std::sync::Arc;

use chronik_model::Bug;
use kafka_protocol::ResponseError;

use super::{AppendRequest, PendingBatch, Proposer, reject};
use crate::metadata::RecordLoss;
use crate::partition::producers::{BatchKey, SequenceCheck};
use crate::partition::transactions::BatchSource;
use crate::planted_bugs;

impl Proposer {
    pub(super) fn check_sequence(
        &self,
        key: &BatchKey,
        entry: &[PendingBatch],
        loss: RecordLoss,
    ) -> Result<SequenceCheck, ResponseError> {
        let pending = self.in_flight.iter().flatten().chain(entry);
        let keys: Vec<BatchKey> = pending.filter_map(|batch| batch.key).collect();
        let forgets_all = planted_bugs::planted(Bug::DedupeLostOnFailover);
        let forgotten = if forgets_all || self.group.log().log_start() > 0 {
            i64::MAX
        } else {
            self.topic.next_producer_id.max(loss.next_producer_id)
        };
        let producers = self.producers.read().expect("no holder panics");
        match producers.check(key, keys.iter(), forgotten) {
            Err(ResponseError::OutOfOrderSequenceNumber)
                if keys.iter().all(|pending| pending.producer != key.producer)
                    && producers.may_have_lost_batches(key, loss.offset) =>
            {
                Ok(SequenceCheck::First)
            }
            checked => checked,
        }
    }

    /// Checks a batch against its producer's transaction, and a marker against the last one.
    ///
    /// The result of a marker in flight is not known yet, so the producer's next batch or marker
    /// gets a retriable error. Clients begin the next transaction after all markers are written, so
    /// only batches from before the marker arrive here.
    pub(super) fn check_transaction(
        &self,
        append: &AppendRequest,
        entry: &[PendingBatch],
    ) -> Result<SequenceCheck, ResponseError> {
        let producer = append.header.producer_id;
        if !append.header.is_idempotent() {
            return Ok(SequenceCheck::Fresh);
        }
        let mut pending = self.in_flight.iter().flatten().chain(entry);
        let is_marked = |batch: &PendingBatch| {
            let marker = batch.marker.as_ref();
            marker.is_some_and(|marker| marker.producer_id == producer)
        };
        if pending.any(is_marked) {
            return Err(ResponseError::NotEnoughReplicas);
        }
        let producers = self.producers.read().expect("no holder panics");
        let checked = match append.source {
            BatchSource::Producer if append.header.is_transactional() => {
                Err(ResponseError::InvalidTxnState)
            }
            BatchSource::Producer => producers.check_transaction(producer, None),
            BatchSource::Transaction(guard) => producers.check_transaction(producer, Some(guard)),
            BatchSource::Coordinator(marker) => return producers.check_marker(&marker),
        };
        checked.map(|()| SequenceCheck::Fresh)
    }

    /// Rejects a batch that does not continue its producer's sequence, after a majority has
    /// confirmed that this replica still leads. A leader that was replaced while its process was
    /// paused lacks the newest batches. It could reject a valid batch, and the client could then
    /// write duplicates.
    ///
    /// After a recent rejection, a sequence gap gets a retriable error. librdkafka treats
    /// `OutOfOrderSequenceNumber` as data loss: it starts a new producer epoch and then resends
    /// batches that may already be in the log.
    pub(super) fn reject_sequence(&self, append: AppendRequest, code: ResponseError) {
        let is_gap = code == ResponseError::OutOfOrderSequenceNumber;
        let is_retriable = is_gap && self.last_rejection.is_recent();
        let group = Arc::clone(&self.group);
        self.group.spawn(async move {
            let leads = group.read_index().await.is_ok();
            let lost = ResponseError::NotLeaderOrFollower;
            reject(append, if leads && !is_retriable { code } else { lost });
        });
    }
}
