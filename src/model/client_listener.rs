//! A way into the cluster through the supervisor's relays: its ports, and the addresses that its responses name.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use super::security::ListenerSecurity;
use super::{ContainerAddresses, NodeId};

/// The name under which Docker Desktop leads containers to the loopback address of the host.
pub const DOCKER_HOST: &str = "host.docker.internal";

/// One relay in front of the Kafka port of each node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientListener {
    pub address: Ipv4Addr,
    /// The host that responses name.
    pub host: String,
    /// Node 1 first. Empty until the ports are reserved.
    pub ports: Vec<u16>,
    /// A port that any running node serves, in addition to those in `dialed`.
    pub bootstrap_port: Option<u16>,
    /// Whether the nodes advertise their own ports, so that a client that starts at one of them passes no relay.
    pub can_be_bypassed: bool,
    /// Empty unless this is a listener for containers.
    #[serde(default)]
    pub dialed: ContainerAddresses,
    /// With a forwarder, the addresses in `dialed` exist only in a compose network, and the relays are on loopback.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub forwarder: Option<Forwarder>,
    /// The supervisor sets it when it reserves the ports.
    #[serde(default)]
    pub security: ListenerSecurity,
}

/// The containers that stand for the brokers in a compose network, and pass each connection on to the supervisor.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Forwarder {
    /// The directory of the project that these containers have mounted.
    pub directory: PathBuf,
    /// Where the supervisor accepts their connections. The port is 0 until it is reserved.
    pub gateway: SocketAddrV4,
    /// The ports of the nodes in the compose network, node 1 first.
    pub node_ports: Vec<u16>,
}

/// The host at which a container reaches this address of the machine.
pub fn host_for_containers(address: Ipv4Addr) -> String {
    if address == Ipv4Addr::LOCALHOST || address.is_unspecified() {
        DOCKER_HOST.to_owned()
    } else {
        address.to_string()
    }
}

impl ClientListener {
    /// A listener whose relays bind and advertise `address`. It has no ports yet.
    pub fn new(address: Ipv4Addr) -> Self {
        Self {
            address,
            host: address.to_string(),
            ports: Vec::new(),
            bootstrap_port: None,
            can_be_bypassed: false,
            dialed: ContainerAddresses::default(),
            forwarder: None,
            security: ListenerSecurity::default(),
        }
    }

    /// The bootstrap server for clients of this listener, as `HOST:PORT`. Panics before the ports are reserved.
    pub fn bootstrap(&self) -> String {
        if let Some(address) = self.dialed.kafka.first() {
            return address.to_string();
        }
        format!("{}:{}", self.host, self.first_port())
    }

    /// Like [`Self::bootstrap`] for a listener on loopback. It works even if the advertised host does not resolve.
    pub fn loopback_bootstrap(&self) -> String {
        format!("127.0.0.1:{}", self.first_port())
    }

    fn first_port(&self) -> u16 {
        self.bootstrap_port.unwrap_or_else(|| self.ports[0])
    }

    /// The ports on [`Self::address`] that any running node serves.
    pub fn bootstrap_ports(&self) -> BTreeSet<u16> {
        self.dialed
            .kafka
            .iter()
            .filter(|_| self.forwarder.is_none())
            .map(|address| address.port)
            .chain(self.bootstrap_port)
            .filter(|port| !self.ports.contains(port))
            .collect()
    }

    /// The port that responses name for a node; `None` if the cluster has no such node.
    pub fn advertised_port(&self, node: NodeId) -> Option<u16> {
        let ports = self
            .forwarder
            .as_ref()
            .map_or(&self.ports, |forwarder| &forwarder.node_ports);
        ports.get((node.0 as usize).checked_sub(1)?).copied()
    }

    /// The address of this machine at which the connections of containers arrive.
    pub fn interface(&self) -> Ipv4Addr {
        self.forwarder
            .as_ref()
            .map_or(self.address, |forwarder| *forwarder.gateway.ip())
    }

    /// The first dialed port of a listener on 0.0.0.0. Node N listens 100 × N above it, so that the user can publish its port.
    pub fn published_base(&self) -> Option<u16> {
        let first = self.dialed.kafka.first()?;
        self.address.is_unspecified().then_some(first.port)
    }

    /// The names by which clients may reach this listener.
    pub fn hosts(&self) -> BTreeSet<String> {
        let dialed = self.dialed.all().map(|address| address.host.clone());
        dialed
            .chain([self.host.clone(), self.address.to_string()])
            .collect()
    }
}
