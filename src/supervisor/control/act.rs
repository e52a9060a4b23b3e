//! Executes `kill`, `stop`, `start`, `restart`, `pause` and `resume`: resolves the selector to
//! nodes, applies the action, waits until it has taken effect, and measures how long that takes.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::{Instant, timeout_at};

use super::election::{ElectionGroup, ElectionMeasurement};
use crate::model::{Capability, NodeId, show_duration};
use crate::supervisor::actor::context::ControlContext;
use crate::supervisor::api::{
    ActionRequest, ActionResult, ClusterStatus, Command, ControlError, ControlErrorCode,
    NodeAction, NodeState, NodeView, Problem, SelectorContext,
};
use crate::supervisor::probe::{detached_broker, metadata_within, wait_until_ports_close};

/// Timeout until a process has started, or has exited after its grace period.
const REAPED_WITHIN: Duration = Duration::from_secs(10);
/// A broker that does not answer for this long counts as paused.
const SILENT_FOR: Duration = Duration::from_millis(200);
/// Timeout of a pause. The node's task has a shorter timeout, and reports why the pause failed.
const PAUSED_WITHIN: Duration = Duration::from_secs(3);

/// Applies an action to nodes, and returns when it has taken effect.
pub async fn act(
    context: &mut ControlContext,
    request: &ActionRequest,
) -> Result<ActionResult, ControlError> {
    let group = ElectionGroup::of(&request.select);
    let before = context.current();
    let old_leader = group.leader(&before).await;
    let nodes = resolve(request, &before, old_leader)?;
    let (mut affected, mut warnings) = (Vec::new(), Vec::new());
    for node in selected(&before, &nodes) {
        match no_op(request.action, node) {
            Some(reason) => warnings.push(format!("{} {reason}", node.name)),
            None => affected.push(node.id),
        }
    }
    let began = Instant::now();
    let election = ElectionMeasurement::expected(group, old_leader, request, &nodes, &before);
    let status = context.status.clone();
    let elected = election.watch(
        status,
        began,
        context.engine.progress_within() + context.election_delay,
    );
    let work = async {
        apply(context, request, &nodes).await?;
        let took = began.elapsed();
        if request.action == NodeAction::Pause && !context.engine.has(Capability::SingleProcess) {
            verify_brokers_paused(context, &nodes).await?;
        }
        Ok::<_, ControlError>(took)
    };
    let (took, elected) = tokio::join!(work, elected);
    warnings.extend(elected.warning);
    if let (Some(traffic), Some(after), Some(old)) = (&context.traffic, elected.after, old_leader) {
        traffic
            .lock()
            .note_election(&format!("{} {old}", request.action), after);
    }
    Ok(ActionResult {
        nodes: affected,
        took_ms: took?.as_secs_f64() * 1e3,
        old_leader: old_leader.map(|leader| leader.to_string()),
        new_leader: elected.leader.map(|leader| leader.to_string()),
        election_ms: elected.after.map(|after| after.as_secs_f64() * 1e3),
        warnings,
    })
}

fn selected<'a>(
    status: &'a ClusterStatus,
    nodes: &'a [NodeId],
) -> impl Iterator<Item = &'a NodeView> {
    status.nodes.iter().filter(|node| nodes.contains(&node.id))
}

fn resolve(
    request: &ActionRequest,
    status: &ClusterStatus,
    leader: Option<NodeId>,
) -> Result<Vec<NodeId>, ControlError> {
    let applies = |node: &&NodeView| no_op(request.action, node).is_none();
    let candidates = status.nodes.iter().filter(applies);
    let nodes = request.select.resolve(&SelectorContext {
        cluster: &status.cluster,
        nodes: status.nodes.len(),
        candidates: candidates.map(|node| node.id).collect(),
        leader,
    })?;
    // `start` fails for a paused node: it has a process, and only `resume` continues it.
    let paused = selected(status, &nodes).find(|node| node.state == NodeState::Paused);
    match paused.filter(|_| request.action == NodeAction::Start) {
        Some(node) => {
            let message = format!("{} is paused, not down", node.name);
            let error = ControlError::new(ControlErrorCode::Precondition, message);
            Err(error.with_problem(&status.cluster, Problem::Paused(node.id)))
        }
        None => Ok(nodes),
    }
}

/// Why an action does not change a node; `None` if it does.
fn no_op(action: NodeAction, node: &NodeView) -> Option<&'static str> {
    let (runs, paused) = (node.pid.is_some(), node.state == NodeState::Paused);
    match action {
        NodeAction::Restart => None,
        NodeAction::Start => runs.then_some("is already running"),
        NodeAction::Resume => (!paused).then_some("is not paused"),
        _ if !runs => Some("is not running"),
        NodeAction::Pause => paused.then_some("is already paused"),
        NodeAction::Kill | NodeAction::Signal(_) | NodeAction::Stop => None,
    }
}

/// Applies the action and waits until the nodes are in the requested state.
async fn apply(
    context: &mut ControlContext,
    request: &ActionRequest,
    nodes: &[NodeId],
) -> Result<(), ControlError> {
    if request.action != NodeAction::Restart {
        return apply_one(context, request.action, request.lasting, nodes).await;
    }
    if let Err(error) = tokio::fs::metadata(&context.program).await {
        let message = format!(
            "cannot restart a node without {}: {error}",
            context.program.display()
        );
        return Err(ControlError::new(ControlErrorCode::Precondition, message));
    }
    // One node at a time, so that a majority keeps running.
    for node in nodes {
        for action in [NodeAction::Stop, NodeAction::Start] {
            apply_one(context, action, None, &[*node]).await?;
        }
    }
    Ok(())
}

