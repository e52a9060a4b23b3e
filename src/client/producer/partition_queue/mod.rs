//! The queue of one partition's batches; pure, without I/O.
//!
//! ```text
//! push ─► open ─seal─► ready ─take─► in flight ─► acked
//!                        ▲               │
//!                        └── give_back ──┘   in sequence order, when nothing else is in flight
//! ```
//! Batches of one producer id are sent in the order of their sequence numbers. At most
//! [`MAX_FLYING`] are in flight: a broker remembers only five, to detect duplicates (KIP-98).

use std::collections::VecDeque;

use chronik_model::NodeId;
use tokio::time::Instant;

use super::batch::{NewRecord, OpenBatch, SealedBatch};
use crate::admin::ProducerIdentity;

/// Maximum number of requests of one partition in flight.
pub(super) const MAX_FLYING: usize = 5;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Leader {
    pub node: NodeId,
    pub epoch: i32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Route {
    Known(Leader),
    /// The leader must be looked up. `silent` is a leader that timed out, and the time until which
    /// it is not tried again.
    Unknown {
        silent: Option<(Leader, Instant)>,
    },
}

/// Whether batches have sequence numbers, and for which producer id.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Numbering {
    /// No sequence numbers: the producer is not idempotent.
    Without,
    /// A new producer id is needed: there is none yet, or the last one cannot be used any more.
    Wanted,
    Of(ProducerIdentity),
}

#[derive(Debug)]
pub(super) struct PartitionQueue {
    route: Route,
    numbering: Numbering,
    next_sequence: i32,
    next_record: u64,
    open: OpenBatch,
    ready: VecDeque<SealedBatch>,
    in_flight: VecDeque<SealedBatch>,
    /// A failed batch was put back. To keep the order, the next batch is sent only when none is in
    /// flight.
    draining: bool,
    /// A batch was given up, which may leave a gap in the sequence numbers. Later batches with the
    /// same producer id are therefore given up too, and a new id is requested.
    spent: bool,
}

impl PartitionQueue {
    /// An empty queue whose batches get no sequence numbers, for a producer that is not idempotent.
    pub(super) fn non_idempotent() -> Self {
        Self::new(Numbering::Without)
    }

    /// Creates an empty queue for an idempotent producer. Its batches get sequence numbers, and the producer id and
    /// epoch in `identity`.
    pub(super) fn new_idempotent(identity: ProducerIdentity) -> Self {
        Self::new(Numbering::Of(identity))
    }

    fn new(numbering: Numbering) -> Self {
        Self {
            route: Route::Unknown { silent: None },
            numbering,
            next_sequence: 0,
            next_record: 0,
            open: OpenBatch::default(),
            ready: VecDeque::new(),
            in_flight: VecDeque::new(),
            draining: false,
            spent: false,
        }
    }

    /// Adds `record` to the current batch, or to a new one if the batch would exceed `max_batch_bytes`. Returns the
    /// record's number in this partition, from 0. Its latency is measured from `due_at`.
    ///
    /// Returns `None` and adds nothing if the current batch is full but cannot be finished yet, because the producer id
    /// for its header is missing.
    pub(super) fn push(
        &mut self,
        record: NewRecord<'_>,
        due_at: Instant,
        max_batch_bytes: usize,
    ) -> Option<u64> {
        if !self.open.is_empty() && self.open.size() + record.max_encoded_size() > max_batch_bytes {
            self.seal();
            if !self.open.is_empty() {
                return None;
            }
        }
        self.open.push(record, due_at);
        self.next_record += 1;
        Some(self.next_record - 1)
    }

    /// Closes the open batch, so that the next record starts another one.
    ///
    /// Does nothing while the producer is waiting for its producer id, because sequence numbers cannot be added to a
    /// closed batch.
    pub(super) fn seal(&mut self) {
        if self.open.is_empty() {
            return;
        }
        let identity = match self.numbering {
            Numbering::Wanted => return,
            Numbering::Without => None,
            Numbering::Of(identity) => Some((identity, self.next_sequence)),
        };
        let records = self.open.record_count();
        let first = self.next_record - u64::from(records);
        self.ready.push_back(self.open.seal(first, identity));
        // Sequence numbers wrap to 0, not to a negative number.
        self.next_sequence = self.next_sequence.wrapping_add(records as i32) & i32::MAX;
    }

    /// The broker that should get the next batch. `None` if there is nothing to send, the leader is unknown,
    /// or the queue must wait for batches in flight or a producer id.
    pub(super) fn next_broker(&self) -> Option<NodeId> {
        let Route::Known(leader) = self.route else {
            return None;
        };
        let halted = self.spent || (self.draining && !self.in_flight.is_empty());
        let fits = self.in_flight.len() < MAX_FLYING;
        (fits && !halted && self.has_sendable()).then_some(leader.node)
    }

    fn has_sendable(&self) -> bool {
        !self.ready.is_empty() || (!self.open.is_empty() && self.numbering != Numbering::Wanted)
    }

    /// Returns the next batch to send, and marks it as in flight. Returns `None` if there is nothing to send, the
    /// leader is unknown, or the queue must wait for earlier batches or a producer id.
    pub(super) fn take_next_batch(&mut self) -> Option<&SealedBatch> {
        self.next_broker()?;
        if self.ready.is_empty() {
            self.seal();
        }
        let batch = self.ready.pop_front()?;
        if self.in_flight.is_empty() {
            self.draining = false;
        }
        self.in_flight.push_back(batch);
        self.in_flight.back()
    }

