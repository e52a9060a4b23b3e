//! Runs one round: its fault, the check of the rules afterwards, and the check that the fault has met its aim.

use std::collections::BTreeSet;
use std::time::Duration;

use chronik_supervisor::{FaultApi, HealScope};

use super::ROUND_MARK;
use super::dependency::DependencyRelay;
use super::error::{Outcome, RoundEnd, end_with, status_so_far};
use super::harness::Harness;
use super::rounds::{Evidence, Round, RoundTraffic};
use crate::finding::FindingKind;
use crate::round::RoundStatus;

/// A round without its evidence runs again, up to this many times in all.
const MAX_TRIES: u32 = 3;
/// The steps that a service may take only for a dead letter.
const WRITING_STEPS: [FaultApi; 5] = [
    FaultApi::Produce,
    FaultApi::AddPartitionsToTxn,
    FaultApi::AddOffsetsToTxn,
    FaultApi::TxnOffsetCommit,
    FaultApi::EndTxn,
];

pub(super) async fn run_round(harness: &mut Harness<'_>, round: Round) -> Outcome {
    harness.mark(&format!("{ROUND_MARK} {round}"));
    let evidence = round.evidence();
    let mut worst = RoundStatus::Passed;
    for _ in 0..MAX_TRIES {
        let began = harness.environment().traffic().await?.now;
        match try_once(harness, round).await {
            // A stall of the library may have ended the round before its fault.
            Err(RoundEnd::Status(warning @ RoundStatus::Warned(_))) => worst = warning,
            other => other?,
        }
        if has_evidence(harness, evidence, began) {
            return end_with(worst);
        }
        harness.mark(evidence.describe_absence());
    }
    Err(if is_out_of_reach(harness, evidence) {
        RoundEnd::not_tested(evidence.describe_absence())
    } else {
        RoundEnd::missed(evidence.describe_absence())
    })
}

/// The service must catch up even after a round whose fault has missed it.
async fn try_once(harness: &mut Harness<'_>, round: Round) -> Outcome {
    let steps_before = harness.activity().steps.clone();
    let doubtful_before = harness.checker().recording.doubtful_faults();
    let outcome = round.run(harness).await;
    let mut status = status_so_far(harness.go_on_after_defects(outcome).await)?;
    if round.has_fault() {
        let outcome = heal_and_catch_up(harness).await;
        status = status.or_worse(status_so_far(harness.go_on_after_defects(outcome).await)?);
    }
    note_triggers(harness, round, &steps_before);
    if harness.instances().has_second() {
        let outcome = harness.redeploy().await;
        status = status.or_worse(status_so_far(harness.go_on_after_defects(outcome).await)?);
    }
    if !harness
        .checker()
        .recording
        .doubtful_faults()
        .is_subset(&doubtful_before)
    {
        let why = "the injected error may have hit only a request that an ACL denies";
        status = status.or_worse(RoundStatus::Missed(why.into()));
    }
    end_with(status)
}

async fn heal_and_catch_up(harness: &mut Harness<'_>) -> Outcome {
    harness.environment().heal(HealScope::All).await?;
    harness.relays().iter().for_each(DependencyRelay::heal);
    harness.catch_up().await
}

/// Notes the steps that the service has first taken under the fault of this round.
fn note_triggers(harness: &mut Harness<'_>, round: Round, steps_before: &BTreeSet<FaultApi>) {
    for step in WRITING_STEPS {
        if let Some(trigger) = round.trigger()
            && harness.has_step(step)
            && !steps_before.contains(&step)
        {
            harness.profile_mut().triggers.insert(step, trigger);
        }
    }
}

fn has_evidence(harness: &Harness<'_>, evidence: Evidence, began: Duration) -> bool {
    let recording = &harness.checker().recording;
    evidence.is_in(&RoundTraffic { recording, began })
}

/// Whether the design of the service explains why a round has not seen its evidence.
fn is_out_of_reach(harness: &Harness<'_>, evidence: Evidence) -> bool {
    let may_commit_first = harness.checker().has_seen_early_commit
        || harness
            .plan()
            .options
            .allowed
            .contains(&FindingKind::EarlyCommit);
    evidence == Evidence::OffsetReset
        || (evidence == Evidence::UnfinishedInputs && may_commit_first)
}
