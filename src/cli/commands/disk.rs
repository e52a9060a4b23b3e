//! `disk`: fills, slows, damages or removes the data directory of a node.

use std::time::Duration;

use chronik_supervisor::{DiskFault, Fault, FileClass, Selector};

use crate::cli::context::cluster::{Cluster, ClusterNameArgs};
use crate::cli::context::duration::parse_fault_duration;
use crate::cli::context::runtime::block_on;
use crate::cli::output::outcome::{CommandResult, Exit, Failure};
use crate::cli::output::printer::Printer;

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Example:\n  chronik-dev disk fill leader:orders/0 --for 10s",
    after_long_help = "\
Exit codes:
  0  done
  2  no such node, or more than one node is selected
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
    /// Corrupt a file of a node that is down
    ///
    /// The command flips one bit of the file, and overwrites 4 KiB with zeros.
    Damage {
        #[command(flatten)]
        loss: LossArgs,
        /// The kind of file
        #[arg(long, value_enum, default_value = "wal", value_name = "KIND")]
        file: FileClass,
        /// Seed for the choice of the damaged position [default: random]
        #[arg(long, value_name = "N")]
        seed: Option<u64>,
    },
}

#[derive(Debug, clap::Args)]
struct NodeArgs {
    /// One node, such as 2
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
            &target.cluster.choose(printer)?,
            &target.select,
            DiskFault::Full,
            *lasting,
        ),
        DiskCommand::Slow {
            target,
            delay,
            lasting,
        } => inject(
            &target.cluster.choose(printer)?,
            &target.select,
            DiskFault::Slow(*delay),
            *lasting,
        ),
        DiskCommand::Lose(loss) => destroy(loss, DiskFault::Loss),
        DiskCommand::Damage { loss, file, seed } => destroy(
            loss,
            DiskFault::Damage {
                class: *file,
                seed: seed.unwrap_or_else(rand::random),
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
        return Err(Failure::new(Exit::Precondition, "PRECONDITION", message)
            .hint("add --accept-loss, or use a temporary cluster, which `up --ephemeral` starts"));
    }
    inject(&cluster, &args.target.select, fault, None)
}

fn inject(
    cluster: &Cluster,
    select: &Selector,
    fault: DiskFault,
    lasting: Option<Duration>,
) -> CommandResult {
    block_on(async {
        let [node] = cluster.nodes(&cluster.spec()?, Some(select)).await?[..] else {
            return Err(Failure::usage(format!("{select} selects several nodes"))
                .hint("run the command once for each node"));
        };
        cluster.inject(Fault::Disk(node, fault), lasting).await
    })
}
