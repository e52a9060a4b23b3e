//! `net`: injects network faults.

mod link;
mod requests;

use std::time::Duration;

use chronik_model::parse_duration;
use chronik_supervisor::{ClientEffect, Fault, LinkFault, RequestFilter, Selector};
use link::{LinkArgs, LinkChange, select_nodes};
use requests::{NamedError, RequestArgs};

use crate::cli::context::cluster::ClusterNameArgs;
use crate::cli::context::duration::parse_fault_duration;
use crate::cli::context::faults::FaultTarget;
use crate::cli::context::runtime::block_on;
use crate::cli::output::outcome::{CommandResult, Failure};
use crate::cli::output::printer::Printer;

/// Long help of the commands that inject a fault. Only the example differs.
macro_rules! long {
    ($example:literal) => {
        concat!(
            "\
Exit codes:
  0  done
  2  no such node, or an invalid fault
  5  no node has the selected role, the cluster has no relays between its nodes, or a fault for clients
     needs `up --client-links`
  6  no such cluster, or not running

Example:
  chronik-dev ",
            $example
        )
    };
}

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Example:\n  chronik-dev net partition leader:orders/0 --for 30s",
    after_long_help = concat!(
        "\
Nodes are selected by number or by role, as `kill --help` explains. A link is written as its two ends.
After a fault between nodes, the command returns when the cluster has reacted, or warns that it cannot.
`status` lists the active faults, and `heal` ends them.

",
        long!("net partition leader:orders/0 --for 30s
  chronik-dev net cut 1 2
  chronik-dev net slow controller all 200ms
  chronik-dev net slow client coordinator:billing 200ms
  chronik-dev net cut client:billing 2
  chronik-dev net reset client all --for 1s
  chronik-dev net lose-response produce
  chronik-dev net fail produce NOT_ENOUGH_REPLICAS --topic orders --count 5")
    )
)]
pub(crate) struct Args {
    #[command(subcommand)]
    what: NetCommand,
}

#[derive(Debug, clap::Subcommand)]
enum NetCommand {
    /// Cut nodes off from the other nodes
    #[command(after_help = "Example:\n  chronik-dev net partition leader:orders/0", after_long_help = long!("net partition 1,2 3 --for 30s"))]
    Partition {
        /// Nodes to cut off, such as 2, controller or leader:orders/0
        ///
        /// Each SEL is one group, whose nodes reach only each other. The nodes that no SEL names stay together.
        #[arg(value_name = "SEL", required = true)]
        groups: Vec<Selector>,
        #[command(flatten)]
        common: Common,
    },
    /// Drop all traffic in one direction
    #[command(after_help = "Example:\n  chronik-dev net cut 1 2", after_long_help = long!("net cut client leader:orders/0 --for 30s"))]
    Cut {
        #[command(flatten)]
        link: LinkArgs,
        #[command(flatten)]
        common: Common,
    },
    /// Delay traffic in both directions
    #[command(after_help = "Example:\n  chronik-dev net slow 1 2 200ms", after_long_help = long!("net slow controller all 200ms --for 30s"))]
    Slow {
        #[command(flatten)]
        link: LinkArgs,
        /// Delay in each direction, such as 200ms
        #[arg(value_name = "DELAY", value_parser = parse_duration)]
        delay: Duration,
        #[command(flatten)]
        common: Common,
    },
    /// Reset existing and new connections
    #[command(after_help = "Example:\n  chronik-dev net reset client all --for 1s", after_long_help = long!("net reset client all --for 1s"))]
    Reset {
        #[command(flatten)]
        link: LinkArgs,
        #[command(flatten)]
        common: Common,
    },
    /// Let a request succeed, but lose its response
    ///
    /// The node executes the request. The client's connection is then reset, so the client cannot tell whether the
    /// request has succeeded. The fault hits one request, unless you add --count or --for.
    #[command(after_help = "Example:\n  chronik-dev net lose-response produce", after_long_help = long!("net lose-response produce"))]
    LoseResponse {
        #[command(flatten)]
        requests: RequestArgs,
        #[command(flatten)]
        common: Common,
    },
    /// Hold a request back, and deliver it after its retry
    ///
    /// The client's connection is reset, so the client sends the request again. The node gets the original request
    /// after that retry and the client's next write, as in KAFKA-17754. The fault hits one request, unless you add
    /// --count or --for.
    #[command(after_help = "Example:\n  chronik-dev net deliver-late end-txn", after_long_help = long!("net deliver-late end-txn"))]
    DeliverLate {
        #[command(flatten)]
        requests: RequestArgs,
        #[command(flatten)]
        common: Common,
    },
    /// Answer requests with a Kafka error code
    ///
    /// The fault hits every request of that kind until you heal it, unless --count or --for ends it earlier.
    #[command(after_help = "Example:\n  chronik-dev net fail produce NOT_ENOUGH_REPLICAS --count 5", after_long_help = long!("net fail produce NOT_ENOUGH_REPLICAS --count 5"))]
    Fail {
        #[command(flatten)]
        requests: RequestArgs,
        /// Kafka's name or number of the error
        ///
        /// Some errors also have a form in which the request has its effect, such as NOT_LEADER_OR_FOLLOWER/executed.
        #[arg(value_name = "ERROR", value_parser = NamedError::parse, allow_negative_numbers = true)]
        error: NamedError,
        #[command(flatten)]
        common: Common,
    },
}

