//! The request to start a cluster. A detached supervisor reads it from its stdin as JSON.

use std::path::PathBuf;
use std::time::Duration;

use chronik_model::security::SecurityOptions;
use chronik_model::{ClientListener, ClusterSpec, Engine, Settings, defaults};
use chronik_ports::{PAGE_OFFSET, PlanPolicy, PortLayout, RegistryPort, SearchPortUse};
use serde::{Deserialize, Serialize};

use super::cluster_name::ClusterName;
use super::project::ProjectDocument;

/// Where the directory of a cluster is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum DataLocation {
    /// In the user's data directory.
    Default,
    /// In a directory that the user chose, as an absolute path.
    Chosen(PathBuf),
    /// In a new temporary directory, which is removed when the cluster stops.
    Ephemeral,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct LaunchRequest {
    pub cluster: ClusterName,
    /// `None`: as many as the stored cluster has, or the default.
    pub nodes: Option<u16>,
    /// `None`: the engine of the stored cluster, or our own node.
    pub engine: Option<Engine>,
    pub home: DataLocation,
    /// The ports of a new cluster. A stored cluster moves only to a base that was asked for.
    pub ports: PlanPolicy,
    /// See [`PortLayout::kafka`]. A stored cluster moves to these ports.
    pub kafka_ports: Vec<u16>,
    /// Whether the nodes of a new cluster have a search port.
    pub search: SearchPortUse,
    /// Whether clients connect through relays.
    pub client_links: bool,
    /// See [`ClientListener::can_be_bypassed`]. Only for an ephemeral cluster.
    pub direct_clients: bool,
    /// The listeners for containers, without their ports.
    pub containers: Vec<ClientListener>,
    /// The `--set` values. They override the stored settings of the cluster, and are stored too.
    pub settings: Settings,
    pub features: Features,
    /// The supervisor applies it before the nodes serve a client.
    pub project: Option<ProjectDocument>,
    /// Which nodes must be ready before the cluster is READY.
    pub wait: AwaitedNodes,
    /// How long the cluster may take to become ready.
    pub timeout: Duration,
}

/// Optional features of a cluster. `None` keeps the choice of a stored cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Features {
    pub security: Option<SecurityOptions>,
    pub registry: Option<RegistryPort>,
    /// A project file describes all of the security, so the cluster forgets the stored settings of its authorizer.
    pub is_from_project_file: bool,
}

impl Features {
    /// Whether a cluster has these features.
    pub fn are_in(&self, spec: &ClusterSpec) -> bool {
        let first = &spec.ports.nodes[0];
        self.security
            .as_ref()
            .is_none_or(|asked| *asked == spec.security.options)
            && self
                .registry
                .is_none_or(|asked| asked.resolve(first) == first.registry)
    }
}

impl LaunchRequest {
    /// The keys of those `stored` settings that a start with this request drops.
    pub fn dropped_settings(&self, stored: &Settings) -> Vec<&'static str> {
        Settings::AUTHORIZER_KEYS
            .into_iter()
            .filter(|_| self.features.is_from_project_file)
            .filter(|key| stored.get(key).is_some() && self.settings.get(key).is_none())
            .collect()
    }

    /// A request with all defaults.
    pub fn new(cluster: ClusterName) -> Self {
        Self {
            cluster,
            nodes: None,
            engine: None,
            client_links: false,
            direct_clients: false,
            containers: Vec::new(),
            home: DataLocation::Default,
            ports: PlanPolicy::Default,
            kafka_ports: Vec::new(),
            search: SearchPortUse::On,
            settings: Settings::default(),
            features: Features::default(),
            project: None,
            wait: AwaitedNodes::All,
            timeout: defaults::READY_TIMEOUT,
        }
    }

    /// Returns the options that determine which ports the cluster needs: its engine, any explicitly requested Kafka
    /// ports, and its search setting.
    pub fn layout(&self) -> PortLayout {
        PortLayout {
            engine: self.engine.clone().unwrap_or_default(),
            kafka: self.kafka_ports_on_loopback().to_vec(),
            page: self
                .published_bases()
                .next()
                .and_then(|base| base.checked_add(PAGE_OFFSET)),
            registry: self.features.registry.unwrap_or_default(),
            ..self.search.into()
        }
    }

    /// See [`ClientListener::published_base`].
    pub(crate) fn published_bases(&self) -> impl Iterator<Item = u16> {
        self.containers
            .iter()
            .filter_map(ClientListener::published_base)
    }

    /// [`Self::kafka_ports`], unless a listener on all addresses needs one of them. That listener then serves the
    /// clients on this machine too.
    pub(crate) fn kafka_ports_on_loopback(&self) -> &[u16] {
        if self
            .published_bases()
            .any(|base| self.kafka_ports.contains(&base))
        {
            return &[];
        }
        &self.kafka_ports
    }

    /// Builds the launch request for a throwaway cluster that lasts for one command. The cluster uses a temporary
    /// directory and random ports.
    pub fn ephemeral(cluster: ClusterName) -> Self {
        Self {
            home: DataLocation::Ephemeral,
            ports: PlanPolicy::Random,
            ..Self::new(cluster)
        }
    }
}

/// Which nodes READY waits for.
///
/// The comments are the help texts of `up --wait`.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize, clap::ValueEnum,
)]
#[serde(rename_all = "lowercase")]
pub enum AwaitedNodes {
    /// All nodes
    All,
    /// A majority
    Quorum,
    /// No nodes
    ///
    /// `up` prints STARTED as soon as the processes are spawned.
    None,
}

impl AwaitedNodes {
    /// How many of a cluster's nodes must be ready.
    pub fn required_count(self, node_count: usize) -> usize {
        match self {
            Self::All => node_count,
            Self::Quorum => node_count / 2 + 1,
            Self::None => 0,
        }
    }
}
