//! One transactional id: a pure state machine without I/O and without a clock.
//!
//! Each request returns the [`Change`] to store. The change takes effect when it is committed in the
//! log; until then, other changes get CONCURRENT_TRANSACTIONS.

use std::collections::BTreeSet;
use std::time::Duration;

use chronik_protocol::records::TransactionResult;
use kafka_protocol::ResponseError;

use super::records::{
    NO_EPOCH, NO_PRODUCER_ID, ProtocolVersion, TransactionState, TransactionValue,
};
use crate::metadata::MetadataImage;
use crate::planted_bugs;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Producer {
    pub id: i64,
    pub epoch: i16,
}

impl Producer {
    /// Whether the epoch has reached `i16::MAX - 1`, the highest that a producer gets. `i16::MAX` is reserved for
    /// fencing the producer.
    pub(crate) fn is_exhausted(self) -> bool {
        self.epoch >= i16::MAX - 1
    }
}

/// The response to a request: the producer id and epoch to use from now on.
pub(super) type TransactionResponse = Result<Producer, ResponseError>;

/// A state to store, and the response after that.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Change {
    pub value: TransactionValue,
    pub last_epoch: i16,
    pub response: TransactionResponse,
}

/// The result of a valid request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Step {
    /// The request was handled before.
    Done(Producer),
    Store(Box<Change>),
}

/// InitProducerId.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Initialization {
    pub timeout_ms: i32,
    /// The producer that continues after an error (KIP-360).
    pub known: Option<Producer>,
    /// A producer id that was never used, in case one is needed.
    pub new_id: i64,
}

