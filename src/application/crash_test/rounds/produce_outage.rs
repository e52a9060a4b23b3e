//! `produce-outage`: the writes to an output topic keep failing with a retriable error until the service reacts.
//!
//! Three reactions get a further outage. If the service has written dead letters, to a topic or to a dependency, the writes
//! of those fail too. If it has committed inputs whose outputs were still failing, it is killed at that point. If it has
//! gone on to other records and then exited or rejoined its group, the outage hits only one input, because the service reads
//! a skipped input again in those cases.

use std::collections::BTreeSet;
use std::time::Duration;

use chronik_supervisor::traffic::{IncidentKind, SentBatch, Traffic};
use chronik_supervisor::{DependencyFault, FaultApi, FaultId, KafkaError};

use super::shared::for_each_acked_output;
use super::shared::inputs::for_each_input;
use super::shared::messages::{batch_timeout, record_fault};
use super::shared::outage::{
    OutageBounds, has_committed_early, kill_after_early_commit, wait_for_reaction, wait_out_backoff,
};
use super::shared::requests::{feed_until_hit, missed, wait_for_step};
use crate::crash_test::error::{Outcome, RoundEnd, end_with};
use crate::crash_test::feed::Input;
use crate::crash_test::harness::{Harness, Load};
use crate::crash_test::wait_limits::{MAX_OUTAGE_FACTOR, MOMENT};
use crate::late_output::is_internal;
use crate::round::RoundStatus;

const STEP: FaultApi = FaultApi::Produce;
const REREAD_AFTER_REBALANCE: &str = "the service lost its partitions while its writes failed, and read the input again, which \
    would hide a skipped input; for the test, raise the session timeout and the maximum poll interval of its consumer";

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
#[derive(Clone)]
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
    has_committed_early: bool,
    /// Whether the outage was a full test. The rules hold in any case.
    status: RoundStatus,
}

enum DeadLetterTarget {
    Topics(Vec<String>),
    /// The service wrote its first dead letter within `delay`.
    Store {
        delay: Duration,
    },
}

impl FailingWrites<'_> {
    /// The outages that also fail `target`. Each of several topics also gets an outage of its own, because a service that
    /// blocks at the first topic never reaches its error path for the second.
    fn extended_by(&self, target: DeadLetterTarget) -> Vec<Self> {
        let with_topics = |topics: &[String]| Self {
            dead_letters: [&self.dead_letters[..], &[topics.to_vec()]].concat(),
            ..self.clone()
        };
        match target {
            DeadLetterTarget::Topics(topics) => {
                let mut outages = vec![with_topics(&topics)];
                if topics.len() > 1 {
                    outages.extend(topics.chunks(1).map(with_topics));
                }
                outages
            }
            DeadLetterTarget::Store { delay } => vec![Self {
                store_delay: Some(delay),
                ..self.clone()
            }],
        }
    }
}

async fn test_output(harness: &mut Harness<'_>, output: Option<&str>) -> Outcome {
    let batch_count = |harness: &Harness<'_>| {
        let batches = &harness.checker().recording.traffic.batches;
        let is_to_output =
            |batch: &&SentBatch| output.is_none_or(|topic| *batch.partition.topic == *topic);
        batches.iter().filter(is_to_output).count() as u64
    };
    for_each_input(harness, batch_count, async |harness| {
        run_outages(harness, output).await
    })
    .await
}

async fn run_outages(harness: &mut Harness<'_>, output: Option<&str>) -> Outcome {
    let mut pending = vec![FailingWrites {
        output,
        dead_letters: Vec::new(),
        store_delay: None,
    }];
    let mut known_topics = BTreeSet::new();
    let mut status = RoundStatus::Passed;
    while let Some(failing) = pending.pop() {
        let outage = run_outage(harness, &failing).await?;
        status = status.or_worse(outage.status.clone());
        if let Some(target) = new_dead_letter_target(harness, &failing, &outage, &known_topics) {
            if let DeadLetterTarget::Topics(topics) = &target {
                known_topics.extend(topics.iter().cloned());
            }
            pending.extend(failing.extended_by(target));
        }
        if outage.has_committed_early {
            fail_until_reaction(harness, &failing).await?;
            kill_after_early_commit(harness).await?;
            release(harness, &failing).await?;
            harness.start().await?;
            // A service with a retry topic commits before its output, and also needs an outage of that topic.
            if !pending.is_empty() {
                harness.catch_up().await?;
            }
        }
    }
    end_with(status)
}

