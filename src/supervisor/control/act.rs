//! Executes `kill`, `stop`, `start`, `restart`, `pause` and `resume`: resolves the selector to
//! nodes, applies the action, waits until it has taken effect, and measures how long that takes.

use std::time::Duration;

use chronik_model::{Capability, NodeId};
use tokio::time::Instant;

use super::election::ElectionMeasurement;
use super::node_waits::{selected_nodes, wait_disconnected, wait_started};
use super::{injector, roles};
use crate::actor::context::ControlContext;
use crate::api::{
    ActionRequest, ActionResult, ClusterStatus, Command, ControlError, ControlErrorCode, Fault,
    InjectedFault, NodeAction, NodeState, NodeView, Problem, SelectorContext,
};
use crate::probe::end_idle_state;

/// Kills, stops, starts, restarts, pauses or resumes the nodes that `request` selects, and waits until that
/// has taken effect. Fails if the selector cannot be resolved to nodes, a node to start is paused, or the wait times
/// out.
pub(super) async fn act(
    context: &mut ControlContext,
    request: &ActionRequest,
) -> Result<ActionResult, ControlError> {
    let role = request.select.role();
    let role = roles::find(&role, &context.current_status(), &context.profile).await;
    let old_leader = role.holder;
    let before = context.current_status();
    let nodes = resolve(request, &before, old_leader)?;
    let mut affected = Vec::new();
    let mut warnings = Vec::new();
    for node in selected_nodes(&before, &nodes) {
        match no_op(request.action, node) {
            Some(reason) => warnings.push(format!("{} {reason}", node.name)),
            None => affected.push(node.id),
        }
    }
    if request.action == NodeAction::Pause && context.engine.has(Capability::RaftGroups) {
        // The injector does this too, but there it would count as time of the election.
        end_idle_state(&before).await;
    }
    let began = Instant::now();
    let election = ElectionMeasurement::new(&role, request, &nodes, &before);
    let elected = election.measure(context.clone(), began);
    let work = async {
        let faults = apply(context, request, &nodes).await?;
        let took = faults
            .iter()
            .map(|fault| fault.took)
            .max()
            // A restart goes on after its faults.
            .filter(|_| request.action != NodeAction::Restart)
            .unwrap_or_else(|| began.elapsed());
        Ok::<_, ControlError>((faults, took))
    };
    let (done, elected) = tokio::join!(work, elected);
    let (faults, took) = done?;
    if let (Some(traffic), Some(after), Some(old)) = (&context.traffic, elected.after, old_leader) {
        traffic.lock().note_election(old, after);
    }
    Ok(ActionResult {
        nodes: affected,
        faults,
        took_ms: took.as_secs_f64() * 1e3,
        old_leader: old_leader.map(|leader| leader.to_string()),
        new_leader: elected.leader.map(|leader| leader.to_string()),
        election_ms: elected.after.map(|after| after.as_secs_f64() * 1e3),
        warnings,
    })
}

fn resolve(
    request: &ActionRequest,
    status: &ClusterStatus,
    holder: Option<NodeId>,
) -> Result<Vec<NodeId>, ControlError> {
    let applies = |node: &&NodeView| no_op(request.action, node).is_none();
    let candidates = status.nodes.iter().filter(applies);
    let nodes = request.select.resolve(&SelectorContext {
        cluster: &status.cluster,
        nodes: status.nodes.len(),
        candidates: candidates.map(|node| node.id).collect(),
        holder,
    })?;
    // `start` fails for a paused node: it has a process, and only `resume` continues it.
    let paused = selected_nodes(status, &nodes).find(|node| node.state == NodeState::Paused);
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
    let runs = node.pid.is_some();
    let paused = node.state == NodeState::Paused;
    match action {
        NodeAction::Restart => None,
        NodeAction::Start => runs.then_some("is already running"),
        NodeAction::Resume => (!paused).then_some("is not paused"),
        _ if !runs => Some("is not running"),
        NodeAction::Pause => paused.then_some("is already paused"),
        NodeAction::Kill | NodeAction::Stop => None,
    }
}

/// Applies the action and waits until the nodes are in the requested state.
async fn apply(
    context: &mut ControlContext,
    request: &ActionRequest,
    nodes: &[NodeId],
) -> Result<Vec<InjectedFault>, ControlError> {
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
    let mut stops = Vec::new();
    for node in nodes {
        stops.extend(apply_one(context, NodeAction::Stop, None, &[*node]).await?);
        apply_one(context, NodeAction::Start, None, &[*node]).await?;
    }
    Ok(stops)
}

async fn apply_one(
    context: &mut ControlContext,
    action: NodeAction,
    lasting: Option<Duration>,
    nodes: &[NodeId],
) -> Result<Vec<InjectedFault>, ControlError> {
    if let Some(fault) = action.fault() {
        let faults = nodes.iter().map(|node| Fault::Process(*node, fault));
        let injected = injector::inject(context, faults.collect(), lasting).await?;
        if action.ends_process() && context.engine.has(Capability::RaftGroups) {
            wait_disconnected(context, nodes).await;
        }
        return Ok(injected);
    }
    context
        .command(Command::Act(action, nodes.to_vec()))
        .await?;
    if action == NodeAction::Start {
        wait_started(context, nodes).await?;
    }
    Ok(Vec::new())
}
