//! The pending batches of one producer for one partition, in order.
//!
//! This module does no I/O: it gets the results of attempts and returns the batch to send next.
//! After a failure, no batch is sent until all batches in flight have a result. Then only the first
//! batch is sent until a broker has appended it, so that batches are appended in order.

use std::collections::VecDeque;

use bytes::Bytes;

use super::outcome::AttemptDecision;

/// An encoded batch; every attempt sends the same bytes.
#[derive(Debug, Clone)]
pub(super) struct Batch {
    pub bytes: Bytes,
    /// Position of the batch's first record among the producer's records for this partition.
    pub first: u64,
    pub records: u32,
    pub sequence: i32,
    state: State,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Waiting,
    InFlight,
}

impl Batch {
    /// Creates an unsent batch from its encoded `bytes`. `first_record` is the zero-based position of its first record
    /// among all that the producer generated for the partition.
    pub(super) fn new(
        bytes: Bytes,
        first_record: u64,
        record_count: u32,
        base_sequence: i32,
    ) -> Self {
        Self {
            bytes,
            first: first_record,
            records: record_count,
            sequence: base_sequence,
            state: State::Waiting,
        }
    }
}

/// What the producer must do after an attempt, besides sending the next batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum NextStep {
    None,
    /// No batch is in flight and some attempt failed: pause, then try another broker.
    Elsewhere,
    /// Get a new producer id. The pending batches were dropped.
    NewProducerId,
}

#[derive(Debug)]
pub(super) struct Window {
    batches: VecDeque<Batch>,
    max_in_flight: usize,
    probing: bool,
    failed: bool,
    /// How often the oldest pending batch was rejected with a sequence error.
    sequence_errors: u32,
}

/// After this many sequence errors for the oldest pending batch, the producer stops sending it
/// again and gets a new id.
const MAX_SEQUENCE_ERRORS: u32 = 40;

impl Window {
    /// Creates an empty queue for a producer's unacked batches. Up to `max_in_flight` of them may be in flight at once.
    pub(super) fn new(max_in_flight: usize) -> Self {
        Self {
            batches: VecDeque::new(),
            max_in_flight,
            probing: false,
            failed: false,
            sequence_errors: 0,
        }
    }

    /// Whether the producer has no pending batches.
    pub(super) fn is_empty(&self) -> bool {
        self.batches.is_empty()
    }

    /// Whether the oldest pending batch is the one that begins at record number `first_record`.
    pub(super) fn is_oldest(&self, first_record: u64) -> bool {
        self.batches
            .front()
            .is_some_and(|batch| batch.first == first_record)
    }

    fn flying(&self) -> usize {
        let flies = |batch: &&Batch| batch.state == State::InFlight;
        self.batches.iter().filter(flies).count()
    }

    /// Whether the producer may create and send a new batch. False while the maximum number of batches is pending, and
    /// while the producer recovers from a failed request.
    pub(super) fn has_room(&self) -> bool {
        !self.probing && !self.failed && self.batches.len() < self.max_in_flight
    }

    /// Queues a batch for sending. The caller checks [`Self::has_room`] first.
    pub(super) fn push(&mut self, batch: Batch) {
        self.batches.push_back(batch);
    }

    /// Returns the next batch to send and marks it as in flight. Returns `None` if no batch is queued. After a failed
    /// request, also returns `None` until the outstanding responses have arrived.
    pub(super) fn next_to_send(&mut self) -> Option<Batch> {
        if self.failed || (self.probing && self.flying() > 0) {
            return None;
        }
        let waits = |batch: &&mut Batch| batch.state == State::Waiting;
        let next = self.batches.iter_mut().find(waits)?;
        next.state = State::InFlight;
        Some(next.clone())
    }

    /// Queues a batch for a retry after it could not be sent. `first_record` is the number of the batch's first record.
    /// Returns what the producer should do next.
    pub(super) fn requeue_unsent(&mut self, first_record: u64) -> NextStep {
        self.finish_attempt(first_record, AttemptDecision::Retry)
    }