#[derive(Debug, clap::Args)]
struct Common {
    /// Remove the fault after this time
    #[arg(long = "for", value_name = "TIME", value_parser = parse_fault_duration)]
    lasting: Option<Duration>,
    #[command(flatten)]
    cluster: ClusterNameArgs,
}

/// Injects a network fault. Fails if the cluster is not running, a selector names no node, or the fault does not take
/// effect.
pub(crate) fn run(printer: &Printer, args: &Args) -> CommandResult {
    let common = args.what.common();
    block_on(async {
        let mut target = FaultTarget::connect(common.cluster.choose(printer)?).await?;
        let fault = args.what.fault(&mut target).await?;
        target.inject(vec![fault], common.lasting).await
    })
}

impl NetCommand {
    fn common(&self) -> &Common {
        match self {
            Self::Partition { common, .. }
            | Self::Cut { common, .. }
            | Self::Slow { common, .. }
            | Self::Reset { common, .. }
            | Self::LoseResponse { common, .. }
            | Self::DeliverLate { common, .. }
            | Self::Fail { common, .. } => common,
        }
    }

    async fn fault(&self, target: &mut FaultTarget) -> Result<Fault, Failure> {
        match self {
            Self::Partition { groups, .. } => partition(groups, target).await,
            Self::Cut { link, .. } => link.fault(LinkChange::Cut, target).await,
            Self::Slow { link, delay, .. } => link.fault(LinkChange::Slow(*delay), target).await,
            Self::Reset { link, .. } => link.fault(LinkChange::Reset, target).await,
            Self::LoseResponse { requests, common } => requests
                .fault(|filter| Ok(ClientEffect::LoseResponse(once(filter, common))))
                .map(Fault::Client),
            Self::DeliverLate { requests, common } => requests
                .fault(|filter| Ok(ClientEffect::DeliverLate(once(filter, common))))
                .map(Fault::Client),
            Self::Fail {
                requests, error, ..
            } => requests
                .fault(|filter| error.effect(filter))
                .map(Fault::Client),
        }
    }
}

/// The network partition that separates the nodes of each selector from all others. Fails if a selector names no node.
pub(crate) async fn partition(
    selectors: &[Selector],
    target: &mut FaultTarget,
) -> Result<Fault, Failure> {
    let mut groups = Vec::new();
    for selector in selectors {
        groups.push(select_nodes(selector, target).await?);
    }
    Ok(Fault::Link(LinkFault::partition(
        groups,
        target.all_nodes(),
    )))
}

/// Limits a fault to one request, unless a count or a time is given. Otherwise it would hit each retry, too.
fn once(filter: RequestFilter, common: &Common) -> RequestFilter {
    RequestFilter {
        count: filter.count.or(common.lasting.is_none().then_some(1)),
        ..filter
    }
}
