//! `graceful-shutdown`: sends SIGTERM to the leader under load.
//!
//! Leadership must move before the process exits. The process must exit in time and without an error,
//! and the outage must stay within the limit.

use chronik_model::{NodeId, defaults};
use chronik_supervisor::wait::unmet;

use super::load_orders;
use crate::error::ScenarioError;
use crate::history::{
    Expectation, FaultKind, FaultNumber, History, Micros, MinimumEvidence, NodeChange,
    TopicPartition, millis,
};
use crate::runner::{Majority, Scenario, ScenarioRun};
use crate::workload::LoadProfile;

pub const SCENARIO: Scenario = Scenario {
    is_extended: false,
    faults: &[FaultKind::Stop],
    producer_gap: defaults::HANDOVER_OUTAGE,
    evidence: |plan, _| {
        MinimumEvidence::with_faults(1)
            .with_leader_change()
            .with_expectations(if plan.target.is_supervised() { 2 } else { 0 })
    },
    ..Scenario::new(
        "graceful-shutdown",
        "sends SIGTERM to a leader under load",
        "Leadership moves before the process exits.",
        |run| Box::pin(execute(run)),
    )
};

async fn execute(run: &mut ScenarioRun) -> Result<(), ScenarioError> {
    let orders = load_orders(run, LoadProfile::FullLoad).await?;

    run.step("stopping the leader");
    let partition = TopicPartition(orders.number, 0);
    let leader = run.wait_for_leader(partition).await?;
    run.enter_fault_phase(Majority::Kept);
    let stop = run.nemesis()?.stop(&[leader]).await?;
    run.await_new_leaders(&orders, &[leader]).await?;
    run.wait_for_acks("load on the others").await?;
    if run.plan.target.is_supervised() {
        expect_graceful_exit(run, stop, leader, partition);
    }

    run.end_fault(stop).await?;
    run.wait_for_rejoin(leader).await?;
    run.finish().await
}

struct NodeExit {
    signaled: Micros,
    ended: Micros,
    /// The exit status in words.
    status: String,
}

fn end_of(history: &History, stop: FaultNumber, node: NodeId) -> Option<NodeExit> {
    let signaled = history
        .faults
        .iter()
        .find(|fault| fault.began.fault == stop)?
        .began
        .at;
    history.nodes.iter().find_map(|event| match &event.change {
        NodeChange::Exited { status, .. } if event.node == node && event.at >= signaled => {
            Some(NodeExit {
                signaled,
                ended: event.at,
                status: status.clone(),
            })
        }
        _ => None,
    })
}

fn expect_graceful_exit(
    run: &ScenarioRun,
    stop: FaultNumber,
    node: NodeId,
    partition: TopicPartition,
) {
    let code = run.plan.engine.file().map_or(0, |file| file.stop.exit_code);
    let limit = run.plan.engine.stop_grace();
    let what = format!(
        "the node exits with code {code} within {} s",
        limit.as_secs()
    );
    let recorder = &run.context.recorder;
    let Some(NodeExit {
        signaled,
        ended,
        status,
    }) = recorder.with_history(|history| end_of(history, stop, node))
    else {
        return run.expect(&what, Err(unmet!("its exit was not observed")));
    };
    if format!("{status} ").starts_with(&format!("exit code {code} ")) {
        run.expect_within(&what, &(signaled..ended), limit, &status);
    } else {
        // At the limit, the supervisor kills the node.
        let began = (ended.since(signaled) >= limit).then_some(signaled);
        let why = format!("{status} after {:.0} ms", millis(ended.since(signaled)));
        run.record(
            Expectation {
                began,
                ..Expectation::broken(ended, &what, why)
            }
            .into(),
        );
    }

    let what = "leadership moves before the node exits";
    match recorder.with_history(|history| moved_at(history, partition, node, signaled)) {
        Some(moved) => run.expect_within(
            what,
            &(signaled..moved),
            ended.since(signaled),
            "that is when it exited",
        ),
        None => run.expect(what, Err(unmet!("no other leader was seen"))),
    }
}

/// When another node than `old` was first named as the leader, or acked a write.
fn moved_at(
    history: &History,
    partition: TopicPartition,
    old: NodeId,
    since: Micros,
) -> Option<Micros> {
    let reported = history.metadata_of(partition).find_map(|(response, seen)| {
        let moved = seen.leader.is_some_and(|leader| leader != old);
        (response.at >= since && moved).then_some(response.at)
    });
    let served = history.attempts.iter().find_map(|attempt| {
        let elsewhere = attempt.partition == partition && attempt.broker != old;
        (elsewhere && attempt.answered >= since && attempt.is_acked()).then_some(attempt.answered)
    });
    reported.into_iter().chain(served).min()
}
