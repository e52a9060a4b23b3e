//! Waits until the cluster has reacted to its faults, so that the user's next command meets the new state.
//!
//! The wait looks at the faults that are active, and not at the last change. So it serves a fault that begins, one that
//! is healed, and one that expires meanwhile. The cluster has reacted when:
//!
//! 1. each node has noticed which peers it reaches,
//! 2. the majority has a controller, and its nodes are ready, and
//! 3. each watched role is on a node that can serve it.
//!
//! The nodes of another engine do not report their peers, so only the last condition applies there.

use chronik_model::{Capability, NodeId, show_duration};
use futures::future::join_all;
use tokio::time::{Instant, sleep};

use super::connectivity::{Connectivity, Contact};
use super::roles::{self, RoleView};
use crate::actor::context::ControlContext;
use crate::api::{ClusterState, ClusterStatus, Reaction, Role, RoleHolder, RoleMove};
use crate::probe::ASK_AGAIN;
use crate::wait::{Unmet, unmet};

const NO_MAJORITY: &str = "no majority of the nodes is running and connected, so the cluster can elect no leader and accepts no writes";
const UNCERTAIN_MAJORITY: &str = "the majority has a slow link or a starting node, so this command has not waited for new leaders";

/// Returns when the cluster has reacted, or with a warning if it cannot or has not done so in time.
pub(super) async fn wait(context: &ControlContext, watched: &[RoleHolder]) -> Reaction {
    let timeout = context.failover_timeout();
    let deadline = Instant::now() + timeout;
    loop {
        match check(context, &context.current_status(), watched).await {
            Ok(reaction) => return reaction,
            Err(last) if Instant::now() > deadline => {
                let timeout = show_duration(timeout);
                return warning(format!(
                    "the cluster has not reacted after {timeout}: {last}"
                ));
            }
            Err(_) => sleep(ASK_AGAIN).await,
        }
    }
}

async fn check(
    context: &ControlContext,
    status: &ClusterStatus,
    watched: &[RoleHolder],
) -> Result<Reaction, Unmet> {
    let connectivity = Connectivity(status);
    if status.state == ClusterState::Stopping || connectivity.running().next().is_none() {
        return Ok(Reaction::default());
    }
    let has_reports = context.engine.has(Capability::RaftGroups);
    if has_reports {
        connectivity.check_peers()?;
    }
    match connectivity.best_majority() {
        Contact::Broken => return Ok(warning(NO_MAJORITY.to_owned())),
        Contact::Uncertain => {
            let is_cut_off =
                |holder: &RoleHolder| connectivity.with_majority(holder.node) == Contact::Broken;
            return Ok(if watched.iter().any(is_cut_off) {
                warning(UNCERTAIN_MAJORITY.to_owned())
            } else {
                Reaction::default()
            });
        }
        Contact::Working if has_reports => check_majority(context, &connectivity)?,
        Contact::Working => {}
    }
    let mut reaction = Reaction::default();
    for RoleHolder { role, node } in watched {
        match new_holder(context, &connectivity, role).await? {
            Some(to) if to == *node => {}
            Some(to) => reaction.moves.push(RoleMove {
                role: role.clone(),
                from: *node,
                to,
            }),
            None => reaction.warnings.push(format!(
                "no node can become the {role}: too many replicas are down, cut off or out of disk space"
            )),
        }
    }
    Ok(reaction)
}

fn check_majority(context: &ControlContext, connectivity: &Connectivity<'_>) -> Result<(), Unmet> {
    connectivity.check_controller()?;
    // A node gets ready only when all partitions have leaders. With a delay of elections, the user wants to test that time.
    if context.election_delay.is_zero() {
        connectivity.check_readiness()?;
    }
    Ok(())
}

/// The node that has `role`, once that is a node that can serve it. `None` if there is no such node.
async fn new_holder(
    context: &ControlContext,
    connectivity: &Connectivity<'_>,
    role: &Role,
) -> Result<Option<NodeId>, Unmet> {
    if *role == Role::Controller {
        return connectivity.controller().map(Some);
    }
    let requests = connectivity
        .running()
        .filter(|node| connectivity.with_majority(node.id) == Contact::Working)
        .map(async |node| roles::ask(role, &context.profile.on_loopback(node.ports.kafka)).await);
    let views: Vec<RoleView> = join_all(requests)
        .await
        .into_iter()
        .filter_map(|response| response.ok()?)
        .collect();
    let vacant = || unmet!("there is no {role}");
    let view = views.first().ok_or_else(vacant)?;
    let can_lead = |node: &NodeId| connectivity.can_lead(*node, view);
    let is_eligible = |node: &NodeId| view.replicas.is_empty() || view.replicas.contains(node);
    let mut nodes = connectivity.running().map(|node| node.id);
    if !nodes.any(|node| is_eligible(&node) && can_lead(&node)) {
        return Ok(None);
    }
    let named: Vec<NodeId> = views.iter().filter_map(|view| view.holder).collect();
    if let Some(old) = named.iter().find(|node| !can_lead(node)) {
        return Err(unmet!("{old} is still the {role}"));
    }
    named.first().copied().map(Some).ok_or_else(vacant)
}

fn warning(text: String) -> Reaction {
    Reaction {
        moves: Vec::new(),
        warnings: vec![text],
    }
}
