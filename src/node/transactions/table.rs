//! All transactional ids of one partition of `__transaction_state`, as a pure state machine.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use chronik_model::{Limit, Settings};
use chronik_ports::report_limit;
use chronik_protocol::records::{Marker, TransactionResult};
use kafka_protocol::ResponseError;
use tokio::time::Instant;

use super::limits;
use super::records::{NO_EPOCH, TransactionState, TransactionValue, decode_key, transaction_key};
use super::transaction::{
    Change, Ending, Initialization, PendingChange, Step, Transaction, TransactionResponse,
};
use crate::coordinator::records::{LogRecord, RecordError};
use crate::coordinator::{
    self, EventTime, LogWrite, LoggedRecord, ReplayMode, RequestId, StateMachine, Timers,
};

pub(super) type Effects = coordinator::Effects<TransactionResponse, TransactionWrite>;

/// A new state of a transactional id, or its removal.
#[derive(Debug)]
pub(crate) struct TransactionWrite {
    id: String,
    record: LogRecord,
    change: Option<Box<Change>>,
    request: Option<RequestId>,
}

impl LogWrite for TransactionWrite {
    fn records(&self) -> &[LogRecord] {
        std::slice::from_ref(&self.record)
    }
}

/// The marker that ends a transaction, and the partitions that need it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PendingMarkers {
    pub id: String,
    pub marker: Marker,
    pub partitions: BTreeSet<(String, i32)>,
    /// The leader epoch in which this node coordinates.
    pub epoch: i32,
}

#[derive(Debug)]
pub(crate) struct TransactionTable {
    /// The setting `transactional.id.expiration.ms`.
    id_expiration: Duration,
    /// The setting `transaction.abort.timed.out.transaction.cleanup.interval.ms`.
    abort_delay: Duration,
    /// A hash table would keep the memory of its largest size after the ids have expired.
    by_id: BTreeMap<String, Transaction>,
    timers: Timers,
    /// The ids whose transactions are ending, but whose markers no task writes yet.
    unsent: BTreeSet<String>,
    /// Failed writes by transactional id. Each is repeated until it succeeds, because its record may
    /// be stored later: with another change in between, a transaction could get two outcomes.
    failed: BTreeMap<String, TransactionWrite>,
    /// The leader epoch in which this node coordinates.
    epoch: i32,
    /// A state at a lower offset may be out of date, because the log has lost records.
    valid_from: i64,
}

impl TransactionTable {
    pub(crate) fn new(settings: &Settings) -> Self {
        Self {
            id_expiration: settings.transactional_id_expiration(),
            abort_delay: settings.transaction_abort_delay(),
            by_id: BTreeMap::new(),
            timers: Timers::default(),
            unsent: BTreeSet::new(),
            failed: BTreeMap::new(),
            epoch: 0,
            valid_from: 0,
        }
    }

    /// Returns the state of the transactional id `id`. Returns `None` if the id is unknown, or is so new that the
    /// coordinator has not stored it in its log yet.
    pub(crate) fn get(&self, id: &str) -> Option<&Transaction> {
        let transaction = self.by_id.get(id);
        transaction.filter(|transaction| transaction.stored.epoch != NO_EPOCH)
    }

    /// Returns each transactional id with its state as stored in `__transaction_state`. Skips ids whose first record is
    /// not stored yet.
    pub(crate) fn all(&self) -> impl Iterator<Item = (&str, &TransactionValue)> {
        self.by_id
            .iter()
            .map(|(id, transaction)| (id.as_str(), &transaction.stored))
            .filter(|(_, stored)| stored.epoch != NO_EPOCH)
    }

    /// The coordinator epoch.
    pub(crate) fn epoch(&self) -> i32 {
        self.epoch
    }

    /// Handles InitProducerId (KIP-98): assigns a producer id and epoch to `transactional_id`, after aborting its open
    /// transaction, if any. `effects` receives the log writes and the response.
    ///
    /// If the transactional id is new and the table has no room for it, the response is `CoordinatorNotAvailable`.
    pub(crate) fn init_producer_id(
        &mut self,
        transactional_id: &str,
        init: &Initialization,
        request: RequestId,
        effects: &mut Effects,
    ) {
        if !self.by_id.contains_key(transactional_id) {
            if self.by_id.len() >= limits::IDS {
                report_limit(Limit::TransactionalIds(limits::IDS));
                let code = ResponseError::CoordinatorNotAvailable;
                return effects.responses.push((request, Err(code)));
            }
            self.by_id
                .insert(transactional_id.to_owned(), Transaction::new(init));
        }
        let now_ms = effects.now.wall_ms;
        self.change(transactional_id, request, effects, |transaction| {
            transaction.init_producer(init, now_ms)
        });
    }

