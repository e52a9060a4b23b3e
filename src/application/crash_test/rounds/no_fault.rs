//! `no-fault`: checks the rules without a fault, and measures the pace of the service.

use std::collections::BTreeMap;
use std::time::Duration;

use chronik_supervisor::FaultApi;
use tokio::time::Instant;

use crate::CheckError;
use crate::checks::matching::Matching;
use crate::crash_test::dependency::DependencyRelay;
use crate::crash_test::error::{CrashTestError, Outcome, RoundEnd};
use crate::crash_test::feed::Input;
use crate::crash_test::harness::{Harness, Load};
use crate::crash_test::wait_limits::{AUTO_COMMIT, MAX_EXITS, MOMENT};
use crate::finding::FindingKind;
use crate::late_output::regular_outputs;
use crate::report::ApplicationReport;

/// A service may spend this long on connections and timers, however fast it is.
const WARM_UP: Duration = Duration::from_secs(2);

pub(super) async fn run(harness: &mut Harness<'_>) -> Outcome {
    let began = Instant::now();
    let fed_before = harness.feed_state().numbers_per_input;
    let has_committed_before = harness.has_committed();
    // Errors are normal at a start, for example when a migration looks for its table.
    harness
        .relays()
        .iter()
        .for_each(DependencyRelay::forget_refusal);
    let relays = harness.relays().iter();
    let messages_before: Vec<_> = relays.map(DependencyRelay::message_count).collect();
    let caught_up = feed_first_records(harness).await;
    match &caught_up {
        Err(RoundEnd::Status(_)) => require_outputs(harness)?,
        Err(RoundEnd::Error(error))
            if matches!(**error, CrashTestError::Check(CheckError::TimedOut(_))) =>
        {
            require_stores(harness).await?;
        }
        _ => {}
    }
    caught_up?;
    require_regular_outputs(harness)?;
    harness.end_setup();

    let records = (harness.feed_state().numbers_per_input - fed_before) as u32;
    harness.profile_mut().time_per_record = began.elapsed().saturating_sub(WARM_UP) / records;
    measure_commit_interval(harness).await?;
    if has_committed_before {
        // The first commit came before this round, so the measurement above has missed a part of the interval.
        let interval = measure_time_between_commits(harness).await?;
        let profile = harness.profile_mut();
        profile.commit_interval = profile.commit_interval.max(interval);
    }
    if !harness.has_committed() {
        // A service that rebalances for ever has fallen behind meanwhile.
        harness.feed(Input::Burst)?;
    }
    // Check again: a check reads the traffic before the topics, so the first check can pass before a produce request is
    // recorded. Later rounds aim their faults at those requests, and need a service that has caught up.
    harness.wait_for_rules().await?;
    harness.note_new_output_topics(Duration::ZERO, None);
    harness.profile_mut().uses_dependencies_regularly =
        harness.dependency_messages() > messages_before.iter().sum();
    harness.drop_unused_servers(&messages_before);
    Ok(())
}

/// A service may ask for a topic only with its first write, and lose that write. The topic would exist in production, so
/// the service gets a second chance.
async fn feed_first_records(harness: &mut Harness<'_>) -> Outcome {
    let known_topics = harness.plan().topics.len();
    harness.feed(Input::Records(harness.feed_state().sample_count()))?;
    match harness.catch_up().await {
        Err(RoundEnd::Status(_)) if harness.plan().topics.len() > known_topics => {
            harness.start_over().await
        }
        other => other,
    }
}

