//! `produce-outage`: the writes to an output topic keep failing with a retriable error until the service reacts.
//!
//! Two reactions get a further outage. If the service has written dead letters, the writes of those fail too. If it has
//! committed inputs whose outputs were still failing, it is killed at that point.

use std::time::Duration;

use chronik_supervisor::traffic::SentBatch;
use chronik_supervisor::{FaultApi, FaultId, KafkaError};

use super::shared::for_each_output;
use super::shared::messages::batch_timeout;
use super::shared::outage::{wait_for_reaction, wait_out_backoff};
use super::shared::requests::{feed_until_hit, missed};
use crate::crash_test::checker::Checker;
use crate::crash_test::error::{Outcome, RoundEnd};
use crate::crash_test::feed::Input;
use crate::crash_test::harness::{Harness, Load};
use crate::crash_test::wait_limits::{MAX_OUTAGE_FACTOR, MOMENT};
use crate::finding::FindingKind;

const STEP: FaultApi = FaultApi::Produce;

pub(super) async fn run(harness: &mut Harness<'_>) -> Outcome {
    for_each_output(harness, test_output).await
}

/// The topics whose writes fail.
struct FailingTopics<'a> {
    /// `None` means any topic.
    output: Option<&'a str>,
    /// For each earlier outage, the dead-letter topics to which the service wrote.
    dead_letters: Vec<Vec<String>>,
}

async fn test_output(harness: &mut Harness<'_>, output: Option<&str>) -> Outcome {
    let mut failing = FailingTopics {
        output,
        dead_letters: Vec::new(),
    };
    loop {
        let began = harness.environment().traffic().await?.now;
        let backoff = fail_until_reaction(harness, &failing).await?;
        let has_dead_letters = harness.has_regular_step(STEP) && harness.has_all_outputs().await?;
        let has_committed_early =
            harness.has_committed() && harness.check().await?.has(FindingKind::MissingOutput);
        // The service must first recover by itself, because a restart would hide a stall.
        heal(harness, backoff).await?;

        if has_committed_early {
            fail_until_reaction(harness, &failing).await?;
            return harness.kill_and_restart().await;
        }
        let dead_letters = new_dead_letter_topics(harness.checker(), &failing, began);
        if !has_dead_letters || dead_letters.is_empty() {
            return Ok(());
        }
        failing.dead_letters.push(dead_letters);
    }
}

/// Leaves the faults in place. Returns how long the service may still sleep before its next attempt.
async fn fail_until_reaction(
    harness: &mut Harness<'_>,
    failing: &FailingTopics<'_>,
) -> Outcome<Duration> {
    let before = failures(harness);
    let began = harness.environment().traffic().await?.now;
    let outage = fail_topic(harness, failing.output).await?;
    for topic in failing.dead_letters.iter().flatten() {
        fail_topic(harness, Some(topic)).await?;
    }
    if let Some(newest_topics) = failing.dead_letters.last() {
        // The outage is timed from the first dead letter, so that dead letters also fail for the full `--outage`.
        feed_each_partition_and_sample(harness)?;
        wait_for_batch(harness, newest_topics, began).await?;
    } else {
        feed_until_failure(harness, outage, before).await?;
    }
    wait_for_reaction(harness, failures, before).await
}

async fn feed_until_failure(
    harness: &mut Harness<'_>,
    outage: FaultId,
    failures_before: u64,
) -> Outcome {
    let mut has_hit = false;
    if harness.has_regular_step(STEP) {
        feed_each_partition_and_sample(harness)?;
        let within = batch_timeout(harness);
        has_hit = harness
            .wait(Load::Idle, within, |harness| {
                failures(harness) > failures_before
            })
            .await?;
    }
    if !has_hit && !feed_until_hit(harness, STEP, outage, Load::Steady).await? {
        return Err(missed(STEP));
    }
    Ok(())
}

/// The dead-letter topics that do not fail yet, and have had a batch after the time `since` of the recording.
fn new_dead_letter_topics(
    checker: &Checker,
    failing: &FailingTopics<'_>,
    since: Duration,
) -> Vec<String> {
    let failed = failing.dead_letters.concat();
    let written = checker.outputs_since(since);
    failing
        .output
        .into_iter()
        .flat_map(|output| checker.alternatives_to(output))
        .filter(|topic| written.contains(topic.as_str()) && !failed.contains(topic))
        .collect()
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
                "the service wrote a dead letter in one outage, but none in the next",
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
