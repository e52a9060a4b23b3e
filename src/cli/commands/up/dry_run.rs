//! `up --dry-run`: shows what would be started.

use chronik_supervisor::{ClusterDir, DryRun, LaunchRequest, dry_run};
use serde_json::json;

use crate::cli::context::cluster::user_dirs;
use crate::cli::output::advice::with_advice;
use crate::cli::output::outcome::{CommandResult, Outcome};
use crate::cli::output::render::tables;

/// Describes the cluster that `up` would start, without starting it. Fails if `request` conflicts with the saved
/// configuration of an existing cluster of that name, or a port is taken.
pub(super) fn plan(request: &LaunchRequest) -> CommandResult {
    let plan =
        dry_run(&user_dirs(), request).map_err(|error| with_advice(&error, &request.cluster))?;
    let data = json!({
        "cluster": request.cluster,
        "stored": plan.stored,
        "nodes": plan.ports.nodes.len(),
        "bootstrap": plan.ports.bootstrap_address(),
        "directory": plan.directory.as_ref().map(ClusterDir::path),
        "links": if plan.is_direct { "direct" } else { "relayed" },
        "settings": request.settings,
        "ports": tables::port_plan_json(&plan.ports),
    });
    let text = plan_text(request, &plan);
    Ok(Outcome::new(data)
        .with_text(text)
        .with_warnings(plan.notices))
}

fn plan_text(request: &LaunchRequest, plan: &DryRun) -> String {
    let stored = if plan.stored { "stored" } else { "new" };
    let links = if plan.is_direct {
        "direct"
    } else {
        "through relays"
    };
    format!(
        "{stored} cluster {}, {} nodes, links {links}, bootstrap {}\n{}",
        request.cluster,
        plan.ports.nodes.len(),
        plan.ports.bootstrap_address(),
        tables::plan(&plan.ports)
    )
}
