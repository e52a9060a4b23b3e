//! `search-after-failover`: kills and isolates leaders while their records are indexed.
//!
//! First a leader is killed, then another one is isolated from the majority. Searches run on every
//! node all the time. Every record that a search returns must be in the log at the end, and every
//! node must then find every acked record exactly once.

use std::time::Duration;

use super::PARTITIONS;
use crate::model::Capability;
use crate::scenarios::error::ScenarioError;
use crate::scenarios::history::{FaultKind, MinimumEvidence, Phase, TopicPartition};
use crate::scenarios::runner::{Need, Scenario, ScenarioRun};
use crate::scenarios::workload::{LoadProfile, LoadTopic};

pub const SCENARIO: Scenario = Scenario {
    faults: &[FaultKind::Cut, FaultKind::Kill],
    needs: &[Need::ReplicasOnAllNodes, Need::Engine(Capability::Search)],
    evidence: |_, _| MinimumEvidence::faults(2).with_leader_change(),
    ..Scenario::new(
        "search-after-failover",
        "kill and isolate leaders; search matches the log",
        |run| Box::pin(execute(run)),
    )
};

/// Longest time from the last ack until every node finds all records.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(15);

async fn execute(run: &mut ScenarioRun) -> Result<(), ScenarioError> {
    let searchable = [("searchable.enabled", "true")];
    let logs = run.topic("logs", PARTITIONS, &searchable).await?;
    run.search_along(&logs)?;
    run.load(&logs, LoadProfile::FullLoad).await?;
    run.before().await?;

    run.step("killing the leader");
    let leader = run.leader(TopicPartition(logs.number, 0)).await?;
    run.phase(Phase::During, true);
    let kill = run.nemesis()?.kill(&[leader]).await?;
    run.replaced(&logs, &[leader]).await?;
    run.acks("load on the remaining nodes").await?;
    run.end(kill).await?;
    run.rejoined(leader).await?;
    cut_off(run, &logs).await?;

    run.finish().await?;
    run.search_all(&logs, DRAIN_TIMEOUT).await
}

/// Isolates a leader. Search must never return records that the leader appends without a majority.
async fn cut_off(run: &mut ScenarioRun, logs: &LoadTopic) -> Result<(), ScenarioError> {
    run.step("isolating a leader from the others");
    let leader = run.leader(TopicPartition(logs.number, 0)).await?;
    let minority = run.minority_with(leader);
    let majority = run.others(&minority);
    let cut = run.nemesis()?.partition([&minority, &majority]).await?;
    run.replaced(logs, &minority).await?;
    run.acks("load on the majority's side").await?;
    run.search_newest(logs, leader).await?;
    run.end(cut).await?;
    run.in_sync(&logs.name, logs.partitions).await?;
    Ok(())
}
