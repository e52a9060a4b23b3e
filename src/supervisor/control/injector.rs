//! Injects and heals faults for all callers, and proves that each fault has taken effect.
//!
//! | fault | proof |
//! |---|---|
//! | kill, stop | the process is reaped; with another engine, its port is closed too |
//! | pause | the process is in state T; with another engine, its broker is silent too |
//! | link | each relay reports that it holds a probe, and the probe gets no answer |
//! | full or slow disk | the node reports it |
//! | lost or damaged disk | the files are changed |
//! | client | none here: the recording has the fault from its first hit |

use std::sync::Arc;
use std::time::Duration;

use chronik_client::admin::metadata;
use chronik_model::{Capability, NodeId, NodeStatus};
use futures::future::{join_all, try_join_all};
use tokio::time::{Instant, sleep, timeout};

use super::node_waits::{REAP_TIMEOUT, wait, wait_started};
use crate::actor::Event;
use crate::actor::context::ControlContext;
use crate::api::{
    ActiveFault, ClusterStatus, Command, ControlError, ControlErrorCode, DiskFault, Fault,
    HealScope, InjectedFault, LinkEffect, LinkFault, NodeAction, NodeState, NodeView, Problem,
    ProcessFault,
};
use crate::probe::{
    STATUS_TIMEOUT, detached_broker_error, end_idle_state, node_statuses, wait_until_ports_close,
};

/// Timeout of a pause. The node's task has a shorter timeout, and reports why the pause failed.
const PAUSE_TIMEOUT: Duration = Duration::from_secs(3);
/// A broker that does not answer for this long counts as paused.
const SILENT_FOR: Duration = Duration::from_millis(200);
/// A node measures its disk once a second.
const MEASUREMENT_TIMEOUT: Duration = Duration::from_secs(10);
const CHECK_EVERY: Duration = Duration::from_millis(20);

/// Injects all `faults` at once, and waits until each is confirmed to have taken effect. They end after `duration`;
/// with `None`, they stay until healed. Fails if a fault is invalid, is not possible in the cluster's current state, or
/// has no effect.
pub(super) async fn inject(
    context: &ControlContext,
    faults: Vec<Fault>,
    duration: Option<Duration>,
) -> Result<Vec<InjectedFault>, ControlError> {
    // Nodes notice these faults only by missing pings.
    let is_silent = |fault: &Fault| {
        matches!(
            fault,
            Fault::Process(_, ProcessFault::Pause) | Fault::Link(_)
        )
    };
    if context.engine.has(Capability::RaftGroups) && faults.iter().any(is_silent) {
        end_idle_state(&context.current_status()).await;
    }
    let before = context.current_status();
    let began = Instant::now();
    let entries = context
        .ask(|answer| Event::Inject {
            faults,
            lasting: duration,
            answer,
        })
        .await?;
    let proofs = entries.into_iter().map(|active| {
        Injection {
            context: context.clone(),
            before: &before,
            active,
        }
        .conclude(began)
    });
    join_all(proofs).await.into_iter().collect()
}

/// Ends the faults that `scope` selects, and returns them. Waits until restarted or resumed nodes are ready, unless a
/// network fault remains active, which could keep them from becoming ready.
///
/// Fails if `scope` names an unknown fault, a full-disk fault cannot be undone, or a node does not start.
pub(super) async fn heal(
    context: &mut ControlContext,
    scope: HealScope,
) -> Result<Vec<ActiveFault>, ControlError> {
    let ClusterStatus {
        mut faults,
        nodes,
        cluster,
        ..
    } = context.current_status();
    faults.retain(|active| scope.includes(active.id, &active.fault));
    if let HealScope::One(id) = scope
        && faults.is_empty()
    {
        let error = ControlError::new(
            ControlErrorCode::Precondition,
            format!("no active fault has the id {id}"),
        );
        return Err(error.with_problem(&cluster, Problem::OtherFaults));
    }
    let mut affected = Vec::new();
    let mut ended = Ok(());
    for active in &faults {
        match active.fault {
            Fault::Process(node, _) => affected.push(node),
            _ => ended = ended.and(context.command(Command::End(active.id)).await),
        }
    }
    if scope == HealScope::All {
        affected = nodes.iter().map(|node| node.id).collect();
    }
    // The links work by now, so these nodes reach their peers.
    ended.and(revive(context, affected).await)?;
    for active in &faults {
        if let Fault::Disk(node, _) = active.fault {
            // The node may be down, or its real disk may be full.
            wait_for_report(context, node, |report| {
                report.is_none_or(|report| !report.disk_full && report.sync_delay_us.is_none())
            })
            .await;
        }
    }
    Ok(faults)
}