async fn measure_commit_interval(harness: &mut Harness<'_>) -> Outcome {
    let within = if harness.has_step(FaultApi::JoinGroup) {
        harness.plan().timeout
    } else if harness.has_step(FaultApi::Fetch) {
        // A consumer without a group may keep its offsets elsewhere.
        AUTO_COMMIT + MOMENT
    } else {
        return Ok(());
    };
    let waiting = Instant::now();
    harness.show_waiting_for("a commit");
    if !harness
        .wait_with_pause(Load::Steady, within, Harness::has_committed)
        .await?
    {
        return Ok(());
    }
    // A client starts its timers at about the time when it connects.
    harness.profile_mut().commit_interval = harness.first_connected().elapsed();
    if waiting.elapsed() < MOMENT {
        // Some services commit their first records at once, and later ones rarely.
        harness.pass_time(Load::Idle, MOMENT).await?;
        wait_for_next_commit(harness).await?;
        harness.profile_mut().commit_interval = waiting.elapsed();
    }
    Ok(())
}

/// Returns whether a new commit has come in time.
async fn wait_for_next_commit(harness: &mut Harness<'_>) -> Outcome<bool> {
    let commits = harness.activity().commits;
    harness
        .wait_for("a commit", Load::Steady, |harness| {
            harness.activity().commits > commits
        })
        .await
}

/// Measures the time between two commits of one partition, because several consumers may commit in turn. Returns zero if
/// the commits stop.
async fn measure_time_between_commits(harness: &mut Harness<'_>) -> Outcome<Duration> {
    let earlier_commits = harness.environment().traffic().await?.commits.len();
    let deadline = Instant::now() + 2 * harness.wait_limits().for_step();
    while Instant::now() < deadline && wait_for_next_commit(harness).await? {
        let traffic = harness.environment().traffic().await?;
        let mut last_commits = BTreeMap::new();
        for commit in traffic.commits.iter().skip(earlier_commits) {
            if let Some(last) = last_commits.insert((&commit.group, &commit.partition), commit.at) {
                return Ok(commit.at.saturating_sub(last));
            }
        }
    }
    Ok(Duration::ZERO)
}

/// Fails if the service has processed nothing, or at most one copy of each sample. That is a problem of the setup: the copies
/// repeat most fields of their sample, and a correct service may have a unique column for one of them.
fn require_outputs(harness: &Harness<'_>) -> Result<(), CrashTestError> {
    let report = ApplicationReport::new(harness.checker().recording.clone());
    let rejects_records =
        report.has(FindingKind::MissingOutput) || harness.instances().exits >= MAX_EXITS;
    let max_outputs_of_broken_setup = if rejects_records {
        harness.feed_state().sample_count()
    } else {
        0
    };
    let mut rules = harness.plan().options.rules.iter().zip(&report.rules);
    match rules.find(|(_, summary)| summary.done <= max_outputs_of_broken_setup) {
        Some((rule, summary)) => Err(CrashTestError::NotProcessed {
            rule: Box::new(rule.clone()),
            inputs: summary.keys,
            outputs: summary.done,
        }),
        None => Ok(()),
    }
}

/// Fails if the store of a rule cannot be read.
async fn require_stores(harness: &Harness<'_>) -> Result<(), CrashTestError> {
    for rule in &harness.plan().options.rules {
        for store in rule.sides().filter(|side| side.is_store()) {
            if let Err(CrashTestError::Check(source)) = harness.environment().list(store).await {
                let rule = Box::new(rule.clone());
                return Err(CrashTestError::NoStore { rule, source });
            }
        }
    }
    Ok(())
}

/// Fails if a rule holds only because the service has rejected each record. No fault would meet its real work then.
fn require_regular_outputs(harness: &Harness<'_>) -> Result<(), CrashTestError> {
    let recording = &harness.checker().recording;
    for rule in &recording.options.rules {
        let matching = Matching::new(rule, recording);
        let unused: Vec<_> = matching.unused_outputs().collect();
        if regular_outputs(rule)
            .iter()
            .all(|side| unused.contains(side))
            && let Some(used) = rule.outputs.iter().find(|side| !unused.contains(side))
        {
            return Err(CrashTestError::OnlyDeadLetters(used.clone()));
        }
    }
    Ok(())
}
