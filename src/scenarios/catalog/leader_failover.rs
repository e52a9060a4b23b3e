//! `leader-failover`: kills the partition leader under load.
//!
//! Another node must take over within the limit, and writes must continue. No acked record may be
//! lost, and an idempotent producer must not create duplicates. The killed node must catch up after
//! its restart.

use chronik_model::defaults;

use super::load_orders;
use crate::error::ScenarioError;
use crate::history::{FaultKind, MinimumEvidence, TopicPartition};
use crate::runner::{Majority, Scenario, ScenarioRun};
use crate::workload::LoadProfile;

pub const SCENARIO: Scenario = Scenario {
    is_extended: false,
    faults: &[FaultKind::Kill],
    producer_gap: defaults::FAILOVER_OUTAGE,
    evidence: |_, _| MinimumEvidence::with_faults(1).with_leader_change(),
    ..Scenario::new(
        "leader-failover",
        "kills a leader under load, and starts it again",
        "Another node takes over the partition in time.",
        |run| Box::pin(execute(run)),
    )
};

async fn execute(run: &mut ScenarioRun) -> Result<(), ScenarioError> {
    let orders = load_orders(run, LoadProfile::FullLoad).await?;

    run.step("killing the leader");
    let leader = run
        .wait_for_leader(TopicPartition(orders.number, 0))
        .await?;
    run.enter_fault_phase(Majority::Kept);
    let kill = run.nemesis()?.kill(&[leader]).await?;
    run.await_new_leaders(&orders, &[leader]).await?;
    run.wait_for_acks("load on the remaining nodes").await?;

    run.end_fault(kill).await?;
    run.wait_for_rejoin(leader).await?;
    run.finish().await
}
