//! `second-instance` for a service without a consumer group, such as the relay of an outbox. Both instances work under load.
//!
//! Many such services are meant to run only once. So a failure is only a warning, unless the user has asked for this round,
//! or has said that several instances run.

use std::time::Duration;

use chronik_supervisor::{ClientEffect, FaultApi};
use tokio::time::Instant;

use super::shared::instances::{has_started_or_exited, join_timeout, spawn_second};
use super::shared::requests::hit_request;
use crate::checks::matching::Matching;
use crate::crash_test::error::{Outcome, RoundEnd};
use crate::crash_test::harness::{Harness, Load};
use crate::crash_test::wait_limits::MOMENT;
use crate::report::format::format_count;
use crate::round::RoundStatus;

const ONE_EXITS: &str = "two instances cannot run at once, because one exits; if they should, use $CHRONIK_INSTANCE in their ids and directories, and $CHRONIK_INSTANCE_PORT as their port";

pub(super) async fn run(harness: &mut Harness<'_>) -> Outcome {
    let is_required =
        harness.plan().instances > 1 || harness.plan().rounds.names(super::table::SECOND_INSTANCE);
    let repeated_before = count_repeated_outputs(harness);
    match run_twice(harness).await {
        Err(RoundEnd::Status(RoundStatus::Failed(why))) if !is_required => {
            harness.start_over().await?;
            Err(warn(harness, &why))
        }
        Err(RoundEnd::Status(RoundStatus::NotApplicable(why))) if is_required => {
            Err(RoundEnd::not_tested(why))
        }
        Ok(()) if count_repeated_outputs(harness) > repeated_before => {
            let repeated = count_repeated_outputs(harness) - repeated_before;
            let inputs = format_count(repeated as u64, "input");
            Err(warn(harness, &format!("{inputs} got more than one output")))
        }
        other => other,
    }
}

async fn run_twice(harness: &mut Harness<'_>) -> Outcome {
    let poll_interval = measure_poll_interval(harness).await?;
    spawn_second(harness).await?;
    // An instance that neither connects nor exits may be waiting for a lock, which is correct.
    let within = join_timeout(harness);
    harness
        .wait(Load::Steady, within, has_started_or_exited)
        .await?;
    let overlap = harness.profile().commit_interval + 5 * MOMENT;
    harness.pass_time(Load::Steady, overlap).await?;
    if harness.instances().count() < 2 {
        return Err(RoundEnd::Status(RoundStatus::NotApplicable(
            ONE_EXITS.into(),
        )));
    }
    if harness.regular_output().is_some() {
        // Two instances that poll take the same rows only if one polls while the other has sent them, but not yet marked
        // them as sent. That takes milliseconds, so the test holds the acks until both have polled.
        let step = FaultApi::Produce;
        let hold = hit_request(harness, step, ClientEffect::HoldResponses(step)).await?;
        harness
            .pass_time(Load::Steady, poll_interval + 2 * MOMENT)
            .await?;
        harness.release(hold).await?;
    }
    harness.catch_up().await
}

/// How long an input waits if it arrives right after the service has written its last outputs.
async fn measure_poll_interval(harness: &mut Harness<'_>) -> Outcome<Duration> {
    harness.catch_up().await?;
    let began = Instant::now();
    harness.catch_up().await?;
    Ok(began.elapsed())
}

/// The inputs that have several outputs, which a rule with `->` allows.
fn count_repeated_outputs(harness: &Harness<'_>) -> usize {
    let recording = &harness.checker().recording;
    let count = |rule| {
        Matching::new(rule, recording)
            .pairs()
            .filter(|(inputs, outputs)| outputs.len() > inputs.len())
            .count()
    };
    recording.options.rules.iter().map(count).sum()
}

fn warn(harness: &mut Harness<'_>, why: &str) -> RoundEnd {
    let message = format!("while two instances ran, {why}");
    harness.notes_mut().second_instance = Some(message.clone());
    RoundEnd::Status(RoundStatus::Warned(message))
}
