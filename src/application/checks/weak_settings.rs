//! A producer should use `acks=all` and idempotence. With `acks=1`, an acked batch must still be at its offset.

use chronik_supervisor::traffic::SentBatch;

use super::non_empty;
use super::problem::{BatchPart, ClientProblem};
use super::producer::Producer;

/// Checks a producer for three problems: records lost after an ack with acks=1, an `acks` setting other than `all`, and
/// disabled idempotence. Returns one element per problem in that order, with `None` if it was not found.
pub fn check<'a>(producer: &Producer<'a>) -> [Option<ClientProblem<'a>>; 3] {
    let batches = || producer.batches.iter().copied();
    let lost = batches()
        .filter(|batch| batch.acks == 1 && is_lost(producer, batch))
        .map(BatchPart::whole);
    [
        non_empty(lost).map(ClientProblem::LostAfterAck),
        batches()
            .find(|batch| batch.acks != -1)
            .map(|batch| ClientProblem::WeakAcks(batch.acks)),
        batches()
            .any(|batch| !batch.idempotent)
            .then_some(ClientProblem::NoIdempotence),
    ]
}

fn is_lost(producer: &Producer<'_>, batch: &SentBatch) -> bool {
    let Some(offset) = batch
        .acked_offset()
        .filter(|_| producer.has_full_log(&batch.partition))
    else {
        return false;
    };
    let log = &producer.topics.logs[&batch.partition].batches;
    let found = log.binary_search_by_key(&offset, |stored| stored.offset);
    !found.is_ok_and(|at| log[at].timestamp_ms == batch.timestamp_ms)
}
