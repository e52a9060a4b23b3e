//! `rolling-restart`: stops each node in turn with SIGTERM and starts it again, under load.
//!
//! No producer may give up on a record, and each outage must stay within the limit.

use chronik_model::defaults;

use super::load_orders;
use crate::error::ScenarioError;
use crate::history::{FaultKind, MinimumEvidence};
use crate::runner::{Majority, Scenario, ScenarioRun};
use crate::workload::LoadProfile;

pub const SCENARIO: Scenario = Scenario {
    faults: &[FaultKind::Stop],
    producer_gap: defaults::HANDOVER_OUTAGE,
    evidence: |_, nodes| MinimumEvidence::with_faults(nodes as u32).with_leader_change(),
    ..Scenario::new(
        "rolling-restart",
        "restarts each node in turn, under load",
        "Each outage is short.",
        |run| Box::pin(execute(run)),
    )
};

async fn execute(run: &mut ScenarioRun) -> Result<(), ScenarioError> {
    let orders = load_orders(run, LoadProfile::FullLoad).await?;

    run.enter_fault_phase(Majority::Kept);
    for node in run.nodes() {
        run.step(&format!("restarting {node}"));
        let stop = run.nemesis()?.stop(&[node]).await?;
        run.await_new_leaders(&orders, &[node]).await?;
        run.end_fault(stop).await?;
        run.wait_for_rejoin(node).await?;
        run.wait_poll_until_synced(&orders.name, orders.partitions)
            .await?;
    }
    run.wait_for_acks("load after the last restart").await?;

    run.finish().await
}
