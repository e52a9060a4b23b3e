//! `transactions`: kills each node in turn, while transactions process records exactly once.
//!
//! Each node coordinates some of the transactions, or leads partitions that they write to. Segments
//! are small, and one transaction stays open from before a seal until the first node has restarted,
//! so that the node continues from a state that was stored in the middle of a transaction.

use super::{PARTITIONS, SMALL_SEGMENTS};
use crate::scenarios::Invariant;
use crate::scenarios::error::ScenarioError;
use crate::scenarios::history::{ClientKind, FaultKind, MinimumEvidence, Phase};
use crate::scenarios::runner::{Need, Scenario, ScenarioRun};
use crate::scenarios::workload::LoadProfile;

pub const SCENARIO: Scenario = Scenario {
    faults: &[FaultKind::Kill],
    needs: &[Need::NewCluster, Need::AcksAll],
    settings: &[SMALL_SEGMENTS],
    clients: &[
        (ClientKind::GroupReads, 0),
        (ClientKind::GroupCommits, 0),
        (ClientKind::ReadCommitted, 1),
    ],
    skips: &[(
        Invariant::OneOwnerPerGeneration,
        "the clients of this scenario choose their partitions themselves",
    )],
    evidence: |_, nodes| MinimumEvidence::faults(nodes as u32).with_leader_change(),
    ..Scenario::new(
        "transactions",
        "kill each node; every record is processed exactly once",
        |run| Box::pin(execute(run)),
    )
};

/// Bytes of a value that a transaction writes. It is large, so that the load seals a segment every few
/// seconds.
const SIZE: usize = 2048;

async fn execute(run: &mut ScenarioRun) -> Result<(), ScenarioError> {
    let orders = run.topic("orders", PARTITIONS, &[]).await?;
    let invoices = run.topic("invoices", PARTITIONS, &[]).await?;
    run.load(&orders, LoadProfile::ReducedIdempotent).await?;
    run.enlarge_records(SIZE);
    run.process(&orders, &invoices);
    run.before().await?;

    run.keep_transaction_open(&orders, &invoices).await?;
    run.phase(Phase::During, true);
    for node in run.nodes() {
        run.step(&format!("killing {node}"));
        let kill = run.nemesis()?.kill(&[node]).await?;
        run.replaced(&invoices, &[node]).await?;
        run.acks("transactions on the remaining nodes").await?;
        run.end(kill).await?;
        run.rejoined(node).await?;
        run.end_transactions();
    }

    run.finish().await?;
    run.read_stable(&invoices).await
}