    /// Updates the producer's pending batches after an attempt to send one of them. `first_record` identifies that
    /// batch by the number of its first record. `decision` says whether to remove the batch or keep it for a retry.
    ///
    /// Returns the producer's next step: switch brokers, get a new producer id, or continue.
    pub(super) fn finish_attempt(
        &mut self,
        first_record: u64,
        decision: AttemptDecision,
    ) -> NextStep {
        let Some(place) = self
            .batches
            .iter()
            .position(|batch| batch.first == first_record)
        else {
            return NextStep::None;
        };
        match decision {
            AttemptDecision::Appended => {
                self.batches.remove(place);
                self.probing = false;
                self.sequence_errors = 0;
            }
            AttemptDecision::GiveUp => {
                self.batches.remove(place);
                self.failed = true;
            }
            AttemptDecision::Retry | AttemptDecision::NewIdentity => {
                self.batches[place].state = State::Waiting;
                self.failed = true;
                self.sequence_errors +=
                    u32::from(place == 0 && decision == AttemptDecision::NewIdentity);
            }
        }
        self.turn()
    }

    fn turn(&mut self) -> NextStep {
        if !self.failed || self.flying() > 0 {
            return NextStep::None;
        }
        self.failed = false;
        self.probing = !self.batches.is_empty();
        if self.sequence_errors < MAX_SEQUENCE_ERRORS {
            return NextStep::Elsewhere;
        }
        self.batches.clear();
        self.probing = false;
        self.sequence_errors = 0;
        NextStep::NewProducerId
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn window(batches: u64) -> Window {
        let mut window = Window::new(5);
        for number in 0..batches {
            assert!(window.has_room());
            window.push(Batch::new(Bytes::new(), number, 1, number as i32));
            assert_eq!(window.next_to_send().map(|batch| batch.first), Some(number));
        }
        window
    }

    #[test]
    fn the_workload_producer_keeps_at_most_five_batches_in_flight() {
        let mut window = window(5);
        assert!(!window.has_room());
        assert!(window.next_to_send().is_none());
        assert_eq!(
            window.finish_attempt(0, AttemptDecision::Appended),
            NextStep::None
        );
        assert!(window.has_room());
    }

    #[test]
    fn after_a_failed_send_the_producer_holds_later_batches_until_the_oldest_is_acked() {
        let mut window = window(3);
        assert_eq!(
            window.finish_attempt(1, AttemptDecision::Retry),
            NextStep::None
        );
        assert!(window.next_to_send().is_none(), "two are still under way");
        assert_eq!(
            window.finish_attempt(0, AttemptDecision::Appended),
            NextStep::None
        );
        assert_eq!(
            window.finish_attempt(2, AttemptDecision::Retry),
            NextStep::Elsewhere
        );
        assert_eq!(window.next_to_send().map(|batch| batch.first), Some(1));
        assert!(window.next_to_send().is_none());
        assert!(!window.has_room());
        assert_eq!(
            window.finish_attempt(1, AttemptDecision::Appended),
            NextStep::None
        );
        assert_eq!(window.next_to_send().map(|batch| batch.first), Some(2));
        assert!(window.has_room());
    }

    #[test]
    fn the_producer_requests_a_new_producer_id_after_repeated_sequence_errors() {
        let mut window = window(1);
        for _ in 1..MAX_SEQUENCE_ERRORS {
            assert_eq!(
                window.finish_attempt(0, AttemptDecision::NewIdentity),
                NextStep::Elsewhere
            );
            assert!(window.next_to_send().is_some());
        }
        assert_eq!(
            window.finish_attempt(0, AttemptDecision::NewIdentity),
            NextStep::NewProducerId
        );
        assert!(window.is_empty() && window.has_room());
    }

    #[test]
    fn abandoning_a_batch_frees_room_in_the_producers_send_window() {
        let mut window = window(1);
        let next = window.finish_attempt(0, AttemptDecision::GiveUp);
        assert_eq!(next, NextStep::Elsewhere);
        assert!(window.is_empty() && window.has_room());
    }

    #[test]
    fn the_producer_keeps_its_batches_on_sequence_errors_while_it_retries_an_earlier_batch() {
        let mut window = window(2);
        window.finish_attempt(0, AttemptDecision::Retry);
        for _ in 0..2 * MAX_SEQUENCE_ERRORS {
            window.finish_attempt(1, AttemptDecision::NewIdentity);
        }
        assert!(!window.is_empty());
    }
}
