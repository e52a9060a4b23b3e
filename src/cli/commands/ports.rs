//! `ports`: shows planned and used ports, and the process that holds each.

use chronik_model::{NodeId, PortPlan, Service, defaults};
use chronik_ports::{PortHolder, SearchPortUse, holder_of, plan};
use chronik_supervisor::{ClusterName, ControlError, ControlErrorCode};
use serde_json::{Value, json};

use crate::cli::context::cluster::clusters;
use crate::cli::output::outcome::{CommandResult, Failure, Outcome};
use crate::cli::output::printer::Printer;
use crate::cli::output::render::Table;
use crate::cli::output::render::tables::or_dash;

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Example:\n  chronik-dev ports",
    after_long_help = "Exit codes:\n  0  ok\n  5  the cluster directories cannot be read\n\nExample:\n  chronik-dev ports --cluster orders --json"
)]
pub(crate) struct Args {
    /// Show only this cluster
    #[arg(long, value_name = "NAME")]
    cluster: Option<ClusterName>,
}

struct Row {
    cluster: Option<ClusterName>,
    /// `None` for a port of the whole cluster.
    node: Option<NodeId>,
    service: Service,
    port: u16,
    /// Whether a running supervisor reserves the port.
    reserved: bool,
    holder: Option<PortHolder>,
}

/// Runs the `ports` command, which lists the clusters' ports and the processes that hold them. Fails if the stored
/// clusters cannot be listed, or the requested cluster does not exist.
pub(crate) fn run(printer: &Printer, args: &Args) -> CommandResult {
    let rows = rows(args)?;
    let mut table = Table::new(&["CLUSTER", "NODE", "SERVICE", "PORT", "STATE", "HOLDER"]);
    for row in &rows {
        table.add_row([
            row.cluster
                .as_ref()
                .map_or_else(|| String::from("(default plan)"), ToString::to_string),
            or_dash(row.node),
            row.service.to_string(),
            row.port.to_string(),
            row.state().to_owned(),
            or_dash(row.holder.as_ref()),
        ]);
    }
    if rows.is_empty() {
        printer.print_progress("no ports");
    }
    let data: Value = rows.iter().map(Row::json).collect();
    Ok(Outcome::new(data).with_text(table.text()))
}

/// The port plans of the stored clusters; if there are none, the plan that `up` tries first.
fn rows(args: &Args) -> Result<Vec<Row>, Failure> {
    let mut rows = Vec::new();
    let wanted = |name: &ClusterName| args.cluster.as_ref().is_none_or(|wanted| wanted == name);
    for entry in clusters()?.iter().filter(|entry| wanted(&entry.name)) {
        if let Ok(Some(spec)) = entry.dir.load_spec() {
            let reserved = entry.dir.is_locked();
            rows.extend(plan_rows(Some(&entry.name), &spec.ports, reserved));
        }
    }
    if let (true, Some(name)) = (rows.is_empty(), &args.cluster) {
        let message = format!("there is no cluster {name}");
        let error = ControlError::new(ControlErrorCode::NoCluster, message);
        return Err(error.hint("chronik-dev ls shows every cluster").into());
    }
    if rows.is_empty() {
        rows.extend(plan_rows(None, &default_plan()?, false));
    }
    Ok(rows)
}

/// Returns the ports that the `up` command tries first for the nodes of a new cluster. Fails if a port is out of range.
pub(crate) fn default_plan() -> Result<PortPlan, Failure> {
    let nodes = usize::from(defaults::NODES);
    let first = plan(nodes, defaults::PORT_BASE, &SearchPortUse::On.into());
    first.map_err(|error| Failure::usage(error.to_string()))
}

fn plan_rows<'a>(
    cluster: Option<&'a ClusterName>,
    plan: &'a PortPlan,
    reserved: bool,
) -> impl Iterator<Item = Row> + 'a {
    plan.all().map(move |planned| Row {
        cluster: cluster.cloned(),
        node: planned.node,
        service: planned.service,
        port: planned.port,
        reserved,
        holder: holder_of(planned.port),
    })
}

impl Row {
    fn state(&self) -> &'static str {
        match (self.reserved, &self.holder) {
            (true, Some(_)) => "● in use",
            (true, None) => "◐ reserved",
            (false, Some(_)) => "✗ taken",
            (false, None) => "○ free",
        }
    }

    fn json(&self) -> Value {
        json!({
            "cluster": self.cluster,
            "node": self.node,
            "service": self.service,
            "port": self.port,
            "reserved": self.reserved,
            "in_use": self.holder.is_some(),
            "holder": self.holder.as_ref().map(|holder| json!({
                "pid": holder.pid,
                "name": holder.name,
            })),
        })
    }
}
