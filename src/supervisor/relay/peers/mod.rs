//! Relays that inject network faults. Each edge (a pair of dialling and dialled node) has one.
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
//!            edge node-1 dials node-2          a cut 1..2 drops
//! node-1 ──▶ relay ──▶ node-2                  the forward bytes here
//! node-1 ◀── relay ◀── node-2
//!            edge node-2 dials node-1
//! node-2 ──▶ relay ──▶ node-1
//! node-2 ◀── relay ◀── node-1                  and the backward bytes here
//! ```

mod connection;
mod edge;
mod fault;
pub mod link_probe;
mod stream_copier;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use super::runtime::RelayRuntime;
use crate::model::{Engine, NodeId, PortPlan};
use edge::{Relay, RelayControl};
use fault::LinkFault;

pub use fault::{ActiveFault, Fault, FaultError, FaultId, MAX_DELAY};

pub const MAX_FAULTS: usize = 64;

/// The node that dials, and the node that is dialled.
type Edge = (NodeId, NodeId);

/// All relays of a cluster, and the active faults. Dropping this value closes the relays.
#[derive(Debug)]
pub struct Relays {
    nodes: BTreeSet<NodeId>,
    edges: Vec<(Edge, Relay)>,
    faults: Arc<FaultTable>,
    next_id: u64,
    timers: JoinSet<()>,
    /// The last field, because fields are dropped in order, and the tasks of the others run on these
    /// runtimes.
    runtimes: RelayRuntimes,
}

/// The runtimes of the relays. The listeners, the timers of the faults and the ping connections run
/// on the first, all other connections on the second.
#[derive(Debug)]
struct RelayRuntimes {
    pings: RelayRuntime,
    data: RelayRuntime,
}

/// The active faults, and the controls that apply them to the relays. Shared with the timers that
/// end faults.
#[derive(Debug)]
struct FaultTable {
    controls: Vec<(Edge, RelayControl)>,
    active: watch::Sender<Vec<ActiveFault>>,
}

impl Relays {
    /// Starts the relays of the N(N-1) edges.
    pub fn start(plan: &PortPlan, engine: &Engine) -> io::Result<Self> {
        let runtimes = RelayRuntimes {
            pings: RelayRuntime::open("relay-pings")?,
            data: RelayRuntime::open("relays")?,
        };
        let _entered = runtimes.pings.handle().enter();
        let nodes: BTreeSet<NodeId> = (1..=plan.0.len() as u64).map(NodeId).collect();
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
        let (active, _) = watch::channel(Vec::new());
        Ok(Self {
            nodes,
            edges,
            faults: Arc::new(FaultTable { controls, active }),
            next_id: 1,
            timers: JoinSet::new(),
            runtimes,
        })
    }

    /// The address at which `from` reaches `to`; `None` if there is no relay between them.
    pub fn dial_address(&self, from: NodeId, to: NodeId) -> Option<SocketAddr> {
        let found = self.edges.iter().find(|(edge, _)| *edge == (from, to));
        found.map(|(_, relay)| relay.address())
    }

    /// Injects a fault that ends after `lasting`. `None`: it lasts until [`Self::heal_all`].
    pub fn apply(
        &mut self,
        fault: Fault,
        lasting: Option<Duration>,
    ) -> Result<FaultId, FaultError> {
        fault.check(&self.nodes)?;
        let end = lasting.map(|lasting| {
            let times = (
                Instant::now().checked_add(lasting),
                SystemTime::now().checked_add(lasting),
            );
            times.0.zip(times.1).ok_or(FaultError::TooLong(lasting))
        });
        let end = end.transpose()?;
        let active = self.faults.active.borrow().len();
        if active >= MAX_FAULTS {
            return Err(FaultError::TooMany(active));
        }
        let id = FaultId(self.next_id);
        self.next_id += 1;
        let until = end.map(|(_, until)| until);
        let injected = ActiveFault { id, fault, until };
        self.faults.change(|faults| faults.push(injected));
        self.runtimes.pings.wait_until_applied();
        self.runtimes.data.wait_until_applied();
        while self.timers.try_join_next().is_some() {}
        if let Some((end, _)) = end {
            let timer = end_at(Arc::clone(&self.faults), id, end);
            self.timers.spawn_on(timer, self.runtimes.pings.handle());
        }
        Ok(id)
    }

    /// Ends all faults, and returns them.
    pub fn heal_all(&mut self) -> Vec<ActiveFault> {
        self.faults.change(std::mem::take)
    }

    /// The active faults, the oldest first.
    pub fn faults(&self) -> Vec<ActiveFault> {
        self.faults.active.borrow().clone()
    }

    /// Watches the active faults. A fault that ends by itself is a change too.
    pub fn watch(&self) -> watch::Receiver<Vec<ActiveFault>> {
        self.faults.active.subscribe()
    }
}

/// The address of the relays through which a node of another engine reaches a peer. Such a peer
/// advertises one port to all nodes, so the relays of its links differ in their address.
pub fn relay_ip(from: NodeId, to: NodeId) -> Ipv4Addr {
    Ipv4Addr::new(127, 0, from.0 as u8, to.0 as u8)
}

/// For each relay of an edge: where it listens, and the port to which it connects.
fn routes(plan: &PortPlan, engine: &Engine, (from, to): Edge) -> Vec<(SocketAddr, u16)> {
    let Some(file) = engine.file() else {
        return vec![((Ipv4Addr::LOCALHOST, 0).into(), plan.of(to).raft)];
    };
    let services = file.links.iter().flat_map(|links| &links.ports);
    let ports = services.filter_map(|service| plan.of(to).of(*service.get_ref()));
    ports
        .map(|port| ((relay_ip(from, to), port).into(), port))
        .collect()
}

impl FaultTable {
    fn remove(&self, id: FaultId) -> Option<ActiveFault> {
        self.change(|faults| {
            let position = faults.iter().position(|fault| fault.id == id)?;
            Some(faults.remove(position))
        })
    }

    /// Changes the active faults, and applies the result to all relays.
    fn change<T>(&self, change: impl FnOnce(&mut Vec<ActiveFault>) -> T) -> T {
        let mut result = None;
        self.active.send_modify(|faults| {
            result = Some(change(faults));
            for ((from, to), control) in &self.controls {
                control.set(combined(faults, *from, *to), combined(faults, *to, *from));
            }
        });
        result.expect("send_modify runs its closure")
    }
}

/// The combined effect of all faults on bytes from one node to another.
fn combined(faults: &[ActiveFault], from: NodeId, to: NodeId) -> LinkFault {
    faults
        .iter()
        .map(|active| active.fault.on(from, to))
        .fold(LinkFault::Pass, LinkFault::and)
}

/// Ends a fault at the time `end`. Returns early if the fault was healed before.
async fn end_at(faults: Arc<FaultTable>, id: FaultId, end: Instant) {
    let mut active = faults.active.subscribe();
    let healed = active.wait_for(|faults| faults.iter().all(|fault| fault.id != id));
    tokio::select! {
        () = sleep_until(end) => {}
        _ = healed => return,
    }
    faults.remove(id);
}
