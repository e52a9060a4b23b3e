//! `reassignment`: moves replicas away and back under load, with a kill and a cancellation.
//!
//! The clients must be served during every move, and no acked record may be lost.

use std::time::Duration;

use chronik_client::ErrorCode;
use chronik_model::{Capability, NodeId};
use chronik_supervisor::wait::{Unmet, poll_until, unmet};
use kafka_protocol::ResponseError;

use super::PARTITIONS;
use crate::error::ScenarioError;
use crate::history::{FaultKind, MinimumEvidence};
use crate::runner::{Majority, Need, Placement, Scenario, ScenarioRun};
use crate::workload::LoadProfile;

pub const SCENARIO: Scenario = Scenario {
    faults: &[FaultKind::Kill, FaultKind::Slow],
    needs: &[Need::NewCluster, Need::Engine(Capability::RaftGroups)],
    evidence: |_, _| MinimumEvidence::with_faults(3).with_leader_change(),
    ..Scenario::new(
        "reassignment",
        "moves replicas away and back, with a kill and a cancellation",
        "Clients are served during the moves.",
        |run| Box::pin(execute(run)),
    )
};

/// Delay on the links from the only complete replica, so that no copy ends before it is killed.
const SLOW_BY: Duration = Duration::from_millis(200);
/// How long the only complete replica stays down. The others could elect a leader several times meanwhile.
const DOWN_FOR: Duration = Duration::from_secs(1);
/// How often the scenario tries to meet the last step of a move, which lasts a tenth of a second.
const CANCELLATIONS: usize = 5;

async fn execute(run: &mut ScenarioRun) -> Result<(), ScenarioError> {
    let orders = run.create_movable_topic("orders", PARTITIONS).await?;
    run.start_load(&orders, LoadProfile::ReducedLoad).await?;
    run.begin_initial_phase().await?;
    let original = run.placements(&[&orders.name]).await?;
    let nodes = run.nodes();

    run.enter_fault_phase(Majority::Kept);
    for replicas in [&nodes[..1], &nodes[1..2], &nodes[..2]] {
        run.step(&format!(
            "moving every partition to {} of the nodes",
            replicas.len()
        ));
        run.move_replicas(nodes[0], &all_on(&original, replicas))
            .await?;
    }
    run.move_replicas(nodes[0], &original).await?;
    move_back_to_a_node_that_was_down(run, &original).await?;
    cancel_after_the_voters_have_left(run, &original[0]).await?;
    run.wait_for_acks("load after the last move").await?;

    run.finish().await
}

fn all_on(partitions: &[Placement], replicas: &[NodeId]) -> Vec<Placement> {
    partitions
        .iter()
        .map(|partition| partition.with_replicas(replicas))
        .collect()
}

/// A node is down while its replicas are removed and added again. It returns with its old logs, the other
/// new replicas are still empty, and the only complete one is down. So no leader may be elected.
async fn move_back_to_a_node_that_was_down(
    run: &mut ScenarioRun,
    original: &[Placement],
) -> Result<(), ScenarioError> {
    let nodes = run.nodes();
    let complete = nodes[0];
    let stale = nodes[1];
    run.step(&format!(
        "moving every partition to {complete} while {stale} is down"
    ));
    let stale_kill = run.nemesis()?.kill(&[stale]).await?;
    run.move_replicas(complete, &all_on(original, &[complete]))
        .await?;
    run.wait_for_acks("load on one replica").await?;

    run.step(&format!("moving them back, and killing {complete}"));
    let _exception = run.allow_stalls("the only complete replica is slow, and then down");
    let mut slow_links = Vec::new();
    for node in run.nodes_except(&[complete, stale]) {
        slow_links.push(run.nemesis()?.slow_link(complete, node, SLOW_BY).await?);
    }
    run.start_moves(complete, original).await?;
    let kill = run.nemesis()?.kill(&[complete]).await?;
    for link in slow_links {
        run.nemesis()?.end_without_waiting(link).await?;
    }
    run.end_fault(stale_kill).await?;
    run.wait_until_elapsed(run.now(), DOWN_FOR).await?;
    run.end_fault(kill).await?;
    run.expect_in_time(run.wait_for_reassignments(complete, original).await)
}

/// Cancels a move in its last step, when the Raft group has lost the replicas that the metadata still lists.
async fn cancel_after_the_voters_have_left(
    run: &ScenarioRun,
    original: &Placement,
) -> Result<(), ScenarioError> {
    run.step("cancelling a move in its last step");
    let mover = run.reassignment_client();
    let node = original.replicas[0];
    let original = std::slice::from_ref(original);
    for _ in 0..CANCELLATIONS {
        run.start_moves(node, &all_on(original, &[node])).await?;
        poll_until(
            "the other voters leave",
            run.progress_timeout(),
            async || {
                let voters = run.voters(node, &original[0]).await?;
                (voters == [node])
                    .then_some(())
                    .ok_or_else(|| unmet!("the voters are {voters:?}"))
            },
        )
        .await?;
        let has_ended = ErrorCode(ResponseError::NoReassignmentInProgress.code());
        let is_cancelled = poll_until(
            "the cancellation is answered",
            run.progress_timeout(),
            async || match mover.cancel(node, &original[0]).await {
                Ok(()) => Ok(true),
                Err(error) if error.code() == Some(has_ended) => Ok(false),
                Err(error) => Err(Unmet::observed(error)),
            },
        );
        if is_cancelled.await? {
            return run.expect_in_time(run.wait_for_reassignments(node, original).await);
        }
        run.move_replicas(node, original).await?;
    }
    run.record_unchecked(
        "a cancellation restores the replicas",
        String::from("each move had ended already"),
    );
    Ok(())
}
