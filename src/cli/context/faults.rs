//! What the fault commands and the dashboard share: they select nodes, change the faults, and return when the cluster has
//! reacted.

use std::time::Duration;

use chronik_client::BrokerProfile;
use chronik_model::defaults::DEAD_AFTER;
use chronik_model::{NodeId, show_duration};
use chronik_supervisor::{
    ActionResult, ActiveFault, ClusterHandle, ClusterStatus, ControlError, ControlErrorCode,
    DiskFault, Fault, FaultId, HealScope, InjectedFault, LinkFault, NodeAction, NodeView, Problem,
    Reaction, Role, RoleHolder, RoleMove, Selector, select,
};
use serde::Serialize;

use super::cluster::Cluster;
use crate::cli::output::outcome::{CommandResult, Failure, Outcome};
use crate::cli::output::render::{format_count, to_json};

/// A running cluster, as it was before a fault of its links, its clients or its disks.
pub(crate) struct FaultTarget {
    cluster: Cluster,
    handle: ClusterHandle,
    status: ClusterStatus,
    profile: BrokerProfile,
    /// The controller, and the roles that the selectors have named.
    watched: Vec<RoleHolder>,
}

/// The JSON output of `net` and `disk`.
#[derive(Serialize)]
struct Injection {
    /// The id of the first fault. Only `disk` injects several, one for each node.
    id: FaultId,
    /// The first fault in words.
    fault: String,
    /// The evidence that the first fault took effect.
    proof: Option<String>,
    /// The ids of all faults of this command.
    fault_ids: Vec<FaultId>,
    /// All faults that are active now.
    faults: Vec<ActiveFault>,
}

/// The JSON output of `heal`.
#[derive(Serialize)]
struct Healing {
    /// The faults that this command has ended.
    ended: Vec<ActiveFault>,
    /// The faults that are still active.
    faults: Vec<ActiveFault>,
}

impl FaultTarget {
    /// Fails if the cluster is not running.
    pub(crate) async fn connect(cluster: Cluster) -> Result<Self, Failure> {
        let handle = cluster.connect().await?;
        let status = handle.quick_status().await?;
        Ok(Self {
            profile: BrokerProfile::of(&cluster.spec()?),
            watched: controller(&status).into_iter().collect(),
            status,
            handle,
            cluster,
        })
    }

    pub(crate) fn all_nodes(&self) -> impl Iterator<Item = NodeId> {
        self.status.nodes.iter().map(|node| node.id)
    }

    /// Returns the nodes that `selector` names; words such as `any` choose among those that pass `is_candidate`. Fails
    /// if that is no node.
    pub(crate) async fn select(
        &mut self,
        selector: &Selector,
        is_candidate: impl Fn(&NodeView) -> bool,
    ) -> Result<Vec<NodeId>, ControlError> {
        let selection = select(selector, &self.status, &self.profile, is_candidate).await?;
        if selection.nodes.is_empty() {
            let message = format!("{selector} selects no node to which this fault applies");
            return Err(ControlError::new(ControlErrorCode::Precondition, message)
                .with_problem(&self.status.cluster, Problem::NoSuchNode));
        }
        let holder = selection.holder;
        self.watched
            .extend(holder.filter(|holder| !self.watched.contains(holder)));
        Ok(selection.nodes)
    }

    /// Injects at least one fault, and waits for the cluster's reaction. The faults end after `duration` or, if that is
    /// `None`, when they are healed. Fails if a fault is not possible in the cluster's current state, or has no effect.
    pub(crate) async fn inject(
        self,
        faults: Vec<Fault>,
        duration: Option<Duration>,
    ) -> CommandResult {
        let injected = self.handle.inject_all(faults.clone(), duration).await?;
        let mut lines: Vec<String> = faults
            .iter()
            .zip(&injected)
            .map(|(fault, injected)| self.describe(fault, injected, duration))
            .collect();
        let mut reaction = if faults.iter().any(can_move_roles) {
            self.handle.await_reaction(self.watched).await?
        } else {
            Reaction::default()
        };
        if self.status.engine.is_none() && faults.iter().any(may_look_like_an_outage) {
            reaction.warnings.push(format!(
                "nodes take a peer for down after {} without a ping, so leaders may still move after this command has returned",
                show_duration(DEAD_AFTER)
            ));
        }
        lines.extend(reaction.moves.iter().map(describe_move));
        let data = Injection {
            id: injected[0].id,
            fault: faults[0].to_string(),
            proof: injected[0].proof.clone(),
            fault_ids: injected.iter().map(|fault| fault.id).collect(),
            faults: self.handle.quick_status().await?.faults,
        };
        Ok(Outcome::new(to_json(&data))
            .with_text(lines.join("\n"))
            .with_warnings(reaction.warnings))
    }