async fn apply_one(
    context: &mut ControlContext,
    action: NodeAction,
    lasting: Option<Duration>,
    nodes: &[NodeId],
) -> Result<(), ControlError> {
    let before = context.current();
    let command = Command::Act {
        action,
        nodes: nodes.to_vec(),
        lasting,
    };
    context.command(command).await?;
    let exited =
        |now: &NodeView| now.pid.is_none() || now.pid != before.nodes[now.id.position()].pid;
    let paused = |now: &NodeView| now.pid.is_none() || now.state == NodeState::Paused;
    match action {
        NodeAction::Start => wait_started(context, nodes).await,
        NodeAction::Pause => wait(context, nodes, (PAUSED_WITHIN, "to pause"), paused).await,
        _ if action.ends_process() => {
            let within = context.engine.stop_grace() + REAPED_WITHIN;
            wait(context, nodes, (within, "to exit"), exited).await?;
            if context.engine.has(Capability::SingleProcess) {
                return Ok(());
            }
            let ports = || {
                let status = context.current();
                let exited = selected(&status, nodes).filter(|node| node.pid.is_none());
                exited.map(|node| (node.id, node.ports.kafka)).collect()
            };
            wait_until_ports_close(&before.cluster, ports).await
        }
        _ => Ok(()),
    }
}

/// Checks that the brokers of another engine were paused with their commands. If one of them answers,
/// the commands are resumed.
async fn verify_brokers_paused(
    context: &ControlContext,
    nodes: &[NodeId],
) -> Result<(), ControlError> {
    let status = context.current();
    let probes = selected(&status, nodes).map(async |node| {
        let answer = metadata_within(node.ports.kafka, &[], SILENT_FOR).await;
        // A short pause may have ended meanwhile.
        let is_paused = context.current().nodes[node.id.position()].state == NodeState::Paused;
        (answer.is_ok() && is_paused).then_some(node.id)
    });
    let Some(node) = join_all(probes).await.into_iter().flatten().next() else {
        return Ok(());
    };
    let resume = Command::Act {
        action: NodeAction::Resume,
        nodes: nodes.to_vec(),
        lasting: None,
    };
    context.command(resume).await?;
    let message = format!("the command of {node} was paused, but its broker still answers");
    Err(detached_broker(&status.cluster, message))
}

/// Waits until the nodes are ready. If less than a majority of the cluster is running, they cannot
/// become ready. Then this only waits until their processes have started.
async fn wait_started(context: &mut ControlContext, nodes: &[NodeId]) -> Result<(), ControlError> {
    let status = context.current();
    let runs = |node: &&NodeView| {
        nodes.contains(&node.id) || (node.pid.is_some() && node.state != NodeState::Paused)
    };
    if status.nodes.iter().filter(runs).count() < status.nodes.len() / 2 + 1 {
        let started = |now: &NodeView| now.state.can_answer();
        return wait(context, nodes, (REAPED_WITHIN, "to start"), started).await;
    }
    let settled = |now: &NodeView| now.is_ready() || now.state == NodeState::Exited;
    let within = context.engine.ready_within();
    wait(context, nodes, (within, "to become ready"), settled).await?;
    let status = context.current();
    let exited = selected(&status, nodes).find(|node| node.state == NodeState::Exited);
    exited.map_or(Ok(()), |node| Err(node.start_error(&status.cluster)))
}

/// Waits until a condition holds for all of these nodes. `what` ends the error message, such as
/// "waited 3s for node-1 to pause".
async fn wait(
    context: &mut ControlContext,
    nodes: &[NodeId],
    (within, what): (Duration, &str),
    holds: impl Fn(&NodeView) -> bool,
) -> Result<(), ControlError> {
    let all = |status: &Arc<ClusterStatus>| selected(status, nodes).all(&holds);
    let deadline = Instant::now() + within;
    let waited = timeout_at(deadline, context.status.wait_for(all)).await;
    match waited.map(|status| status.map(drop)) {
        Ok(Ok(())) => Ok(()),
        Ok(Err(_closed)) => Err(ControlContext::closed()),
        Err(_elapsed) => Err(timed_out(&context.current(), nodes, within, what)),
    }
}

fn timed_out(
    status: &ClusterStatus,
    nodes: &[NodeId],
    within: Duration,
    what: &str,
) -> ControlError {
    let names: Vec<String> = nodes.iter().map(ToString::to_string).collect();
    let (within, names) = (show_duration(within), names.join(", "));
    let message = format!("waited {within} for {names} {what}");
    let facts = selected(status, nodes).map(|node| {
        let on = node.waiting_for.as_ref();
        let on = on.map_or_else(String::new, |on| format!(", waiting for {on}"));
        format!("last status: {} is {}{on}", node.name, node.state)
    });
    let error = ControlError::new(ControlErrorCode::NotReady, message);
    let error = error.with_problem(&status.cluster, Problem::ActionTimeout);
    facts.fold(error, ControlError::fact)
}
