//! `first-write-error`: a write fails before the group has committed any offset.
//!
//! After an error, many services seek back to their committed offsets. Some of them forget the partitions that have none.

use chronik_supervisor::{FaultApi, KafkaError};

use super::dependency_outage::cut_off;
use super::no_offsets::expire_inputs;
use super::retry::needs_batch;
use super::shared::messages::{batch_timeout, for_each_dependency};
use super::shared::requests::missed;
use crate::crash_test::error::{Outcome, RoundEnd};
use crate::crash_test::feed::Input;
use crate::crash_test::harness::{Harness, Load};
use crate::round::RoundStatus;

pub(super) async fn run(harness: &mut Harness<'_>) -> Outcome {
    let errors = errors_for_the_caller(harness);
    let mut has_hit = false;
    for error in &errors {
        has_hit |= fail_first_request(harness, *error).await?;
    }
    if !harness.relays().is_empty() && !harness.uses_dependencies_only_for_dead_letters() {
        return for_each_dependency(harness, fail_first_dependency_write).await;
    }
    if has_hit {
        return Ok(());
    }
    if !errors.iter().copied().all(needs_batch) {
        return Err(RoundEnd::not_tested(
            "the first writes of the service came too late for their errors",
        ));
    }
    let why = "the first writes of the service can get no error that its own code has to handle";
    Err(RoundEnd::Status(RoundStatus::NotApplicable(why.into())))
}

/// The errors of the service's writes that a client library does not retry.
fn errors_for_the_caller(harness: &Harness<'_>) -> Vec<KafkaError> {
    [FaultApi::Produce, FaultApi::TxnOffsetCommit]
        .into_iter()
        .filter(|step| harness.has_regular_step(*step))
        .flat_map(KafkaError::all_of)
        .filter(|error| !error.is_retriable() && harness.activity().could_get(*error))
        .collect()
}

/// Returns whether the error has hit the outputs of the first inputs. Those are fed before the start, so that the first
/// batch has several records.
async fn fail_first_request(harness: &mut Harness<'_>, error: KafkaError) -> Outcome<bool> {
    harness.kill().await?;
    expire_inputs(harness).await?;
    if harness.plan().feed.command.is_none() {
        harness.feed_and_wait(Input::Burst).await?;
    }
    let output = harness.regular_output();
    let fault = harness.hold(error.effect(output, Some(1))).await?;
    harness.spawn().await?;
    harness.wait_until_started().await?;
    if harness.plan().feed.command.is_some() {
        // The command may need the running service.
        harness.feed(Input::Burst)?;
    }
    // Feed nothing more until the error has hit. If the service skips the failed batch, the commit of later inputs
    // reveals the loss.
    let is_used = |harness: &Harness<'_>| harness.activity().used_faults.contains(&fault);
    let within = batch_timeout(harness);
    let has_hit = harness.wait(Load::Idle, within, is_used).await?;
    harness.release_all().await?;
    harness.catch_up().await?;
    Ok(has_hit)
}

/// The outage begins after the start, which may need the dependency.
async fn fail_first_dependency_write(harness: &mut Harness<'_>, dependency: usize) -> Outcome {
    harness.kill().await?;
    expire_inputs(harness).await?;
    if !harness.start().await? {
        return Err(missed(FaultApi::Fetch));
    }
    cut_off(harness, dependency).await
}