    fn describe(
        &self,
        fault: &Fault,
        injected: &InjectedFault,
        duration: Option<Duration>,
    ) -> String {
        let heal = self.cluster.command_line(&format!("heal {}", injected.id));
        match (duration, &injected.proof, request_count(fault)) {
            (_, Some(proof), _) if fault.is_instant() => format!("{fault}: {proof}"),
            (Some(duration), ..) => format!("{fault} for {}", show_duration(duration)),
            (None, _, Some(count)) => {
                let requests = format_count(count.into(), "request");
                format!("{fault}: ends after {requests}, or with {heal}")
            }
            (None, _, None) => format!("{fault} until {heal}"),
        }
    }
}

fn controller(status: &ClusterStatus) -> Option<RoleHolder> {
    Some(RoleHolder {
        role: Role::Controller,
        node: status.controller()?,
    })
}

fn describe_move(RoleMove { role, from, to }: &RoleMove) -> String {
    format!("{role}: {from} -> {to}")
}

/// Only a fault of a link or a full disk makes the nodes elect other leaders.
fn can_move_roles(fault: &Fault) -> bool {
    matches!(fault, Fault::Link(_) | Fault::Disk(_, DiskFault::Full))
}

/// The nodes may or may not count each other as down across such a slow link, so no command can wait for the result.
fn may_look_like_an_outage(fault: &Fault) -> bool {
    matches!(fault, Fault::Link(LinkFault::Slow { delay, .. }) if *delay >= DEAD_AFTER)
}

/// The number of requests after which `fault` ends by itself, if it has such a limit.
fn request_count(fault: &Fault) -> Option<u32> {
    match fault {
        Fault::Client(fault) => fault.effect.filter()?.count,
        _ => None,
    }
}

/// Applies `action` as [`ClusterHandle::apply_action`] does, and then waits for the cluster's reaction.
pub(crate) async fn act(
    handle: &ClusterHandle,
    action: NodeAction,
    selector: &Selector,
    duration: Option<Duration>,
) -> Result<ActionResult, ControlError> {
    let controller = controller(&handle.quick_status().await?);
    let mut result = handle
        .apply_action(action, selector.clone(), duration)
        .await?;
    let holder = result.old_leader.iter().flat_map(|name| name.parse());
    let selected = holder.map(|node| RoleHolder {
        role: selector.role(),
        node,
    });
    let watched = selected.chain(controller).collect();
    let reaction = handle.await_reaction(watched).await?;
    result.warnings.extend(reaction.warnings);
    Ok(result)
}

/// Ends the faults of `scope`, and waits for the cluster's reaction. Fails if `scope` names no active fault, or a node
/// does not start.
pub(crate) async fn heal(handle: &ClusterHandle, scope: HealScope) -> CommandResult {
    let loss = handle.dir().data_loss_warning();
    let ended = handle.heal(scope).await?;
    let reaction = handle.await_reaction(Vec::new()).await?;
    let lines: Vec<String> = ended
        .iter()
        .map(|fault| format!("ended {}", fault.text))
        .collect();
    let text = if lines.is_empty() {
        String::from("no active faults")
    } else {
        lines.join("\n")
    };
    let data = Healing {
        ended,
        faults: handle.quick_status().await?.faults,
    };
    Ok(Outcome::new(to_json(&data))
        .with_text(text)
        .with_warnings(loss.into_iter().chain(reaction.warnings).collect()))
}