/// EndTxn.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Ending {
    pub producer: Producer,
    pub result: TransactionResult,
    pub protocol: ProtocolVersion,
    /// A producer id that was never used, if the epochs of the producer are exhausted.
    pub new_id: i64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Transaction {
    /// The state in the log.
    pub stored: TransactionValue,
    /// The offset of that state. It identifies the outcome of a transaction: markers carry it.
    pub offset: i64,
    /// The epoch that the last change replaced, if the same producer asked for it. A request with
    /// this epoch is a repetition. It is not in the log.
    last_epoch: i16,
    /// The change that is being stored. After an error, it is stored again, so it stays pending.
    pub pending: Option<PendingChange>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PendingChange {
    AddPartitions,
    Other,
}

impl Transaction {
    /// Creates the state for the first InitProducerId request of a transactional id. The state has no producer epoch
    /// yet, and exists only in memory.
    pub(crate) fn new(init: &Initialization) -> Self {
        let value = TransactionValue {
            producer_id: init.new_id,
            previous_id: NO_PRODUCER_ID,
            next_id: NO_PRODUCER_ID,
            epoch: NO_EPOCH,
            timeout_ms: init.timeout_ms,
            state: TransactionState::Empty,
            partitions: BTreeSet::new(),
            updated_at: -1,
            started_at: -1,
            protocol: ProtocolVersion::Classic,
        };
        Self::restore(value, -1)
    }

    /// Rebuilds a transaction from its record at `offset` of `__transaction_state`.
    pub(crate) fn restore(record: TransactionValue, offset: i64) -> Self {
        Self {
            stored: record,
            offset,
            last_epoch: NO_EPOCH,
            pending: None,
        }
    }

    /// Updates the transaction's in-memory state after `change` was written to the transaction log at `offset`.
    pub(crate) fn apply_change(&mut self, change: Change, offset: i64) {
        self.stored.assert_may_become(&change.value);
        *self = Self {
            stored: change.value,
            offset,
            last_epoch: change.last_epoch,
            pending: None,
        };
    }

    pub(crate) fn producer(&self) -> Producer {
        Producer {
            id: self.stored.producer_id,
            epoch: self.stored.epoch,
        }
    }

    /// Returns the state change to store for an InitProducerId request (KIP-98). If a transaction is open, the change
    /// begins to abort it. Otherwise the change gives the producer a new epoch.
    ///
    /// Fails if the requesting producer is fenced, an earlier change is still being stored, or a commit or abort is in
    /// progress.
    pub(crate) fn init_producer(
        &self,
        request: &Initialization,
        now_ms: i64,
    ) -> Result<Step, ResponseError> {
        if self.pending.is_some() {
            return Err(ResponseError::ConcurrentTransactions);
        }
        if !request.known.is_none_or(|known| self.is_current(known)) {
            return Err(ResponseError::ProducerFenced);
        }
        match self.stored.state {
            TransactionState::PrepareCommit | TransactionState::PrepareAbort => {
                Err(ResponseError::ConcurrentTransactions)
            }
            TransactionState::Ongoing => Ok(store(self.fence(request, now_ms))),
            TransactionState::Empty
            | TransactionState::CompleteCommit
            | TransactionState::CompleteAbort => self.next_session(request, now_ms).map(store),
        }
    }

    /// Whether a producer may continue after an error. It may also have the last epoch of the
    /// previous id: then it has not received the response with the new id.
    fn is_current(&self, known: Producer) -> bool {
        self.stored.epoch == NO_EPOCH
            || known.id == self.stored.producer_id
            || (known.id == self.stored.previous_id && known.is_exhausted())
    }

    fn next_session(&self, init: &Initialization, now_ms: i64) -> Result<Change, ResponseError> {
        let current = self.producer();
        let known = init.known.map(|known| known.epoch);
        let needs_id = current.is_exhausted() && known.is_none_or(|epoch| epoch == current.epoch);
        let (producer, last_epoch) = if needs_id {
            let new = Producer {
                id: init.new_id,
                epoch: 0,
            };
            (new, known.map_or(NO_EPOCH, |_| current.epoch))
        } else {
            let next = Producer {
                epoch: current.epoch.saturating_add(1),
                ..current
            };
            match known {
                None => (next, NO_EPOCH),
                Some(epoch) if current.epoch == NO_EPOCH || epoch == current.epoch => {
                    (next, current.epoch)
                }
                // The producer repeats a request whose response it has not received.
                Some(epoch) if epoch == self.last_epoch => (current, self.last_epoch),
                Some(_) => return Err(ResponseError::ProducerFenced),
            }
        };
        let previous_id = if needs_id {
            current.id
        } else {
            self.stored.previous_id
        };
        Ok(Change {
            value: TransactionValue {
                producer_id: producer.id,
                previous_id,
                epoch: producer.epoch,
                timeout_ms: init.timeout_ms,
                state: TransactionState::Empty,
                partitions: BTreeSet::new(),
                updated_at: now_ms,
                started_at: -1,
                ..self.stored.clone()
            },
            last_epoch,
            response: Ok(producer),
        })
    }

    /// Returns the state change with which the coordinator aborts the open transaction, such as after a timeout.
    ///
    /// The change bumps the producer epoch as if the producer had requested the abort (KIP-890). If the producer later
    /// does request it, that request succeeds and returns the new epoch.
    pub(crate) fn abort(&self, now_ms: i64) -> Change {
        let ending = Ending {
            producer: self.producer(),
            result: TransactionResult::Abort,
            protocol: ProtocolVersion::NewEpochs,
            new_id: NO_PRODUCER_ID,
        };
        self.prepare(&ending, now_ms)
    }

    /// Aborts the open transaction, and fences its producer with a higher epoch. The client has to
    /// repeat its request, because the markers have to be written first.
    fn fence(&self, init: &Initialization, now_ms: i64) -> Change {
        let mut change = self.abort(now_ms);
        // The next epoch would be that of the producer's own EndTxn. If the producer sent one, it
        // would look like a repetition and succeed. So the new epoch is one higher.
        change.value.epoch = change.value.epoch.saturating_add(1);
        // If the producer itself asks, its repeated request gets the new epoch (KIP-360).
        let continues = init.known == Some(self.producer()) && change.value.epoch < i16::MAX;
        change.last_epoch = if continues {
            self.stored.epoch
        } else {
            NO_EPOCH
        };
        change.response = Err(ResponseError::ConcurrentTransactions);
        change
    }

    /// Returns the state change that adds `partitions` to the transaction, and opens the transaction if necessary.
    /// Returns `Step::Done` if the open transaction already has them all.
    ///
    /// Fails if the producer id or epoch is wrong, another change is being stored, or the transaction is ending.
    pub(crate) fn add_partitions(
        &self,
        producer: Producer,
        partitions: &BTreeSet<(String, i32)>,
        now_ms: i64,
    ) -> Result<Step, ResponseError> {
        self.check_settled()?;
        self.check_producer(producer)?;
        let is_open = self.stored.state == TransactionState::Ongoing;
        if is_open && partitions.is_subset(&self.stored.partitions) {
            return Ok(Step::Done(producer));
        }
        let mut value = self.stored.clone();
        value.partitions.extend(partitions.iter().cloned());
        value.state = TransactionState::Ongoing;
        value.updated_at = now_ms;
        if !is_open {
            value.started_at = now_ms;
        }
        Ok(store(Change {
            value,
            last_epoch: self.last_epoch,
            response: Ok(producer),
        }))
    }

    /// Checks that `partition`, given as topic name and index, is part of the producer's open transaction (KIP-890).
    /// Fails with `TransactionAbortable` if it is not. Also fails if the producer id or epoch is wrong, or while the
    /// coordinator is adding this partition, ending the transaction, or bumping the producer epoch.
    pub(crate) fn verify(
        &self,
        producer: Producer,
        partition: &(String, i32),
    ) -> Result<(), ResponseError> {
        let is_known = self.stored.partitions.contains(partition);
        // A producer writes to one partition while it adds the next. An error would make librdkafka abort.
        let is_growing = self.stored.state == TransactionState::Ongoing
            && self.pending == Some(PendingChange::AddPartitions);
        if !(is_known && is_growing) {
            self.check_settled()?;
        }
        self.check_producer(producer)?;
        is_known
            .then_some(())
            .ok_or(ResponseError::TransactionAbortable)
    }

    /// Fails while a change is being stored or markers are being written. Checked before the producer,
    /// which may have its next epoch or id already (KAFKA-18660): it has to wait, not to stop.
    fn check_settled(&self) -> Result<(), ResponseError> {
        let is_settled = self.pending.is_none() && !self.is_ending();
        is_settled
            .then_some(())
            .ok_or(ResponseError::ConcurrentTransactions)
    }

    fn check_producer(&self, producer: Producer) -> Result<(), ResponseError> {
        if producer.id != self.stored.producer_id {
            return Err(ResponseError::InvalidProducerIdMapping);
        }
        if producer.epoch != self.stored.epoch && !planted_bugs::accepts_old_epochs() {
            return Err(ResponseError::ProducerFenced);
        }
        Ok(())
    }

    /// Whether the outcome is decided but not all markers are written.
    pub(crate) fn is_ending(&self) -> bool {
        matches!(
            self.stored.state,
            TransactionState::PrepareCommit | TransactionState::PrepareAbort
        )
    }

    /// Whether a partition in the producer's open transaction has lost records since the transaction began. Such a
    /// transaction must not commit, because its records in that partition are gone or aborted.
    pub(crate) fn has_lost_records(&self, producer: Producer, image: &MetadataImage) -> bool {
        let has_later_loss = |(topic, index): &(String, i32)| {
            let loss = image
                .topic(topic)
                .map(|topic| image.loss(topic.group(*index as u32)));
            loss.is_some_and(|loss| loss.at_ms >= self.stored.started_at)
        };
        self.stored.state == TransactionState::Ongoing
            && self.pending.is_none()
            && producer == self.producer()
            && self.stored.partitions.iter().any(has_later_loss)
    }

    /// Handles an EndTxn request: returns the state change that begins the commit or abort, for the caller to store.
    /// Returns `Step::Done` for a retry of a completed request. `now_ms` is Unix time.
    ///
    /// Fails if the producer id or epoch is wrong, another change is in progress, or no transaction is open. As an
    /// exception, KIP-890 allows an abort without an open transaction: its producers open transactions through Produce
    /// requests, whose outcome may be unknown.
    pub(crate) fn end(&self, request: &Ending, now_ms: i64) -> Result<Step, ResponseError> {
        self.check_settled()?;
        let is_repeated = self.check_ending(request)?;
        let is_abort = request.result == TransactionResult::Abort;
        let is_same_result = match self.stored.state {
            TransactionState::Ongoing => return Ok(store(self.prepare(request, now_ms))),
            TransactionState::CompleteCommit => !is_abort,
            TransactionState::CompleteAbort => is_abort,
            _ => false,
        };
        if is_repeated && is_same_result {
            return Ok(Step::Done(self.producer()));
        }
        // A producer of the new protocol may abort without having added a partition: a Produce
        // request may have added one, or not.
        let may_abort = request.protocol == ProtocolVersion::NewEpochs;
        if may_abort && is_abort && !is_repeated {
            return Ok(store(self.prepare(request, now_ms)));
        }
        Err(ResponseError::InvalidTxnState)
    }

    /// Checks the producer of an EndTxn. Returns whether the request may be a repetition.
    fn check_ending(&self, ending: &Ending) -> Result<bool, ResponseError> {
        let asking = ending.producer;
        let current = self.producer();
        if ending.protocol == ProtocolVersion::Classic {
            return self.check_producer(asking).map(|()| true);
        }
        let has_new_id =
            asking.id == self.stored.previous_id && asking.is_exhausted() && current.epoch == 0;
        if asking.id != current.id && !has_new_id {
            return Err(ResponseError::InvalidProducerIdMapping);
        }
        // Only a fenced producer has the last epoch after its transaction has ended.
        let has_new_epoch = asking.id == current.id
            && asking.epoch.checked_add(1) == Some(current.epoch)
            && current.epoch != i16::MAX;
        // The end of a classic producer's transaction gives no new epoch: the current one is that of
        // the producer's session, which has fenced earlier ones.
        let got_new_epoch = self.stored.protocol == ProtocolVersion::NewEpochs
            && matches!(
                self.stored.state,
                TransactionState::CompleteCommit | TransactionState::CompleteAbort
            );
        let is_repeated = got_new_epoch && (has_new_epoch || has_new_id);
        let is_valid = is_repeated || asking == current;
        is_valid
            .then_some(is_repeated)
            .ok_or(ResponseError::ProducerFenced)
    }

    /// Decides the outcome. With the new protocol, the markers and the next transaction have a new
    /// epoch, so that a late record of this transaction cannot get into the next one.
    fn prepare(&self, ending: &Ending, now_ms: i64) -> Change {
        let current = self.producer();
        let mut value = TransactionValue {
            state: match ending.result {
                TransactionResult::Commit => TransactionState::PrepareCommit,
                TransactionResult::Abort => TransactionState::PrepareAbort,
            },
            updated_at: now_ms,
            protocol: ending.protocol,
            ..self.stored.clone()
        };
        if self.stored.state != TransactionState::Ongoing {
            value.started_at = now_ms;
        }
        let mut last_epoch = self.last_epoch;
        if ending.protocol == ProtocolVersion::NewEpochs {
            value.epoch = current.epoch.saturating_add(1);
            last_epoch = current.epoch;
            if current.is_exhausted() {
                value.next_id = ending.new_id;
            }
        }
        Change {
            response: Ok(next_producer(&value)),
            value,
            last_epoch,
        }
    }

    /// Returns the state change that marks this transaction as finished (`CompleteCommit` or `CompleteAbort`). Store it
    /// after all commit or abort markers are written.
    pub(crate) fn complete(&self, now_ms: i64) -> Change {
        let next = next_producer(&self.stored);
        let value = TransactionValue {
            producer_id: next.id,
            previous_id: self.stored.producer_id,
            next_id: NO_PRODUCER_ID,
            epoch: next.epoch,
            state: match self.stored.state {
                TransactionState::PrepareCommit => TransactionState::CompleteCommit,
                _ => TransactionState::CompleteAbort,
            },
            partitions: BTreeSet::new(),
            updated_at: now_ms,
            ..self.stored.clone()
        };
        Change {
            value,
            last_epoch: self.last_epoch,
            response: Ok(next),
        }
    }

    /// The Unix time in ms at which the coordinator aborts the open transaction. Without an open transaction, the time at
    /// which the transactional id expires. `None` while a commit or abort is in progress.
    pub(crate) fn expires_at(&self, abort_delay: Duration, id_expiration: Duration) -> Option<i64> {
        match self.stored.state {
            TransactionState::Ongoing => {
                let timeout = i64::from(self.stored.timeout_ms) + abort_delay.as_millis() as i64;
                Some(self.stored.started_at.saturating_add(timeout))
            }
            TransactionState::PrepareCommit | TransactionState::PrepareAbort => None,
            TransactionState::Empty
            | TransactionState::CompleteCommit
            | TransactionState::CompleteAbort => {
                let unused = id_expiration.as_millis() as i64;
                Some(self.stored.updated_at.saturating_add(unused))
            }
        }
    }
}

/// The id and epoch that the producer uses after the transaction.
fn next_producer(value: &TransactionValue) -> Producer {
    if value.next_id == NO_PRODUCER_ID {
        return Producer {
            id: value.producer_id,
            epoch: value.epoch,
        };
    }
    Producer {
        id: value.next_id,
        epoch: 0,
    }
}

fn store(change: Change) -> Step {
    Step::Store(Box::new(change))
}
