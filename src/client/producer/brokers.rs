//! The brokers as one producer knows them: their addresses, which one to ask next, and one
//! connection to each.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use chronik_model::NodeId;
use tokio::time::Instant;

use crate::BrokerAddress;
use crate::admin::ClusterView;
use crate::connection::Connection;

/// After a failure, a broker is not asked for this long, unless all others have failed too.
const SUSPICION: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) enum BrokerLink {
    Down,
    Dialing,
    Up(Connection),
}

#[derive(Debug)]
struct Broker {
    addr: BrokerAddress,
    wire: BrokerLink,
    /// The number of the current connection. A late error of an earlier connection has another
    /// number, so it does not close the current one.
    generation: u64,
}

#[derive(Debug)]
pub(super) struct Brokers {
    known: BTreeMap<NodeId, Broker>,
    /// All addresses with the time of their last failure. The first one is asked next.
    turn: Vec<(BrokerAddress, Option<Instant>)>,
}

impl Brokers {
    pub(super) fn new(bootstrap: &[BrokerAddress]) -> Self {
        Self {
            known: BTreeMap::new(),
            turn: bootstrap.iter().map(|addr| (addr.clone(), None)).collect(),
        }
    }

    /// Updates the brokers' addresses from metadata. Drops the connection to a broker whose address has changed.
    pub(super) fn update_addresses(&mut self, view: &ClusterView) {
        for broker in &view.brokers {
            let Some(addr) = broker.addr.clone() else {
                continue;
            };
            if !self.turn.iter().any(|(other, _)| *other == addr) {
                self.turn.push((addr.clone(), None));
            }
            let known = self.known.entry(broker.id).or_insert(Broker {
                addr: addr.clone(),
                wire: BrokerLink::Down,
                generation: 0,
            });
            if known.addr != addr {
                known.addr = addr;
                known.wire = BrokerLink::Down;
                known.generation += 1;
            }
        }
    }

    /// Picks the broker to ask for metadata or a producer id. Rotates through the brokers, preferring those that have
    /// not failed in the last second.
    pub(super) fn next_to_ask(&mut self, now: Instant) -> BrokerAddress {
        let trusted = |(_, failed): &(BrokerAddress, Option<Instant>)| {
            failed.is_none_or(|at| now.duration_since(at) > SUSPICION)
        };
        let next = self.turn.iter().position(trusted).unwrap_or(0);
        let asked = self.turn.remove(next);
        self.turn.push(asked.clone());
        asked.0
    }

    /// Returns all broker addresses in the order in which to try them. The order rotates between calls, so that the
    /// same broker is not always first.
    pub(super) fn rotated_addresses(&mut self) -> Vec<BrokerAddress> {
        let all = self.turn.iter().map(|(addr, _)| addr.clone()).collect();
        self.next_to_ask(Instant::now());
        all
    }

    /// Records a failure of the broker, so that [`Self::next_to_ask`] prefers other brokers for one second.
    pub(super) fn record_failure(&mut self, broker: NodeId, now: Instant) {
        if let Some(addr) = self.known.get(&broker).map(|known| known.addr.clone()) {
            self.record_connect_failure(addr.socket, now);
        }
    }

    /// Records a failure of the broker at `addr`, so that [`Self::next_to_ask`] prefers other brokers for one second.
    pub(super) fn record_connect_failure(&mut self, addr: SocketAddr, now: Instant) {
        for (_, failed) in self
            .turn
            .iter_mut()
            .filter(|(other, _)| other.socket == addr)
        {
            *failed = Some(now);
        }
    }

    /// Returns the connection to `broker` and its generation number, or `None` if the broker is not connected.
    /// [`Brokers::disconnect`] takes that number to tell this connection from a later one.
    pub(super) fn connection(&self, broker: NodeId) -> Option<(&Connection, u64)> {
        match self.known.get(&broker) {
            Some(Broker {
                wire: BrokerLink::Up(connection),
                generation,
                ..
            }) => Some((connection, *generation)),
            _ => None,
        }
    }

    /// Marks `broker` as connecting. Returns its address and a generation number that distinguishes the new connection
    /// from earlier ones. Returns `None` if the broker is unknown, connected or already connecting.
    pub(super) fn mark_connecting(&mut self, broker: NodeId) -> Option<(BrokerAddress, u64)> {
        let known = self.known.get_mut(&broker)?;
        if !matches!(known.wire, BrokerLink::Down) {
            return None;
        }
        known.wire = BrokerLink::Dialing;
        known.generation += 1;
        Some((known.addr.clone(), known.generation))
    }

    /// Records the result of connecting to `broker`; `connection` is `None` if that failed. Ignored unless `attempt` is
    /// the number of the broker's current connection attempt.
    pub(super) fn record_connect_result(
        &mut self,
        broker: NodeId,
        attempt: u64,
        connection: Option<Connection>,
    ) {
        if let Some(known) = self.known.get_mut(&broker)
            && known.generation == attempt
        {
            known.wire = connection.map_or(BrokerLink::Down, BrokerLink::Up);
        }
    }

    /// Closes the connection to `broker`. `generation` is the connection's number from [`Self::mark_connecting`]. Does
    /// nothing if a newer connection has replaced it.
    pub(super) fn disconnect(&mut self, broker: NodeId, generation: u64) {
        self.record_connect_result(broker, generation, None);
    }

    /// Whether a metadata response has given an address for this broker.
    pub(super) fn knows(&self, broker: NodeId) -> bool {
        self.known.contains_key(&broker)
    }
}
