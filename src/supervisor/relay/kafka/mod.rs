//! Relays between clients and nodes. They understand Kafka's protocol, inject faults, and record
//! what clients send and receive.
//!
//! ```text
//! client ──▶ relay of node 1 ──▶ Kafka port of node 1
//!              connection   reads frames, keeps their order, applies the faults
//!              rewrite      error responses, and the addresses of brokers
//!              observer     turns messages into the events of `traffic`
//!              deleted_topics  copies the logs of a topic before its deletion
//! ```

mod connection;
mod deleted_topics;
mod observer;
pub(crate) mod recorder;
mod result_codes;
mod rewrite;

use std::collections::BTreeMap;
use std::io;
use std::net::Ipv4Addr;
use std::time::Duration;

use chronik_client::tls::Transport;
use chronik_client::{BrokerAddress, BrokerProfile};
use chronik_model::{ClientListener, ClusterSpec, NodeId};
use chronik_ports::{BindError, accept, bind_address};
use connection::{ClientRoute, LateRequests};
use recorder::SharedRecorder;
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::timeout;

use self::connection::ActiveClientFault;
use super::runtime::RelayRuntime;
use crate::api::{ClientFault, ControlError, ControlErrorCode, FaultId, Problem};

/// A bootstrap port tries all nodes with each of these in turn. The second is for a busy machine.
const PROBE_TIMEOUTS: [Duration; 2] = [Duration::from_millis(200), Duration::from_secs(5)];

#[derive(Debug)]
pub(crate) struct ClientRelays {
    listeners: Vec<ClientListener>,
    brokers: Vec<BrokerAddress>,
    transport: Transport,
    max_connections: usize,
    faults: watch::Sender<Vec<ActiveClientFault>>,
    late_requests: LateRequests,
    recorder: SharedRecorder,
    /// The relays of the nodes that have a process.
    open: BTreeMap<NodeId, JoinSet<()>>,
    bootstrap_relays: JoinSet<()>,
    /// The last field, because the tasks above run on it.
    runtime: RelayRuntime,
}

/// Builds the error for a request that needs relays between clients and nodes when the cluster has none.
pub(crate) fn no_client_links(cluster: &str) -> ControlError {
    let message = format!("cluster {cluster} has no relays between clients and nodes");
    ControlError::new(ControlErrorCode::Precondition, message)
        .with_problem(cluster, Problem::NoClientLinks)
}

impl ClientRelays {
    /// Starts the thread for the relays between clients and nodes; [`Self::listen`] opens their ports. `None`
    /// if the cluster has no such relays. Fails if the thread cannot start, or a bootstrap port cannot be bound.
    pub(crate) fn start(spec: &ClusterSpec) -> io::Result<Option<Self>> {
        let listeners: Vec<_> = spec
            .client_links
            .iter()
            .chain(&spec.containers)
            .cloned()
            .collect();
        if listeners.is_empty() {
            return Ok(None);
        }
        let profile = BrokerProfile::of(spec);
        let mut relays = Self {
            listeners,
            brokers: spec
                .ports
                .0
                .iter()
                .map(|ports| profile.on_loopback(ports.kafka))
                .collect(),
            transport: Transport::of(&spec.security),
            max_connections: spec.settings.max_connections(),
            faults: watch::Sender::default(),
            late_requests: LateRequests::default(),
            recorder: spec
                .client_links
                .as_ref()
                .map_or_else(SharedRecorder::disabled, |_| SharedRecorder::new()),
            open: BTreeMap::new(),
            bootstrap_relays: JoinSet::new(),
            runtime: RelayRuntime::open("client-relays")?,
        };
        relays
            .open_bootstrap_ports(spec)
            .map_err(io::Error::other)?;
        Ok(Some(relays))
    }

