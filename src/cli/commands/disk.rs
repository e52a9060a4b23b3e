//! `disk`: fills, slows, damages or removes the data directories of nodes.

use std::time::Duration;

use chronik_supervisor::{DiskFault, Fault, FileClass, NodeState, NodeView, Selector};

use crate::cli::context::cluster::{Cluster, ClusterNameArgs};
use crate::cli::context::duration::parse_fault_duration;
use crate::cli::context::faults::FaultTarget;
use crate::cli::context::runtime::block_on;
use crate::cli::output::outcome::{CommandResult, Exit, Failure, FailureCode};
use crate::cli::output::printer::Printer;

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Example:\n  chronik-dev disk fill leader:orders/0 --for 10s",
    after_long_help = "\
SEL selects the nodes, as `kill --help` explains. Each node gets a fault of its own.

Exit codes:
  0  done
  2  no such node
  3  the fault had no effect
  5  the node is not in the state that the fault needs, or --accept-loss is missing
  6  no such cluster, or not running

Examples:
  chronik-dev disk fill leader:orders/0 --for 10s
  chronik-dev disk slow 2 20ms
  chronik-dev kill 2 && chronik-dev disk lose 2 --accept-loss && chronik-dev start 2"
)]
pub(crate) struct Args {
    #[command(subcommand)]
    what: DiskCommand,
}

#[derive(Debug, clap::Subcommand)]
enum DiskCommand {
    /// Simulate a full disk on a running node
    Fill {
        #[command(flatten)]
        target: NodeArgs,
        /// Remove the fault after this time
        #[arg(long = "for", value_name = "TIME", value_parser = parse_fault_duration)]
        lasting: Option<Duration>,
    },
    /// Make each fsync of a running node take longer
    Slow {
        #[command(flatten)]
        target: NodeArgs,
        /// Delay of each fsync, such as 20ms
        #[arg(value_name = "DELAY", value_parser = parse_fault_duration)]
        delay: Duration,
        /// Remove the fault after this time
        #[arg(long = "for", value_name = "TIME", value_parser = parse_fault_duration)]
        lasting: Option<Duration>,
    },
    /// Delete all data of a node that is down
    Lose(LossArgs),
    /// Corrupt the write-ahead log of a node that is down
    ///
    /// The command flips one bit, and overwrites 4 KiB with zeros.
    Damage(LossArgs),
}

#[derive(Debug, clap::Args)]
struct NodeArgs {
    /// Nodes, such as 2, leader:orders/0 or all
    #[arg(value_name = "SEL")]
    select: Selector,
    #[command(flatten)]
    cluster: ClusterNameArgs,
}

#[derive(Debug, clap::Args)]
struct LossArgs {
    #[command(flatten)]
    target: NodeArgs,
    /// Accept that records which only this node has are lost
    ///
    /// A stored cluster needs this option. A temporary cluster, such as that of `up --ephemeral`, does not.
    #[arg(long)]
    accept_loss: bool,
}

/// Runs the `disk` command, which simulates a full, slow, lost or damaged disk on the selected nodes. Fails if the cluster is
/// not running, or the supervisor cannot inject the fault.
pub(crate) fn run(printer: &Printer, args: &Args) -> CommandResult {
    match &args.what {
        DiskCommand::Fill { target, lasting } => inject(
            target.cluster.choose(printer)?,
            &target.select,
            DiskFault::Full,
            *lasting,
        ),
        DiskCommand::Slow {
            target,
            delay,
            lasting,
        } => inject(
            target.cluster.choose(printer)?,
            &target.select,
            DiskFault::Slow(*delay),
            *lasting,
        ),
        DiskCommand::Lose(loss) => destroy(loss, DiskFault::Loss),
        DiskCommand::Damage(loss) => destroy(
            loss,
            DiskFault::Damage {
                class: FileClass::Wal,
                // Fixed, so that a test damages the same file in the same way each time.
                seed: 1,
            },
        ),
    }
}

fn destroy(args: &LossArgs, fault: DiskFault) -> CommandResult {
    let cluster = args.target.cluster.cluster_for_deletion()?;
    if !cluster.spec()?.ephemeral && !args.accept_loss {
        let message = format!(
            "cluster {} is a stored cluster, and would lose the records that only this node has",
            cluster.name
        );
        return Err(
            Failure::new(Exit::Precondition, FailureCode::Precondition, message).hint(
                "add --accept-loss, or use a temporary cluster, which `up --ephemeral` starts",
            ),
        );
    }
    inject(cluster, &args.target.select, fault, None)
}

/// Injects one fault for each selected node.
fn inject(
    cluster: Cluster,
    select: &Selector,
    fault: DiskFault,
    lasting: Option<Duration>,
) -> CommandResult {
    let is_candidate = |node: &NodeView| match fault {
        DiskFault::Full | DiskFault::Slow(_) => node.state == NodeState::Ready,
        _ => node.pid.is_none(),
    };
    block_on(async {
        let mut target = FaultTarget::connect(cluster).await?;
        let nodes = target.select(select, is_candidate).await?;
        let faults = nodes.into_iter().map(|node| Fault::Disk(node, fault));
        target.inject(faults.collect(), lasting).await
    })
}
