//! `retry-STEP`: one request gets a retriable error.

use chronik_supervisor::{ClientEffect, FaultApi};

use super::shared::requests::{hit_request, wait_until_used};
use super::shared::{ATTEMPTS, repeat};
use crate::crash_test::error::Outcome;
use crate::crash_test::harness::{Harness, Load};
use crate::crash_test::wait_limits::MOMENT;
use crate::fault::retriable_error;

pub(super) async fn run(harness: &mut Harness<'_>, step: FaultApi) -> Outcome {
    if step == FaultApi::Produce {
        let is_ordered = harness.plan.options.rules.iter().any(|rule| rule.in_order);
        let attempts = if is_ordered { ATTEMPTS } else { 1 };
        return repeat(harness, attempts, fail_first_of_queue).await;
    }
    hit_request(harness, step, retriable_error(step, None)).await?;
    Ok(())
}

/// Lets later produce requests queue up behind one, and then fails only that one. The others can overtake its retry.
async fn fail_first_of_queue(harness: &mut Harness<'_>) -> Outcome {
    let step = FaultApi::Produce;
    let hold = hit_request(harness, step, ClientEffect::HoldRequests(step)).await?;
    harness.pass_time(Load::Steady, MOMENT).await?;
    let error = retriable_error(step, harness.checker.main_output());
    let error = harness.hold(error).await?;
    harness.release(hold).await?;
    wait_until_used(harness, error).await
}
