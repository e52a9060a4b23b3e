//! `pause-leader`: stops the leader's process with SIGSTOP, and resumes it later.
//!
//! Other nodes must take over within the limit. The resumed node must not send stale acks. Some
//! producers have a long timeout, so they still wait and would receive a stale ack.

use std::time::Duration;

use chronik_model::defaults;

use super::PARTITIONS;
use crate::error::ScenarioError;
use crate::history::{FaultKind, MinimumEvidence, TopicPartition};
use crate::runner::{Majority, Scenario, ScenarioRun};
use crate::workload::LoadProfile;

pub const SCENARIO: Scenario = Scenario {
    faults: &[FaultKind::Pause],
    producer_gap: defaults::PAUSE_OUTAGE,
    evidence: |_, _| MinimumEvidence::with_faults(1).with_leader_change(),
    ..Scenario::new(
        "pause-leader",
        "freezes a leader with SIGSTOP, and resumes it",
        "Another node takes over. The old leader sends no stale ack.",
        |run| Box::pin(execute(run)),
    )
};

/// Duration of the pause: longer than the timeouts of the failure detector and of most clients.
const ASLEEP: Duration = Duration::from_secs(10);

async fn execute(run: &mut ScenarioRun) -> Result<(), ScenarioError> {
    let orders = run.create_topic("orders", PARTITIONS, &[]).await?;
    run.start_load(&orders, LoadProfile::FullLoad).await?;
    run.start_load(&orders, LoadProfile::LongTimeout).await?;
    run.begin_initial_phase().await?;

    run.step("pausing the leader");
    let leader = run
        .wait_for_leader(TopicPartition(orders.number, 0))
        .await?;
    let since = run.now();
    run.enter_fault_phase(Majority::Kept);
    let pause = run.nemesis()?.pause(&[leader]).await?;
    run.await_new_leaders(&orders, &[leader]).await?;
    run.wait_for_acks("load while it is paused").await?;
    run.step("keeping it paused");
    run.wait_until_elapsed(since, ASLEEP).await?;

    run.end_fault(pause).await?;
    run.wait_poll_until_synced(&orders.name, orders.partitions)
        .await?;
    run.finish().await
}
