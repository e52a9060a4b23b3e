//! The proposer of a partition. All appends to the partition's log go through it.
//!
//! It checks each batch against the producer table and the batches in flight. Then it proposes the
//! batches in the same order, in the term in which it checked them. If this replica loses and
//! regains leadership in between, the proposal fails instead of appending a duplicate. Waiting
//! batches are proposed together as one entry.

mod producer_checks;
mod wrong_acks;

use std::collections::VecDeque;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use chronik_model::Bug;
use chronik_protocol::records::{self, BatchHeader, Marker, TransactionResult};
use futures::StreamExt;
use futures::stream::FuturesOrdered;
use kafka_protocol::ResponseError;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use super::applier::SharedProducers;
use super::first_batches::FirstBatches;
use super::last_rejection::LastRejection;
use super::producers::{BatchKey, SequenceCheck};
use super::transactions::BatchSource;
use super::{Acks, Appended};
use crate::metadata::{RecordLoss, TopicImage};
use crate::planted_bugs::{self, OffsetPredictor};
use crate::raft::{AppliedEntry, ApplyResult, RaftGroup, WriteError};
use crate::storage::SpaceLevel;

/// Target size of an entry in bytes. A single batch may be larger.
const ENTRY_BYTES: usize = 1 << 20;
/// No batch is added to an entry with this many records, because the storage counts them in 32 bits.
const ENTRY_RECORDS: i64 = 1 << 24;
/// Maximum number of entries that are proposed but not applied yet.
const MAX_IN_FLIGHT: usize = 8;
/// Leader epoch of a new batch. The storage sets the real epoch when it appends the batch.
const UNPATCHED: i32 = -1;

pub(super) struct AppendRequest {
    pub batch: Bytes,
    pub header: BatchHeader,
    pub source: BatchSource,
    pub acks: Acks,
    pub reply: ReplySender,
}

pub(super) type ReplySender = oneshot::Sender<Result<Appended, ResponseError>>;

/// Permission to append. The replica's task grants it while the replica leads and reaches a
/// majority.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct AppendPermission {
    pub term: u64,
    pub isr: usize,
    pub min_isr: usize,
    pub loss: RecordLoss,
}

/// A proposed batch, and the clients that wait for it: several if a producer has sent it again.
struct PendingBatch {
    /// `None` for markers, and if the producer is not idempotent.
    key: Option<BatchKey>,
    marker: Option<Marker>,
    offset_in_entry: i64,
    min_isr: usize,
    waiting: Vec<(ReplySender, Acks)>,
}

/// The batches that are proposed together.
#[derive(Default)]
struct PendingEntry {
    batches: Vec<PendingBatch>,
    /// The bytes of each of `batches`.
    payloads: Vec<Bytes>,
    size_bytes: usize,
    /// Number of offsets that the batches use.
    records: i64,
}

impl PendingEntry {
    /// Moves the batches into one buffer, with offsets that count from the start of the entry.
    fn take_bytes(&mut self) -> Bytes {
        let mut bytes = BytesMut::with_capacity(self.size_bytes);
        for (batch, payload) in self.batches.iter().zip(self.payloads.drain(..)) {
            let start = bytes.len();
            bytes.extend_from_slice(&payload);
            records::patch(&mut bytes[start..], batch.offset_in_entry, UNPATCHED);
        }
        bytes.freeze()
    }
}

type CommitFuture = Pin<Box<dyn Future<Output = Result<AppliedEntry, WriteError>> + Send>>;

/// An event for [`Proposer::handle_event`].
pub(super) enum ProposerEvent {
    /// The oldest entry in flight is committed and applied, or has failed.
    Completed(Result<AppliedEntry, WriteError>),
    Arrived(AppendRequest),
}

