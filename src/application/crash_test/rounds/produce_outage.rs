//! `produce-outage`: the writes to an output topic keep failing with a retriable error until the service reacts.
//!
//! Three reactions get a further outage. If the service has written dead letters, to a topic or to a dependency, the writes
//! of those fail too. If it has committed inputs whose outputs were still failing, it is killed at that point. If it has
//! gone on to other records and then exited, the outage hits only one input, because the restart repairs a skipped one.

use std::time::Duration;

use chronik_supervisor::traffic::{SentBatch, Traffic};
use chronik_supervisor::{DependencyFault, FaultApi, FaultId, KafkaError};

use super::shared::for_each_acked_output;
use super::shared::messages::{batch_timeout, record_fault};
use super::shared::outage::{
    OutageBounds, has_committed_early, kill_after_early_commit, wait_for_reaction, wait_out_backoff,
};
use super::shared::requests::{feed_until_hit, missed, wait_for_step};
use crate::crash_test::error::{Outcome, RoundEnd};
use crate::crash_test::feed::Input;
use crate::crash_test::harness::{Harness, Load};
use crate::crash_test::wait_limits::{MAX_OUTAGE_FACTOR, MOMENT};

const STEP: FaultApi = FaultApi::Produce;

pub(super) async fn run(harness: &mut Harness<'_>) -> Outcome {
    for_each_acked_output(harness, test_output).await?;
    match harness.activity().transaction_timeout {
        Some(timeout) if timeout >= outage_bounds(harness).minimum => {
            let seconds = timeout.as_secs();
            let needed = timeout
                .as_millis()
                .div_ceil(u128::from(MAX_OUTAGE_FACTOR) * 1000);
            Err(RoundEnd::not_tested(format!(
                "the writes failed for less than the transaction timeout of {seconds} s; to test what the service does after that timeout, use --outage {needed}s"
            )))
        }
        _ => Ok(()),
    }
}

fn outage_bounds(harness: &Harness<'_>) -> OutageBounds {
    OutageBounds::new(harness.plan().outage).outlasting(harness.activity().transaction_timeout)
}

/// The writes that fail.
struct FailingWrites<'a> {
    /// `None` means any topic.
    output: Option<&'a str>,
    /// For each earlier outage, the dead-letter topics to which the service wrote.
    dead_letters: Vec<Vec<String>>,
    /// Set if the service writes dead letters to a store, so that the dependencies fail too. It wrote the first one within
    /// this time.
    store_delay: Option<Duration>,
}

/// What the service did during one outage.
struct EndedOutage {
    /// A time of the recording.
    began: Duration,
    length: Duration,
    has_all_outputs: bool,
    has_used_dependency: bool,
}

enum DeadLetterTarget {
    Topics(Vec<String>),
    Store,
}

async fn test_output(harness: &mut Harness<'_>, output: Option<&str>) -> Outcome {
    let mut failing = FailingWrites {
        output,
        dead_letters: Vec::new(),
        store_delay: None,
    };
    loop {
        let began = harness.environment().traffic().await?.now;
        let messages = harness.dependency_messages();
        let exits = harness.instances().exits;
        let backoff = fail_until_reaction(harness, &failing).await?;
        let traffic = harness.environment().traffic().await?;
        let may_have_skipped = harness.instances().exits > exits && has_gone_on(&traffic, began);
        let outage = EndedOutage {
            began,
            length: traffic.now.saturating_sub(began),
            has_all_outputs: harness.has_all_outputs().await?,
            has_used_dependency: harness.dependency_messages() > messages,
        };
        let needs_kill = has_committed_early(harness).await?;
        // The service must first recover by itself, because a restart would hide a stall.
        heal(harness, &failing, backoff).await?;

        if may_have_skipped {
            let backoff = fail_one_input(harness, output).await?;
            harness.release_all().await?;
            wait_out_backoff(harness, backoff).await?;
            harness.catch_up().await?;
        }
        let target = new_dead_letter_target(harness, &failing, &outage);
        // A service with a retry topic commits before its output, so it needs both the kill and an outage of that topic.
        if needs_kill {
            fail_until_reaction(harness, &failing).await?;
            kill_after_early_commit(harness).await?;
            release(harness, &failing).await?;
            harness.start().await?;
            if target.is_some() {
                harness.catch_up().await?;
            }
        }
        match target {
            Some(DeadLetterTarget::Topics(topics)) => failing.dead_letters.push(topics),
            Some(DeadLetterTarget::Store) => failing.store_delay = Some(outage.length),
            None => return Ok(()),
        }
    }
}

