//! Freezes the service between the messages that one record causes, while a second instance handles the same record.
//!
//! A service that looks for a row and then inserts it survives each kill. Here both instances find no row.

use std::time::Duration;

use chronik_supervisor::{DependencyFault, FaultApi};
use tokio::time::Instant;

use crate::crash_test::dependency::{DependencyRelay, HeldMessage};
use crate::crash_test::error::{Outcome, RoundEnd};
use crate::crash_test::harness::{Harness, Load};
use crate::crash_test::rounds::shared::instances::{
    has_started_or_exited, join_timeout, spawn_second,
};
use crate::crash_test::rounds::shared::message_sweep::MessageSweep;
use crate::crash_test::rounds::shared::messages::{MAX_MESSAGES, MAX_SAMPLES, learn_idle_messages};
use crate::crash_test::wait_limits::MOMENT;

/// A service that polls its database never pauses.
const MAX_WAIT_FOR_PAUSE: Duration = Duration::from_secs(3);

pub(super) async fn run(harness: &mut Harness<'_>) -> Outcome {
    harness.redeploy().await?;
    learn_idle_messages(harness).await?;
    let samples = harness.feed_state().sample_count();
    for dependency in 0..harness.relays().len() {
        for sample in 0..samples.min(MAX_SAMPLES) {
            freeze_at_each_message(harness, sample, dependency).await?;
        }
    }
    if harness.plan().feed.command.is_some() && harness.has_step(FaultApi::Produce) {
        // A handler, an outbox and a consumer send their messages in no fixed order.
        return Err(RoundEnd::not_tested(
            "the test may not have paused the consumer at each of its requests to the dependency; test the consumer alone with --feed",
        ));
    }
    if samples > MAX_SAMPLES {
        return Err(RoundEnd::not_tested(format!(
            "the test paused the service only for the first {MAX_SAMPLES} samples"
        )));
    }
    Ok(())
}

async fn freeze_at_each_message(
    harness: &mut Harness<'_>,
    sample: u64,
    dependency: usize,
) -> Outcome {
    // Before its first message, the service can only have looked into another dependency.
    let first = if harness.relays().len() > 1 { 1 } else { 2 };
    let mut sweep = MessageSweep::new(dependency, sample, first);
    loop {
        // After a start, a pool opens its connections in the background. Those messages are not the record's.
        wait_for_last_message(harness).await?;
        let Some(message) = sweep.hold_next(harness).await? else {
            break;
        };
        sweep
            .position
            .record(harness, DependencyFault::HoldMessage)
            .await?;
        let has_second_started = freeze_beside_second(harness, message).await?;
        harness.redeploy().await?;
        if !has_second_started {
            return Err(RoundEnd::not_tested(
                "a second instance did not start while the first was frozen in a write; if it migrates the schema, move that to --reset",
            ));
        }
    }
    if sweep.length.is_some() {
        return Ok(());
    }
    Err(RoundEnd::not_tested(format!(
        "the test paused the service only at the first {MAX_MESSAGES} messages of a record"
    )))
}

/// Returns whether the second instance has started.
async fn freeze_beside_second(harness: &mut Harness<'_>, message: HeldMessage) -> Outcome<bool> {
    harness.freeze().await?;
    spawn_second(harness).await?;
    // The second instance may wait for a lock of the frozen one, even at its start. That is a correct way to fence.
    harness
        .wait(Load::Idle, join_timeout(harness), has_started_or_exited)
        .await?;
    let has_started = harness.has_started();
    if has_started {
        wait_until_overtaken(harness).await?;
    }
    message.release();
    harness.resume().await?;
    wait_for_last_message(harness).await?;
    Ok(has_started)
}

/// Waits until the second instance has handled the record, or waits for a lock. It may collect a batch first.
async fn wait_until_overtaken(harness: &mut Harness<'_>) -> Outcome {
    let commits = harness.activity().commits;
    let profile = harness.profile();
    // The first record of an instance can be as slow as its start.
    let warm_up = profile.start_time.unwrap_or_default().max(2 * MOMENT);
    let within = warm_up + profile.commit_interval + 2 * profile.time_per_record;
    harness
        .wait(Load::Idle, within, |harness| {
            harness.activity().commits > commits
        })
        .await?;
    wait_for_last_message(harness).await
}

/// Waits for a pause in the messages to all dependencies.
async fn wait_for_last_message(harness: &mut Harness<'_>) -> Outcome {
    let count = |harness: &Harness<'_>| -> u64 {
        harness
            .relays()
            .iter()
            .map(DependencyRelay::message_count)
            .sum()
    };
    let time_per_record = harness.profile().time_per_record;
    let deadline = Instant::now() + MAX_WAIT_FOR_PAUSE + 2 * time_per_record;
    loop {
        let before = count(harness);
        let pause = MOMENT + time_per_record;
        let has_more = harness
            .wait(Load::Idle, pause, |harness| count(harness) > before)
            .await?;
        if !has_more || Instant::now() > deadline {
            return Ok(());
        }
    }
}