/// Returns when the service has caught up after the outage.
async fn run_outage(
    harness: &mut Harness<'_>,
    failing: &FailingWrites<'_>,
) -> Outcome<EndedOutage> {
    let began = harness.environment().traffic().await?.now;
    let messages = harness.dependency_messages();
    let exits = harness.instances().exits;
    let backoff = fail_until_reaction(harness, failing).await?;
    let traffic = harness.environment().traffic().await?;
    let has_exited = harness.instances().exits > exits;
    let mut outage = EndedOutage {
        began,
        length: traffic.now.saturating_sub(began),
        has_all_outputs: harness.has_all_outputs().await?,
        has_used_dependency: harness.dependency_messages() > messages,
        has_committed_early: has_committed_early(harness).await?,
        status: RoundStatus::Passed,
    };
    // The service must first recover by itself, because a restart would hide a stall.
    heal(harness, failing, backoff).await?;

    let may_have_skipped = if has_exited {
        has_gone_on(&traffic, began)
    } else {
        may_rebalance_hide_skip(harness, &traffic, began)
    };
    // Several inputs queue behind each other in a retry topic, so that none may have got as far as a dead letter.
    let may_have_queued = outage.has_committed_early
        && failing.dead_letters.is_empty()
        && harness.plan().allows_dead_letters();
    if may_have_skipped || may_have_queued {
        outage.status = repeat_with_one_input(harness, failing).await?;
    }
    Ok(outage)
}

/// The result is "not tested" if even one input takes so long that the service loses its partitions.
async fn repeat_with_one_input(
    harness: &mut Harness<'_>,
    failing: &FailingWrites<'_>,
) -> Outcome<RoundStatus> {
    let began = harness.environment().traffic().await?.now;
    let exits = harness.instances().exits;
    let backoff = fail_one_input(harness, failing).await?;
    let traffic = harness.environment().traffic().await?;
    harness.release_all().await?;
    wait_out_backoff(harness, backoff).await?;
    harness.catch_up().await?;
    let has_exited = harness.instances().exits > exits;
    if !has_exited && may_rebalance_hide_skip(harness, &traffic, began) {
        return Ok(RoundStatus::NotTested(REREAD_AFTER_REBALANCE.into()));
    }
    Ok(RoundStatus::Passed)
}

/// Whether the service has rejoined its group since `began`, and may have skipped an input before. `traffic` ends with the
/// outage. A consumer that has exceeded its poll interval cannot commit, so the traffic does not show whether it has gone on.
fn may_rebalance_hide_skip(harness: &Harness<'_>, traffic: &Traffic, began: Duration) -> bool {
    let incidents = &harness.checker().recording.traffic.incidents;
    let has_rejoined = incidents
        .iter()
        .any(|incident| incident.at >= began && incident.kind == IncidentKind::Rebalance);
    let poll_interval = harness.activity().rebalance_timeout;
    let may_have_expired = poll_interval.is_some_and(|interval| began + interval <= traffic.now);
    has_rejoined && (may_have_expired || has_gone_on(traffic, began))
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
async fn fail_one_input(
    harness: &mut Harness<'_>,
    failing: &FailingWrites<'_>,
) -> Outcome<Duration> {
    let before = failures(harness);
    let began = harness.environment().traffic().await?.now;
    fail_topics(harness, failing).await?;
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
            if let Some(newest_topics) = failing.dead_letters.last() {
                // One input need not cause a dead letter, so the outage goes on without one too.
                wait_for_batch(harness, newest_topics, began).await?;
            }
            return wait_for_reaction(harness, outage_bounds(harness), failures, before).await;
        }
    }
    Err(missed(STEP))
}