/// Appends batches to the log of one partition. The replica's task calls [`Proposer::next`] and
/// [`Proposer::handle_event`] in a loop.
pub(super) struct Proposer {
    topic: Arc<TopicImage>,
    group: Arc<RaftGroup>,
    producers: SharedProducers,
    queue: mpsc::Receiver<Box<AppendRequest>>,
    in_flight: VecDeque<Vec<PendingBatch>>,
    commits: FuturesOrdered<CommitFuture>,
    /// Set after an entry has failed, or this replica could not append for a while. Nothing more is
    /// proposed until all entries in flight are done.
    draining: bool,
    /// The term of the last [`AppendPermission`].
    term: Option<u64>,
    last_rejection: LastRejection,
    first_batches: FirstBatches,
    predictor: OffsetPredictor,
}

impl Proposer {
    pub(super) fn new(
        topic: Arc<TopicImage>,
        group: Arc<RaftGroup>,
        producers: SharedProducers,
        (queue, last_rejection): (mpsc::Receiver<Box<AppendRequest>>, LastRejection),
    ) -> Self {
        Self {
            topic,
            group,
            producers,
            queue,
            in_flight: VecDeque::new(),
            commits: FuturesOrdered::new(),
            draining: false,
            term: None,
            last_rejection,
            first_batches: FirstBatches::default(),
            predictor: OffsetPredictor::default(),
        }
    }

    /// Waits until a proposed Raft entry commits or fails, or a producer's batch arrives. Returns `None` once the queue
    /// of batches is closed.
    ///
    /// If this replica may append (`permission` is `Some`), batches stay queued while too many writes are pending. If
    /// it may not append, batches are returned at once, so that the caller can reject them.
    pub(super) async fn next(
        &mut self,
        permission: Option<AppendPermission>,
    ) -> Option<ProposerEvent> {
        let few =
            self.commits.len() < MAX_IN_FLIGHT || planted_bugs::allows_unlimited_uncommitted();
        let has_capacity = permission.is_none() || (few && !self.draining);
        let log = self.group.log();
        let queue = &mut self.queue;
        let arrival = async {
            if permission.is_some() {
                log.wait_for_capacity().await;
            }
            queue.recv().await
        };
        tokio::select! {
            biased;
            Some(result) = self.commits.next() => Some(ProposerEvent::Completed(result)),
            append = arrival, if has_capacity => append.map(|append| ProposerEvent::Arrived(*append)),
        }
    }

    /// Sends a retriable error to all producers that wait for a commit. Call this when the replica loses its leadership
    /// or cannot reach a majority. The proposed Raft entries are still tracked, because they may yet commit.
    pub(super) fn fail_waiters(&mut self) {
        self.predictor.reset();
        self.draining = !self.in_flight.is_empty();
        if planted_bugs::planted(Bug::AckWhenDeposed) {
            return self.ack_in_flight();
        }
        fail(self.in_flight.iter_mut().flatten());
    }

    /// Whether entries are in flight whose clients got an error. They may still be committed.
    pub(super) fn is_draining(&self) -> bool {
        self.draining
    }

    /// Handles one event: proposes newly arrived record batches to Raft, or processes the result of an earlier
    /// proposal. `permission` is `None` while appends are not allowed.
    pub(super) async fn handle_event(
        &mut self,
        event: ProposerEvent,
        permission: Option<AppendPermission>,
    ) {
        self.note_term(permission.map(|permission| permission.term));
        match event {
            ProposerEvent::Completed(result) => self.on_completed(&result),
            ProposerEvent::Arrived(first) => self.propose_batches(first, permission).await,
        }
    }

    /// Records a rejection when this replica starts or stops accepting appends, unless the
    /// partition is empty. This replica or another leader may have rejected a batch around that
    /// time. If the producer's next batch arrives before the rejected one is resent, it must get a
    /// retriable error, which [`Self::reject_sequence`] returns only after a recorded rejection.
    fn note_term(&mut self, term: Option<u64>) {
        if term != self.term {
            self.term = term;
            if self.log_end() > 0 {
                self.last_rejection.record();
            }
        }
    }

