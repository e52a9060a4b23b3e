//! `search-after-failover`: kills and isolates leaders while their records are searched.
//!
//! First a leader is killed, then another one is isolated from the majority. Searches run on every
//! node all the time. Every record that a search returns must be in the log at the end, and a search
//! that calls itself complete must find the newest acked record. At the end, every node must find
//! every acked record exactly once.

use std::time::Duration;

use chronik_model::Capability;

use super::PARTITIONS;
use crate::error::ScenarioError;
use crate::history::{FaultKind, MinimumEvidence, TopicPartition};
use crate::runner::{Majority, Need, Scenario, ScenarioRun};
use crate::workload::{LoadProfile, LoadTopic};

pub const SCENARIO: Scenario = Scenario {
    faults: &[FaultKind::Cut, FaultKind::Kill],
    needs: &[Need::ReplicasOnAllNodes, Need::Engine(Capability::Search)],
    evidence: |_, _| MinimumEvidence::with_faults(2).with_leader_change(),
    ..Scenario::new(
        "search-after-failover",
        "kills and isolates leaders during searches",
        "The hits match the log.",
        |run| Box::pin(execute(run)),
    )
};

/// Longest time from the last ack until every node finds all records.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(15);

async fn execute(run: &mut ScenarioRun) -> Result<(), ScenarioError> {
    let logs = run.create_topic("logs", PARTITIONS, &[]).await?;
    run.start_searchers(&logs)?;
    run.start_load(&logs, LoadProfile::FullLoad).await?;
    run.begin_initial_phase().await?;

    run.step("killing the leader");
    let leader = run.wait_for_leader(TopicPartition(logs.number, 0)).await?;
    run.enter_fault_phase(Majority::Kept);
    let kill = run.nemesis()?.kill(&[leader]).await?;
    run.await_new_leaders(&logs, &[leader]).await?;
    run.wait_for_acks("load on the remaining nodes").await?;
    run.end_fault(kill).await?;
    run.wait_for_rejoin(leader).await?;
    cut_off(run, &logs).await?;

    run.finish().await?;
    run.search_all(&logs, DRAIN_TIMEOUT).await
}

/// Isolates a leader. Search must never return records that the leader appends without a majority.
async fn cut_off(run: &mut ScenarioRun, logs: &LoadTopic) -> Result<(), ScenarioError> {
    run.step("isolating a leader from the others");
    let leader = run.wait_for_leader(TopicPartition(logs.number, 0)).await?;
    let minority = run.minority_with(leader);
    let majority = run.nodes_except(&minority);
    let cut = run.nemesis()?.partition([&minority, &majority]).await?;
    run.await_new_leaders(logs, &minority).await?;
    run.wait_for_acks("load on the majority's side").await?;
    run.search_newest(logs, leader).await?;
    run.end_fault(cut).await?;
    run.wait_poll_until_synced(&logs.name, logs.partitions)
        .await?;
    Ok(())
}
