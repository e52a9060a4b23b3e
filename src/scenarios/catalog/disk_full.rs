//! `disk-full`: limits the size of one node's data directory, then removes the limit.
//!
//! The full node stores no more records but keeps running, and the others lead and serve. When it
//! has space again, it must catch up without a restart.

use chronik_model::Capability;
use chronik_supervisor::{DiskFault, Fault};

use super::load_orders;
use crate::error::ScenarioError;
use crate::history::{FaultKind, MinimumEvidence, TopicPartition};
use crate::runner::{Majority, Need, Scenario, ScenarioRun};
use crate::workload::LoadProfile;

pub const SCENARIO: Scenario = Scenario {
    faults: &[FaultKind::DiskFull],
    needs: &[Need::NewCluster, Need::Engine(Capability::Storage)],
    evidence: |_, _| MinimumEvidence::with_faults(1).with_leader_change(),
    ..Scenario::new(
        "disk-full",
        "fills a leader's disk, and frees it again",
        "The others serve, and the node catches up without a restart.",
        |run| Box::pin(execute(run)),
    )
};

async fn execute(run: &mut ScenarioRun) -> Result<(), ScenarioError> {
    let orders = load_orders(run, LoadProfile::FullLoad).await?;

    run.step("filling the leader's disk");
    let full = run
        .wait_for_leader(TopicPartition(orders.number, 0))
        .await?;
    run.enter_fault_phase(Majority::Kept);
    let quota = run
        .nemesis()?
        .inject(Fault::Disk(full, DiskFault::Full))
        .await?;
    run.await_new_leaders(&orders, &[full]).await?;
    run.wait_until_lagging(full, &orders).await?;

    run.wait_for_acks("load on the others").await?;

    run.end_fault(quota).await?;
    run.await_full_replication().await?;
    run.finish().await
}
