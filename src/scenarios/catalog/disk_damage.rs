//! `disk-damage`: flips a bit and zeroes a page in each class of file, one node at a time.
//!
//! The node must find the damage and fetch the missing data from its peers. The next node is
//! damaged only when all replicas are complete again, so that every record is on a majority of
//! intact disks.

use chronik_model::{Capability, NodeId};
use chronik_supervisor::{DiskFault, Fault, FileClass};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::{SMALL_SEGMENTS, load_orders};
use crate::error::ScenarioError;
use crate::history::{FaultKind, MinimumEvidence};
use crate::runner::{Majority, Need, Scenario, ScenarioRun};
use crate::workload::LoadProfile;

pub const SCENARIO: Scenario = Scenario {
    faults: &[FaultKind::Kill, FaultKind::Stop, FaultKind::DiskDamage],
    needs: &[Need::NewCluster, Need::Engine(Capability::Storage)],
    settings: &[SMALL_SEGMENTS],
    // Each damaged node is also stopped or killed.
    evidence: |_, _| MinimumEvidence::with_faults(2 * FileClass::ALL.len() as u32),
    ..Scenario::new(
        "disk-damage",
        "damages each kind of file, on one node at a time",
        "The node finds the damage, and gets the data from its peers.",
        |run| Box::pin(execute(run)),
    )
};

/// Bytes of a value. It is large, so that the load seals a segment every few seconds.
const SIZE: usize = 2048;

async fn execute(run: &mut ScenarioRun) -> Result<(), ScenarioError> {
    run.enlarge_records(SIZE);
    let orders = load_orders(run, LoadProfile::ReducedLoad).await?;
    run.enter_fault_phase(Majority::Kept);

    let mut rng = StdRng::seed_from_u64(run.plan.seed);
    let nodes = run.nodes();
    let first = rng.random_range(0..nodes.len());
    let nodes = nodes.iter().copied().cycle().skip(first);
    for (class, node) in FileClass::ALL.into_iter().zip(nodes) {
        run.wait_for_files(node).await?;
        damage(run, (node, class), rng.random()).await?;
        // A later repair of the same node could hide damage that it has not noticed.
        run.wait_until_intact(node, &orders).await?;
    }
    run.wait_for_acks("load after the last repair").await?;

    run.finish().await
}

async fn damage(
    run: &mut ScenarioRun,
    (node, class): (NodeId, FileClass),
    seed: u64,
) -> Result<(), ScenarioError> {
    run.step(&format!("damaging the {class} of {node}"));
    let nemesis = run.nemesis()?;
    // Kill the node before damaging its write-ahead log or checkpoint: only after a crash does it
    // have entries to replay.
    let down = match class {
        FileClass::Wal | FileClass::Checkpoint => nemesis.kill(&[node]).await?,
        FileClass::Segment | FileClass::Rows | FileClass::State => nemesis.stop(&[node]).await?,
    };
    let damage = nemesis
        .inject(Fault::Disk(node, DiskFault::Damage { class, seed }))
        .await?;
    run.end_fault(down).await?;
    run.await_full_replication().await?;
    run.end_fault(damage).await
}
