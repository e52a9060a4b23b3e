//! Relays the connections from one node to another: a listener, and the accepted connections.

use std::io;
use std::net::SocketAddr;

use chronik_ports::ACCEPT_PAUSE;
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;
use tokio::sync::{broadcast, watch};
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::connection::{HeldConnection, Route, relay_connection, set_socket_options};
use crate::api::LinkEffect;

/// Maximum number of connections of one relay. Normally there are two. During a cut there are more,
/// because the node dials again.
const MAX_CONNECTIONS: usize = 128;

/// The faults of a relay, in both directions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct EdgeState {
    pub forward: LinkEffect,
    pub backward: LinkEffect,
    /// How many times all connections were reset.
    pub resets: u64,
}

impl EdgeState {
    const NO_FAULTS: Self = Self {
        forward: LinkEffect::Pass,
        backward: LinkEffect::Pass,
        resets: 0,
    };

    /// Returns what the active link faults do to bytes that travel in `direction`, such as delaying them or letting
    /// them pass.
    pub(super) fn effect(&self, direction: Direction) -> LinkEffect {
        match direction {
            Direction::Forward => self.forward,
            Direction::Backward => self.backward,
        }
    }

    /// Returns whether `fault` is active in either direction of this link between two nodes.
    pub(super) fn has(&self, fault: LinkEffect) -> bool {
        self.forward == fault || self.backward == fault
    }

    /// Whether the relay must close a connection between two nodes because of a connection reset fault. True if such a
    /// fault is active, or has occurred since the connection opened. `resets_at_start` is the value that `self.resets`
    /// had when the connection opened.
    pub(super) fn must_close_connection(&self, resets_at_start: u64) -> bool {
        self.resets != resets_at_start || self.has(LinkEffect::Reset)
    }

    /// Returns the state with new faults. Dropped bytes are lost, so when a drop ends, the
    /// connections that existed during it are reset.
    fn with_faults(self, forward: LinkEffect, backward: LinkEffect) -> Self {
        let healed = |before, after| before == LinkEffect::Drop && after != LinkEffect::Drop;
        let mut next = Self {
            forward,
            backward,
            resets: self.resets,
        };
        let began = next.has(LinkEffect::Reset) && !self.has(LinkEffect::Reset);
        if began || healed(self.forward, forward) || healed(self.backward, backward) {
            next.resets += 1;
        }
        next
    }
}

/// Relays the connections that one node opens to another.
#[derive(Debug)]
pub(super) struct Relay {
    address: SocketAddr,
    pub held: broadcast::Sender<HeldConnection>,
    _tasks: JoinSet<()>,
}

/// Sets the faults of a relay.
#[derive(Debug)]
pub(super) struct RelayControl(watch::Sender<EdgeState>);

impl Relay {
    /// Starts a TCP relay from `listen` to `upstream`. Returns the relay and a handle that injects faults into it.
    /// Fails if `listen` cannot be bound.
    ///
    /// Connections that carry the nodes' pings run on the current tokio runtime. All others run on the runtime
    /// `data_runtime`, so that they do not delay the pings.
    pub(super) fn start(
        listen: SocketAddr,
        upstream: SocketAddr,
        data_runtime: &Handle,
    ) -> io::Result<(Self, RelayControl)> {
        let listener = std::net::TcpListener::bind(listen)?;
        listener.set_nonblocking(true)?;
        let listener = TcpListener::from_std(listener)?;
        let address = listener.local_addr()?;
        let (control, state) = watch::channel(EdgeState::NO_FAULTS);
        let mut tasks = JoinSet::new();
        let held = broadcast::Sender::new(MAX_CONNECTIONS);
        let route = Route {
            held: held.clone(),
            upstream,
            state,
            resets_at_start: 0,
            data: data_runtime.clone(),
        };
        tasks.spawn(serve(listener, route));
        let relay = Self {
            address,
            held,
            _tasks: tasks,
        };
        Ok((relay, RelayControl(control)))
    }

    /// The address on which this relay listens. A node connects to it to reach the peer behind the relay.
    pub(super) fn address(&self) -> SocketAddr {
        self.address
    }
}

impl RelayControl {
    /// Sets the relay's network faults for existing and new connections, in both directions at once. `forward` affects
    /// data from the node that opened the connection, and `backward` affects data to it.
    pub(super) fn set(&self, forward: LinkEffect, backward: LinkEffect) {
        self.0.send_if_modified(|state| {
            let next = state.with_faults(forward, backward);
            std::mem::replace(state, next) != next
        });
    }

    /// Whether any connection through this relay is open.
    #[cfg(test)]
    pub(super) fn has_connections(&self) -> bool {
        self.0.receiver_count() > 1
    }
}

async fn serve(listener: TcpListener, route: Route) {
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            accepted = accept(&listener) => {
                if connections.len() < MAX_CONNECTIONS {
                    connections.spawn(relay_connection(accepted, route.clone()));
                }
            }
            Some(_ended) = connections.join_next() => {}
        }
    }
}

/// Accepts the next connection, and sets its socket options so that it ends in a reset.
async fn accept(listener: &TcpListener) -> TcpStream {
    loop {
        match listener.accept().await {
            // Setting the options fails if the connection has already ended.
            Ok((client, _)) if set_socket_options(&client).is_ok() => return client,
            Ok(_) => {}
            Err(_) => sleep(ACCEPT_PAUSE).await,
        }
    }
}

/// A direction through a relay.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Direction {
    /// From the node that dials to the node that is dialed.
    Forward,
    /// From the dialed node back to the node that dialed.
    Backward,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_relay_resets_connections_when_a_drop_fault_ends_or_a_reset_fault_begins() {
        use LinkEffect::{Delay, Drop, Pass, Reset};
        let slow = Delay(std::time::Duration::from_millis(1));
        let whole = EdgeState::NO_FAULTS;
        let dropped = whole.with_faults(Drop, Pass);
        assert_eq!(dropped.resets, 0);
        assert_eq!(dropped.with_faults(Drop, Drop).resets, 0);
        assert_eq!(dropped.with_faults(slow, Pass).resets, 1);
        assert_eq!(dropped.with_faults(Pass, Drop).resets, 1);
        assert_eq!(
            whole.with_faults(slow, slow).with_faults(Pass, Pass).resets,
            0
        );
        let reset = whole.with_faults(Reset, Reset);
        assert_eq!(reset.resets, 1);
        assert_eq!(reset.with_faults(Pass, Pass).resets, 1);
    }
}