    /// Handles EndTxn (KIP-98): starts to commit or abort the transaction with the transactional id `id`, as `ending`
    /// specifies. Adds the next step to `effects`: a write to the transaction log or, if `request` is rejected or
    /// changes nothing, its response.
    pub(crate) fn end(
        &mut self,
        id: &str,
        ending: &Ending,
        request: RequestId,
        effects: &mut Effects,
    ) {
        let now_ms = effects.now.wall_ms;
        self.change(id, request, effects, |transaction| {
            transaction.end(ending, now_ms)
        });
    }

    /// Handles a request that changes the transaction with the transactional id `id`. `transition` computes the new
    /// state from the current one. Queues a log write of the new state in `effects`; the response to `request` follows
    /// that write.
    ///
    /// If the id is unknown, `transition` fails, or the state stays the same, queues only the response.
    pub(crate) fn change(
        &mut self,
        id: &str,
        request: RequestId,
        effects: &mut Effects,
        transition: impl FnOnce(&Transaction) -> Result<Step, ResponseError>,
    ) {
        let transaction = self
            .by_id
            .get(id)
            .ok_or(ResponseError::InvalidProducerIdMapping);
        let response = match transaction.and_then(transition) {
            Ok(Step::Store(change)) => return self.store(id, *change, Some(request), effects),
            Ok(Step::Done(producer)) => Ok(producer),
            Err(code) => Err(code),
        };
        effects.responses.push((request, response));
    }

    fn store(
        &mut self,
        id: &str,
        change: Change,
        request: Option<RequestId>,
        effects: &mut Effects,
    ) {
        let record = LogRecord {
            key: transaction_key(id),
            value: Some(change.value.encode()),
        };
        self.write(id, (record, Some(change)), request, effects);
    }

    fn write(
        &mut self,
        id: &str,
        (record, change): (LogRecord, Option<Change>),
        request: Option<RequestId>,
        effects: &mut Effects,
    ) {
        if let Some(transaction) = self.by_id.get_mut(id) {
            let next_state = change.as_ref().map(|change| change.value.state);
            transaction.pending = Some(match next_state {
                Some(TransactionState::Ongoing) => PendingChange::AddPartitions,
                _ => PendingChange::Other,
            });
        }
        self.timers.set_deadline(id, None);
        effects.writes.push(TransactionWrite {
            id: id.to_owned(),
            record,
            change: change.map(Box::new),
            request,
        });
    }

    /// Takes the queued commit and abort markers. The caller writes them to their partitions, and then calls
    /// [`TransactionTable::complete`].
    pub(crate) fn take_pending_markers(&mut self) -> Vec<PendingMarkers> {
        let pending = std::mem::take(&mut self.unsent)
            .into_iter()
            .filter_map(|id| {
                let transaction = self.by_id.get(&id)?;
                let stored = &transaction.stored;
                Some(PendingMarkers {
                    marker: Marker {
                        producer_id: stored.producer_id,
                        producer_epoch: stored.epoch,
                        coordinator_epoch: if transaction.offset < self.valid_from {
                            Marker::RESTORED
                        } else {
                            self.epoch
                        },
                        result: match stored.state {
                            TransactionState::PrepareCommit => TransactionResult::Commit,
                            _ => TransactionResult::Abort,
                        },
                        outcome: Some(transaction.offset),
                    },
                    partitions: stored.partitions.clone(),
                    epoch: self.epoch,
                    id,
                })
            });
        pending.collect()
    }

    /// Marks a transaction as complete after its commit or abort markers are written. `markers` identifies the
    /// transaction, and `request` the caller that awaits the response. The resulting log write or response is queued in
    /// `effects`.
    ///
    /// Repeated or late calls are safe: they never complete a newer transaction.
    pub(crate) fn complete(
        &mut self,
        markers: &PendingMarkers,
        request: RequestId,
        effects: &mut Effects,
    ) {
        if let Some(outdated) = self.by_id.get(&markers.id)
            && markers.marker.outcome == Some(outdated.offset)
            && outdated.offset < self.valid_from
        {
            effects.responses.push((request, Ok(outdated.producer())));
            self.by_id.remove(&markers.id);
            return;
        }
        let now_ms = effects.now.wall_ms;
        self.change(&markers.id, request, effects, |transaction| {
            if transaction.pending.is_some() {
                return Err(ResponseError::ConcurrentTransactions);
            }
            if !transaction.is_ending() || markers.marker.outcome != Some(transaction.offset) {
                return Ok(Step::Done(transaction.producer()));
            }
            Ok(Step::Store(Box::new(transaction.complete(now_ms))))
        });
    }

