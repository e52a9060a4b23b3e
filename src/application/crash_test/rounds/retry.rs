//! `retry-STEP`: one request gets a retriable error.

use chronik_supervisor::{ClientEffect, FaultApi};

use super::shared::ATTEMPTS;
use super::shared::requests::{hit_request, wait_until_used};
use crate::crash_test::error::{Outcome, RoundEnd};
use crate::crash_test::harness::{Harness, Load};
use crate::crash_test::wait_limits::MOMENT;
use crate::fault::retriable_error;

/// A retry can be overtaken only if the hold begins between two flushes of the service. No relay can see that moment, and
/// on a busy machine it is short, so the order gets more attempts than other faults do.
const ATTEMPTS_FOR_ORDER: usize = 2 * ATTEMPTS;

pub(super) async fn run(harness: &mut Harness<'_>, step: FaultApi) -> Outcome {
    if step != FaultApi::Produce {
        hit_request(harness, step, retriable_error(step, None)).await?;
        return Ok(());
    }
    let main_output = harness.checker.main_output().map(str::to_owned);
    fail_first_of_queue(harness, main_output.as_deref()).await?;
    for topic in harness.checker.ordered_outputs() {
        try_to_reorder(harness, &topic).await?;
    }
    if harness.checker.may_reorder() {
        return Err(RoundEnd::not_tested(
            "the order was not tested, because no request has overtaken a retry; a producer without idempotence can reorder records, so turn idempotence on",
        ));
    }
    Ok(())
}

async fn try_to_reorder(harness: &mut Harness<'_>, topic: &str) -> Outcome {
    for _ in 0..ATTEMPTS_FOR_ORDER {
        harness.release_all().await?;
        harness.catch_up().await?;
        // Begin under load. After a pause, a service with a timer flushes its first record alone, and waits for the ack.
        harness.pass_time(Load::Steady, MOMENT).await?;
        fail_first_of_queue(harness, Some(topic)).await?;
    }
    Ok(())
}

/// Holds produce requests until several are queued, and then fails the first one for `topic`. The later requests can
/// overtake its retry.
async fn fail_first_of_queue(harness: &mut Harness<'_>, topic: Option<&str>) -> Outcome {
    let step = FaultApi::Produce;
    let hold = hit_request(harness, step, ClientEffect::HoldRequests(step)).await?;
    harness.pass_time(Load::Steady, MOMENT).await?;
    let error = harness.hold(retriable_error(step, topic)).await?;
    harness.release(hold).await?;
    wait_until_used(harness, error).await
}
