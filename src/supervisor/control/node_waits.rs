//! Waits until nodes have reached a state.

use std::sync::Arc;
use std::time::Duration;

use chronik_model::{NodeId, show_duration};
use tokio::time::{Instant, timeout_at};

use crate::actor::context::ControlContext;
use crate::api::{ClusterStatus, ControlError, ControlErrorCode, NodeState, NodeView, Problem};

/// Timeout until a process has started, or has exited after its grace period.
pub(super) const REAP_TIMEOUT: Duration = Duration::from_secs(10);
/// Nodes notice the exit of a peer within milliseconds. Behind a network fault, they need their ping timeout.
const DISCONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// Waits until the running nodes have lost their connections to `ended`, whose processes have exited. Otherwise the user's
/// next command could create a topic with replicas on those nodes. Returns after [`DISCONNECT_TIMEOUT`] in any case.
pub(super) async fn wait_disconnected(context: &mut ControlContext, ended: &[NodeId]) {
    let is_noticed = |status: &Arc<ClusterStatus>| {
        let running = status.nodes.iter().filter(|node| node.state.can_answer());
        running
            .flat_map(|node| &node.connected_peers)
            .filter(|peer| ended.contains(peer))
            // A fault with a duration may be over already.
            .all(|peer| status.nodes[peer.position()].pid.is_some())
    };
    let deadline = Instant::now() + DISCONNECT_TIMEOUT;
    drop(timeout_at(deadline, context.status.wait_for(is_noticed)).await);
}

/// Waits until `nodes` are ready. Readiness requires a running majority of the cluster, so without one this only waits
/// until their processes have started. Fails on a timeout, or if one of them exits.
pub(super) async fn wait_started(
    context: &mut ControlContext,
    nodes: &[NodeId],
) -> Result<(), ControlError> {
    let status = context.current_status();
    let runs = |node: &&NodeView| {
        nodes.contains(&node.id) || (node.pid.is_some() && node.state != NodeState::Paused)
    };
    if status.nodes.iter().filter(runs).count() < status.nodes.len() / 2 + 1 {
        let started = |now: &NodeView| now.state.can_answer();
        return wait(context, nodes, (REAP_TIMEOUT, "to start"), started).await;
    }
    let settled = |now: &NodeView| now.is_ready() || now.state == NodeState::Exited;
    let within = context.engine.ready_timeout();
    wait(context, nodes, (within, "to become ready"), settled).await?;
    let status = context.current_status();
    selected_nodes(&status, nodes)
        .find(|node| node.state == NodeState::Exited)
        .map_or(Ok(()), |node| Err(node.start_error(&status.cluster)))
}

/// Waits until all of `nodes` satisfy `predicate`. `description` completes the timeout message, such as "to pause" in
/// "waited 3s for node-1 to pause".
///
/// Fails after `timeout`, or if the supervisor's event loop has ended.
pub(super) async fn wait(
    context: &mut ControlContext,
    nodes: &[NodeId],
    (timeout, description): (Duration, &str),
    predicate: impl Fn(&NodeView) -> bool,
) -> Result<(), ControlError> {
    let all = |status: &Arc<ClusterStatus>| selected_nodes(status, nodes).all(&predicate);
    let deadline = Instant::now() + timeout;
    let waited = timeout_at(deadline, context.status.wait_for(all)).await;
    match waited.map(|status| status.map(drop)) {
        Ok(Ok(())) => Ok(()),
        Ok(Err(_closed)) => Err(ControlContext::shutdown_error()),
        Err(_elapsed) => Err(timed_out(
            &context.current_status(),
            nodes,
            timeout,
            description,
        )),
    }
}

fn timed_out(
    status: &ClusterStatus,
    nodes: &[NodeId],
    within: Duration,
    what: &str,
) -> ControlError {
    let names: Vec<String> = nodes.iter().map(ToString::to_string).collect();
    let within = show_duration(within);
    let names = names.join(", ");
    let message = format!("waited {within} for {names} {what}");
    let facts = selected_nodes(status, nodes).map(|node| {
        let on = node.waiting_for.as_ref();
        let on = on.map_or_else(String::new, |on| format!(", waiting for {on}"));
        format!("last status: {} is {}{on}", node.name, node.state)
    });
    let error = ControlError::new(ControlErrorCode::NotReady, message);
    let stuck = selected_nodes(status, nodes).find(|node| node.has_lost_entries);
    let problem = stuck.map_or(Problem::ActionTimeout, |node| {
        Problem::LostEntries(Some(node.id))
    });
    let error = error.with_problem(&status.cluster, problem);
    facts.fold(error, ControlError::with_detail)
}

/// The entries of `status` for the given nodes.
pub(super) fn selected_nodes<'a>(
    status: &'a ClusterStatus,
    nodes: &'a [NodeId],
) -> impl Iterator<Item = &'a NodeView> {
    status.nodes.iter().filter(|node| nodes.contains(&node.id))
}
