//! `metrics`: summarizes the nodes' Prometheus metrics, or writes configuration files for
//! Prometheus and Grafana.

mod dashboard;
mod digest;
mod export;
mod histogram;
#[cfg(test)]
pub(crate) mod samples;
mod scrape;
mod tables;
mod watch;

use std::path::PathBuf;
use std::time::Duration;

use chronik_model::{Capability, NodeId, NodePorts, show_duration};
use chronik_supervisor::Selector;
#[cfg(test)]
pub(crate) use digest::{Latency, digest};
pub(crate) use digest::{LatencyScope, NodeFigures, OperationFigures};
pub(crate) use histogram::Quantile;
use serde_json::json;
pub(crate) use watch::NodeDigest;

use crate::cli::context::cluster::{Cluster, ClusterNameArgs};
use crate::cli::context::duration::millis;
use crate::cli::context::runtime::block_on;
use crate::cli::output::outcome::{CommandResult, Exit, Failure, FailureCode, Outcome};
use crate::cli::output::printer::Printer;

/// The time of a measurement. For a longer one, `--export` configures Prometheus.
const WINDOW: Duration = Duration::from_secs(2);

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Example:\n  chronik-dev metrics controller",
    after_long_help = "\
SEL selects the nodes by number or by role, as `kill --help` explains.

Every node is scraped eleven times in two seconds. Rates are averages over that time. Latencies
come from histograms, so they are as exact as the buckets. Fetch latencies include the time that
consumers wait for records. If there was no request in that time, the latency covers the time since
the node started, and is marked with a star.

With --export, nothing is scraped. DIR gets prometheus.yml with the cluster's targets,
grafana/chronik-dev.json to import, and a README. Files that chronik-dev did not write, or that
were changed, are never overwritten.

Exit codes:
  0    ok, even if some nodes do not answer
  2    usage error
  5    another file exists at the place of an export file, or a file cannot be written
  6    no such cluster, or not running
  130  interrupted

Example:
  chronik-dev metrics --export monitoring"
)]
pub(crate) struct Args {
    /// Nodes to measure [default: all]
    #[arg(value_name = "SEL")]
    select: Option<Selector>,
    /// Write the Prometheus and Grafana configuration to this directory
    #[arg(long, value_name = "DIR")]
    export: Option<PathBuf>,
    #[command(flatten)]
    cluster: ClusterNameArgs,
}

/// Runs the `metrics` command, which prints the nodes' metrics. With `--export`, writes a Prometheus configuration and
/// a Grafana dashboard instead. Fails if the engine has no metrics. Printing also fails if the cluster is not running.
pub(crate) fn run(printer: &Printer, args: &Args) -> CommandResult {
    let cluster = args.cluster.choose(printer)?;
    let spec = cluster.load_spec_requiring(Capability::Metrics, "metrics")?;
    block_on(async {
        if args.export.is_none() {
            // If the cluster is stopped, `connect` returns a better error than "no node answers".
            cluster.connect().await?;
        }
        let nodes: Vec<(NodeId, NodePorts)> = cluster
            .nodes(&spec, args.select.as_ref())
            .await?
            .into_iter()
            .map(|node| (node, spec.ports.ports_of(node)))
            .collect();
        if let Some(directory) = &args.export {
            return export::run(directory, &spec.name, &nodes);
        }
        let watched = tokio::select! {
            watched = watch::watch(&nodes, WINDOW) => watched,
            _interrupt = tokio::signal::ctrl_c() => return Err(Failure::interrupted()),
        };
        conclude(printer, &cluster, &watched)
    })
}

fn conclude(printer: &Printer, cluster: &Cluster, nodes: &[NodeDigest]) -> CommandResult {
    let name = cluster.name.as_str();
    let data = json!({
        "cluster": name,
        "window_ms": millis(WINDOW),
        "nodes": nodes.iter().map(tables::json).collect::<Vec<_>>(),
    });
    if nodes.iter().all(|node| node.figures.is_err()) {
        let message = format!("no node of cluster {name:?} answered on its metrics port");
        let failure = Failure::new(Exit::NoCluster, FailureCode::NoAnswer, message).with_data(data);
        let failure = failure
            .hint(cluster.command_line("status"))
            .hint(cluster.command_line("start all"));
        return Err(nodes.iter().fold(failure, |failure, node| {
            let reason = node.figures.as_ref().err();
            failure.fact(format!("{}: {}", node.node, reason.map_or("", |r| r)))
        }));
    }
    let silent = nodes.iter().filter_map(|node| {
        let reason = node.figures.as_ref().err()?;
        Some(format!(
            "{} did not answer on its metrics port: {reason}",
            node.node
        ))
    });
    let headline = format!("cluster {name}, over {}", show_duration(WINDOW));
    Ok(Outcome::new(data)
        .with_warnings(silent.collect())
        .with_text(tables::render(&headline, nodes, printer.stdout)))
}
