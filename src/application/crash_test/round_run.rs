//! Runs one round: its fault, the check of the rules afterwards, and the check that the fault has met its aim.

use std::collections::BTreeSet;

use chronik_supervisor::{FaultApi, HealScope};

use super::ROUND_MARK;
use super::error::{Outcome, RoundEnd, end_with};
use super::harness::{Harness, Load};
use super::profile::Trigger;
use super::rounds::{Evidence, Round, RoundTraffic, WRITING_STEPS};
use super::wait_limits::{MAX_TRIES, SHORT_COMMIT_INTERVAL};
use crate::finding::FindingKind;
use crate::round::RoundStatus;

const INTERRUPTED: &str = "a known defect of the library has stalled the service in each try, before the round had injected all its faults";
const NO_MORE_COMMITS: &str = "the service writes its outputs, but has committed no offset since the fault, so a restart would repeat them all; check that it still commits after an error, or raise --timeout";

/// The result of one try of a round.
enum TryResult {
    Final(RoundStatus),
    /// Another try may do better. The round gets this status if none does.
    Incomplete(RoundStatus),
}

/// The known defects of libraries that the round meets are in the notes of the harness, and not in the result.
pub(super) async fn run_round(harness: &mut Harness<'_>, round: Round) -> Outcome {
    harness.mark(&format!("{ROUND_MARK} {round}"));
    harness.profile_mut().has_begun_fault_round |= round.has_fault();
    let mut outcome = try_until_complete(harness, round).await;
    if outcome.is_ok()
        && let Some(pause) = harness.pause_before_exit()
    {
        harness.limit_outages(pause);
        harness.mark("another try with outages that end before the service exits");
        outcome = try_until_complete(harness, round).await;
    }
    harness.accept_known_failure(round, outcome).await
}

async fn try_until_complete(harness: &mut Harness<'_>, round: Round) -> Outcome {
    for _ in 1..MAX_TRIES {
        match try_once(harness, round).await? {
            TryResult::Final(status) => return end_with(status),
            TryResult::Incomplete(status) => {
                harness.mark(&format!("another try, because {}", status.reason()));
            }
        }
    }
    let (TryResult::Final(status) | TryResult::Incomplete(status)) =
        try_once(harness, round).await?;
    end_with(status)
}

async fn try_once(harness: &mut Harness<'_>, round: Round) -> Outcome<TryResult> {
    let began = harness.environment().traffic().await?.now;
    let failures_before = harness.dependency_failures();
    let steps_before = harness.activity().steps.clone();
    let doubtful_before = harness.checker().recording.doubtful_faults();

    let outcome = round.run(harness).await;
    let interruption = match &outcome {
        Err(RoundEnd::Defect(defect)) => Some(defect.status()),
        _ => None,
    };
    let mut status = harness.recover_from_defects(outcome).await?;
    status = status.or_worse(heal_and_catch_up(harness, round).await?);
    if let Some(trigger) = round.trigger() {
        note_triggered_steps(harness, trigger, &steps_before);
        harness.note_new_output_topics(began, Some(trigger));
    }

    let recording = &harness.checker().recording;
    if !recording.doubtful_faults().is_subset(&doubtful_before) {
        let why = "the injected error may have hit only a request that an ACL denies";
        status = status.or_worse(RoundStatus::Missed(why.into()));
    }
    let has_evidence = round.evidence().is_in(&RoundTraffic {
        recording,
        began,
        dependency_failures: harness.dependency_failures() - failures_before,
    });
    Ok(match (status, interruption) {
        (_, Some(error @ RoundStatus::LibraryDefect(_))) => TryResult::Final(error),
        // A sweep has already repeated each error that missed.
        (missed @ RoundStatus::Missed(_), _) if round.is_sweep() => TryResult::Final(missed),
        (missed @ RoundStatus::Missed(_), _) => TryResult::Incomplete(missed),
        (status, _) if !has_evidence || matches!(status, RoundStatus::NotApplicable(_)) => {
            judge_without_evidence(harness, round, status)
        }
        (_, Some(_)) => TryResult::Incomplete(RoundStatus::NotTested(INTERRUPTED.into())),
        (status, None) => TryResult::Final(status),
    })
}

/// Decides a try that has tested nothing, although the rules hold.
fn judge_without_evidence(harness: &Harness<'_>, round: Round, status: RoundStatus) -> TryResult {
    let choice = &harness.plan().rounds;
    let absence = round.evidence().describe_absence().to_owned();
    match status {
        RoundStatus::NotApplicable(_) | RoundStatus::NotTested(_) | RoundStatus::Untestable(_) => {
            TryResult::Final(choice.judge(round, status))
        }
        _ if is_ruled_out_by_design(harness, round.evidence()) => {
            TryResult::Incomplete(choice.judge(round, RoundStatus::Untestable(absence)))
        }
        _ => TryResult::Incomplete(RoundStatus::Missed(absence)),
    }
}

/// Ends the faults, and returns to a single instance. The service must catch up even if the fault has missed it.
async fn heal_and_catch_up(harness: &mut Harness<'_>, round: Round) -> Outcome<RoundStatus> {
    let mut status = RoundStatus::Passed;
    if round.has_fault() {
        harness.environment().heal(HealScope::All).await?;
        harness.heal_dependencies();
        let outcome = catch_up_and_commit(harness, round).await;
        status = harness.recover_from_defects(outcome).await?;
    }
    if harness.instances().has_second() {
        let outcome = harness.redeploy().await;
        status = status.or_worse(harness.recover_from_defects(outcome).await?);
    }
    Ok(status)
}

/// Outputs do not show that a service still commits, and the restart in a later round would hide that it has stopped. If
/// the commit interval is long, the test waits for a commit only in the rounds whose fault hits one.
async fn catch_up_and_commit(harness: &mut Harness<'_>, round: Round) -> Outcome {
    let commits = harness.environment().activity().await?.commits;
    harness.catch_up().await?;
    let interval = harness.profile().commit_interval;
    if interval.is_zero() || (interval > SHORT_COMMIT_INTERVAL && !round.hits_commits()) {
        return Ok(());
    }
    let has_committed = |harness: &Harness<'_>| harness.activity().commits > commits;
    let within = harness.profile().time_to_commit();
    if has_committed(harness) || harness.wait(Load::Idle, within, has_committed).await? {
        return Ok(());
    }
    let has_resumed = harness
        .wait_for("a commit", Load::Steady, has_committed)
        .await?;
    harness.catch_up().await?;
    if has_resumed {
        return Ok(());
    }
    Err(RoundEnd::undecided(NO_MORE_COMMITS))
}

/// Notes the steps that the service has first taken under the fault `trigger`.
fn note_triggered_steps(
    harness: &mut Harness<'_>,
    trigger: Trigger,
    steps_before: &BTreeSet<FaultApi>,
) {
    for step in WRITING_STEPS {
        if harness.has_step(step) && !steps_before.contains(&step) {
            harness.profile_mut().triggers.insert(step, trigger);
        }
    }
}

/// Whether the design of the service explains why a round has not seen its evidence.
fn is_ruled_out_by_design(harness: &Harness<'_>, evidence: Evidence) -> bool {
    let may_commit_first = harness.checker().has_seen_early_commit
        || harness
            .plan()
            .options
            .allowed
            .contains(&FindingKind::EarlyCommit);
    evidence == Evidence::OffsetReset
        || (evidence == Evidence::UnfinishedInputs && may_commit_first)
}
