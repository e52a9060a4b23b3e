//! The description of a cluster that is stored in its directory: identity, ports and settings.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::{Ipv4Addr, SocketAddr};

use serde::{Deserialize, Serialize};

use super::security::Security;
use super::{ClientListener, ClusterId, Engine, HostPort, NodeId, Settings};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Service {
    Kafka,
    Raft,
    /// `/metrics`, `/health/live`, `/health/ready`, `/status`.
    Metrics,
    Search,
    /// A second port between the nodes of another engine, for records.
    Replication,
    /// The admin API of another engine.
    Admin,
    /// The Schema Registry. The supervisor serves it, and the plan lists its port with the first node.
    Registry,
    /// The Kafka port of the whole cluster. The supervisor forwards it to a running node.
    Bootstrap,
    /// The browser page and `_search`, which the supervisor serves.
    Page,
}

impl Service {
    /// The services of a node, in the order of a node's ports.
    pub const ALL: [Self; 6] = [
        Self::Kafka,
        Self::Raft,
        Self::Metrics,
        Self::Search,
        Self::Replication,
        Self::Admin,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Self::Kafka => "kafka",
            Self::Raft => "raft",
            Self::Metrics => "metrics",
            Self::Search => "search",
            Self::Replication => "replication",
            Self::Admin => "admin",
            Self::Registry => "registry",
            Self::Bootstrap => "bootstrap",
            Self::Page => "page",
        }
    }
}

impl fmt::Display for Service {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodePorts {
    /// On 127.0.0.1, and also on `[::1]` if the host has IPv6.
    pub kafka: u16,
    /// For the connections between nodes; on 127.0.0.1 only.
    pub raft: u16,
    /// Metrics and health; on loopback. `None` for an engine without one.
    pub metrics: Option<u16>,
    /// On loopback; `None` when search is off.
    pub search: Option<u16>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replication: Option<u16>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub admin: Option<u16>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub registry: Option<u16>,
}

impl NodePorts {
    /// The address of the Schema Registry; `None` if it is off, or if this is not the first node.
    pub fn registry_address(&self) -> Option<SocketAddr> {
        Some((Ipv4Addr::LOCALHOST, self.registry?).into())
    }

    /// The port of a service; `None` if the node does not run it.
    pub fn of(&self, service: Service) -> Option<u16> {
        match service {
            Service::Kafka => Some(self.kafka),
            Service::Raft => Some(self.raft),
            Service::Metrics => self.metrics,
            Service::Search => self.search,
            Service::Replication => self.replication,
            Service::Admin => self.admin,
            Service::Registry => self.registry,
            Service::Bootstrap | Service::Page => None,
        }
    }

    /// Each service of this node with its port.
    pub fn services(&self) -> impl Iterator<Item = (Service, u16)> {
        Service::ALL
            .into_iter()
            .chain([Service::Registry])
            .filter_map(|service| Some((service, self.of(service)?)))
    }
}

/// The ports of a cluster and of its nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PortPlan {
    /// A Kafka port on loopback that works while any node runs. A single node has this port itself.
    #[serde(rename = "bootstrap_port")]
    pub bootstrap: u16,
    /// The port of the browser page and of `_search`, on loopback.
    #[serde(rename = "page_port")]
    pub page: u16,
    /// Node 1 first.
    #[serde(rename = "ports")]
    pub nodes: Vec<NodePorts>,
}

/// One port of a [`PortPlan`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct PlannedPort {
    /// `None` for a port of the whole cluster.
    pub node: Option<NodeId>,
    pub service: Service,
    pub port: u16,
}

impl PortPlan {
    /// The ports of `node`. Panics if the node is not in this plan.
    pub fn ports_of(&self, node: NodeId) -> NodePorts {
        self.nodes[node.position()]
    }

    /// The bootstrap port, if the supervisor has to forward it. `None` for a single node.
    pub fn forwarded_port(&self) -> Option<u16> {
        (self.nodes.len() > 1).then_some(self.bootstrap)
    }

    /// The bootstrap port, the ports of each node, and the port of the page.
    pub fn all(&self) -> impl Iterator<Item = PlannedPort> {
        let planned = |node, (service, port)| PlannedPort {
            node,
            service,
            port,
        };
        let bootstrap = self
            .forwarded_port()
            .map(|port| planned(None, (Service::Bootstrap, port)));
        let of_nodes = (1..).zip(&self.nodes).flat_map(move |(id, ports)| {
            ports
                .services()
                .map(move |service| planned(Some(NodeId(id)), service))
        });
        bootstrap
            .into_iter()
            .chain(of_nodes)
            .chain([planned(None, (Service::Page, self.page))])
    }

    /// Whether any service has this port.
    pub fn contains(&self, port: u16) -> bool {
        self.all().any(|planned| planned.port == port)
    }

    /// The bootstrap server for a Kafka client, such as `127.0.0.1:9092`.
    pub fn bootstrap_address(&self) -> String {
        format!("127.0.0.1:{}", self.bootstrap)
    }

    /// The nodes' own Kafka addresses, which pass no relay: `127.0.0.1:9192,127.0.0.1:9292,...`.
    pub fn node_addresses(&self) -> String {
        let addresses: Vec<String> = self
            .nodes
            .iter()
            .map(|ports| format!("127.0.0.1:{}", ports.kafka))
            .collect();
        addresses.join(",")
    }
}