    async fn propose_batches(
        &mut self,
        first: AppendRequest,
        permission: Option<AppendPermission>,
    ) {
        let mut entry = PendingEntry::default();
        let mut next = Some(first);
        while let Some(append) = next.take() {
            let size = append.batch.len();
            match permission {
                Some(permission) => self.add_batch(append, permission, &mut entry),
                None if self.acks_when_deposed() => self.ack_and_drop(append),
                None if planted_bugs::acks_as_follower() => {
                    self.answer(append.reply, self.log_end());
                }
                None => reject(append, ResponseError::NotLeaderOrFollower),
            }
            if entry.size_bytes + size <= ENTRY_BYTES && entry.records < ENTRY_RECORDS {
                next = self.queue.try_recv().ok().map(|append| *append);
            }
        }
        if let Some(permission) = permission.filter(|_| !entry.batches.is_empty()) {
            self.propose(entry, permission.term).await;
        }
    }

    /// Checks a batch, and adds it to the entry if it is new.
    fn add_batch(
        &mut self,
        append: AppendRequest,
        permission: AppendPermission,
        entry: &mut PendingEntry,
    ) {
        if append.reply.is_closed() {
            // The request has timed out and the client got an error, so the batch is not appended.
            self.last_rejection.record();
            return;
        }
        if planted_bugs::acks_without_storing(permission.isr, self.group.replicas().len()) {
            return self.ack_and_drop(append);
        }
        if let Some(code) = self.rejection(&append, permission) {
            self.last_rejection.record();
            return reject(append, code);
        }
        let min_isr = permission.min_isr;
        let key = BatchKey::from_header(&append.header);
        let marker = append.source.marker();
        if key.is_some() || marker.is_some() {
            let in_flight = self.in_flight.iter_mut().flatten();
            let mut pending = in_flight.chain(&mut entry.batches);
            if let Some(original) = pending.find(|batch| (batch.key, batch.marker) == (key, marker))
            {
                original.waiting.push((append.reply, append.acks));
                return;
            }
        }
        if let Some(key) = key {
            match self.check_sequence(&key, &entry.batches, permission.loss) {
                Ok(SequenceCheck::Fresh) => {}
                Ok(SequenceCheck::First) if self.first_batches.may_begin(&key, Instant::now()) => {}
                Ok(SequenceCheck::First) => {
                    self.last_rejection.record();
                    return reject(append, ResponseError::NotLeaderOrFollower);
                }
                Ok(SequenceCheck::Duplicate(_)) if planted_bugs::planted(Bug::RetryStoredAgain) => {
                }
                Ok(SequenceCheck::Duplicate(offset)) => {
                    return self.confirm_duplicate(append, offset, min_isr);
                }
                Err(code) => return self.reject_sequence(append, code),
            }
        }
        match self.check_transaction(&append, &entry.batches) {
            Ok(SequenceCheck::Fresh | SequenceCheck::First) => {}
            Ok(SequenceCheck::Duplicate(offset)) => {
                return self.confirm_duplicate(append, offset, min_isr);
            }
            Err(code) => {
                self.last_rejection.record();
                return reject(append, code);
            }
        }
        entry.size_bytes += append.batch.len();
        entry.payloads.push(append.batch);
        entry.batches.push(PendingBatch {
            key,
            marker,
            offset_in_entry: entry.records,
            min_isr,
            waiting: vec![(append.reply, append.acks)],
        });
        entry.records += i64::from(append.header.last_offset_delta) + 1;
    }

    /// Returns an error if new records must be rejected now.
    fn rejection(
        &self,
        append: &AppendRequest,
        permission: AppendPermission,
    ) -> Option<ResponseError> {
        if self.group.log().space() != SpaceLevel::Enough {
            return Some(ResponseError::KafkaStorageError);
        }
        let lacks_replicas = append.acks == Acks::All && permission.isr < permission.min_isr;
        let must_wait = lacks_replicas || self.waits_for_abort(append, permission.loss);
        must_wait.then_some(ResponseError::NotEnoughReplicas)
    }

    /// Whether the producer has a transaction whose marker may be lost. Until that is aborted, a batch
    /// or a commit could join it with a later transaction.
    fn waits_for_abort(&self, append: &AppendRequest, loss: RecordLoss) -> bool {
        let is_abort = |marker: Marker| marker.result == TransactionResult::Abort;
        if loss.is_none() || append.source.marker().is_some_and(is_abort) {
            return false;
        }
        let producers = self.producers.read().expect("no holder panics");
        let start = producers.transaction_start(append.header.producer_id);
        start.is_some_and(|start| start < loss.offset)
    }

