//! Does the checks of a start, except that of free space, without changing anything (`--dry-run`).

use chronik_model::defaults::{MAX_RELAYED_NODES, PORT_BASE};
use chronik_model::{Engine, PortPlan};
use chronik_ports::PlanPolicy;

use super::error::StartError;
use super::notices::loss_of_one;
use super::prepare::{acquire, checked_spec, conflict, moved, next_ports, nodes, stored};
use crate::api::{DataLocation, LaunchRequest};
use crate::state_dir::user_dirs::UserDirs;
use crate::state_dir::{ClusterDir, entry_at};

/// What a request would start.
#[derive(Debug, Clone, PartialEq)]
pub struct DryRun {
    pub ports: PortPlan,
    /// `None` if the cluster does not exist.
    pub directory: Option<ClusterDir>,
    /// Whether the cluster is stored already.
    pub stored: bool,
    /// Whether Raft connections would run without relays.
    pub is_direct: bool,
    /// Messages for the user.
    pub notices: Vec<String>,
}

/// Returns the ports and directory that the requested cluster would use, without starting it. Fails if the request is
/// invalid, contradicts the cluster's saved configuration, or needs ports that are not available.
pub fn dry_run(user_dirs: &UserDirs, request: &LaunchRequest) -> Result<DryRun, StartError> {
    let (mut directory, mut stored) = stored(user_dirs, request)?;
    if let (None, DataLocation::Chosen(path)) = (&directory, &request.home)
        && let Some(unlisted) = entry_at(path)
    {
        stored = checked_spec(&unlisted, request)?;
        directory = Some(unlisted);
    }
    let mut notices = Vec::new();
    // A running cluster holds its ports. Do not try to lease them, because that would fail.
    let runs = directory.as_ref().is_some_and(ClusterDir::is_locked);
    let ports = match &stored {
        Some(spec) => {
            let plan = next_ports(spec, request)?;
            if !runs {
                let lease = chronik_ports::lease(&user_dirs.port_locks()?, plan.clone());
                lease.map_err(|error| conflict(user_dirs, Some(&request.cluster), error))?;
            }
            plan
        }
        None if runs => planned(request)?,
        None => {
            let acquired = acquire(user_dirs, &user_dirs.port_locks()?, request)?;
            notices.extend(moved(&acquired));
            acquired.lease.plan().clone()
        }
    };
    if stored.is_none() {
        notices.extend(loss_of_one(ports.nodes.len()));
    }
    let many = ports.nodes.len() > MAX_RELAYED_NODES;
    let engine = request
        .engine
        .as_ref()
        .or(stored.as_ref().map(|spec| &spec.engine));
    notices.extend(request.settings.notes(engine.unwrap_or(&Engine::Own)));
    Ok(DryRun {
        is_direct: many || engine.and_then(Engine::why_no_relays).is_some(),
        ports,
        directory,
        stored: stored.is_some(),
        notices,
    })
}

/// The ports that a dry run shows while another process creates the cluster. They are a guess,
/// because that process has not stored its choice yet.
fn planned(request: &LaunchRequest) -> Result<PortPlan, StartError> {
    let base = match request.ports {
        PlanPolicy::Asked(base) => base,
        PlanPolicy::Default | PlanPolicy::Random | PlanPolicy::RandomExceptPage => PORT_BASE,
    };
    let plan = chronik_ports::plan(nodes(request), base, &request.layout());
    plan.map_err(|error| StartError::NodePorts(error.into()))
}