    /// Updates the timer of an id and whether its markers have to be written. Not called while a
    /// change is being stored.
    fn settle(&mut self, id: &str, now: EventTime) {
        let transaction = self.by_id.get(id);
        if transaction.is_some_and(Transaction::is_ending) {
            self.unsent.insert(id.to_owned());
        } else {
            self.unsent.remove(id);
        }
        let deadline = transaction
            .and_then(|transaction| transaction.expires_at(self.abort_delay, self.id_expiration))
            .and_then(|at| {
                let wait = u64::try_from(at.saturating_sub(now.wall_ms)).unwrap_or(0);
                now.at.checked_add(Duration::from_millis(wait))
            });
        self.timers.set_deadline(id, deadline);
    }

    fn expire_one(&mut self, id: &str, effects: &mut Effects) {
        if let Some(write) = self.failed.remove(id) {
            self.timers.set_deadline(id, None);
            return effects.writes.push(write);
        }
        let Some(transaction) = self.by_id.get(id) else {
            return;
        };
        if transaction.stored.state == TransactionState::Ongoing {
            tracing::info!(
                transactional_id = id,
                "aborting a transaction that has timed out"
            );
            let change = transaction.abort(effects.now.wall_ms);
            return self.store(id, change, None, effects);
        }
        let tombstone = LogRecord {
            key: transaction_key(id),
            value: None,
        };
        self.write(id, (tombstone, None), None, effects);
    }
}

impl StateMachine for TransactionTable {
    type Response = TransactionResponse;
    type Write = TransactionWrite;
    type Retained = ();
    const CONTENT: &'static str = "transactions";

    fn replay(
        &mut self,
        record: LoggedRecord<'_>,
        _mode: ReplayMode,
        now: EventTime,
    ) -> Result<(), RecordError> {
        let Some(id) = decode_key(record.key)? else {
            return Ok(());
        };
        let value = record.value.map(|value| TransactionValue::decode(value));
        let is_changing = self
            .by_id
            .get(&id)
            .is_some_and(|transaction| transaction.pending.is_some());
        match (value.transpose()?, self.by_id.get_mut(&id)) {
            (Some(value), Some(transaction)) => {
                transaction.stored = value;
                transaction.offset = record.offset;
            }
            (Some(value), None) => {
                let transaction = Transaction::restore(value, record.offset);
                self.by_id.insert(id.clone(), transaction);
            }
            (None, _) if is_changing => {}
            (None, _) => {
                self.by_id.remove(&id);
            }
        }
        if !is_changing {
            self.settle(&id, now);
        }
        Ok(())
    }

    /// Forgets the ids, as if they had expired: with an old state, the coordinator would give out an epoch
    /// twice. A transaction with an outcome is forgotten after its markers are written.
    fn forget_before(&mut self, offset: i64) {
        self.valid_from = offset;
        let is_forgotten = |_: &String, transaction: &mut Transaction| {
            transaction.offset < offset && !transaction.is_ending()
        };
        for (id, _) in self.by_id.extract_if(.., is_forgotten) {
            self.timers.set_deadline(&id, None);
        }
    }

    fn loaded(&mut self, epoch: i32, _now: EventTime) {
        self.epoch = epoch;
    }

    fn is_harmless_if_stale(response: &Self::Response) -> bool {
        *response == Err(ResponseError::ConcurrentTransactions)
    }

    fn deadline(&self) -> Option<Instant> {
        self.timers.next_deadline()
    }

    fn expire(&mut self, effects: &mut Effects) {
        for id in self.timers.expired_keys(effects.now.at) {
            self.expire_one(&id, effects);
        }
    }

    fn written(
        &mut self,
        mut write: TransactionWrite,
        result: Result<i64, ResponseError>,
        effects: &mut Effects,
    ) {
        if let (Some(request), Some(change)) = (write.request.take(), &write.change) {
            let response = result.and(change.response);
            effects.responses.push((request, response));
        }
        let Ok(offset) = result else {
            let later = effects.now.at.checked_add(limits::RETRY);
            self.timers.set_deadline(&write.id, later);
            self.failed.insert(write.id.clone(), write);
            return;
        };
        match (write.change, self.by_id.get_mut(&write.id)) {
            (Some(change), Some(transaction)) => transaction.apply_change(*change, offset),
            _ => drop(self.by_id.remove(&write.id)),
        }
        self.settle(&write.id, effects.now);
    }
}