    /// A container often knows only one address, which must work after a kill. Metadata never names these ports. Each
    /// connection begins with another node, so that a retry gets past an isolated one.
    fn open_bootstrap_ports(&mut self, spec: &ClusterSpec) -> Result<(), BindError> {
        let _entered = self.runtime.handle().enter();
        for listener in &self.listeners {
            for port in listener.bootstrap_ports() {
                let socket = bind_address((listener.address, port).into())?;
                let mut routes: Vec<_> = spec
                    .node_ids()
                    .map(|node| self.route(listener, node, spec.ports.ports_of(node).kafka))
                    .collect();
                self.bootstrap_relays
                    .spawn(serve([socket], self.max_connections, move |client| {
                        routes.rotate_left(1);
                        relay_to_first_running(client, routes.clone())
                    }));
            }
        }
        Ok(())
    }

    fn route(&self, listener: &ClientListener, node: NodeId, kafka_port: u16) -> ClientRoute {
        ClientRoute {
            node,
            kafka_port,
            brokers: self.brokers.clone(),
            listener: listener.clone(),
            transport: self.transport.clone(),
            faults: self.faults.clone(),
            late_requests: self.late_requests.clone(),
            recorder: self.recorder(),
        }
    }

    /// Starts to accept Kafka clients for `node` on each configured listener address, and forwards their connections to
    /// `kafka_port`. Fails if a port cannot be bound.
    pub(crate) fn listen(&mut self, node: NodeId, kafka_port: u16) -> Result<(), BindError> {
        let _entered = self.runtime.handle().enter();
        let mut tasks = JoinSet::new();
        for listener in &self.listeners {
            let socket = bind_address((listener.address, listener.ports[node.position()]).into())?;
            let route = self.route(listener, node, kafka_port);
            tasks.spawn(serve([socket], self.max_connections, move |client| {
                connection::relay(client, route.clone())
            }));
        }
        self.open.insert(node, tasks);
        Ok(())
    }

    /// Closes the connections to a node. New ones are refused, as they are by a dead broker.
    pub(crate) fn close(&mut self, node: NodeId) {
        self.open.remove(&node);
    }

    /// Starts applying `fault` to the traffic between clients and brokers. Pass `id` to [`Self::remove_fault`] to end
    /// it.
    pub(crate) fn add_fault(&self, id: FaultId, fault: ClientFault) {
        self.faults
            .send_modify(|faults| faults.push(ActiveClientFault { id, fault, used: 0 }));
    }

    /// Stops applying the fault `id` to the traffic between clients and brokers. Does nothing if it is not active.
    pub(crate) fn remove_fault(&self, id: FaultId) {
        self.faults
            .send_if_modified(|faults| faults.extract_if(.., |fault| fault.id == id).count() > 0);
    }

    /// Whether the injected fault `id` is still active. A fault ends when it is removed or has affected its configured
    /// number of requests.
    pub(crate) fn has_fault(&self, id: FaultId) -> bool {
        self.faults.borrow().iter().any(|fault| fault.id == id)
    }

    /// Subscribes to changes of the active client faults.
    pub(crate) fn watch(&self) -> watch::Receiver<Vec<ActiveClientFault>> {
        self.faults.subscribe()
    }

    /// Returns a handle to the recorder of Kafka client traffic. It only records if the cluster was started with
    /// `--client-links`.
    pub(crate) fn recorder(&self) -> SharedRecorder {
        self.recorder.clone()
    }
}

async fn serve<F>(
    listener: [TcpListener; 1],
    max_connections: usize,
    mut relay: impl FnMut(TcpStream) -> F,
) where
    F: Future<Output = ()> + Send + 'static,
{
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            (client, _) = accept(&listener) => if connections.len() < max_connections {
                connections.spawn(relay(client));
            },
            Some(_ended) = connections.join_next() => {}
        }
    }
}

async fn relay_to_first_running(client: TcpStream, routes: Vec<ClientRoute>) {
    for limit in PROBE_TIMEOUTS {
        for route in &routes {
            if let Ok(Ok(())) = timeout(limit, probe(route.kafka_port)).await {
                return connection::relay(client, route.clone()).await;
            }
        }
    }
}

/// The kernel also accepts connections for a paused node, but only a running one closes its side.
async fn probe(port: u16) -> io::Result<()> {
    let mut node = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await?;
    node.shutdown().await?;
    node.peek(&mut [0]).await.map(drop)
}
