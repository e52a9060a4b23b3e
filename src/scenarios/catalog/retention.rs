//! `retention`: old segments expire under load while a follower is killed and started again.
//!
//! Each replica must keep at least `retention.bytes`. If a replica keeps less, the missing records
//! count as lost.

use super::{PARTITIONS, SMALL_SEGMENTS};
use crate::model::Capability;
use crate::scenarios::error::ScenarioError;
use crate::scenarios::history::{FaultKind, MinimumEvidence, Phase, TopicPartition};
use crate::scenarios::runner::{Need, RunPlan, Scenario, ScenarioRun};
use crate::scenarios::workload::LoadProfile;

pub const SCENARIO: Scenario = Scenario {
    faults: &[FaultKind::Kill],
    needs: &[Need::NewCluster, Need::Engine(Capability::Storage)],
    settings: &[SMALL_SEGMENTS, ("log.retention.check.interval.ms", "5000")],
    evidence: |plan, _| MinimumEvidence {
        keeps: Some(keeps(plan)),
        ..MinimumEvidence::faults(KILLS)
    },
    ..Scenario::new(
        "retention",
        "old segments expire while a follower restarts; no others do",
        |run| Box::pin(execute(run)),
    )
};

/// `retention.bytes` of the topic: four segments. This keeps each record for some seconds, so that
/// readers at the log end get it before it expires.
const KEPT_BYTES: u64 = 4 << 20;
/// Minimum size of a value in bytes. With smaller values the load would take minutes to fill the
/// segments.
const LEAST_SIZE: usize = 4096;
/// Estimated bytes of a record beside its value, batch header included.
const OVERHEAD: u64 = 128;
/// How often a follower is killed and started again. The second kill usually hits the same node,
/// which then starts with the files from its first recovery.
const KILLS: u32 = 2;

/// The number of records that each replica must keep at least.
fn keeps(plan: &RunPlan) -> u64 {
    KEPT_BYTES / (plan.size.max(LEAST_SIZE) as u64 + OVERHEAD)
}

async fn execute(run: &mut ScenarioRun) -> Result<(), ScenarioError> {
    run.enlarge_records(LEAST_SIZE);
    let limit = KEPT_BYTES.to_string();
    let configs = [("retention.bytes", limit.as_str())];
    let orders = run.topic("orders", PARTITIONS, &configs).await?;
    run.load(&orders, LoadProfile::ReducedLoad).await?;
    run.before().await?;
    run.records_expire(&orders).await?;

    run.phase(Phase::During, true);
    for _ in 0..KILLS {
        let leader = run.leader(TopicPartition(orders.number, 0)).await?;
        let follower = run.follower(TopicPartition(orders.number, 0), &[leader])?;
        run.step("killing a follower");
        let kill = run.nemesis()?.kill(&[follower]).await?;
        run.end(kill).await?;
        run.rejoined(follower).await?;
    }
    run.acks("load after the last restart").await?;

    run.finish().await
}
