//! `topic-replication`: writes records and compares all replicas.
//!
//! Every record must be acked, and read once and in order. The logs of all replicas must be equal,
//! and every node must return the same topic metadata. The scenario only uses the Kafka protocol,
//! so it runs on any cluster.

use super::PARTITIONS;
use crate::error::ScenarioError;
use crate::history::{ClientKind, LEAST_ACKS, MinimumEvidence};
use crate::runner::{Scenario, ScenarioRun};
use crate::workload::LoadProfile;

pub const SCENARIO: Scenario = Scenario {
    is_extended: false,
    clients: &[(ClientKind::Consumer, 0)],
    evidence: |plan, _| MinimumEvidence {
        acks: plan.messages.min(LEAST_ACKS),
        ..MinimumEvidence::acks_only()
    },
    ..Scenario::new(
        "topic-replication",
        "writes records, without a fault",
        "All replicas get the same log.",
        |run| Box::pin(execute(run)),
    )
};

async fn execute(run: &mut ScenarioRun) -> Result<(), ScenarioError> {
    let wanted = run.plan.messages;
    let orders = run.create_topic("orders", PARTITIONS, &[]).await?;
    let before = run.context.recorder.acked_count();
    run.start_load(&orders, LoadProfile::Exactly(wanted))
        .await?;
    run.step("sending");
    run.wait_for_ack_count(&orders, wanted + before).await?;
    run.run_final_checks().await
}