    async fn propose(&mut self, mut entry: PendingEntry, term: u64) {
        let log_end = self.log_end();
        let Ok(commit) = self.group.propose(entry.take_bytes(), term).await else {
            self.last_rejection.record();
            return fail(&mut entry.batches);
        };
        let base = self.predictor.predict(log_end, entry.records);
        if planted_bugs::acks_at_append() {
            self.ack_early(&mut entry.batches, base);
        }
        self.in_flight.push_back(entry.batches);
        self.commits.push_back(Box::pin(commit));
    }

    fn on_completed(&mut self, result: &Result<AppliedEntry, WriteError>) {
        let mut batches = self
            .in_flight
            .pop_front()
            .expect("each commit has its batches");
        let predicted = self.predictor.pop_prediction();
        if let Ok(AppliedEntry {
            index,
            result: ApplyResult::BaseOffset(base),
        }) = result
        {
            for batch in batches {
                for client in batch.waiting {
                    self.confirm(client, base + batch.offset_in_entry, *index, batch.min_isr);
                }
            }
        } else {
            self.draining = true;
            self.last_rejection.record();
            if let Some(base) = predicted.filter(|_| planted_bugs::planted(Bug::AckWhenDeposed)) {
                self.ack_early(&mut batches, base);
            }
            fail(&mut batches);
        }
        self.draining &= !self.in_flight.is_empty();
    }

    /// Acknowledges a batch that was committed before, at this offset.
    fn confirm_duplicate(&self, append: AppendRequest, offset: i64, min_isr: usize) {
        let client = (append.reply, append.acks);
        let index = self.group.applied_index();
        self.confirm(client, offset, index, min_isr);
    }

    /// Acknowledges a committed batch once enough replicas have it.
    ///
    /// A majority has stored the entry. One of these voters may be the extra voter, which does not
    /// count for `min.insync.replicas`. If too few replicas are left, the response waits until
    /// `min_isr` replicas have the entry. If the client's request times out first, `reply` is
    /// closed, which ends the wait.
    fn confirm(
        &self,
        (mut reply, acks): (ReplySender, Acks),
        base_offset: i64,
        index: u64,
        min_isr: usize,
    ) {
        let voters = self.group.voters();
        let replicas = self.group.nodes();
        let is_extra = |voter: &_| !replicas.replicas.contains(voter);
        let extra = voters.iter().filter(is_extra).count();
        if acks == Acks::Leader || min_isr + extra <= voters.smallest_majority() {
            return self.answer(reply, base_offset);
        }
        let group = Arc::clone(&self.group);
        let log_start = self.group.log().log_start();
        self.group.spawn(async move {
            tokio::select! {
                () = reply.closed() => {}
                Some(()) = group.wait_replicated(index, min_isr) => {
                    send(reply, base_offset, log_start);
                }
                else => {}
            }
        });
    }

    fn answer(&self, reply: ReplySender, base_offset: i64) {
        send(reply, base_offset, self.group.log().log_start());
    }

    fn log_end(&self) -> i64 {
        self.group.log().log_end()
    }
}

fn send(reply: ReplySender, base_offset: i64, log_start: i64) {
    // Sending fails if the client has disconnected. The records stay in the log.
    let _ = reply.send(Ok(Appended {
        base_offset,
        log_append_time: -1,
        log_start,
    }));
}

fn reject(append: AppendRequest, code: ResponseError) {
    let _ = append.reply.send(Err(code));
}

/// Fails the waiting clients with a retriable error, because the outcome is unknown or this replica
/// no longer leads. The next leader knows the outcome.
fn fail<'a>(batches: impl IntoIterator<Item = &'a mut PendingBatch>) {
    let batches = batches.into_iter();
    for (reply, _) in batches.flat_map(|batch| batch.waiting.drain(..)) {
        let _ = reply.send(Err(ResponseError::NotLeaderOrFollower));
    }
}