async fn revive(context: &mut ControlContext, nodes: Vec<NodeId>) -> Result<(), ControlError> {
    let within = context.engine.stop_grace() + REAP_TIMEOUT;
    // A pause can end only after it was confirmed.
    let confirmed = context.status.wait_for(|status| !status.faults.iter().any(|active| matches!(active.fault, Fault::Process(node, ProcessFault::Pause) if status.nodes[node.position()].state.can_answer())));
    drop(timeout(PAUSE_TIMEOUT, confirmed).await);
    context
        .command(Command::Act(NodeAction::Resume, nodes.clone()))
        .await?;
    wait(context, &nodes, (within, "to exit"), |node| {
        node.state != NodeState::Stopping
    })
    .await?;
    context
        .command(Command::Act(NodeAction::Start, nodes.clone()))
        .await?;
    // A node behind a fault that stays may never be ready.
    if context.current_status().has_link_fault() {
        return Ok(());
    }
    wait_started(context, &nodes).await
}

/// Returns whether a node's `/status` meets the condition in time. The condition gets `None` for no response.
async fn wait_for_report(
    context: &ControlContext,
    node: NodeId,
    holds: impl Fn(Option<&NodeStatus>) -> bool,
) -> bool {
    let reported = async {
        loop {
            let mut status = context.current_status();
            status.nodes.retain(|view| view.id == node);
            if holds(
                node_statuses(&status, &context.profile, STATUS_TIMEOUT)
                    .await
                    .first(),
            ) {
                return;
            }
            sleep(CHECK_EVERY).await;
        }
    };
    timeout(MEASUREMENT_TIMEOUT, reported).await.is_ok()
}

/// A fault that has begun, and is not proven yet.
struct Injection<'a> {
    context: ControlContext,
    before: &'a ClusterStatus,
    active: ActiveFault,
}