/// The content of a cluster's `cluster.json`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ClusterSpec {
    pub name: String,
    /// Nodes reject data directories and peers with another cluster id.
    pub id: ClusterId,
    /// The secret with which nodes authenticate to each other: 32 random bytes in hex.
    pub secret: String,
    #[serde(flatten)]
    pub ports: PortPlan,
    /// False if the cluster was created with `--no-search`.
    pub has_search: bool,
    pub settings: Settings,
    /// Whether nodes connect directly, without the supervisor's relays that inject network faults.
    pub direct: bool,
    /// Whether the directory is deleted when the cluster stops.
    pub ephemeral: bool,
    #[serde(default, skip_serializing_if = "Engine::is_built_in")]
    pub engine: Engine,
    /// The relays through which all clients connect. Their ports change with each start.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_links: Option<ClientListener>,
    /// The relays for clients in containers. `env` and `status` name the first listener.
    #[serde(
        rename = "container_listeners",
        default,
        skip_serializing_if = "Vec::is_empty"
    )]
    pub containers: Vec<ClientListener>,
    /// The relays of the further listeners on this machine, by the name of the listener.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub listeners: BTreeMap<String, ClientListener>,
    #[serde(default, skip_serializing_if = "Security::is_off")]
    pub security: Security,
}

impl ClusterSpec {
    /// The addresses of the Schema Registry for the clients of `listener`. Empty without a registry.
    pub fn registry_addresses(&self, listener: &ClientListener) -> Vec<HostPort> {
        match self.ports.nodes[0].registry {
            None => Vec::new(),
            Some(port) if listener.dialed.schema_registry.is_empty() => vec![HostPort {
                host: listener.host.clone(),
                port,
            }],
            Some(_) => listener.dialed.schema_registry.clone(),
        }
    }

    /// The URL of the Schema Registry for the clients of `listener`; `None` without a registry.
    pub fn registry_url(&self, listener: &ClientListener) -> Option<String> {
        Some(format!(
            "http://{}",
            self.registry_addresses(listener).first()?
        ))
    }

    /// The sockets on which the Schema Registry serves containers, in addition to its port on loopback.
    pub fn container_registry_sockets(&self) -> BTreeSet<SocketAddr> {
        self.containers
            .iter()
            .filter(|listener| listener.forwarder.is_none())
            .flat_map(|listener| {
                self.registry_addresses(listener)
                    .into_iter()
                    .map(|address| SocketAddr::from((listener.address, address.port)))
            })
            .filter(|socket| Some(*socket) != self.ports.nodes[0].registry_address())
            .collect()
    }

    /// The names by which containers may reach the cluster.
    pub fn container_hosts(&self) -> BTreeSet<String> {
        self.containers
            .iter()
            .flat_map(ClientListener::hosts)
            .collect()
    }

    /// The environment variables for SASL, TLS, further listeners and the Schema Registry, as far as these are on.
    pub fn feature_variables(&self) -> Vec<(String, String)> {
        let url = self.ports.nodes[0]
            .registry_address()
            .map(|address| format!("http://{address}"));
        let registry = [
            ("SCHEMA_REGISTRY_URL", url),
            ("SCHEMA_REGISTRY_USER_INFO", self.registry_user_info()),
        ];
        let mut variables: Vec<_> = registry
            .into_iter()
            .filter_map(|(name, value)| Some((name.to_owned(), value?)))
            .chain(self.security.variables())
            .collect();
        for (name, listener) in &self.listeners {
            let prefix = format!("LISTENER_{}", name.to_uppercase());
            variables.push((
                format!("{prefix}_BOOTSTRAP_SERVERS"),
                listener.loopback_bootstrap(),
            ));
            variables.extend(
                self.security
                    .listener_variables(&listener.security, &prefix),
            );
        }
        variables
    }

    /// The value of a client's `basic.auth.user.info`; `None` unless the Schema Registry needs a password.
    pub fn registry_user_info(&self) -> Option<String> {
        let (name, password) = self.security.options.registry_users.first()?;
        self.ports.nodes[0]
            .registry
            .map(|_| format!("{name}:{}", password.0))
    }

    /// The settings with which the nodes run. Another engine has none of ours.
    pub fn node_settings(&self) -> Settings {
        if !self.engine.is_built_in() {
            return Settings::default();
        }
        let mut settings = self.settings.clone();
        if self.security.has_authorizer && !settings.has_authorizer() {
            let set = settings.set(Settings::AUTHORIZER, Settings::STANDARD_AUTHORIZER);
            set.expect("the standard authorizer is valid");
        }
        settings
    }

    /// Returns the `bootstrap.servers` value for clients. It leads through the fault-injecting relays if the cluster
    /// has them.
    pub fn bootstrap(&self) -> String {
        let relays = self.client_links.as_ref();
        relays.map_or_else(
            || self.ports.bootstrap_address(),
            ClientListener::loopback_bootstrap,
        )
    }

    /// The port on 127.0.0.1 at which clients reach a node.
    pub fn advertised_port(&self, node: NodeId) -> u16 {
        let relays = self.client_links.as_ref();
        relays.map_or(self.ports.ports_of(node).kafka, |links| {
            links.ports[node.position()]
        })
    }

    /// Returns the port that brokers list for `node` in Metadata responses. If clients must connect through a
    /// fault-injecting relay, this is the relay's port. Otherwise it is the node's own Kafka port.
    pub fn port_in_metadata(&self, node: NodeId) -> u16 {
        match &self.client_links {
            Some(relays) if relays.can_be_bypassed => self.ports.ports_of(node).kafka,
            _ => self.advertised_port(node),
        }
    }

    /// The number of nodes.
    pub fn node_count(&self) -> usize {
        self.ports.nodes.len()
    }

    pub fn node_ids(&self) -> impl Iterator<Item = NodeId> + use<> {
        (1..=self.node_count() as u64).map(NodeId)
    }
}
