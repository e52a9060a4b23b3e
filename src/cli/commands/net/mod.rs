//! `net`: injects network faults, and heals them.

mod clients;

use std::collections::BTreeSet;
use std::time::Duration;

use chronik_model::{DurationError, NodeId, parse_duration};
use chronik_supervisor::{ClientEffect, Fault, HealScope, LinkFault, RequestFilter};
use clients::{ClientEnds, RequestArgs};
use serde_json::json;

use crate::cli::context::cluster::ClusterNameArgs;
use crate::cli::context::duration::parse_fault_duration;
use crate::cli::context::runtime::block_on;
use crate::cli::output::outcome::{CommandResult, Failure, Outcome};
use crate::cli::output::printer::Printer;
use crate::cli::output::render;

/// Long help of the commands that inject a fault. Only the example differs.
macro_rules! long {
    ($example:literal) => {
        concat!(
            "\
Exit codes:
  0  done
  2  no such node, or an invalid fault
  5  the cluster has no relays (as with --direct), or a fault for clients needs `up --client-links`
  6  no such cluster, or not running

Example:
  chronik-dev ",
            $example
        )
    };
}

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Example:\n  chronik-dev net partition 1 2,3 --for 30s",
    after_long_help = "\
Exit codes:
  0  done
  2  no such node, or an invalid fault
  5  the cluster has no relays (as with --direct), or a fault for clients needs `up --client-links`
  6  no such cluster, or not running

Examples:
  chronik-dev net partition 1 2,3 --for 30s
  chronik-dev net cut 1..2
  chronik-dev net slow 1=3 200ms
  chronik-dev net slow client=leader 200ms
  chronik-dev net cut client:billing..2
  chronik-dev net reset client=all --for 1s
  chronik-dev net lose-response produce
  chronik-dev net fail produce NOT_ENOUGH_REPLICAS --topic orders --count 5
  chronik-dev net heal"
)]
pub(crate) struct Args {
    #[command(subcommand)]
    what: NetCommand,
}

