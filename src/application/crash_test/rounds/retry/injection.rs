//! Injects a sequence of errors, and knows which of them have hit.

use chronik_supervisor::{ClientEffect, FaultApi, FaultId, RequestFilter};

use crate::crash_test::error::Outcome;
use crate::crash_test::harness::Harness;
use crate::fault::ErrorSequence;

pub(super) struct Injection<'a> {
    pub errors: &'a ErrorSequence,
    /// For errors of Produce: the topic that gets them. `None` means any topic.
    pub output: Option<&'a str>,
    /// One for each error, once they are injected.
    faults: Vec<FaultId>,
}

impl<'a> Injection<'a> {
    pub(super) fn new(errors: &'a ErrorSequence, output: Option<&'a str>) -> Self {
        Self {
            errors,
            output,
            faults: Vec::new(),
        }
    }

    pub(super) fn step(&self) -> FaultApi {
        self.errors.first().api
    }

    /// Gives each error to one request, for `topic` if the request has topics. An error waits until the one before it has
    /// hit. For example, a client that starts looks for its coordinator before it can get NOT_COORDINATOR.
    pub(super) async fn inject(&mut self, harness: &Harness<'_>, topic: Option<&str>) -> Outcome {
        for error in self.errors.all() {
            let filter = RequestFilter {
                after: self.faults.last().copied(),
                ..error.filter(topic, Some(1))
            };
            let fault = harness
                .hold(ClientEffect::Fail(filter, error.injected))
                .await?;
            self.faults.push(fault);
        }
        Ok(())
    }

    /// Whether the first error has hit. That is enough, because a client may recover without the later requests.
    pub(super) fn has_hit(&self, harness: &Harness<'_>) -> bool {
        is_used(self.faults.first(), harness)
    }

    pub(super) fn have_all_hit(&self, harness: &Harness<'_>) -> bool {
        is_used(self.faults.last(), harness)
    }
}

fn is_used(fault: Option<&FaultId>, harness: &Harness<'_>) -> bool {
    fault.is_some_and(|fault| harness.activity().used_faults.contains(fault))
}
