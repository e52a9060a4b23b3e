//! The two ends of a link, as `net cut`, `net slow` and `net reset` name them.

use std::collections::BTreeSet;
use std::str::FromStr;
use std::time::Duration;

use chronik_model::NodeId;
use chronik_supervisor::{BadSelector, ClientEffect, ClientFault, Fault, LinkFault, Selector};

use crate::cli::context::faults::FaultTarget;
use crate::cli::output::outcome::Failure;

#[derive(Debug, Clone, PartialEq, Eq)]
enum LinkEnd {
    Nodes(Selector),
    /// With a client id or a group; `None` for all clients.
    Clients(Option<String>),
}

impl FromStr for LinkEnd {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text.strip_prefix("client:") {
            Some(name) if !name.is_empty() => Ok(Self::Clients(Some(name.to_owned()))),
            None if text == "client" => Ok(Self::Clients(None)),
            _ => text.parse().map(Self::Nodes).map_err(|error| match error {
                BadSelector::Unknown => format!("{error}; or client or client:NAME"),
                _ => error.to_string(),
            }),
        }
    }
}

/// What a fault does to a link.
#[derive(Debug, Clone, Copy)]
pub(super) enum LinkChange {
    /// Only from the first end to the second.
    Cut,
    Slow(Duration),
    Reset,
}

#[derive(Debug, clap::Args)]
pub(super) struct LinkArgs {
    /// One end: nodes, such as 2 or leader:orders/0, or client
    ///
    /// `client` means all clients. `client:NAME` means those with this client id or consumer group.
    #[arg(value_name = "FROM")]
    from: LinkEnd,
    /// The other end
    #[arg(value_name = "TO")]
    to: LinkEnd,
}

impl LinkArgs {
    /// Builds the fault. A selector such as `controller` is resolved once, during this call. Fails if that is not
    /// possible, or if both ends are clients.
    pub(super) async fn fault(
        &self,
        change: LinkChange,
        target: &mut FaultTarget,
    ) -> Result<Fault, Failure> {
        let (client, nodes, cut) = match (&self.from, &self.to) {
            (LinkEnd::Nodes(from), LinkEnd::Nodes(to)) => {
                let from = select_nodes(from, target).await?;
                let to = select_nodes(to, target).await?;
                return Ok(Fault::Link(between_nodes(change, &from, &to)));
            }
            (LinkEnd::Clients(client), LinkEnd::Nodes(nodes)) => {
                (client, nodes, ClientEffect::CutRequests)
            }
            (LinkEnd::Nodes(nodes), LinkEnd::Clients(client)) => {
                (client, nodes, ClientEffect::CutResponses)
            }
            (LinkEnd::Clients(_), LinkEnd::Clients(_)) => {
                return Err(Failure::usage("clients have no links to each other")
                    .hint("name nodes at one end, such as 2 or all"));
            }
        };
        let nodes = match nodes {
            Selector::All => None,
            some => Some(Vec::from_iter(select_nodes(some, target).await?)),
        };
        Ok(Fault::Client(ClientFault {
            client: client.clone(),
            nodes,
            effect: match change {
                LinkChange::Cut => cut,
                LinkChange::Slow(delay) => ClientEffect::Slow(delay),
                LinkChange::Reset => ClientEffect::Reset,
            },
        }))
    }
}

/// Words such as `follower` choose running nodes. `all` also means those that are down, because the fault of a link
/// still applies when they start again.
pub(super) async fn select_nodes(
    selector: &Selector,
    target: &mut FaultTarget,
) -> Result<BTreeSet<NodeId>, Failure> {
    let nodes = target.select(selector, |node| {
        *selector == Selector::All || node.state.can_answer()
    });
    Ok(nodes.await?.into_iter().collect())
}

fn between_nodes(change: LinkChange, from: &BTreeSet<NodeId>, to: &BTreeSet<NodeId>) -> LinkFault {
    let a = without_single_node(from, to);
    let b = without_single_node(to, from);
    match change {
        LinkChange::Cut => LinkFault::Cut { from: a, to: b },
        LinkChange::Slow(delay) => LinkFault::Slow { a, b, delay },
        LinkChange::Reset => LinkFault::Reset { a, b },
    }
}

/// A node has no link to itself, so `cut 1 all` is shown as `cut node-1 node-2,node-3`.
fn without_single_node(end: &BTreeSet<NodeId>, other: &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
    if other.len() == 1 && end.len() > 1 {
        end - other
    } else {
        end.clone()
    }
}
