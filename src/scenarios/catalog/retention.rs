//! `retention`: old segments expire under load while a follower is killed and started again.
//!
//! Each replica must keep at least `retention.bytes`. If a replica keeps less, the missing records
//! count as lost.

use chronik_model::Capability;

use super::{PARTITIONS, SMALL_SEGMENTS};
use crate::error::ScenarioError;
use crate::history::{FaultKind, MinimumEvidence, TopicPartition};
use crate::runner::{Majority, Need, RunPlan, Scenario, ScenarioRun};
use crate::workload::LoadProfile;

pub const SCENARIO: Scenario = Scenario {
    faults: &[FaultKind::Kill],
    needs: &[Need::NewCluster, Need::Engine(Capability::Storage)],
    settings: &[SMALL_SEGMENTS, ("log.retention.check.interval.ms", "5000")],
    evidence: |plan, _| MinimumEvidence {
        keeps: Some(keeps(plan)),
        ..MinimumEvidence::with_faults(KILLS)
    },
    ..Scenario::new(
        "retention",
        "lets old segments expire while a follower restarts",
        "Each replica keeps at least `retention.bytes`.",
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
    let orders = run.create_topic("orders", PARTITIONS, &configs).await?;
    run.start_load(&orders, LoadProfile::ReducedLoad).await?;
    run.begin_initial_phase().await?;
    run.wait_for_retention(&orders).await?;

    run.enter_fault_phase(Majority::Kept);
    for _ in 0..KILLS {
        let leader = run
            .wait_for_leader(TopicPartition(orders.number, 0))
            .await?;
        let follower = run.pick_follower(TopicPartition(orders.number, 0), &[leader])?;
        run.step("killing a follower");
        let kill = run.nemesis()?.kill(&[follower]).await?;
        run.end_fault(kill).await?;
        run.wait_for_rejoin(follower).await?;
    }
    run.wait_for_acks("load after the last restart").await?;

    run.finish().await
}
