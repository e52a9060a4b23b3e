//! Relays between clients and nodes. They understand Kafka's protocol, inject faults, and record
//! what clients send and receive.
//!
//! ```text
//! client ──▶ relay of node 1 ──▶ Kafka port of node 1
//!              connection   reads frames, keeps their order, applies the faults
//!              rewrite      the addresses of brokers, and the API versions
//!              error_response  builds the responses with injected errors
//!              error_state  removes the member, session or producer that an injected error reports as gone
//!              topic_names  adds the names of topics to fetches that have only their ids
//!              observer     turns messages into the events of `traffic`
//!              resumptions  finds the offset at which a consumer resumes
//!              bootstrap    passes a connection to the cluster's port on to a running node
//!              gateway      passes the connections from a compose network on to the relays
//!              deleted_topics  copies the logs of a topic before its deletion
//!              manual_changes  stores what a user changes in the page or with a command
//! ```

mod bootstrap;
mod connection;
mod deleted_topics;
mod denials;
mod error_response;
mod error_state;
mod gateway;
mod manual_changes;
mod observer;
pub(crate) mod recorder;
mod result_codes;
mod resumptions;
mod rewrite;
mod topic_names;

use std::collections::BTreeMap;
use std::io;
use std::net::Ipv4Addr;
use std::sync::Arc;

use chronik_client::tls::Transport;
use chronik_client::{BrokerAddress, BrokerProfile};
use chronik_model::security::{Secret, Security};
use chronik_model::{ClientListener, ClusterSpec, Limit, NodeId};
use chronik_platform::open_file_limit;
use chronik_ports::panics::contain_async;
use chronik_ports::{
    BindError, Family, accept, bind_address, bind_listener, bind_loopback, report_limit,
};
use connection::{ClientRoute, LateRequests};
use futures::FutureExt;
use recorder::SharedRecorder;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;

use self::bootstrap::BootstrapTarget;
use self::connection::ActiveClientFault;
use self::gateway::Gateway;
use self::topic_names::TopicNames;
use super::runtime::RelayRuntime;
use crate::api::{ClientFault, ControlError, ControlErrorCode, FaultId, Problem};
use crate::state_dir::ClusterDir;

#[derive(Debug)]
pub(crate) struct ClientRelays {
    listeners: Vec<ClientListener>,
    brokers: Vec<BrokerAddress>,
    security: Security,
    slots: Arc<Semaphore>,
    faults: watch::Sender<Vec<ActiveClientFault>>,
    late_requests: LateRequests,
    topic_names: TopicNames,
    recorder: SharedRecorder,
    dir: ClusterDir,
    /// The relays of the nodes that have a process.
    open: BTreeMap<NodeId, JoinSet<()>>,
    /// The bootstrap port on loopback, unless it is among the ports of `listeners`.
    direct_bootstrap_port: Option<u16>,
    /// The Kafka ports of the nodes that are ready.
    ready_ports: watch::Sender<Vec<u16>>,
    /// Empty while no node has a process.
    bootstrap_relays: JoinSet<()>,
    /// Has a task if the cluster has a forwarder.
    gateways: JoinSet<()>,
    /// The last field, because the tasks above run on it.
    runtime: RelayRuntime,
}

/// Limits the connections of all relays, so that the supervisor keeps files for its own work. The nodes enforce
/// `max.connections`.
fn connection_slots() -> Arc<Semaphore> {
    // A connection has two sockets. They may use two thirds of the files.
    let files = open_file_limit().min(u32::MAX.into());
    Arc::new(Semaphore::new(files as usize / 3))
}

/// Builds the error for a request that needs relays between clients and nodes when the cluster has none.
pub(crate) fn no_client_links(cluster: &str) -> ControlError {
    let message = format!("cluster {cluster} has no relays between clients and nodes");
    ControlError::new(ControlErrorCode::Precondition, message)
        .with_problem(cluster, Problem::NoClientLinks)
}

impl ClientRelays {
    /// Starts the thread for the relays between clients and nodes; [`Self::listen`] opens their ports. Fails if the thread
    /// or the gateway cannot start, or if the manual changes in `dir` cannot be read.
    pub(crate) fn start(spec: &ClusterSpec, dir: &ClusterDir) -> io::Result<Self> {
        let listeners: Vec<_> = spec
            .client_links
            .iter()
            .chain(spec.listeners.values())
            .chain(&spec.containers)
            .cloned()
            .collect();
        let profile = BrokerProfile::of(spec);
        let mut relays = Self {
            listeners,
            brokers: spec
                .ports
                .nodes
                .iter()
                .map(|ports| profile.on_loopback(ports.kafka))
                .collect(),
            security: spec.security.clone(),
            slots: connection_slots(),
            faults: watch::Sender::default(),
            late_requests: LateRequests::default(),
            topic_names: TopicNames::default(),
            recorder: spec
                .client_links
                .as_ref()
                .map_or_else(SharedRecorder::disabled, |_| SharedRecorder::new()),
            dir: dir.clone(),
            open: BTreeMap::new(),
            direct_bootstrap_port: spec
                .ports
                .forwarded_port()
                .filter(|_| spec.client_links.is_none()),
            ready_ports: watch::Sender::default(),
            bootstrap_relays: JoinSet::new(),
            gateways: JoinSet::new(),
            runtime: RelayRuntime::open("client-relays")?,
        };
        for change in dir.manual_changes()? {
            relays.recorder.lock().record_manual_change(change);
        }
        relays.open_gateway(spec)?;
        Ok(relays)
    }

