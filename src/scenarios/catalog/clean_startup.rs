//! `clean-startup`: starts N nodes, or checks a running cluster.
//!
//! Every broker must list all brokers, and one node must lead the metadata group. A new topic has a
//! replica on every node: writes with acks=all must succeed, and every replica must return them.
//! The metrics endpoints must answer. After the topic is deleted, all nodes must return the same
//! metadata.

use super::PARTITIONS;
use crate::error::ScenarioError;
use crate::history::{ClientKind, MinimumEvidence};
use crate::runner::{Scenario, ScenarioRun};
use crate::workload::LoadProfile;

pub const SCENARIO: Scenario = Scenario {
    is_extended: false,
    clients: &[(ClientKind::Consumer, 0)],
    measures_start: true,
    evidence: |_, _| MinimumEvidence {
        acks: RECORDS,
        ..MinimumEvidence::acks_only()
    },
    ..Scenario::new(
        "clean-startup",
        "starts the nodes, and writes to a new topic",
        "Each broker lists all brokers, and serves the records.",
        |run| Box::pin(execute(run)),
    )
};

const RECORDS: u64 = 30;

async fn execute(run: &mut ScenarioRun) -> Result<(), ScenarioError> {
    run.step("asking every broker");
    run.wait_for_brokers().await?;
    run.await_metadata_leader().await?;

    let hello = run.create_topic("hello", PARTITIONS, &[]).await?;
    run.start_load(&hello, LoadProfile::Exactly(RECORDS))
        .await?;
    run.wait_for_ack_count(&hello, RECORDS).await?;
    run.run_final_checks().await?;

    run.wait_for_metrics().await?;
    run.delete_and_record(&hello).await
}
