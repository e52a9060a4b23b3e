//! `power-loss`: kills all nodes under load, and drops or damages writes that were not synced.
//!
//! Each unsynced sector is kept, zeroed or filled with random bytes. Unsynced creations and renames
//! of files may be undone. An acked record was synced on a majority, so every acked record must be
//! there after the start.

use std::ops::Range;
use std::time::Duration;

use chronik_model::Capability;
use chronik_supervisor::{ControlError, DiskFault, Fault};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::load_orders;
use crate::error::ScenarioError;
use crate::history::{FaultKind, MinimumEvidence};
use crate::runner::{Majority, Need, Scenario, ScenarioRun};
use crate::workload::LoadProfile;

pub const SCENARIO: Scenario = Scenario {
    faults: &[
        FaultKind::Stop,
        FaultKind::DiskSlow,
        FaultKind::Kill,
        FaultKind::PowerLoss,
    ],
    needs: &[Need::NewCluster, Need::Engine(Capability::Storage)],
    // One stop at the beginning, then slow disks, a kill and a power loss for each cut.
    evidence: |_, nodes| MinimumEvidence::with_faults(1 + (nodes as u32 + 2) * CUTS),
    ..Scenario::new(
        "power-loss",
        "kills all nodes, and drops or damages their unsynced writes",
        "No acked record is lost.",
        |run| Box::pin(execute(run)),
    )
};

/// Number of simulated power losses, each at another moment of the load.
const CUTS: u32 = 3;
/// The time of a sync in ms. If it took none, a power loss would seldom fall between a write and its sync.
const SYNC_TAKES: Range<u64> = 5..40;

async fn execute(run: &mut ScenarioRun) -> Result<(), ScenarioError> {
    let nodes = run.nodes();
    run.step("restarting all nodes, to record what they sync");
    let stop = run.nemesis()?.stop(&nodes).await?;
    for node in &nodes {
        let recorded = run.nemesis()?.dir()?.enable_sync_tracking(*node);
        recorded.map_err(|error| ControlError::from_disk_error(*node, &error))?;
    }
    run.end_fault(stop).await?;

    let orders = load_orders(run, LoadProfile::ReducedLoad).await?;
    run.enter_fault_phase(Majority::Kept);
    let mut rng = StdRng::seed_from_u64(run.plan.seed);
    for _ in 0..CUTS {
        let mut slow_disks = Vec::new();
        for node in &nodes {
            let slow = DiskFault::Slow(Duration::from_millis(rng.random_range(SYNC_TAKES)));
            slow_disks.push(run.nemesis()?.inject(Fault::Disk(*node, slow)).await?);
        }
        run.step("cutting the power of all nodes");
        let kill = run.nemesis()?.kill(&nodes).await?;
        for slow in slow_disks {
            run.end_fault(slow).await?;
        }
        let cut = run.nemesis()?.cut_power(&nodes, rng.random()).await?;
        run.end_fault(kill).await?;
        run.end_fault(cut).await?;
        run.wait_poll_until_synced(&orders.name, orders.partitions)
            .await?;
        run.wait_for_acks("load after the cut").await?;
    }

    run.finish().await
}
