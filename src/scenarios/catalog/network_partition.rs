//! `network-partition`: isolates the leader together with a minority, then heals the network.
//!
//! The majority must keep serving. The minority must not ack a record that is lost later. After
//! healing all logs must be equal. Records that the old leader never acked may disappear.

use chronik_model::defaults;

use super::load_orders;
use crate::error::ScenarioError;
use crate::history::{FaultKind, MinimumEvidence, TopicPartition};
use crate::runner::{Majority, Need, Scenario, ScenarioRun};
use crate::workload::LoadProfile;

pub const SCENARIO: Scenario = Scenario {
    is_extended: false,
    faults: &[FaultKind::Cut],
    needs: &[Need::ReplicasOnAllNodes],
    producer_gap: defaults::ISOLATION_OUTAGE,
    evidence: |_, _| MinimumEvidence::with_faults(1).with_leader_change(),
    ..Scenario::new(
        "network-partition",
        "cuts a leader off from the majority for a while",
        "The majority serves. The minority acks no record that is lost later.",
        |run| Box::pin(execute(run)),
    )
};

async fn execute(run: &mut ScenarioRun) -> Result<(), ScenarioError> {
    let orders = load_orders(run, LoadProfile::FullLoad).await?;
    // With `--bootstrap` the cluster may be Apache Kafka, whose replaced leaders return stale offsets.
    if run.plan.target.is_supervised() {
        run.start_offset_polling(&orders);
    }

    run.step("isolating the leader from the others");
    let leader = run
        .wait_for_leader(TopicPartition(orders.number, 0))
        .await?;
    let minority = run.minority_with(leader);
    let majority = run.nodes_except(&minority);
    run.enter_fault_phase(Majority::Kept);
    let cut = run.nemesis()?.partition([&minority, &majority]).await?;
    run.await_new_leaders(&orders, &minority).await?;
    run.wait_for_acks("load on the majority's side").await?;

    run.end_fault(cut).await?;
    run.wait_poll_until_synced(&orders.name, orders.partitions)
        .await?;
    run.finish().await
}