    fn open_gateway(&mut self, spec: &ClusterSpec) -> io::Result<()> {
        let Some(forwarder) = spec
            .containers
            .iter()
            .find_map(|listener| listener.forwarder.as_ref())
        else {
            return Ok(());
        };
        let _entered = self.runtime.handle().enter();
        let socket = bind_address(forwarder.gateway.into()).map_err(io::Error::other)?;
        let gateway = Arc::new(Gateway::announce(spec, forwarder)?);
        self.gateways.spawn(serve(
            vec![socket],
            Arc::clone(&self.slots),
            move |client| {
                let gateway = Arc::clone(&gateway);
                // The client sees the error too, and reconnects.
                async move { drop(gateway.forward(client).await) }
            },
        ));
        Ok(())
    }

    fn open_bootstrap_ports(&self) -> Result<JoinSet<()>, BindError> {
        let kafka_ports: Vec<u16> = self
            .brokers
            .iter()
            .map(|broker| broker.socket.port())
            .collect();
        let mut ports = Vec::new();
        if let Some(port) = self.direct_bootstrap_port {
            let targets = kafka_ports.iter().map(|port| BootstrapTarget::Node {
                port: *port,
                token: self.header_token(),
            });
            ports.push((bind_loopback(port)?, targets.collect::<Vec<_>>()));
        }
        for listener in &self.listeners {
            let targets: Vec<_> = (1..)
                .zip(&kafka_ports)
                .map(|(id, port)| {
                    BootstrapTarget::Relay(Box::new(self.route(listener, NodeId(id), *port)))
                })
                .collect();
            for port in listener.bootstrap_ports() {
                ports.push((bind(listener, port)?, targets.clone()));
            }
        }
        let tasks = ports.into_iter().map(|(sockets, mut targets)| {
            let ready_ports = self.ready_ports.subscribe();
            serve(sockets, Arc::clone(&self.slots), move |client| {
                // Each connection begins with another node, so that a retry gets past one with a client fault.
                targets.rotate_left(1);
                bootstrap::forward(client, targets.clone(), ready_ports.clone())
            })
        });
        Ok(tasks.collect())
    }

    /// A node reads a relay's header only if the cluster has some security.
    fn header_token(&self) -> Option<Secret> {
        (!self.security.is_off()).then(|| self.security.token.clone())
    }

    fn route(&self, listener: &ClientListener, node: NodeId, kafka_port: u16) -> ClientRoute {
        ClientRoute {
            node,
            kafka_port,
            brokers: self.brokers.clone(),
            listener: listener.clone(),
            transport: Transport::of(&self.security, &listener.security),
            token: self.header_token(),
            faults: self.faults.clone(),
            late_requests: self.late_requests.clone(),
            topic_names: self.topic_names.clone(),
            recorder: self.recorder(),
            dir: self.dir.clone(),
        }
    }

    /// Starts to accept Kafka clients for `node` on each configured listener address, and forwards their connections to
    /// `kafka_port`. Also opens the bootstrap ports, if no node ran before. Fails if a port cannot be bound.
    pub(crate) fn listen(&mut self, node: NodeId, kafka_port: u16) -> Result<(), BindError> {
        let _entered = self.runtime.handle().enter();
        let mut tasks = JoinSet::new();
        for listener in &self.listeners {
            let sockets = bind(listener, listener.ports[node.position()])?;
            let route = self.route(listener, node, kafka_port);
            tasks.spawn(serve(sockets, Arc::clone(&self.slots), move |client| {
                connection::relay(client, route.clone())
            }));
        }
        if self.open.is_empty() {
            self.bootstrap_relays = self.open_bootstrap_ports()?;
        }
        self.open.insert(node, tasks);
        Ok(())
    }

    /// The bootstrap ports prefer the nodes with these Kafka ports.
    pub(crate) fn set_ready_ports(&self, ports: Vec<u16>) {
        self.ready_ports.send_replace(ports);
    }

    /// Closes the connections to a node. New ones are refused, as they are by a dead broker. Also closes the
    /// bootstrap ports, if no other node runs.
    pub(crate) fn close(&mut self, node: NodeId) {
        self.open.remove(&node);
        if self.open.is_empty() {
            self.bootstrap_relays = JoinSet::new();
        }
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

/// Many clients resolve `localhost` to `[::1]`, so a listener on loopback has both families.
fn bind(listener: &ClientListener, port: u16) -> Result<Vec<TcpListener>, BindError> {
    let mut sockets = vec![bind_address((listener.address, port).into())?];
    if listener.address == Ipv4Addr::LOCALHOST {
        // The host may lack IPv6.
        sockets.extend(bind_listener(port, Family::V6));
    }
    Ok(sockets)
}

async fn serve<F>(
    listener: Vec<TcpListener>,
    slots: Arc<Semaphore>,
    mut relay: impl FnMut(TcpStream) -> F,
) where
    F: Future<Output = ()> + Send + 'static,
{
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            (client, _) = accept(&listener) => match Arc::clone(&slots).try_acquire_owned() {
                Ok(slot) => {
                    connections.spawn(contain_async(relay(client)).map(|_| drop(slot)));
                }
                Err(_exhausted) => report_limit(Limit::OpenFiles(open_file_limit())),
            },
            Some(_ended) = connections.join_next() => {}
        }
    }
}