/// Where the service wrote its dead letters during `outage`; `None` if it wrote none, or only to `known_topics`.
fn new_dead_letter_target(
    harness: &Harness<'_>,
    failing: &FailingWrites<'_>,
    outage: &EndedOutage,
    known_topics: &BTreeSet<String>,
) -> Option<DeadLetterTarget> {
    let output = failing.output?;
    if !harness.has_regular_step(STEP) || failing.store_delay.is_some() {
        return None;
    }
    let checker = harness.checker();
    let alternatives = checker.alternatives_to(output);
    let is_dead_letter_topic = |topic: &String| {
        if harness.profile().is_regular_output(topic) {
            // It has taken dead letters only if every input got an output during the outage.
            alternatives.contains(topic) && outage.has_all_outputs
        } else {
            // The service may not have committed a record of its retry topic yet.
            let is_fetched = harness
                .activity()
                .newest_readers
                .contains_key(topic.as_str());
            alternatives.contains(topic) || (is_fetched && !is_internal(topic))
        }
    };
    let traffic = &checker.recording.traffic;
    let written: BTreeSet<&str> = traffic
        .batches
        .iter()
        .filter(|batch| batch.sent >= outage.began && !traffic.is_manual(batch.client))
        .map(|batch| &*batch.partition.topic)
        .collect();
    let topics: Vec<String> = written
        .into_iter()
        .map(str::to_owned)
        .filter(|topic| {
            topic != output && !known_topics.contains(topic) && is_dead_letter_topic(topic)
        })
        .collect();
    if !topics.is_empty() {
        return Some(DeadLetterTarget::Topics(topics));
    }
    let has_used_store = outage.has_used_dependency && checker.has_store_as_alternative_to(output);
    has_used_store.then_some(DeadLetterTarget::Store {
        delay: outage.length,
    })
}

/// Leaves the faults in place. Returns how long the service may still sleep before its next attempt.
async fn fail_until_reaction(
    harness: &mut Harness<'_>,
    failing: &FailingWrites<'_>,
) -> Outcome<Duration> {
    let before = failures(harness);
    let began = harness.environment().traffic().await?.now;
    let outage = fail_topics(harness, failing).await?;
    if let Some(newest_topics) = failing.dead_letters.last() {
        // The outage is timed from the first dead letter, so that dead letters also fail for the full `--outage`.
        feed_each_partition_and_sample(harness)?;
        if !wait_for_batch(harness, newest_topics, began).await? {
            return Err(RoundEnd::missed(format!(
                "the service wrote to {} in one outage, but not in the next",
                newest_topics.join(" or ")
            )));
        }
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

/// Waits until the service has sent a batch to one of `topics` after the time `since` of the recording. Returns
/// whether it has done so in time.
async fn wait_for_batch(
    harness: &mut Harness<'_>,
    topics: &[String],
    since: Duration,
) -> Outcome<bool> {
    let deadline = since + batch_timeout(harness) + (MAX_OUTAGE_FACTOR + 1) * harness.plan().outage;
    let is_awaited = |batch: &SentBatch| {
        batch.sent >= since && topics.iter().any(|topic| **topic == *batch.partition.topic)
    };
    loop {
        harness.pass_time(Load::Idle, MOMENT).await?;
        let traffic = harness.environment().traffic().await?;
        let has_sent = traffic.batches.iter().any(is_awaited);
        if has_sent || traffic.now > deadline {
            return Ok(has_sent);
        }
    }
}

/// Returns the fault of the output topic.
async fn fail_topics(harness: &Harness<'_>, failing: &FailingWrites<'_>) -> Outcome<FaultId> {
    let outage = fail_topic(harness, failing.output).await?;
    for topic in failing.dead_letters.iter().flatten() {
        fail_topic(harness, Some(topic)).await?;
    }
    Ok(outage)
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
