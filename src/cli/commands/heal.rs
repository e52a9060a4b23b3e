//! `heal`: ends one fault, or all.

use chronik_supervisor::{FaultId, HealScope};

use crate::cli::context::cluster::ClusterNameArgs;
use crate::cli::context::faults;
use crate::cli::context::runtime::block_on;
use crate::cli::output::outcome::CommandResult;
use crate::cli::output::printer::Printer;

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Example:\n  chronik-dev heal",
    after_long_help = "\
Exit codes:
  0  done
  3  a node was not ready in time
  4  a node exited while starting
  5  no active fault has this id
  6  no such cluster, or not running

Examples:
  chronik-dev heal
  chronik-dev heal 2"
)]
pub(crate) struct Args {
    /// The id of the fault, as `status` lists it. Without an id, all faults end, and every node that is down is started
    #[arg(value_name = "ID")]
    id: Option<u64>,
    #[command(flatten)]
    cluster: ClusterNameArgs,
}

/// Ends one fault or all. Fails if the cluster is not running, the id is unknown, or a node does not start.
pub(crate) fn run(printer: &Printer, args: &Args) -> CommandResult {
    block_on(async {
        let handle = args.cluster.choose(printer)?.connect().await?;
        let scope = args.id.map(FaultId).map_or(HealScope::All, HealScope::One);
        faults::heal(&handle, scope).await
    })
}
