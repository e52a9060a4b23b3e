//! `produce-outage`: the writes to Kafka keep failing with a retriable error until the service reacts. If it reacts with
//! a dead letter, a second outage also fails the write of that dead letter.

use std::collections::BTreeMap;
use std::time::Duration;

use chronik_supervisor::traffic::SentBatch;
use chronik_supervisor::{FaultApi, FaultId, KafkaError};

use super::shared::for_each_output;
use super::shared::outage::{wait_for_reaction, wait_out_backoff};
use super::shared::requests::{feed_until_hit, missed};
use crate::crash_test::error::{Outcome, RoundEnd};
use crate::crash_test::feed::Input;
use crate::crash_test::harness::{Harness, Load};
use crate::crash_test::wait_limits::{MAX_OUTAGE_FACTOR, MOMENT};
use crate::finding::FindingKind;

const STEP: FaultApi = FaultApi::Produce;

pub(super) async fn run(harness: &mut Harness<'_>) -> Outcome {
    for_each_output(harness, async |harness, output| {
        let before = dead_letter_batches(harness);
        fail_output(harness, output).await?;
        harness.catch_up().await?;
        if harness.has_regular_step(STEP) && dead_letter_batches(harness) != before {
            fail_output_and_dead_letters(harness, output).await?;
        }
        Ok(())
    })
    .await
}

async fn fail_output(harness: &mut Harness<'_>, output: Option<&str>) -> Outcome {
    let before = failures(harness);
    let outage = fail_topic(harness, output).await?;
    if harness.has_regular_step(STEP) {
        feed_each_kind(harness)?;
    } else if !feed_until_hit(harness, STEP, outage, Load::Steady).await? {
        return Err(missed(STEP));
    }
    end_after_reaction(harness, before).await?;
    if failures(harness) == before {
        return Err(missed(STEP));
    }
    Ok(())
}

/// The time of the outage counts from the first dead letter, so that this write fails for as long as any other.
async fn fail_output_and_dead_letters(harness: &mut Harness<'_>, output: Option<&str>) -> Outcome {
    let topics: Vec<_> = dead_letter_batches(harness).into_keys().collect();
    let failures_before = failures(harness);
    fail_topic(harness, output).await?;
    for topic in &topics {
        fail_topic(harness, Some(topic)).await?;
    }
    let began = harness.environment().traffic().await?.now;
    feed_each_kind(harness)?;
    wait_for_batch(harness, &topics, began).await?;
    end_after_reaction(harness, failures_before).await
}

/// Waits until the service has sent a batch to one of `topics` after the time `since` of the recording.
async fn wait_for_batch(harness: &mut Harness<'_>, topics: &[String], since: Duration) -> Outcome {
    let deadline = since + (MAX_OUTAGE_FACTOR + 1) * harness.plan().outage;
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

fn feed_each_kind(harness: &mut Harness<'_>) -> Outcome {
    harness.feed(Input::OnePerPartition)?;
    harness.feed(Input::Records(harness.feed_state().sample_count()))
}

async fn end_after_reaction(harness: &mut Harness<'_>, failures_before: u64) -> Outcome {
    let backoff = wait_for_reaction(harness, failures, failures_before).await?;
    if harness.check().await?.has(FindingKind::MissingOutput) {
        // The service has committed inputs whose outputs still fail. It may keep those outputs only in its memory.
        return harness.kill_and_restart().await;
    }
    harness.release_all().await?;
    wait_out_backoff(harness, backoff).await
}

fn failures(harness: &Harness<'_>) -> u64 {
    harness.activity().errors.get(&STEP).copied().unwrap_or(0)
}

/// The number of batches, acked or not, for each output topic to which the service writes only under a fault.
fn dead_letter_batches(harness: &Harness<'_>) -> BTreeMap<String, usize> {
    harness
        .checker()
        .output_batches()
        .into_iter()
        .map(|(topic, batches)| (topic.to_owned(), batches))
        .filter(|(topic, _)| !harness.profile().output_topics.contains(topic))
        .collect()
}