/// Whether the service has sent a new record after its first write had failed. `since` is the start of the outage.
fn has_gone_on(traffic: &Traffic, since: Duration) -> bool {
    let batches = || traffic.batches.iter().filter(|batch| batch.sent >= since);
    let Some(failed) = batches().find(|batch| batch.acked_offset().is_none()) else {
        return false;
    };
    let (later, earlier): (Vec<_>, Vec<_>) = batches().partition(|batch| batch.sent > failed.ended);
    later.iter().any(|batch| {
        earlier
            .iter()
            .all(|old| old.first_digest != batch.first_digest)
    })
}

/// Like [`fail_until_reaction`], but a service that exits after several failed records stays below its limit.
async fn fail_one_input(harness: &mut Harness<'_>, output: Option<&str>) -> Outcome<Duration> {
    let before = failures(harness);
    fail_topic(harness, output).await?;
    let has_failed = |harness: &Harness<'_>| failures(harness) > before;
    for sample in 0..harness.feed_state().sample_count() {
        harness.feed(Input::Sample(sample))?;
        let has_hit = if harness.has_regular_step(STEP) {
            let within = batch_timeout(harness);
            harness.wait(Load::Idle, within, has_failed).await?
        } else {
            // The input reaches a dead-letter topic only under the fault that triggers dead letters.
            wait_for_step(harness, STEP, Load::Idle, has_failed).await?
        };
        if has_hit {
            return wait_for_reaction(harness, outage_bounds(harness), failures, before).await;
        }
    }
    Err(missed(STEP))
}

/// Where the service wrote its dead letters during `outage`; `None` if it wrote none, or if those writes fail already.
fn new_dead_letter_target(
    harness: &Harness<'_>,
    failing: &FailingWrites<'_>,
    outage: &EndedOutage,
) -> Option<DeadLetterTarget> {
    let output = failing.output?;
    if !harness.has_regular_step(STEP) || failing.store_delay.is_some() {
        return None;
    }
    let checker = harness.checker();
    let failed = failing.dead_letters.concat();
    let alternatives = checker.alternatives_to(output);
    let consumed = checker.consumed_topics();
    let is_dead_letter_topic = |topic: &String| {
        if harness.profile().is_regular_output(topic) {
            // It has taken dead letters only if every input got an output during the outage.
            alternatives.contains(topic) && outage.has_all_outputs
        } else {
            alternatives.contains(topic) || consumed.contains(topic.as_str())
        }
    };
    let topics: Vec<String> = checker
        .outputs_since(outage.began)
        .into_iter()
        .map(str::to_owned)
        .filter(|topic| topic != output && !failed.contains(topic) && is_dead_letter_topic(topic))
        .collect();
    if !topics.is_empty() {
        return Some(DeadLetterTarget::Topics(topics));
    }
    let has_used_store = outage.has_used_dependency && checker.has_store_as_alternative_to(output);
    has_used_store.then_some(DeadLetterTarget::Store)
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
    match failing.store_delay {
        Some(delay) => cut_off_dependencies(harness, delay).await,
        None => wait_for_reaction(harness, outage_bounds(harness), failures, before).await,
    }
}

/// Call this only after a produce request has failed. An earlier cut could stop the service before it produces.
///
/// The outage is timed from the end of `delay`, because a pool may try to connect long before the first dead letter.
async fn cut_off_dependencies(harness: &mut Harness<'_>, delay: Duration) -> Outcome<Duration> {
    let before = harness.dependency_failures();
    let exits = harness.instances().exits;
    for (dependency, relay) in harness.relays().iter().enumerate() {
        relay.cut_off();
        record_fault(harness, dependency, DependencyFault::Down).await?;
    }
    let has_exited = |harness: &Harness<'_>| harness.instances().exits > exits;
    if harness.wait(Load::Idle, delay, has_exited).await? {
        return Ok(Duration::ZERO);
    }
    let new_failures = |harness: &Harness<'_>| harness.dependency_failures() - before;
    let bounds = OutageBounds::new(harness.plan().outage);
    wait_for_reaction(harness, bounds, new_failures, 0).await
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
            return Err(RoundEnd::missed(format!(
                "the service wrote to {} in one outage, but not in the next",
                topics.join(" or ")
            )));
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
    if failing.store_delay.is_some() {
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
