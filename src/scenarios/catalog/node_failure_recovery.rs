//! `node-failure-recovery`: kills a follower under load, and starts it again.
//!
//! Writes must continue without an outage beyond the limit. No record may be lost, and the node
//! must catch up until the logs are equal. The killed node leads no partition, so that no leader
//! changes.

use chronik_model::defaults;

use crate::error::ScenarioError;
use crate::history::{FaultKind, MinimumEvidence, TopicPartition};
use crate::runner::{Majority, Scenario, ScenarioRun};
use crate::workload::LoadProfile;

pub const SCENARIO: Scenario = Scenario {
    is_extended: false,
    faults: &[FaultKind::Kill],
    producer_gap: defaults::FOLLOWER_OUTAGE,
    evidence: |_, _| MinimumEvidence::with_faults(1),
    ..Scenario::new(
        "node-failure-recovery",
        "kills a follower under load, and starts it again",
        "Writes continue, and the follower catches up.",
        |run| Box::pin(execute(run)),
    )
};

/// Less than the number of nodes, so that at least one node leads no partition.
const PARTITIONS: u32 = 2;

async fn execute(run: &mut ScenarioRun) -> Result<(), ScenarioError> {
    let orders = run.create_topic("orders", PARTITIONS, &[]).await?;
    let mut leaders = Vec::new();
    for partition in orders.all_partitions() {
        leaders.push(run.wait_for_leader(partition).await?);
    }
    let follower = run.pick_follower(TopicPartition(orders.number, 0), &leaders)?;
    run.start_load(&orders, LoadProfile::FullLoad).await?;
    run.begin_initial_phase().await?;

    run.step("killing a follower");
    run.enter_fault_phase(Majority::Kept);
    let kill = run.nemesis()?.kill(&[follower]).await?;
    run.wait_for_acks("load without the follower").await?;

    run.end_fault(kill).await?;
    run.wait_for_rejoin(follower).await?;
    run.finish().await
}
