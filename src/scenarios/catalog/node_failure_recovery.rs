//! `node-failure-recovery`: kills a follower under load, and starts it again.
//!
//! Writes must continue without an outage beyond the limit. No record may be lost, and the node
//! must catch up until the logs are equal. The killed node leads no partition, so that no leader
//! changes.

use crate::model::defaults;
use crate::scenarios::error::ScenarioError;
use crate::scenarios::history::{FaultKind, MinimumEvidence, Phase, TopicPartition};
use crate::scenarios::runner::{Scenario, ScenarioRun};
use crate::scenarios::workload::LoadProfile;

pub const SCENARIO: Scenario = Scenario {
    is_extended: false,
    faults: &[FaultKind::Kill],
    producer_gap: defaults::FOLLOWER_OUTAGE,
    evidence: |_, _| MinimumEvidence::faults(1),
    ..Scenario::new(
        "node-failure-recovery",
        "SIGKILL a follower under load, restart it, catch up",
        |run| Box::pin(execute(run)),
    )
};

/// Less than the number of nodes, so that at least one node leads no partition.
const PARTITIONS: u32 = 2;

async fn execute(run: &mut ScenarioRun) -> Result<(), ScenarioError> {
    let orders = run.topic("orders", PARTITIONS, &[]).await?;
    let mut leaders = Vec::new();
    for partition in orders.all() {
        leaders.push(run.leader(partition).await?);
    }
    let follower = run.follower(TopicPartition(orders.number, 0), &leaders)?;
    run.load(&orders, LoadProfile::FullLoad).await?;
    run.before().await?;

    run.step("killing a follower");
    run.phase(Phase::During, true);
    let kill = run.nemesis()?.kill(&[follower]).await?;
    run.acks("load without the follower").await?;

    run.end(kill).await?;
    run.rejoined(follower).await?;
    run.finish().await
}
