//! A producer should use `acks=all` and idempotence.

use super::problem::ClientProblem;
use super::producer::Producer;

pub(super) fn check<'a>(producer: &Producer<'a>) -> [Option<ClientProblem<'a>>; 2] {
    let batches = || producer.batches.iter();
    [
        batches()
            .find(|batch| batch.acks != -1)
            .map(|batch| ClientProblem::WeakAcks(batch.acks)),
        batches()
            .any(|batch| !batch.idempotent)
            .then_some(ClientProblem::NoIdempotence),
    ]
}