    /// Removes and returns the in-flight batch that starts with record number `first_record`; `None` if there is none.
    /// The producer numbers each partition's records from 0.
    pub(super) fn remove_in_flight(&mut self, first_record: u64) -> Option<SealedBatch> {
        let at = self
            .in_flight
            .iter()
            .position(|batch| batch.first == first_record)?;
        self.in_flight.remove(at)
    }

    /// Whether all records before `record_number` have been acked or abandoned. The producer numbers each partition's
    /// records from 0.
    pub(super) fn is_finished_before(&self, record_number: u64) -> bool {
        let before = |batch: &SealedBatch| batch.first < record_number;
        !self.in_flight.iter().any(before) && !self.ready.iter().any(before)
    }

    /// Puts a failed batch back in its old position, to be sent again.
    pub(super) fn requeue(&mut self, batch: SealedBatch) {
        let at = self
            .ready
            .partition_point(|other| other.first < batch.first);
        self.ready.insert(at, batch);
        self.draining = true;
    }

    /// Removes and returns the sealed batches that are waiting to be sent. Batches in flight stay in the queue.
    ///
    /// An idempotent producer then needs a new producer id, because its sequence numbers may have a gap.
    pub(super) fn abandon_waiting_batches(&mut self) -> VecDeque<SealedBatch> {
        self.spent = matches!(self.numbering, Numbering::Of(_));
        std::mem::take(&mut self.ready)
    }

    /// Enforces the delivery timeout: if the oldest queued record has expired, removes and returns all queued batches.
    /// A record has expired if its scheduled send time is at or before `cutoff`. Removes nothing while a batch is in
    /// flight.
    pub(super) fn expire(&mut self, cutoff: Instant) -> VecDeque<SealedBatch> {
        let oldest = self.ready.front().map(|batch| batch.due_at);
        let expired = oldest
            .or_else(|| self.open.due_at())
            .is_some_and(|at| at <= cutoff);
        if !expired || !self.in_flight.is_empty() {
            return VecDeque::new();
        }
        self.seal();
        if !self.open.is_empty() {
            // This batch is never sent, so it needs no sequence numbers.
            let first = self.next_record - u64::from(self.open.record_count());
            self.ready.push_back(self.open.seal(first, None));
        }
        self.abandon_waiting_batches()
    }

    /// Whether this partition needs a new producer id before it can send again. That happens when [`Self::abandon_waiting_batches`]
    /// abandons batches, which can leave a gap in the sequence numbers.
    pub(super) fn producer_id_unusable(&self) -> bool {
        self.spent
    }

    /// Whether the queue needs a new producer id before it can send.
    ///
    /// Batches abandoned by [`Self::abandon_waiting_batches`] can leave a gap in the sequence numbers, which makes the current id
    /// unusable. As a side effect, this call discards such an id if no batch is in flight.
    pub(super) fn needs_producer_id(&mut self) -> bool {
        if self.spent && self.in_flight.is_empty() {
            self.spent = false;
            self.draining = false;
            self.numbering = Numbering::Wanted;
        }
        self.numbering == Numbering::Wanted
    }

    /// Sets a new producer id and restarts the sequence numbers at 0. Panics if a batch built for the previous id is
    /// still queued or in flight.
    pub(super) fn set_identity(&mut self, identity: ProducerIdentity) {
        assert!(
            self.ready.is_empty() && self.in_flight.is_empty(),
            "no batch outlives its identity"
        );
        self.numbering = Numbering::Of(identity);
        self.next_sequence = 0;
    }

    /// Forgets the partition's leader after a failed request to `broker`. Does nothing if `broker` is not the leader.
    ///
    /// Pass `avoid_until` only if the request timed out. Until that time, the queue ignores metadata that still names
    /// the same leader and epoch.
    pub(super) fn forget_leader(&mut self, broker: NodeId, avoid_until: Option<Instant>) {
        if let Route::Known(leader) = self.route
            && leader.node == broker
        {
            let avoid_until = avoid_until.map(|until| (leader, until));
            self.route = Route::Unknown {
                silent: avoid_until,
            };
        }
    }

    /// Whether the leader is unknown, so that a metadata refresh is needed.
    pub(super) fn is_leader_unknown(&self) -> bool {
        matches!(self.route, Route::Unknown { .. })
    }

    /// Sets the partition's leader to `new_leader` from a Metadata response. Does nothing and returns `false` if a
    /// leader is already known, or if `new_leader` recently failed to respond.
    pub(super) fn update_leader(&mut self, new_leader: Leader, now: Instant) -> bool {
        let Route::Unknown { silent } = self.route else {
            return false;
        };
        let shunned = silent.is_some_and(|(leader, until)| leader == new_leader && now < until);
        if !shunned {
            self.route = Route::Known(new_leader);
        }
        !shunned
    }

    /// Whether any record is queued or in flight.
    pub(super) fn is_busy(&self) -> bool {
        !self.open.is_empty() || !self.ready.is_empty() || !self.in_flight.is_empty()
    }
}

#[cfg(test)]
mod tests;
