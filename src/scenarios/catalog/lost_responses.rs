//! `lost-responses`: the leaders store batches, and their responses never reach the producers.
//!
//! An idempotent producer sends such a batch again. The leader must ack it with the offset of the first
//! copy, and must not store a second one (KIP-98).

use chronik_supervisor::{ClientFault, Fault};

use super::load_orders;
use crate::error::ScenarioError;
use crate::history::{FaultKind, MinimumEvidence};
use crate::runner::{Majority, Need, Scenario, ScenarioRun};
use crate::workload::LoadProfile;

pub const SCENARIO: Scenario = Scenario {
    faults: &[FaultKind::Client],
    needs: &[Need::AcksAll],
    evidence: |_, _| MinimumEvidence::with_faults(ROUNDS),
    ..Scenario::new(
        "lost-responses",
        "drops the responses to produce requests",
        "No retry of an idempotent producer is stored twice.",
        |run| Box::pin(execute(run)),
    )
};

const ROUNDS: u32 = 5;
/// The responses that are lost in each round. With more, a producer could lose that of each retry, too.
const LOST: u32 = 6;

async fn execute(run: &mut ScenarioRun) -> Result<(), ScenarioError> {
    let orders = load_orders(run, LoadProfile::FullLoad).await?;

    run.enter_fault_phase(Majority::Kept);
    let fault = ClientFault::lose_produce_responses(Some(orders.name.to_string()), LOST);
    let limit = run.progress_timeout();
    for _ in 0..ROUNDS {
        run.step("dropping produce responses");
        let lost = run.nemesis()?.inject(Fault::Client(fault.clone())).await?;
        run.nemesis()?.wait_until_exhausted(lost, limit).await?;
        run.wait_for_acks("load after the retries").await?;
    }
    run.finish().await
}
