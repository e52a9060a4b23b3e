//! `late-commit`: EndTxn requests reach the broker after their retries, during the next transaction.
//!
//! They must not end that one (KAFKA-17754). The clients use the newest protocol that the brokers offer. Only KIP-890
//! prevents the tear, so Apache Kafka before 4.0 fails.

use chronik_supervisor::{ClientFault, Fault};

use super::{PARTITIONS, transactions};
use crate::error::ScenarioError;
use crate::history::{FaultKind, MinimumEvidence};
use crate::runner::{Majority, Need, Scenario, ScenarioRun};
use crate::workload::LoadProfile;

pub const SCENARIO: Scenario = Scenario {
    faults: &[FaultKind::Client],
    needs: &[Need::NewCluster, Need::AcksAll],
    clients: transactions::SCENARIO.clients,
    skips: transactions::SCENARIO.skips,
    evidence: |_, _| MinimumEvidence::with_faults(ROUNDS),
    ..Scenario::new(
        "late-commit",
        "delivers an EndTxn request after its retry",
        "The late request does not end the next transaction.",
        |run| Box::pin(execute(run)),
    )
};

const ROUNDS: u32 = 3;
/// The late requests of a round: enough for each pair of a commit and an abort that a processor makes.
const LATE: u32 = 8;

async fn execute(run: &mut ScenarioRun) -> Result<(), ScenarioError> {
    let offered = run.transaction_protocols().await?;
    let orders = run.create_topic("orders", 1, &[]).await?;
    let invoices = run.create_topic("invoices", PARTITIONS, &[]).await?;
    run.start_load(&orders, LoadProfile::Idempotent).await?;
    run.start_processors(&orders, &invoices, &offered[offered.len() - 1..]);
    run.begin_initial_phase().await?;

    run.enter_fault_phase(Majority::Kept);
    run.step("delivering EndTxn requests after their retries");
    // Each request ends a transaction of its own, which may take as long as a gap between two commits.
    let recorder = &run.context.recorder;
    let max_gap = recorder.with_history(|history| history.header.limits.consumers.duration());
    let limit = run.progress_timeout() + LATE * max_gap;
    for _ in 0..ROUNDS {
        let fault = ClientFault::deliver_end_txn_late(Some(LATE));
        let late = run.nemesis()?.inject(Fault::Client(fault)).await?;
        run.nemesis()?.wait_until_exhausted(late, limit).await?;
    }
    run.wait_for_acks("transactions after the late requests")
        .await?;
    let delivered = run.nemesis()?.handle()?.activity().await?.late_deliveries;
    if delivered < ROUNDS * LATE / 2 {
        let why = format!(
            "only {delivered} of {} were answered in time",
            ROUNDS * LATE
        );
        run.record_unchecked("the late requests reach the brokers", why);
    }

    run.finish().await?;
    run.read_committed_records(&invoices).await
}