#[derive(Debug, clap::Subcommand)]
enum NetCommand {
    /// Separate groups of nodes from each other
    #[command(after_help = "Example:\n  chronik-dev net partition 1,2 3", after_long_help = long!("net partition 1,2 3 --for 30s"))]
    Partition {
        /// Groups of nodes: 1,2 3 separates nodes 1 and 2 from node 3
        ///
        /// A node that is in no group is separated from all other nodes.
        #[arg(value_name = "GROUP", required = true)]
        groups: Vec<String>,
        #[command(flatten)]
        common: Common,
    },
    /// Drop all traffic in one direction
    #[command(after_help = "Example:\n  chronik-dev net cut 1..2", after_long_help = long!("net cut 1..2 --for 30s"))]
    Cut {
        /// Sender and receiver, such as 1..2 or client..leader
        ///
        /// `client` means all clients. `client:NAME`, as in client:billing..2, means those with this client id or consumer
        /// group.
        #[arg(value_name = "A..B")]
        ends: String,
        #[command(flatten)]
        common: Common,
    },
    /// Delay traffic in both directions
    #[command(after_help = "Example:\n  chronik-dev net slow 1=2 200ms", after_long_help = long!("net slow 1=2 200ms --for 30s"))]
    Slow {
        /// The two ends, such as 1=2 or client=leader
        ///
        /// `client` means all clients. `client:NAME`, as in client:billing=all, means those with this client id or consumer
        /// group.
        #[arg(value_name = "A=B")]
        ends: String,
        /// Delay in each direction, such as 200ms
        #[arg(value_name = "DELAY")]
        delay: String,
        #[command(flatten)]
        common: Common,
    },
    /// Reset existing and new connections
    #[command(after_help = "Example:\n  chronik-dev net reset client=all --for 1s", after_long_help = long!("net reset client=all --for 1s"))]
    Reset {
        /// The two ends, such as 1=2 or client=leader
        ///
        /// `client` means all clients. `client:NAME`, as in client:billing=all, means those with this client id or consumer
        /// group.
        #[arg(value_name = "A=B")]
        ends: String,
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
        #[arg(value_name = "ERROR", value_parser = clients::error_code, allow_negative_numbers = true)]
        error: i16,
        #[command(flatten)]
        common: Common,
    },
    /// End all network faults
    #[command(
        after_help = "Example:\n  chronik-dev net heal",
        after_long_help = "\
Exit codes:
  0  done
  2  usage error
  5  the cluster has no relays (as with --direct), or a fault for clients needs `up --client-links`
  6  no such cluster, or not running

Example:
  chronik-dev net heal --cluster orders"
    )]
    Heal {
        #[command(flatten)]
        cluster: ClusterNameArgs,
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

enum RequestedFault {
    Nodes(LinkFault),
    Clients(ClientEnds, ClientEffect),
}

/// Runs the `net` command, which injects or heals network faults. Fails if the arguments cannot be parsed, the fault
/// does not take effect, or the cluster is not running.
pub(crate) fn run(printer: &Printer, args: &Args) -> CommandResult {
    let (fault, common) = match &args.what {
        NetCommand::Partition { groups, common } => {
            (parse_partition(groups).map(RequestedFault::Nodes), common)
        }
        NetCommand::Cut { ends, common } => {
            let effect = if ends.starts_with("client") {
                ClientEffect::CutRequests
            } else {
                ClientEffect::CutResponses
            };
            (
                either(ClientEnds::parse(ends, ".."), effect, parse_cut(ends)),
                common,
            )
        }
        NetCommand::Slow {
            ends,
            delay,
            common,
        } => {
            let effect = parse_duration(delay)
                .map(ClientEffect::Slow)
                .map_err(FaultSyntaxError::from);
            (
                effect.and_then(|effect| {
                    either(
                        ClientEnds::parse(ends, "="),
                        effect,
                        parse_delay_fault(ends, delay),
                    )
                }),
                common,
            )
        }
        NetCommand::Reset { ends, common } => {
            let nodes = pair(ends).map(|(a, b)| LinkFault::Reset { a, b });
            (
                either(ClientEnds::parse(ends, "="), ClientEffect::Reset, nodes),
                common,
            )
        }
        NetCommand::LoseResponse { requests, common } => (
            Ok(once(requests, common, ClientEffect::LoseResponse)?),
            common,
        ),
        NetCommand::DeliverLate { requests, common } => (
            Ok(once(requests, common, ClientEffect::DeliverLate)?),
            common,
        ),
        NetCommand::Fail {
            requests,
            error,
            common,
        } => {
            let (ends, filter) = requests.parse()?;
            let effect = ClientEffect::Fail(filter, *error);
            (Ok(RequestedFault::Clients(ends, effect)), common)
        }
        NetCommand::Heal { cluster } => return heal(printer, cluster),
    };
    let fault = fault.map_err(|error| {
        Failure::usage(error.to_string()).hint("chronik-dev net --help shows examples")
    })?;
    block_on(inject(printer, fault, common))
}

/// A fault for one request, unless a count or a time is given. Otherwise it would hit each retry, too.
fn once(
    requests: &RequestArgs,
    common: &Common,
    effect: fn(RequestFilter) -> ClientEffect,
) -> Result<RequestedFault, Failure> {
    let (ends, mut filter) = requests.parse()?;
    filter.count = filter.count.or(common.lasting.is_none().then_some(1));
    Ok(RequestedFault::Clients(ends, effect(filter)))
}

/// The fault for clients if one end names them, or else the fault between two nodes.
fn either(
    ends: Option<ClientEnds>,
    effect: ClientEffect,
    nodes: Result<LinkFault, FaultSyntaxError>,
) -> Result<RequestedFault, FaultSyntaxError> {
    match ends {
        Some(ends) => Ok(RequestedFault::Clients(ends, effect)),
        None => nodes.map(RequestedFault::Nodes),
    }
}

async fn inject(printer: &Printer, fault: RequestedFault, common: &Common) -> CommandResult {
    let cluster = common.cluster.choose(printer)?;
    let fault = match fault {
        RequestedFault::Nodes(fault) => Fault::Link(fault),
        RequestedFault::Clients(ends, effect) => {
            Fault::Client(ends.resolve(&cluster, effect).await?)
        }
    };
    cluster.inject(fault, common.lasting).await
}

fn heal(printer: &Printer, cluster: &ClusterNameArgs) -> CommandResult {
    block_on(async {
        let handle = cluster.choose(printer)?.connect().await?;
        handle.heal(HealScope::Network).await?;
        let faults = handle.status().await?.faults;
        let data = json!({ "faults": render::to_json(&faults) });
        Ok(Outcome::new(data).with_text("all links are healed"))
    })
}

/// A syntax error in an argument. [`LinkFault::check`] later checks whether the nodes exist.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum FaultSyntaxError {
    /// The text is not a node id. Node ids start at 1.
    #[error("{0:?} is not a node: expected a number such as 2, or node-2")]
    Node(String),
    #[error("no groups given: expected groups such as: partition 1,2 3")]
    NoGroups,
    #[error("{0:?}: expected FROM..TO, such as 1..3")]
    Cut(String),
    #[error("{0:?}: expected A=B, such as 1=2")]
    Pair(String),
    #[error(transparent)]
    Duration(#[from] DurationError),
}

/// Parses a network partition from groups of node ids, such as `1,2` and `3`. Nodes in different groups cannot reach
/// each other. Fails if `groups` is empty or a node id cannot be parsed.
pub(crate) fn parse_partition<S: AsRef<str>>(groups: &[S]) -> Result<LinkFault, FaultSyntaxError> {
    if groups.is_empty() {
        return Err(FaultSyntaxError::NoGroups);
    }
    let parsed: Result<Vec<_>, _> = groups.iter().map(|text| group(text.as_ref())).collect();
    Ok(LinkFault::Partition(parsed?))
}

/// Parses a one-way link cut. For example, `1..3` drops all traffic from node 1 to node 3. Fails if `ends` does not
/// have this form.
pub(crate) fn parse_cut(ends: &str) -> Result<LinkFault, FaultSyntaxError> {
    let wrong = || FaultSyntaxError::Cut(ends.to_owned());
    let (from, to) = ends.split_once("..").ok_or_else(wrong)?;
    Ok(LinkFault::Cut {
        from: node(from)?,
        to: node(to)?,
    })
}

/// Builds a fault that delays all traffic between two nodes. `node_pair` names the nodes, such as `1=2`, and `delay` is
/// a duration, such as `200ms`. Fails if either is malformed.
pub(crate) fn parse_delay_fault(
    node_pair: &str,
    delay: &str,
) -> Result<LinkFault, FaultSyntaxError> {
    let (a, b) = pair(node_pair)?;
    let delay = parse_duration(delay)?;
    Ok(LinkFault::Slow { a, b, delay })
}

fn pair(ends: &str) -> Result<(NodeId, NodeId), FaultSyntaxError> {
    let wrong = || FaultSyntaxError::Pair(ends.to_owned());
    let (a, b) = ends.split_once('=').ok_or_else(wrong)?;
    Ok((node(a)?, node(b)?))
}

fn group(text: &str) -> Result<BTreeSet<NodeId>, FaultSyntaxError> {
    text.split(',').map(node).collect()
}

fn node(text: &str) -> Result<NodeId, FaultSyntaxError> {
    let wrong = || FaultSyntaxError::Node(text.to_owned());
    let id: NodeId = text.parse().map_err(|_| wrong())?;
    if id.0 == 0 || text.contains('+') {
        return Err(wrong());
    }
    Ok(id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_node_groups_of_a_network_partition_are_parsed_from_comma_separated_lists() {
        let fault = parse_partition(&["1,node-2", "3"]).unwrap();
        assert_eq!(fault.to_string(), "partition node-1,node-2 | node-3");
        assert_eq!(
            parse_partition::<&str>(&[]),
            Err(FaultSyntaxError::NoGroups)
        );
        for text in [
            "",
            "1,",
            "0",
            "+1",
            "x",
            "1;2",
            "node-",
            "99999999999999999999999",
        ] {
            assert!(
                matches!(parse_partition(&[text]), Err(FaultSyntaxError::Node(_))),
                "{text}"
            );
        }
    }

    #[test]
    fn net_cut_parses_its_argument_as_a_source_and_a_target_node_separated_by_two_dots() {
        let expected = LinkFault::Cut {
            from: NodeId(1),
            to: NodeId(3),
        };
        assert_eq!(parse_cut("1..3"), Ok(expected.clone()));
        assert_eq!(parse_cut("node-1..node-3"), Ok(expected));
        assert_eq!(parse_cut("1-3"), Err(FaultSyntaxError::Cut("1-3".into())));
        assert!(matches!(parse_cut("1...3"), Err(FaultSyntaxError::Node(_))));
    }

    #[test]
    fn the_net_slow_command_parses_a_node_pair_and_a_delay() {
        let expected = LinkFault::Slow {
            a: NodeId(1),
            b: NodeId(2),
            delay: Duration::from_millis(200),
        };
        assert_eq!(parse_delay_fault("1=2", "200ms"), Ok(expected));
        assert!(matches!(
            parse_delay_fault("1..2", "200ms"),
            Err(FaultSyntaxError::Pair(_))
        ));
        let error = parse_delay_fault("1=2", "200x").unwrap_err();
        assert_eq!(
            error.to_string(),
            "200x: expected a duration such as 200ms, 10s, 1m30s or 2h"
        );
    }
}
