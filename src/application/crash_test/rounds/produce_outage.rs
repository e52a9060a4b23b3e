//! `produce-outage`: the writes to an output topic keep failing with a retriable error until the service reacts.
//!
//! Two reactions get a further outage. If the service has written dead letters, to a topic or to a dependency, the writes
//! of those fail too. If it has committed inputs whose outputs were still failing, it is killed at that point.

use std::time::Duration;

use chronik_supervisor::traffic::SentBatch;
use chronik_supervisor::{DependencyFault, FaultApi, FaultId, KafkaError};

use super::shared::for_each_output;
use super::shared::messages::{batch_timeout, record_fault};
use super::shared::outage::{has_committed_early, wait_for_reaction, wait_out_backoff};
use super::shared::requests::{feed_until_hit, missed};
use crate::crash_test::error::{Outcome, RoundEnd};
use crate::crash_test::feed::Input;
use crate::crash_test::harness::{Harness, Load};
use crate::crash_test::wait_limits::{MAX_OUTAGE_FACTOR, MOMENT};

const STEP: FaultApi = FaultApi::Produce;

pub(super) async fn run(harness: &mut Harness<'_>) -> Outcome {
    for_each_output(harness, test_output).await
}

/// The writes that fail.
struct FailingWrites<'a> {
    /// `None` means any topic.
    output: Option<&'a str>,
    /// For each earlier outage, the dead-letter topics to which the service wrote.
    dead_letters: Vec<Vec<String>>,
    /// Whether the dependencies fail too, because the service writes its dead letters to a store.
    has_dependencies: bool,
}

/// What the service did during one outage.
struct EndedOutage {
    /// A time of the recording.
    began: Duration,
    has_all_outputs: bool,
    has_used_dependency: bool,
}

impl FailingWrites<'_> {
    /// Adds the place to which the service wrote its dead letters during `outage`. Returns whether there is a new one.
    fn add_dead_letters(&mut self, harness: &Harness<'_>, outage: &EndedOutage) -> bool {
        let Some(output) = self.output else {
            return false;
        };
        if !harness.has_regular_step(STEP) || self.has_dependencies {
            return false;
        }
        let checker = harness.checker();
        let failed = self.dead_letters.concat();
        let alternatives = checker.alternatives_to(output);
        // A regular topic has taken dead letters only if it has made up for the failing one.
        let has_dead_letters = |topic: &String| {
            !harness.profile().is_regular_output(topic)
                || (outage.has_all_outputs && alternatives.contains(topic))
        };
        let topics: Vec<String> = checker
            .outputs_since(outage.began)
            .into_iter()
            .map(str::to_owned)
            .filter(|topic| topic != output && !failed.contains(topic) && has_dead_letters(topic))
            .collect();
        if !topics.is_empty() {
            self.dead_letters.push(topics);
            return true;
        }
        self.has_dependencies =
            outage.has_used_dependency && checker.has_store_as_alternative_to(output);
        self.has_dependencies
    }
}

async fn test_output(harness: &mut Harness<'_>, output: Option<&str>) -> Outcome {
    let mut failing = FailingWrites {
        output,
        dead_letters: Vec::new(),
        has_dependencies: false,
    };
    loop {
        let began = harness.environment().traffic().await?.now;
        let messages = harness.dependency_messages();
        let backoff = fail_until_reaction(harness, &failing).await?;
        let outage = EndedOutage {
            began,
            has_all_outputs: harness.has_all_outputs().await?,
            has_used_dependency: harness.dependency_messages() > messages,
        };
        let needs_kill = has_committed_early(harness).await?;
        // The service must first recover by itself, because a restart would hide a stall.
        heal(harness, &failing, backoff).await?;

        if needs_kill {
            fail_until_reaction(harness, &failing).await?;
            harness.kill().await?;
            release(harness, &failing).await?;
            return harness.start().await.map(drop);
        }
        if !failing.add_dead_letters(harness, &outage) {
            return Ok(());
        }
    }
}

/// Leaves the faults in place. Returns how long the service may still sleep before its next attempt.
async fn fail_until_reaction(
    harness: &mut Harness<'_>,
    failing: &FailingWrites<'_>,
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
    if failing.has_dependencies {
        return cut_off_dependencies(harness).await;
    }
    wait_for_reaction(harness, failures, before).await
}

/// Call this when a produce request has failed. Before that, the service may need a dependency for its regular work.
async fn cut_off_dependencies(harness: &mut Harness<'_>) -> Outcome<Duration> {
    let before = harness.dependency_failures();
    let exits = harness.instances().exits;
    for (dependency, relay) in harness.relays().iter().enumerate() {
        relay.cut_off();
        record_fault(harness, dependency, DependencyFault::Down).await?;
    }
    // The outage is timed from the first dead letter, which comes when the producer gives up.
    let within = MAX_OUTAGE_FACTOR * harness.plan().outage;
    harness
        .wait(Load::Idle, within, |harness| {
            harness.dependency_failures() > before || harness.instances().exits > exits
        })
        .await?;
    wait_for_reaction(harness, |harness| harness.dependency_failures(), before).await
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

async fn release(harness: &Harness<'_>, failing: &FailingWrites<'_>) -> Outcome {
    harness.release_all().await?;
    if failing.has_dependencies {
        for dependency in 0..harness.relays().len() {
            record_fault(harness, dependency, DependencyFault::Up).await?;
        }
    }
    Ok(())
}

async fn heal(
    harness: &mut Harness<'_>,
    failing: &FailingWrites<'_>,
    backoff: Duration,
) -> Outcome {
    release(harness, failing).await?;
    wait_out_backoff(harness, backoff).await?;
    harness.catch_up().await
}

fn failures(harness: &Harness<'_>) -> u64 {
    harness.activity().errors.get(&STEP).copied().unwrap_or(0)
}
