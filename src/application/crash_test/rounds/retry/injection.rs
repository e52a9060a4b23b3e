//! Injects a sequence of errors, and knows whether the first one has hit.

use chronik_supervisor::{ClientEffect, FaultApi, FaultId, RequestFilter};

use crate::crash_test::error::Outcome;
use crate::crash_test::harness::Harness;
use crate::fault::ErrorSequence;

pub(super) struct Injection<'a> {
    pub errors: &'a ErrorSequence,
    /// The fault of the first error, once it is injected.
    first_fault: Option<FaultId>,
}

impl<'a> Injection<'a> {
    pub(super) fn new(errors: &'a ErrorSequence) -> Self {
        Self {
            errors,
            first_fault: None,
        }
    }

    pub(super) fn step(&self) -> FaultApi {
        self.errors.first().api
    }

    /// Gives each error to one request, for `topic` if the request has topics. An error waits until the one before it has
    /// hit. For example, a client that starts looks for its coordinator before it can get NOT_COORDINATOR.
    pub(super) async fn inject(&mut self, harness: &Harness<'_>, topic: Option<&str>) -> Outcome {
        let mut previous = None;
        for error in self.errors.all() {
            let filter = RequestFilter {
                after: previous,
                ..error.filter(topic, Some(1))
            };
            let fault = harness
                .hold(ClientEffect::Fail(filter, error.injected))
                .await?;
            self.first_fault.get_or_insert(fault);
            previous = Some(fault);
        }
        Ok(())
    }

    /// The later errors need not hit, because a client may recover without their requests.
    pub(super) fn has_hit(&self, harness: &Harness<'_>) -> bool {
        self.first_fault
            .is_some_and(|fault| harness.activity().used_faults.contains(&fault))
    }
}
