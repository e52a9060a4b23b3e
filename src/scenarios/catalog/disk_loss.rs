//! `disk-loss`: restarts all nodes, one of them without its data, and kills the nodes with a
//! complete log while the others catch up.
//!
//! The remaining nodes are a majority, but they must not elect a leader: some were down for a
//! while, and one has lost records that it acknowledged. No write may be acked until a node with a
//! complete log is back. After that, every acked record must be there.

use std::time::Duration;

use chronik_model::{Capability, NodeId};
use chronik_supervisor::{DiskFault, Fault};

use super::load_orders;
use crate::error::ScenarioError;
use crate::history::{FaultKind, FaultNumber, MinimumEvidence, TopicPartition};
use crate::runner::{Majority, Need, Scenario, ScenarioRun};
use crate::workload::{LoadProfile, LoadTopic};

pub const SCENARIO: Scenario = Scenario {
    faults: &[FaultKind::Kill, FaultKind::DiskLoss, FaultKind::Slow],
    needs: &[Need::NewCluster, Need::Engine(Capability::Storage)],
    evidence: |_, _| MinimumEvidence::with_faults(4).with_expectations(1),
    ..Scenario::new(
        "disk-loss",
        "wipes one node's data, and kills the nodes with a complete log",
        "No write is acked until a complete log is back.",
        |run| Box::pin(execute(run)),
    )
};

/// Number of topics that are created and deleted first, so that the topic under load is created at
/// a high index of the metadata log. By this index the node without data decides whether its empty
/// replica is new or has lost records.
const OLDER_TOPICS: usize = 12;
/// Bytes of a value. It is large, so that a node that lacks records needs seconds to fetch them.
const SIZE: usize = 4096;
/// Delay on the links between the complete nodes and the nodes that were down.
const FAR: Duration = Duration::from_millis(200);
/// Delay on the links between the complete nodes and the node without data. It is shorter than
/// [`FAR`], so that the node without data learns of the topic while the nodes that were down still
/// lack records.
const NEAR: Duration = Duration::from_millis(50);
const EXPECTATION: &str = "no write is acked without a complete log";
/// How long the nodes that lack records run without the complete nodes. This is enough for several
/// elections, but none of these nodes may win one.
const ALONE: Duration = Duration::from_secs(3);

struct NodeRoles {
    /// Nodes with all acked records. They are killed after the restart.
    complete: Vec<NodeId>,
    /// The node that has all acked records and loses its disk.
    lost: NodeId,
    /// Nodes that were down while records were acked.
    behind: Vec<NodeId>,
}

async fn execute(run: &mut ScenarioRun) -> Result<(), ScenarioError> {
    run.enlarge_records(SIZE);
    run.grow_metadata_log(OLDER_TOPICS).await?;
    let orders = load_orders(run, LoadProfile::FullLoad).await?;
    let parts = parts(run, &orders).await?;

    run.step("killing the nodes that fall behind");
    run.enter_fault_phase(Majority::Kept);
    let early = run.nemesis()?.kill(&parts.behind).await?;
    run.await_new_leaders(&orders, &parts.behind).await?;
    run.wait_for_acks("load on the others").await?;

    run.enter_fault_phase(Majority::Lost);
    let without_complete_logs = run.allow_stalls("no majority of the nodes has a complete log");
    let broken = restart_without_a_disk(run, &parts, early).await?;
    let incomplete = [&parts.behind[..], &[parts.lost]].concat();
    run.wait_until_hosted(&incomplete, &orders).await?;
    run.step("killing the complete nodes");
    let kill = run.nemesis()?.kill(&parts.complete).await?;
    let alone = run.now();
    let behind = run.check_replicas_behind(&incomplete, &orders).await;
    run.wait_until_elapsed(alone, ALONE).await?;
    match behind {
        Ok(()) => run.expect_no_acks(EXPECTATION, alone),
        Err(why) => run.record_unchecked(EXPECTATION, why.to_string()),
    }

    for fault in broken {
        run.end_fault(fault).await?;
    }
    run.end_fault(kill).await?;
    drop(without_complete_logs);
    for node in run.nodes() {
        run.wait_for_rejoin(node).await?;
    }
    run.wait_poll_until_synced(&orders.name, orders.partitions)
        .await?;
    run.finish().await
}

/// Assigns the roles. The largest possible minority of the nodes falls behind.
async fn parts(run: &ScenarioRun, orders: &LoadTopic) -> Result<NodeRoles, ScenarioError> {
    let leader = run
        .wait_for_leader(TopicPartition(orders.number, 0))
        .await?;
    let down = run.minority_with(leader).len();
    let mut others = run.nodes_except(&[leader]);
    let behind = others.split_off(others.len() - down);
    let lost = others
        .pop()
        .ok_or_else(|| ScenarioError::Unsupported(String::from("there are too few nodes")))?;
    others.push(leader);
    Ok(NodeRoles {
        complete: others,
        lost,
        behind,
    })
}

/// Kills the running nodes, removes a disk and starts all nodes. The links to the complete nodes
/// are slow, so that the others do not catch up at once.
async fn restart_without_a_disk(
    run: &mut ScenarioRun,
    parts: &NodeRoles,
    early: FaultNumber,
) -> Result<Vec<FaultNumber>, ScenarioError> {
    run.step("restarting all nodes, one without its data");
    let nemesis = run.nemesis()?;
    let running = [&parts.complete[..], &[parts.lost]].concat();
    let late = nemesis.kill(&running).await?;
    let mut broken = vec![
        nemesis
            .inject(Fault::Disk(parts.lost, DiskFault::Loss))
            .await?,
    ];
    for complete in &parts.complete {
        for behind in &parts.behind {
            broken.push(nemesis.slow_link(*complete, *behind, FAR).await?);
        }
        broken.push(nemesis.slow_link(*complete, parts.lost, NEAR).await?);
    }
    nemesis.end_without_waiting(early).await?;
    nemesis.end_without_waiting(late).await?;
    Ok(broken)
}
