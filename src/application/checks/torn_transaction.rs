//! Each batch of a transaction must end as its producer has asked: committed, or aborted.
//!
//! Before KIP-890, an EndTxn request does not say which transaction it means. If it arrives after its retry, it ends
//! the producer's next transaction (KAFKA-17754).

use std::collections::HashMap;
use std::time::Duration;

use chronik_supervisor::traffic::{ProducerEpoch, SentBatch, Traffic, TransactionEnd};

use super::lost::required_offset;
use super::non_empty;
use super::problem::{BatchPart, ClientProblem};
use super::producer::Producer;
use crate::outcome::BatchState;

/// The EndTxn requests of each producer.
pub(super) struct RequestedEnds<'a>(HashMap<ProducerEpoch, ProducerEnds<'a>>);

#[derive(Default)]
struct ProducerEnds<'a> {
    /// In the order of their arrival, without those that came after their retries.
    intended: Vec<&'a TransactionEnd>,
    /// When a commit last succeeded after its retry.
    last_late_commit: Option<Duration>,
}

impl<'a> RequestedEnds<'a> {
    pub(super) fn new(traffic: &'a Traffic) -> Self {
        let mut all: Vec<_> = traffic.transaction_ends.iter().collect();
        all.sort_by_key(|end| end.sent);
        let mut by_producer = HashMap::<_, ProducerEnds<'_>>::new();
        for end in all {
            let ends = by_producer.entry(end.producer).or_default();
            if !end.is_late && !arrived_after_retry(end, &ends.intended) {
                ends.intended.push(end);
            } else if end.is_commit && end.is_acked {
                ends.last_late_commit = Some(end.sent);
            }
        }
        Self(by_producer)
    }

    /// The state that a batch must not have. `None` if its producer may still learn the result of a commit.
    fn forbidden_state(&self, batch: &SentBatch) -> Option<BatchState> {
        let ends = self.0.get(&batch.producer?)?;
        let later = &ends.intended[ends.intended.partition_point(|end| end.sent < batch.sent)..];
        // Many clients give up after the errors that follow a late commit, and never end their transaction.
        let is_abandoned = later.is_empty() && ends.last_late_commit > Some(batch.sent);
        if is_abandoned || !later.first()?.is_commit {
            return Some(BatchState::Committed);
        }
        later
            .iter()
            .take_while(|end| end.is_commit)
            .any(|end| end.is_acked)
            .then_some(BatchState::Aborted)
    }
}

/// Whether the same request came on a newer connection, while the connection of `end` was silent.
fn arrived_after_retry(end: &TransactionEnd, earlier: &[&TransactionEnd]) -> bool {
    earlier
        .iter()
        .rev()
        .take_while(|other| other.sent > end.idle_since)
        .any(|other| other.connection > end.connection && other.is_commit == end.is_commit)
}

/// Returns the batches that are committed without a request, and those that are aborted after an acked commit. After a
/// late request, also returns those whose topic is deleted.
pub(super) fn check<'a>(
    producer: &Producer<'a>,
    ends: &RequestedEnds<'_>,
) -> [Option<ClientProblem<'a>>; 3] {
    let wrong_state = |batch: &SentBatch| {
        let forbidden = ends.forbidden_state(batch)?;
        let stored = producer
            .topics
            .logs
            .get(&batch.partition)?
            .batch_at(required_offset(batch)?)?;
        (stored.state == forbidden && stored.digests.first() == batch.first_digest.as_ref())
            .then_some(forbidden)
    };
    let wrongly = |state| {
        let torn = producer
            .batches
            .iter()
            .filter(|batch| wrong_state(batch) == Some(state));
        non_empty(torn.copied().map(BatchPart::whole))
    };
    let deleted = producer.batches.iter().filter(|batch| {
        producer.traffic.late_deliveries > 0 && batch.transactional && batch.first_digest.is_none()
    });
    [
        non_empty(deleted.copied().map(BatchPart::whole)).map(ClientProblem::TransactionsDeleted),
        wrongly(BatchState::Committed).map(ClientProblem::CommittedWithoutRequest),
        wrongly(BatchState::Aborted).map(ClientProblem::AbortedAfterCommit),
    ]
}
