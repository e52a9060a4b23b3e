//! Relays that inject network faults. Each edge (a pair of dialing and dialed node) has one.
//!
//! Guarantees:
//! - Without a fault, bytes pass through without timers.
//! - A fault starts and ends on all its edges in one step, for existing and new connections. It
//!   does not hold back or drop bytes that a relay has already forwarded.
//! - If a node dies, its peers notice it at once.
//!
//! Relays do not interpret the bytes, except for the first one: it marks the connections that carry
//! pings. These have a thread of their own, so that no ping waits behind replicated records.
//!
//! ```text
//!            edge node-1 dials node-2          a cut from 1 to 2 drops
//! node-1 ──▶ relay ──▶ node-2                  the forward bytes here
//! node-1 ◀── relay ◀── node-2
//!            edge node-2 dials node-1
//! node-2 ──▶ relay ──▶ node-1
//! node-2 ◀── relay ◀── node-1                  and the backward bytes here
//! ```

mod connection;
mod edge;
pub(crate) mod link_probe;
mod stream_copier;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};

use chronik_model::{Engine, NodeId, PortPlan};
use edge::{Relay, RelayControl};

use self::link_probe::RelayProbe;
use super::runtime::RelayRuntime;
use crate::api::{LinkEffect, LinkFault};

/// The node that dials, and the node that is dialed.
type Edge = (NodeId, NodeId);

/// All relays of a cluster. Dropping this value closes the relays.
#[derive(Debug)]
pub(crate) struct Relays {
    edges: Vec<(Edge, Relay)>,
    controls: Vec<(Edge, RelayControl)>,
    /// The last field, because fields are dropped in order, and the tasks of the others run on these
    /// runtimes.
    runtimes: RelayRuntimes,
}

/// The runtimes of the relays. The listeners and the ping connections run
/// on the first, all other connections on the second.
#[derive(Debug)]
struct RelayRuntimes {
    pings: RelayRuntime,
    data: RelayRuntime,
}

impl Relays {
    /// Starts the relays from each node to every other node. Fails if a thread
    /// cannot start, or a port cannot be bound.
    pub(crate) fn start(plan: &PortPlan, engine: &Engine) -> io::Result<Self> {
        let runtimes = RelayRuntimes {
            pings: RelayRuntime::open("relay-pings")?,
            data: RelayRuntime::open("relays")?,
        };
        let _entered = runtimes.pings.handle().enter();
        let nodes: BTreeSet<NodeId> = (1..=plan.nodes.len() as u64).map(NodeId).collect();
        let mut edges = Vec::new();
        let mut controls = Vec::new();
        for from in &nodes {
            for to in nodes.iter().filter(|to| *to != from) {
                for (listen, port) in routes(plan, engine, (*from, *to)) {
                    let upstream = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
                    let (relay, control) = Relay::start(listen, upstream, runtimes.data.handle())?;
                    edges.push(((*from, *to), relay));
                    controls.push(((*from, *to), control));
                }
            }
        }
        Ok(Self {
            edges,
            controls,
            runtimes,
        })
    }

    /// The address at which `from` reaches `to`; `None` if there is no relay between them.
    pub(crate) fn dial_address(&self, from: NodeId, to: NodeId) -> Option<SocketAddr> {
        self.edges
            .iter()
            .find(|(edge, _)| *edge == (from, to))
            .map(|(_, relay)| relay.address())
    }

    /// Replaces the active network faults on all links between nodes. Returns once every relay applies the new faults.
    pub(crate) fn set_faults(&self, faults: &[&LinkFault]) {
        for ((from, to), control) in &self.controls {
            control.set(combined(faults, *from, *to), combined(faults, *to, *from));
        }
        self.runtimes.pings.wait_until_applied();
        self.runtimes.data.wait_until_applied();
    }

    /// Returns one probe for each relay. The caller runs the probes to confirm that a
    /// network fault has taken effect. `engine` is the broker implementation, which determines what a probe sends.
    pub(crate) fn probes(&self, engine: &Engine) -> Vec<RelayProbe> {
        let probes = self.edges.iter().map(|(edge, relay)| RelayProbe {
            edge: *edge,
            address: relay.address(),
            greeting: link_probe::probe_bytes(engine),
            held: relay.held.clone(),
        });
        probes.collect()
    }
}

/// Returns the IP address of the relay through which node `from` reaches node `to`, such as `127.0.1.2` for nodes 1 and
/// 2.
///
/// External brokers such as Apache Kafka advertise the same port to all peers, so each link needs its own IP address.
pub(crate) fn relay_ip(from: NodeId, to: NodeId) -> Ipv4Addr {
    Ipv4Addr::new(127, 0, from.0 as u8, to.0 as u8)
}

/// For each relay of an edge: where it listens, and the port to which it connects.
fn routes(plan: &PortPlan, engine: &Engine, (from, to): Edge) -> Vec<(SocketAddr, u16)> {
    let Some(file) = engine.file() else {
        return vec![((Ipv4Addr::LOCALHOST, 0).into(), plan.ports_of(to).raft)];
    };
    file.links
        .iter()
        .flat_map(|links| &links.ports)
        .filter_map(|service| plan.ports_of(to).of(*service.get_ref()))
        .map(|port| ((relay_ip(from, to), port).into(), port))
        .collect()
}

/// The combined effect of all faults on bytes from one node to another.
fn combined(faults: &[&LinkFault], from: NodeId, to: NodeId) -> LinkEffect {
    faults
        .iter()
        .map(|fault| fault.effect_on(from, to))
        .fold(LinkEffect::Pass, LinkEffect::combine)
}
