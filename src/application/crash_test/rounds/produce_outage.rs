//! `produce-outage`: the writes to an output topic keep failing with a retriable error until the service reacts.
//!
//! Two reactions get a second outage. If the service has written a dead letter, the writes of dead letters fail too. If it
//! has committed inputs whose outputs were still failing, it is killed at that point.

use std::time::Duration;

use chronik_supervisor::traffic::SentBatch;
use chronik_supervisor::{FaultApi, FaultId, KafkaError};

use super::shared::for_each_output;
use super::shared::messages::batch_timeout;
use super::shared::outage::{wait_for_reaction, wait_out_backoff};
use super::shared::requests::{feed_until_hit, missed};
use crate::crash_test::error::{Outcome, RoundEnd};
use crate::crash_test::feed::Input;
use crate::crash_test::harness::{Harness, Load};
use crate::crash_test::wait_limits::{MAX_OUTAGE_FACTOR, MOMENT};
use crate::finding::FindingKind;

const STEP: FaultApi = FaultApi::Produce;

pub(super) async fn run(harness: &mut Harness<'_>) -> Outcome {
    for_each_output(harness, test_output).await
}

async fn test_output(harness: &mut Harness<'_>, output: Option<&str>) -> Outcome {
    let backoff = fail_until_reaction(harness, output).await?;
    let has_dead_letters = harness.has_regular_step(STEP) && harness.has_all_outputs().await?;
    let has_committed_early =
        harness.has_committed() && harness.check().await?.has(FindingKind::MissingOutput);
    // The service must first recover by itself, because a restart would hide a stall.
    heal(harness, backoff).await?;

    if has_committed_early {
        fail_until_reaction(harness, output).await?;
        return harness.kill_and_restart().await;
    }
    match output {
        Some(output) if has_dead_letters => fail_with_dead_letters(harness, output).await,
        _ => Ok(()),
    }
}

/// Leaves the fault in place. Returns how long the service may still sleep before its next attempt.
async fn fail_until_reaction(harness: &mut Harness<'_>, output: Option<&str>) -> Outcome<Duration> {
    let before = failures(harness);
    let outage = fail_topic(harness, output).await?;
    let mut has_hit = false;
    if harness.has_regular_step(STEP) {
        feed_each_partition_and_sample(harness)?;
        let within = batch_timeout(harness);
        has_hit = harness
            .wait(Load::Idle, within, |harness| failures(harness) > before)
            .await?;
    }
    if !has_hit && !feed_until_hit(harness, STEP, outage, Load::Steady).await? {
        return Err(missed(STEP));
    }
    wait_for_reaction(harness, failures, before).await
}

/// Fails the writes to `output` and to its dead-letter topics. The outage is timed from the first dead letter, so that
/// dead letters also fail for the full `--outage`.
async fn fail_with_dead_letters(harness: &mut Harness<'_>, output: &str) -> Outcome {
    let topics = harness.checker().alternatives_to(output);
    if topics.is_empty() {
        return Ok(());
    }
    let before = failures(harness);
    fail_topic(harness, Some(output)).await?;
    for topic in &topics {
        fail_topic(harness, Some(topic)).await?;
    }
    let began = harness.environment().traffic().await?.now;
    feed_each_partition_and_sample(harness)?;
    wait_for_batch(harness, &topics, began).await?;
    let backoff = wait_for_reaction(harness, failures, before).await?;
    heal(harness, backoff).await
}

/// Waits until the service has sent a batch to one of `topics` after the time `since` of the recording.
async fn wait_for_batch(harness: &mut Harness<'_>, topics: &[String], since: Duration) -> Outcome {
    let deadline = since + batch_timeout(harness) + (MAX_OUTAGE_FACTOR + 1) * harness.plan().outage;
    let is_awaited = |batch: &SentBatch| {
        batch.sent >= since && topics.iter().any(|topic| **topic == *batch.partition.topic)
    };
    loop {
        harness.pass_time(Load::Idle, MOMENT).await?;
        let traffic = harness.environment().traffic().await?;
        if traffic.batches.iter().any(is_awaited) {
            return Ok(());
        }
        if traffic.now > deadline {
            return Err(RoundEnd::missed(
                "the service wrote a dead letter in the first outage, but none in the second",
            ));
        }
    }
}

async fn fail_topic(harness: &Harness<'_>, topic: Option<&str>) -> Outcome<FaultId> {
    let error = KafkaError::all_of(STEP)
        .find(|error| !error.injected.is_executed && harness.activity().could_get(*error))
        .expect("each produce request can get NOT_LEADER_OR_FOLLOWER");
    harness.hold(error.effect(topic, None)).await
}

fn feed_each_partition_and_sample(harness: &mut Harness<'_>) -> Outcome {
    harness.feed(Input::OnePerPartition)?;
    harness.feed(Input::Records(harness.feed_state().sample_count()))
}

async fn heal(harness: &mut Harness<'_>, backoff: Duration) -> Outcome {
    harness.release_all().await?;
    wait_out_backoff(harness, backoff).await?;
    harness.catch_up().await
}

fn failures(harness: &Harness<'_>) -> u64 {
    harness.activity().errors.get(&STEP).copied().unwrap_or(0)
}
