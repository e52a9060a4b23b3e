//! `graceful-shutdown`: sends SIGTERM to the leader under load.
//!
//! Leadership must move before the process exits. The process must exit in time and without an error,
//! and the outage must stay within the limit.

use std::time::Duration;

use chronik_model::{NodeId, defaults};

use super::load_orders;
use crate::error::{ScenarioError, Unmet, unmet};
use crate::history::{
    FaultKind, FaultNumber, History, Micros, MinimumEvidence, NodeChange, Phase, TopicPartition,
    millis,
};
use crate::runner::{Scenario, ScenarioRun};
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
        "SIGTERM the leader under load; leadership moves first",
        |run| Box::pin(execute(run)),
    )
};

async fn execute(run: &mut ScenarioRun) -> Result<(), ScenarioError> {
    let orders = load_orders(run, LoadProfile::FullLoad).await?;

    run.step("stopping the leader");
    let partition = TopicPartition(orders.number, 0);
    let leader = run.wait_for_leader(partition).await?;
    run.enter_phase(Phase::During, true);
    let stop = run.nemesis()?.stop(&[leader]).await?;
    run.await_new_leaders(&orders, &[leader]).await?;
    run.wait_for_acks("load on the others").await?;
    if run.plan.target.is_supervised() {
        let (code, limit) = (exit_code(run), run.plan.engine.stop_grace().as_secs());
        let what = format!("the node exits with code {code} within {limit} s");
        run.expect(&what, ended_well(run, stop, leader));
        let moved = handed_over(run, stop, (leader, partition));
        run.expect("leadership moves before the node exits", moved);
    }

    run.end_fault(stop).await?;
    run.wait_for_rejoin(leader).await?;
    run.finish().await
}

fn look<T>(run: &ScenarioRun, look: impl FnOnce(&History) -> Option<T>) -> Result<T, Unmet> {
    let found = run.context.recorder.with_history(look);
    found.ok_or_else(|| unmet!("its exit was not observed"))
}

/// Returns the time of SIGTERM, the time of the exit and the exit status.
fn end_of(history: &History, stop: FaultNumber, node: NodeId) -> Option<(Micros, Micros, String)> {
    let mut faults = history.faults.iter();
    let signaled = faults.find(|fault| fault.began.fault == stop)?.began.at;
    let mut events = history.nodes.iter();
    events.find_map(|event| match &event.change {
        NodeChange::Exited { status, .. } if event.node == node && event.at >= signaled => {
            Some((signaled, event.at, status.clone()))
        }
        _ => None,
    })
}

fn exit_code(run: &ScenarioRun) -> i32 {
    run.plan.engine.file().map_or(0, |file| file.stop.exit_code)
}

fn ended_well(run: &ScenarioRun, stop: FaultNumber, node: NodeId) -> Result<(), Unmet> {
    let (signaled, ended, status) = look(run, |history| end_of(history, stop, node))?;
    let took = ended.since(signaled);
    let is_clean = format!("{status} ").starts_with(&format!("exit code {} ", exit_code(run)));
    if is_clean && took <= run.extended_timeout(run.plan.engine.stop_grace(), signaled) {
        return Ok(());
    }
    Err(unmet!("{status} after {:.0} ms", millis(took)))
}

/// Checks that another node was named as leader, or acked a write, before the old leader exited.
fn handed_over(
    run: &ScenarioRun,
    stop: FaultNumber,
    (old, partition): (NodeId, TopicPartition),
) -> Result<(), Unmet> {
    let (signaled, ended, _) = look(run, |history| end_of(history, stop, old))?;
    let moved = look(run, |history| {
        let mut reported = history.metadata_of(partition);
        let reported = reported.find_map(|(response, seen)| {
            let moved = seen.leader.is_some_and(|leader| leader != old);
            (response.at >= signaled && moved).then_some(response.at)
        });
        let mut attempts = history.attempts.iter();
        let served = attempts.find_map(|attempt| {
            let elsewhere = attempt.partition == partition && attempt.broker != old;
            (elsewhere && attempt.answered >= signaled && attempt.is_acked())
                .then_some(attempt.answered)
        });
        reported.into_iter().chain(served).min()
    })?;
    // On a busy machine the run may notice the new leader late, so allow for the machine's measured
    // delays.
    if moved.since(ended) <= run.extended_timeout(Duration::ZERO, signaled) {
        return Ok(());
    }
    Err(unmet!(
        "it exited at {ended}, and another leader was first seen at {moved}"
    ))
}
