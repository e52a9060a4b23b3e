//! `second-instance` for a service without a consumer group, such as the publisher of an outbox. Both instances work under load.
//!
//! Many such services are meant to run only once. So a failure is only a warning, unless the user has asked for this round,
//! or has said that several instances run.

use std::time::Duration;

use chronik_supervisor::{ClientEffect, FaultApi};
use tokio::time::Instant;

use super::shared::instances::{has_started_or_exited, join_timeout, spawn_second};
use super::shared::messages::hold_all_messages;
use super::shared::requests::hit_request;
use crate::checks::matching::Matching;
use crate::crash_test::error::{Outcome, RoundEnd};
use crate::crash_test::feed::Input;
use crate::crash_test::harness::{Harness, Load};
use crate::crash_test::wait_limits::MOMENT;
use crate::report::format::format_count;
use crate::round::RoundStatus;

const ONE_EXITS: &str = "two instances cannot run at once, because one exits; if they should, use $CHRONIK_INSTANCE in their ids and directories, and $CHRONIK_INSTANCE_PORT as their port";

const RESENDS: &str = "the service sends a record again if its ack is late, so the test cannot hold acks until two instances have polled; name its database with --dependency";

pub(super) async fn run(harness: &mut Harness<'_>) -> Outcome {
    let hold = measure_poll_interval(harness).await? + 2 * MOMENT;
    let can_hold_acks =
        harness.regular_output().is_some() && !single_instance_resends(harness, hold).await?;
    let holds = Holds {
        time: hold,
        includes_acks: can_hold_acks,
    };
    judge_two_instances(harness, holds).await?;
    if harness.regular_output().is_some() && !can_hold_acks && harness.relays().is_empty() {
        return Err(RoundEnd::not_tested(RESENDS));
    }
    Ok(())
}

/// Two instances that poll take the same rows only if one polls before the other has marked them as sent. That takes
/// milliseconds, so the test holds their requests until both have polled.
#[derive(Clone, Copy)]
struct Holds {
    /// Longer than the time between two polls.
    time: Duration,
    /// Whether acks are held too, and not only the requests to dependencies.
    includes_acks: bool,
}

async fn judge_two_instances(harness: &mut Harness<'_>, holds: Holds) -> Outcome {
    let is_required =
        harness.plan().instances > 1 || harness.plan().rounds.names(super::table::SECOND_INSTANCE);
    let repeated_before = count_repeated_outputs(harness);
    match run_twice(harness, holds).await {
        Err(RoundEnd::Status(RoundStatus::Failed(why))) if !is_required => {
            harness.start_over().await?;
            Err(warn(harness, &why))
        }
        Err(RoundEnd::Status(RoundStatus::NotApplicable(why))) if is_required => {
            Err(RoundEnd::missed(why))
        }
        Ok(()) if count_repeated_outputs(harness) > repeated_before => {
            let repeated = count_repeated_outputs(harness) - repeated_before;
            let inputs = format_count(repeated as u64, "input");
            Err(warn(harness, &format!("{inputs} got more than one output")))
        }
        other => other,
    }
}

async fn run_twice(harness: &mut Harness<'_>, holds: Holds) -> Outcome {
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
    harness.catch_up().await?;
    if !harness.relays().is_empty() {
        hold_polls(harness, holds.time).await?;
    }
    if holds.includes_acks {
        hold_acks(harness, holds.time).await?;
    }
    Ok(())
}

/// Lets the polls of all instances reach the dependency at the same moment, while new inputs wait there.
async fn hold_polls(harness: &mut Harness<'_>, time: Duration) -> Outcome {
    // The service may still be marking its last outputs as sent.
    harness.pass_time(Load::Idle, MOMENT).await?;
    hold_all_messages(harness).await?;
    harness.feed(Input::Burst)?;
    harness.pass_time(Load::Idle, time).await?;
    harness.release_all().await?;
    harness.catch_up().await
}

async fn hold_acks(harness: &mut Harness<'_>, time: Duration) -> Outcome {
    let step = FaultApi::Produce;
    let hold = hit_request(harness, step, ClientEffect::HoldResponses(step)).await?;
    harness.pass_time(Load::Steady, time).await?;
    harness.release(hold).await?;
    harness.catch_up().await
}

/// Whether a single instance repeats outputs if its acks are held for this time. A second instance is not to blame then.
async fn single_instance_resends(harness: &mut Harness<'_>, time: Duration) -> Outcome<bool> {
    let repeated_before = count_repeated_outputs(harness);
    hold_acks(harness, time).await?;
    Ok(count_repeated_outputs(harness) > repeated_before)
}

/// How long an input waits if it arrives right after the service has written its last outputs.
async fn measure_poll_interval(harness: &mut Harness<'_>) -> Outcome<Duration> {
    // The first catch-up ends right after a poll, so the second one takes a whole interval.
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
    harness.note_second_instance_warning(message.clone());
    RoundEnd::Status(RoundStatus::Warned(message))
}
