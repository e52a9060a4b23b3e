//! `retry-STEP`, the sweep: one kind of request gets each error that Kafka can return for it.
//!
//! The errors share one instance of the service, unless the request comes only at a start. The service catches up after
//! each error. So a failure has one cause, and the restart after a later error cannot hide a stall.

mod injection;
mod provocation;

use chronik_supervisor::{FaultApi, KafkaError, Situation};

use self::injection::Injection;
pub(super) use self::provocation::needs_batch;
use self::provocation::{Provocation, change_leader, fail_first_of_queue};
use super::Round;
use super::shared::{ATTEMPTS, for_each_acked_output};
use crate::crash_test::error::{Outcome, RoundEnd, end_with};
use crate::crash_test::harness::{Harness, Load};
use crate::crash_test::wait_limits::MOMENT;
use crate::fault::ErrorSequence;
use crate::round::RoundStatus;

/// A retry can be overtaken only if the hold begins between two flushes of the service. No relay can see that moment, and
/// on a busy machine it is short, so the order gets more attempts than other faults do.
const ATTEMPTS_FOR_ORDER: usize = 2 * ATTEMPTS;

pub(super) async fn run(harness: &mut Harness<'_>, round: Round) -> Outcome {
    let step = round.expect_step();
    let chosen = harness.plan().rounds.chosen_errors(round);
    let outcome = prepare(harness, step).await;
    harness.recover_from_defects(outcome).await?;
    if chosen.is_empty() && !harness.has_step(step) {
        let why = format!("the service sends no {step} requests");
        return Err(RoundEnd::Status(RoundStatus::NotApplicable(why)));
    }
    let mut worst = RoundStatus::Passed;
    for single in round.with_each_error() {
        let errors = single.errors().expect("the round is for one error");
        let is_chosen =
            chosen.contains(&single) || (chosen.is_empty() && applies(harness, errors.first()));
        if is_chosen && !harness.plan().rounds.skip.contains(&single) {
            let outcome = test_errors(harness, single).await;
            let outcome = harness.accept_known_failure(single, outcome).await;
            worst = worst.or_worse(harness.recover_from_defects(outcome).await?);
        }
    }
    if step == FaultApi::Produce && chosen.is_empty() {
        harness.note_hit_error(None);
        let outcome = test_order(harness).await;
        worst = worst.or_worse(harness.recover_from_defects(outcome).await?);
    }
    end_with(worst)
}

/// Whether each error of this request needs a start of the service.
pub(super) fn restarts_for(step: FaultApi) -> bool {
    Provocation::usual_for(step) != [Provocation::Load]
}

/// Provokes the request once without an error, where the sweep needs that. The sweep must know whether the service sends
/// this request at all, and where the service resumes after a successful OffsetFetch.
async fn prepare(harness: &mut Harness<'_>, step: FaultApi) -> Outcome {
    if step == FaultApi::LeaveGroup && !harness.has_step(step) {
        return harness.redeploy().await;
    }
    if step == FaultApi::OffsetFetch || !harness.has_step(step) {
        harness.kill_and_restart().await?;
        harness.catch_up().await?;
    }
    if step == FaultApi::OffsetForLeaderEpoch && !harness.has_step(step) {
        change_leader(harness, |harness| harness.has_step(step)).await?;
        harness.catch_up().await?;
    }
    Ok(())
}

fn applies(harness: &Harness<'_>, error: KafkaError) -> bool {
    harness.activity().could_get(error)
        && (harness.regular_output().is_some() || !error.is_only_for_producers())
}

async fn test_errors(harness: &mut Harness<'_>, single: Round) -> Outcome {
    let first = single.errors().expect("the round is for one error").first();
    // Not every topic gets batches of several records. `batch-too-large` finds those that do.
    if first.api != FaultApi::Produce || needs_batch(first) {
        let output = harness.checker().main_output().map(str::to_owned);
        return provoke_errors(harness, single, output.as_deref()).await;
    }
    for_each_acked_output(harness, async |harness, output| {
        let outcome = provoke_errors(harness, single, output).await;
        end_with(harness.recover_from_defects(outcome).await?)
    })
    .await
}

/// `output` is the topic whose produce requests get the errors.
async fn provoke_errors(harness: &mut Harness<'_>, single: Round, output: Option<&str>) -> Outcome {
    let errors = &single.errors().expect("the round is for one error");
    let mut has_hit = false;
    for provocation in Provocation::all_for(single.expect_step(), harness) {
        if has_hit && !provocation.runs_even_after_a_hit() {
            break;
        }
        let mut injection = Injection::new(errors, output);
        let outcome = provocation.inject_and_check(harness, &mut injection).await;
        if injection.has_hit(harness) {
            has_hit = true;
            harness.note_hit_error(Some(single));
        }
        harness.release_all().await?;
        outcome?;
    }
    if has_hit {
        return Ok(());
    }
    Err(explain_miss(harness, single, errors))
}

/// Ends the test of errors that have hit no request.
fn explain_miss(harness: &Harness<'_>, single: Round, errors: &ErrorSequence) -> RoundEnd {
    let step = errors.first().api;
    let why = format!(
        "the test could not make the service send any {step} request that can get {errors}"
    );
    if !Provocation::can_always_provoke(errors.first()) {
        return RoundEnd::untestable(why);
    }
    if Provocation::all_for(step, harness) != [Provocation::Load] {
        return RoundEnd::missed(why);
    }
    let advice = "if the service sends such requests rarely, raise --timeout";
    let earlier = harness.last_hit_error().filter(|error| *error != single);
    RoundEnd::missed(match earlier {
        Some(earlier) => format!(
            "the service has sent no {step} request that can get {errors} since {earlier}, so that earlier error may have stopped them; {advice}"
        ),
        None => format!("{why}; {advice}"),
    })
}

/// Tries to make a later request overtake a retry, for each rule with `in order`.
async fn test_order(harness: &mut Harness<'_>) -> Outcome {
    let errors = ErrorSequence::from(KafkaError::first_in(
        FaultApi::Produce,
        Situation::LeaderChange,
    ));
    for topic in harness.checker().ordered_outputs() {
        for _ in 0..ATTEMPTS_FOR_ORDER {
            // Begin under load. After a pause, a service with a timer flushes its first record alone, and waits for the ack.
            harness.pass_time(Load::Steady, MOMENT).await?;
            fail_first_of_queue(harness, &mut Injection::new(&errors, Some(&topic))).await?;
            harness.release_all().await?;
            harness.catch_up().await?;
        }
    }
    if harness.checker().may_reorder() {
        return Err(RoundEnd::not_tested(
            "the order was not tested, because no request has overtaken a retry; a producer without idempotence can reorder records, so turn idempotence on",
        ));
    }
    Ok(())
}