impl Injection<'_> {
    async fn conclude(mut self, began: Instant) -> Result<InjectedFault, ControlError> {
        let ActiveFault { id, fault, .. } = self.active.clone();
        let is_process = matches!(fault, Fault::Process(..));
        let mut status = self.context.status.clone();
        let has_ended =
            |status: &Arc<ClusterStatus>| status.faults.iter().all(|active| active.id != id);
        let proof = tokio::select! {
            biased;
            true = async { status.wait_for(has_ended).await.is_ok() }, if !is_process => Ok(None),
            proof = self.prove() => proof,
        };
        let took = began.elapsed();
        if fault.is_instant() || (proof.is_err() && !is_process) {
            self.context.command(Command::End(id)).await?;
        }
        if let (Err(_), Some(traffic)) = (&proof, &self.context.traffic) {
            traffic.lock().forget_fault(id);
        }
        let proof = proof?;
        if let Fault::Process(node, ProcessFault::Pause) = fault
            && !self.context.engine.has(Capability::SingleProcess)
        {
            self.require_silent_broker(node).await?;
        }
        Ok(InjectedFault { id, proof, took })
    }

    async fn prove(&mut self) -> Result<Option<String>, ControlError> {
        match self.active.fault.clone() {
            Fault::Process(node, ProcessFault::Pause) => self.prove_pause(node).await,
            Fault::Process(node, _) => self.prove_exit(node).await,
            Fault::Link(fault) => self.prove_links(&fault).await.map(Some),
            Fault::Disk(node, DiskFault::Full) => self
                .prove_disk(node, "full", |report| report.disk_full)
                .await
                .map(Some),
            Fault::Disk(node, DiskFault::Slow(_)) => self
                .prove_disk(node, "slow", |report| report.sync_delay_us.is_some())
                .await
                .map(Some),
            Fault::Disk(node, fault) => {
                let dir = self.context.dir.clone();
                let changed =
                    tokio::task::spawn_blocking(move || dir.break_disk(node, fault)).await;
                changed
                    .map_err(|_| ControlContext::shutdown_error())?
                    .map_err(|error| ControlError::from_disk_error(node, &error))
            }
            Fault::Client(_) | Fault::Application(_) => Ok(None),
        }
    }

    async fn prove_exit(&mut self, node: NodeId) -> Result<Option<String>, ControlError> {
        let pid = self.before.nodes[node.position()].pid;
        let within = self.context.engine.stop_grace() + REAP_TIMEOUT;
        wait(&mut self.context, &[node], (within, "to exit"), |now| {
            now.pid.is_none() || now.pid != pid
        })
        .await?;
        if !self.context.engine.has(Capability::SingleProcess) {
            let port = || {
                Some(self.view(node))
                    .filter(|now| now.pid.is_none())
                    .map(|now| (node, now.ports.kafka))
                    .into_iter()
                    .collect()
            };
            wait_until_ports_close(&self.before.cluster, port).await?;
        }
        let exit = self
            .view(node)
            .exit
            .unwrap_or_else(|| "running again".into());
        Ok(pid.map(|pid| format!("{node}'s process {pid} is gone: {exit}")))
    }

    async fn prove_pause(&mut self, node: NodeId) -> Result<Option<String>, ControlError> {
        let is_paused = |now: &NodeView| now.pid.is_none() || now.state == NodeState::Paused;
        wait(
            &mut self.context,
            &[node],
            (PAUSE_TIMEOUT, "to pause"),
            is_paused,
        )
        .await?;
        Ok(self
            .view(node)
            .pid
            .map(|pid| format!("{node}'s process {pid} is in state T")))
    }

    /// Resumes the node's command if its broker was not paused with it.
    async fn require_silent_broker(&self, node: NodeId) -> Result<(), ControlError> {
        let broker = self
            .context
            .profile
            .on_loopback(self.view(node).ports.kafka);
        let answer = metadata(&broker, Some(&[]), SILENT_FOR).await;
        // A short pause may have ended meanwhile.
        if answer.is_err() || self.view(node).state != NodeState::Paused {
            return Ok(());
        }
        self.context
            .command(Command::Act(NodeAction::Resume, vec![node]))
            .await?;
        let message = format!("the command of {node} was paused, but its broker still answers");
        Err(detached_broker_error(&self.before.cluster, message))
    }

    async fn prove_links(&self, fault: &LinkFault) -> Result<String, ControlError> {
        let mut probes = Vec::new();
        for probe in self.context.probes.iter() {
            let (from, to) = probe.edge;
            let effect = fault.effect_on(from, to);
            if effect != LinkEffect::Pass {
                probes.push(async move {
                    match probe.confirm(effect).await {
                        Ok(()) => Ok(format!("{from} -> {to}")),
                        Err(error) => Err(self
                            .no_effect()
                            .with_detail(format!("{from} -> {to}: {error}"))),
                    }
                });
            }
        }
        let mut edges = try_join_all(probes).await?;
        edges.dedup();
        Ok(format!(
            "the relays have held a probe on {}",
            edges.join(", ")
        ))
    }

    async fn prove_disk(
        &self,
        node: NodeId,
        state: &str,
        is_reported: fn(&NodeStatus) -> bool,
    ) -> Result<String, ControlError> {
        if wait_for_report(&self.context, node, |report| {
            report.is_some_and(is_reported)
        })
        .await
        {
            return Ok(format!("{node} reports a {state} disk"));
        }
        Err(self
            .no_effect()
            .with_detail(format!("{node} reports no {state} disk")))
    }

    fn no_effect(&self) -> ControlError {
        let message = format!("{} had no effect, and was removed", self.active.fault);
        ControlError::new(ControlErrorCode::NotReady, message)
            .with_problem(&self.before.cluster, Problem::ActionTimeout)
    }

    fn view(&self, node: NodeId) -> NodeView {
        self.context.status.borrow().nodes[node.position()].clone()
    }
}
