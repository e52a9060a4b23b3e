//! `transactions`: kills each node in turn, while transactions process records exactly once.
//!
//! Each node coordinates some of the transactions, or leads partitions that they write to. Segments
//! are small, and one transaction stays open from before a seal until the first node has restarted,
//! so that the node continues from a state that was stored in the middle of a transaction.

use super::{PARTITIONS, SMALL_SEGMENTS};
use crate::Invariant;
use crate::error::ScenarioError;
use crate::history::{ClientKind, FaultKind, MinimumEvidence};
use crate::runner::{Majority, Need, Scenario, ScenarioRun};
use crate::workload::LoadProfile;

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
    evidence: |_, nodes| MinimumEvidence::with_faults(nodes as u32).with_leader_change(),
    ..Scenario::new(
        "transactions",
        "kills each node in turn during transactions",
        "Each record is processed exactly once.",
        |run| Box::pin(execute(run)),
    )
};

/// Bytes of a value that a transaction writes. It is large, so that the load seals a segment every few
/// seconds.
const SIZE: usize = 2048;

async fn execute(run: &mut ScenarioRun) -> Result<(), ScenarioError> {
    let protocols = run.transaction_protocols().await?;
    let orders = run.create_topic("orders", PARTITIONS, &[]).await?;
    let invoices = run.create_topic("invoices", PARTITIONS, &[]).await?;
    run.start_load(&orders, LoadProfile::ReducedIdempotent)
        .await?;
    run.enlarge_records(SIZE);
    run.start_processors(&orders, &invoices, protocols);
    run.begin_initial_phase().await?;

    run.keep_transaction_open(&orders, &invoices).await?;
    run.enter_fault_phase(Majority::Kept);
    for node in run.nodes() {
        run.step(&format!("killing {node}"));
        let kill = run.nemesis()?.kill(&[node]).await?;
        run.await_new_leaders(&invoices, &[node]).await?;
        run.wait_for_acks("transactions on the remaining nodes")
            .await?;
        run.end_fault(kill).await?;
        run.wait_for_rejoin(node).await?;
        run.abort_open_transactions();
    }

    run.finish().await?;
    run.read_committed_records(&invoices).await
}
