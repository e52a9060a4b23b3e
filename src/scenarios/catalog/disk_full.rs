//! `disk-full`: limits the size of one node's data directory, then removes the limit.
//!
//! The full node stores no more records but keeps running, and the others lead and serve. When it
//! has space again, it must catch up without a restart.

use super::load_orders;
use crate::model::Capability;
use crate::scenarios::error::ScenarioError;
use crate::scenarios::history::{FaultKind, MinimumEvidence, Phase, TopicPartition};
use crate::scenarios::runner::{Need, Scenario, ScenarioRun};
use crate::scenarios::workload::LoadProfile;
use crate::supervisor::{DiskFault, Fault};

pub const SCENARIO: Scenario = Scenario {
    faults: &[FaultKind::DiskFull],
    needs: &[Need::NewCluster, Need::Engine(Capability::Storage)],
    evidence: |_, _| MinimumEvidence::faults(1).with_leader_change(),
    ..Scenario::new(
        "disk-full",
        "fill the leader's disk; the others serve, it catches up",
        |run| Box::pin(execute(run)),
    )
};

async fn execute(run: &mut ScenarioRun) -> Result<(), ScenarioError> {
    let orders = load_orders(run, LoadProfile::FullLoad).await?;

    run.step("filling the leader's disk");
    let full = run.leader(TopicPartition(orders.number, 0)).await?;
    run.phase(Phase::During, true);
    let quota = run
        .nemesis()?
        .inject(Fault::Disk(full, DiskFault::Full))
        .await?;
    run.replaced(&orders, &[full]).await?;
    run.falls_behind(full, &orders).await?;

    run.acks("load on the others").await?;

    run.end(quota).await?;
    run.all_complete().await?;
    run.finish().await
}
