//! `quorum-loss`: kills the majority, then starts it again.
//!
//! Without a majority, writes must get retriable errors. No acked record may be lost.

use std::time::Duration;

use chronik_client::{ErrorCode, admin};
use chronik_model::NodeId;
use chronik_supervisor::wait::{poll_until_sync, unmet};

use super::load_orders;
use crate::error::ScenarioError;
use crate::history::{FaultKind, History, Micros, MinimumEvidence, ProduceOutcome, TopicPartition};
use crate::runner::{IN_FLIGHT, Majority, Need, Scenario, ScenarioRun};
use crate::workload::LoadProfile;

pub const SCENARIO: Scenario = Scenario {
    faults: &[FaultKind::Kill],
    needs: &[Need::AcksAll],
    evidence: |_, _| MinimumEvidence::with_faults(1).with_expectations(1),
    ..Scenario::new(
        "quorum-loss",
        "kills a majority of the nodes, and restarts them",
        "Writes get retriable errors meanwhile.",
        |run| Box::pin(execute(run)),
    )
};

/// Number of rejected writes that the scenario waits for, as evidence.
const REFUSALS: usize = 50;
/// For each partition, the scenario waits for this number of responses. Only responses of the
/// remaining nodes count, whether they lead the partition or not.
const ANSWERS: usize = 10;

async fn execute(run: &mut ScenarioRun) -> Result<(), ScenarioError> {
    let orders = load_orders(run, LoadProfile::FullLoad).await?;

    run.step("killing the majority");
    // Keep a node running that leads a partition. Followers reject writes even if there is a
    // majority, so only the errors of a leader show that the majority is missing.
    let mut leaders = Vec::new();
    for partition in orders.all_partitions() {
        leaders.push(run.wait_for_leader(partition).await?);
    }
    let survivors = run.pick_minority(&leaders);
    let majority = run.nodes_except(&survivors);
    run.enter_fault_phase(Majority::Lost);
    let kill = run.nemesis()?.kill(&majority).await?;
    let killed_at = run.now();
    run.step("writing without a quorum");
    let rejected = poll_until_sync(
        "writes without a quorum are rejected",
        run.progress_timeout(),
        || {
            let recorder = &run.context.recorder;
            let refused = recorder.with_history(|history| refusals(history, &survivors, killed_at));
            let answered = orders
                .all_partitions()
                .map(|partition| {
                    recorder
                        .with_history(|history| answers(history, partition, &survivors, killed_at))
                })
                .min()
                .unwrap_or(0);
            if refused >= REFUSALS && answered >= ANSWERS {
                return Ok(());
            }
            Err(unmet!(
                "{refused} of {REFUSALS} writes were rejected; the slowest partition returned \
                 {answered} of {ANSWERS} responses"
            ))
        },
    )
    .await;
    for node in &majority {
        if admin::metadata(
            &run.context.brokers[node],
            Some(&[]),
            Duration::from_secs(1),
        )
        .await
        .is_ok()
        {
            let why =
                format!("quorum-loss needs nodes that stay down, but {node} was started again");
            return Err(ScenarioError::Unsupported(why));
        }
    }
    rejected?;
    run.expect_no_acks("no write is acked without a quorum", killed_at);

    run.end_fault(kill).await?;
    for node in &majority {
        run.wait_for_rejoin(*node).await?;
    }
    run.wait_poll_until_synced(&orders.name, orders.partitions)
        .await?;
    run.finish().await
}

/// Counts the retriable errors that the remaining nodes returned.
fn refusals(history: &History, survivors: &[NodeId], since: Micros) -> usize {
    let refused = history
        .attempts
        .iter()
        .rev()
        .take_while(|attempt| attempt.answered >= since)
        .filter(|attempt| {
            let retriable = attempt
                .code()
                .is_some_and(|code| ErrorCode(code).is_retriable());
            retriable && survivors.contains(&attempt.broker)
        });
    refused.count()
}

/// Counts the responses of the remaining nodes for one partition. Skips writes that were sent
/// before the kill or up to [`IN_FLIGHT`] after it, because these writes may still be acked.
fn answers(
    history: &History,
    partition: TopicPartition,
    survivors: &[NodeId],
    killed_at: Micros,
) -> usize {
    let answered = history
        .attempts
        .iter()
        .rev()
        .take_while(|attempt| attempt.answered >= killed_at)
        .filter(|attempt| {
            let unheard = matches!(attempt.outcome, ProduceOutcome::Unknown { code: None, .. });
            attempt.partition == partition
                && survivors.contains(&attempt.broker)
                && attempt.sent > killed_at
                && attempt.sent.since(killed_at) > IN_FLIGHT
                && !unheard
        });
    answered.count()
}
