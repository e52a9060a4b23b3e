//! `status`: shows a running cluster.

use std::net::Ipv4Addr;
use std::time::Duration;

use chronik_client::admin::Admin;
use chronik_client::{BrokerAddress, BrokerProfile, ClientError};
use chronik_model::ClusterSpec;
use chronik_model::defaults::LOW_DISK_SPACE;
use chronik_supervisor::ClusterStatus;
use kafka_protocol::messages::MetadataRequest;

use crate::cli::context::cluster::ClusterNameArgs;
use crate::cli::context::runtime::block_on;
use crate::cli::output::outcome::{CommandResult, Exit, Outcome};
use crate::cli::output::printer::Printer;
use crate::cli::output::render::{self, tables};

const METADATA_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Example:\n  chronik-dev status",
    after_long_help = "\
Exit codes:
  0  the cluster answered; with --exit-code: all nodes are ready, and chronik.toml is applied
  3  with --exit-code: a node is not ready, chronik.toml is not applied yet, or a port for containers does not answer
  4  with --exit-code: a node exited unexpectedly
  6  no such cluster, or not running
  8  the cluster directory is locked and its supervisor does not answer

Example:
  chronik-dev status --exit-code --json"
)]
pub(crate) struct Args {
    #[command(flatten)]
    cluster: ClusterNameArgs,
    /// Exit with an error unless all nodes are ready and chronik.toml is applied
    #[arg(long)]
    exit_code: bool,
}

/// Prints the cluster's status. Fails if the cluster is not running.
pub(crate) fn run(printer: &Printer, args: &Args) -> CommandResult {
    block_on(async {
        let cluster = args.cluster.choose(printer)?;
        let handle = cluster.connect().await?;
        let status = handle.status().await?;
        let mut outcome = Outcome::new(render::to_json(&status));
        let full = handle.dir().check_space(LOW_DISK_SPACE).err();
        outcome.warnings.extend(full.map(|full| full.to_string()));
        if args.exit_code {
            outcome.exit = exit(&status);
            if outcome.exit == Exit::Ok
                && let Some(problem) = check_container_listeners(&cluster.spec()?).await
            {
                outcome.exit = Exit::NotReady;
                outcome.warnings.push(problem);
            }
        }
        Ok(outcome.with_text(tables::status(&status, printer.stdout, printer.verbosity)))
    })
}

fn exit(status: &ClusterStatus) -> Exit {
    if status.nodes.iter().any(|node| node.died) {
        return Exit::NodeDied;
    }
    if status.ready_nodes() < status.nodes.len() || !status.is_set_up() {
        return Exit::NotReady;
    }
    Exit::Ok
}

/// Requests Metadata on the port that containers dial, for each listener. This is the health check of the image. Returns
/// the first problem.
async fn check_container_listeners(spec: &ClusterSpec) -> Option<String> {
    let within = spec.engine.request_timeout(METADATA_TIMEOUT);
    for listener in &spec.containers {
        let port = listener
            .bootstrap_ports()
            .first()
            .copied()
            .unwrap_or(listener.ports[0]);
        let ip = Some(listener.address)
            .filter(|ip| !ip.is_unspecified())
            .unwrap_or(Ipv4Addr::LOCALHOST);
        let broker = BrokerProfile::of(spec)
            .for_listener(&spec.security, &listener.security)
            .at((ip, port).into());
        if let Err(error) = request_metadata(&broker, within).await {
            return Some(format!(
                "{} does not answer a Metadata request: {error}",
                listener.bootstrap()
            ));
        }
    }
    None
}

/// This does not resolve the advertised host, which only the containers may know.
async fn request_metadata(broker: &BrokerAddress, within: Duration) -> Result<(), ClientError> {
    let request = MetadataRequest::default().with_topics(Some(Vec::new()));
    Admin::connect(broker, within)
        .await?
        .call(request)
        .await
        .map(drop)
}
