//! `no-fault`: checks the rules without a fault, and measures the pace of the service.

use std::time::Duration;

use chronik_supervisor::FaultApi;
use tokio::time::Instant;

use crate::crash_test::error::{CrashTestError, Outcome, RoundEnd};
use crate::crash_test::feed::Input;
use crate::crash_test::harness::{Harness, Load};
use crate::crash_test::wait_limits::{AUTO_COMMIT, MAX_EXITS, MOMENT};
use crate::finding::FindingKind;
use crate::report::ApplicationReport;

/// A service may spend this long on connections and timers, however fast it is.
const WARM_UP: Duration = Duration::from_secs(2);

pub(super) async fn run(harness: &mut Harness<'_>) -> Outcome {
    let began = Instant::now();
    let fed_before = harness.feed_state().last;
    let messages_before = harness.dependency_messages();
    harness.feed(Input::Records(harness.feed_state().sample_count()))?;
    let caught_up = harness.catch_up().await;
    if let Err(RoundEnd::Status(_)) = caught_up {
        check_samples(harness)?;
    }
    caught_up?;

    let records = (harness.feed_state().last - fed_before) as u32;
    harness.profile_mut().time_per_record = began.elapsed().saturating_sub(WARM_UP) / records;
    measure_commit_interval(harness).await?;
    if !harness.has_committed() {
        // A service that rebalances for ever has fallen behind meanwhile.
        harness.feed(Input::Burst)?;
    }
    // Check again: a check reads the traffic before the topics, so the first check can pass before a produce request is
    // recorded. Later rounds aim their faults at those requests, and need a service that has caught up.
    harness.wait_for_rules().await?;
    harness.note_new_output_topics(Duration::ZERO, None);
    harness.profile_mut().uses_dependencies_regularly =
        harness.dependency_messages() > messages_before;
    Ok(())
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
        .wait(Load::Steady, within, Harness::has_committed)
        .await?
    {
        return Ok(());
    }
    // A client starts its timers at about the time when it connects.
    harness.profile_mut().commit_interval = harness.first_connected().elapsed();
    if waiting.elapsed() < MOMENT {
        // Some services commit their first records at once, and later ones rarely.
        harness.pass_time(Load::Idle, MOMENT).await?;
        let commits = harness.activity().commits;
        harness
            .wait_for("a commit", Load::Steady, |harness| {
                harness.activity().commits > commits
            })
            .await?;
        harness.profile_mut().commit_interval = waiting.elapsed();
    }
    Ok(())
}

/// Fails if the feed may have caused the failure of this round. It numbers some fields of a sample and repeats the
/// others, and a correct service may have a foreign key or a unique column for either.
fn check_samples(harness: &Harness<'_>) -> Result<(), CrashTestError> {
    let report = ApplicationReport::new(harness.checker().recording.clone());
    let has_samples = harness
        .plan()
        .feed
        .topics
        .values()
        .any(|samples| !samples.is_empty());
    let rejects_records =
        report.has(FindingKind::MissingOutput) || harness.instances().exits >= MAX_EXITS;
    if !has_samples || !rejects_records {
        return Ok(());
    }
    let has_done = |count| report.rules.iter().any(|rule| rule.done == count);
    if has_done(1) || has_done(harness.feed_state().sample_count()) {
        return Err(CrashTestError::RepeatedSamples);
    }
    match harness.feed_state().event_id_path() {
        Some(path) => Err(CrashTestError::ChangedSamples(path)),
        None => Ok(()),
    }
}
