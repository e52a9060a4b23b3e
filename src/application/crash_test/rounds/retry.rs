//! `retry-STEP`: one request gets a retriable error.

use chronik_supervisor::{ClientEffect, FaultApi};

use super::shared::requests::{hit_request, wait_until_used};
use super::shared::{ATTEMPTS, repeat};
use crate::crash_test::error::{Outcome, RoundEnd};
use crate::crash_test::harness::{Harness, Load};
use crate::crash_test::wait_limits::MOMENT;
use crate::fault::retriable_error;

/// A retry can be overtaken only if the hold begins between two flushes of the service, which no relay can see.
const ATTEMPTS_FOR_ORDER: usize = 2 * ATTEMPTS;

pub(super) async fn run(harness: &mut Harness<'_>, step: FaultApi) -> Outcome {
    if step != FaultApi::Produce {
        hit_request(harness, step, retriable_error(step, None)).await?;
        return Ok(());
    }
    if harness.plan.options.rules.iter().any(|rule| rule.in_order) {
        return try_to_reorder(harness).await;
    }
    fail_first_of_queue(harness).await
}

async fn try_to_reorder(harness: &mut Harness<'_>) -> Outcome {
    repeat(harness, ATTEMPTS_FOR_ORDER, async |harness| {
        // After a pause, a service with a timer flushes its first record at once, and sends no more until the ack.
        harness.pass_time(Load::Steady, MOMENT).await?;
        fail_first_of_queue(harness).await
    })
    .await?;
    let output = harness.checker.main_output();
    let batches = &harness.checker.recording.traffic.batches;
    let may_reorder = batches
        .iter()
        .any(|batch| Some(&*batch.partition.topic) == output && !batch.idempotent);
    if may_reorder {
        return Err(RoundEnd::not_tested(
            "no request has overtaken a retry, but without idempotence one could; set enable.idempotence=true, unless the producer has only one request in flight",
        ));
    }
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
