//! Sorts the configuration of Kafka brokers into what is taken over, not needed and not supported.

use std::collections::{BTreeMap, BTreeSet};

use chronik_client::admin::NewTopic;
use chronik_model::configs::{ConfigEffect, ConfigError, check_setting, check_topic_config};
use chronik_model::security::ListenerSecurity;
use chronik_model::{ContainerAddresses, DOCKER_HOST, Settings, defaults};
use chronik_ports::RegistryPort;
use chronik_protocol::topic::check_name;
use serde_json::Value;

use super::identity::ImportedIdentity;
use super::listener::{Listener, client_listeners};
use super::security::{ImportedSecurity, is_replaced};
use super::service::ComposeService;
use crate::{is_low_replication_factor, prevents_failover};

/// A name that is further from every setting belongs to the image or to a plugin.
const MAX_TYPOS: usize = 2;
const FAILOVER_REASON: &str = "dropped: a failover needs three replicas";

/// The configs of one broker, by Kafka's names.
pub(super) type BrokerProperties = BTreeMap<String, String>;

#[derive(Debug, Default)]
pub struct ImportedSetup {
    brokers: u16,
    /// The Kafka ports of those nodes that have one on the host.
    ports: Vec<u16>,
    /// The other ports of brokers on the host, for the nodes that have none.
    further_ports: Vec<u16>,
    /// The published ports of listeners for containers. Nodes get these last.
    ports_by_name: Vec<u16>,
    pub(super) dialed: ContainerAddresses,
    /// The text of a compose file; `None` for a server.properties.
    pub compose_override: Option<String>,
    /// Whether the override turns the brokers into forwarders, because containers may dial them.
    pub has_forwarder: bool,
    pub security: ImportedSecurity,
    identity: ImportedIdentity,
    pub registry: RegistryPort,
    settings: BrokerProperties,
    topics: BTreeMap<String, NewTopic>,
    pub in_containers: NamesByReason,
    pub not_needed: NamesByReason,
    pub not_supported: NamesByReason,
    pub warnings: BTreeSet<String>,
}

#[derive(Debug, Default)]
pub struct NamesByReason(BTreeMap<String, BTreeSet<String>>);

impl NamesByReason {
    /// Adds `name` to the set of names that are listed under `reason`.
    pub fn add(&mut self, name: &str, reason: &str) {
        self.0
            .entry(reason.to_owned())
            .or_default()
            .insert(name.to_owned());
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Formats one line per reason, with the names that were added for it: `name1, name2 (reason)`.
    pub fn lines(&self) -> Vec<String> {
        self.0
            .iter()
            .map(|(reason, names)| {
                format!("{} ({reason})", Vec::from_iter(names.clone()).join(", "))
            })
            .collect()
    }
}

impl ImportedSetup {
    /// Derives a cluster setup from one broker's `server.properties`; `None` if it has no known Kafka setting.
    pub(crate) fn of_properties(properties: &BrokerProperties) -> Option<Self> {
        properties.keys().find(|name| is_known(name))?;
        let mut setup = Self::default();
        setup.add_broker(properties, Some);
        // No port is published.
        setup.ports_by_name.clear();
        // The other brokers have files of their own.
        let needed = ["default.replication.factor", "min.insync.replicas"]
            .into_iter()
            .filter_map(|name| setup.settings.get(name)?.parse().ok());
        setup.brokers = needed.fold(1, u16::max);
        if let Some(first) = setup.ports.first() {
            setup
                .further_ports
                .extend((*first..u16::MAX).take(setup.brokers.into()));
        }
        Some(setup)
    }

    /// Compose files save memory with one broker, but a failover needs three.
    fn nodes(&self) -> u16 {
        self.brokers.max(defaults::NODES)
    }

    /// The Kafka ports on the host, at most one for each node.
    pub(super) fn host_ports(&self) -> Vec<u16> {
        let mut seen: BTreeSet<u16> = self.listener_ports().collect();
        self.ports
            .iter()
            .chain(&self.further_ports)
            .chain(&self.ports_by_name)
            .copied()
            .filter(|port| (1..=defaults::MAX_KAFKA_PORT).contains(port) && seen.insert(*port))
            .take(self.nodes().into())
            .collect()
    }

    /// The ports on the host of the listeners that differ from the main one.
    pub(super) fn listener_ports(&self) -> impl Iterator<Item = u16> {
        self.security
            .listeners
            .values()
            .flat_map(|listener| listener.ports.iter().copied())
    }

    /// Without `ports`, the cluster takes its default ports, which containers may publish. With one, the others are random.
    pub(super) fn avoid_default_ports(&mut self, published: &BTreeSet<u16>) {
        let mut usual = defaults::PORT_BASE
            ..defaults::PORT_BASE
                + (self.nodes().min(defaults::MAX_NODES) + 1) * defaults::PORT_STRIDE;
        if self.host_ports().is_empty() && published.range(usual.clone()).next().is_some() {
            self.ports
                .extend(usual.find(|port| !published.contains(port)));
        }
    }

    /// Gives up the Kafka ports that a remaining service publishes, such as a proxy.
    pub(super) fn leave_ports_to(&mut self, service: &ComposeService) {
        let of_listeners = self
            .security
            .listeners
            .values_mut()
            .map(|listener| &mut listener.ports);
        for ports in of_listeners.chain([&mut self.ports, &mut self.further_ports]) {
            for port in ports.extract_if(.., |port| service.ports.contains_key(port)) {
                self.not_supported.add(
                    &format!("localhost:{port}"),
                    &format!("{} publishes it", service.label()),
                );
            }
        }
    }

    /// Imports a broker of the user's existing setup as one more node, with the client port and settings from its
    /// `properties`. `to_host_port` maps a port in the broker's container to the port on the host, or to `None` if it
    /// is not published.
    pub fn add_broker(
        &mut self,
        properties: &BrokerProperties,
        to_host_port: impl Fn(u16) -> Option<u16>,
    ) {
        self.brokers += 1;
        self.add_host_ports(properties, to_host_port);
        self.security
            .add_broker(properties, &mut self.not_supported);
        self.identity.add_broker(properties, &mut self.warnings);
        for (name, value) in properties {
            if ImportedIdentity::KEYS.contains(&name.as_str()) {
                continue;
            }
            if name == Settings::AUTHORIZER {
                self.security.has_authorizer |=
                    self.is_applied(name, check_setting(name, value)) && !value.is_empty();
                continue;
            }
            if is_replaced(name) {
                self.not_needed
                    .add(name, "[security] replaces it, with generated certificates");
                continue;
            }
            if is_low_replication_factor(name, value) {
                self.not_needed.add(name, FAILOVER_REASON);
                continue;
            }
            // `add_host_ports` has read the protocols of the listeners.
            let value = if name.ends_with("listeners") || name == "security.inter.broker.protocol" {
                ""
            } else {
                value.trim()
            };
            if self.is_applied(name, check_setting(name, value))
                && self
                    .settings
                    .entry(name.clone())
                    .or_insert(value.to_owned())
                    != value
            {
                self.warnings.insert(format!(
                    "the brokers differ in {name}; the first value is taken"
                ));
            }
        }
    }

    /// Adds a topic, without the configs that chronik-dev does not apply. If the topic's name is invalid, skips the
    /// topic and records a warning.
    pub(crate) fn add_topic(&mut self, mut topic: NewTopic) {
        if check_name(&topic.name).is_err() {
            self.warnings.insert(format!(
                "{:?} is not the name of a topic; add that topic by hand",
                topic.name
            ));
            return;
        }
        topic
            .configs
            .retain(|(name, value)| self.is_applied(name, check_topic_config(name, value)));
        if topic
            .replication_factor
            .take_if(|count| prevents_failover(*count))
            .is_some()
        {
            self.not_needed
                .add("the replication factors of topics", FAILOVER_REASON);
        }
        self.topics.entry(topic.name.clone()).or_insert(topic);
    }

    /// Lists for the user what `init` imported into `chronik.toml`: one line for each cluster option, broker setting
    /// and topic.
    pub fn summary_lines(&self) -> Vec<String> {
        let topics = self.topics.keys().map(|name| format!("topic {name}"));
        let dialed = self.dialed.all().filter(|_| self.has_forwarder);
        self.cluster_keys()
            .chain(dialed.map(|address| {
                format!(
                    "{} for containers",
                    self.security.container_address(address)
                )
            }))
            .chain(
                self.all_settings()
                    .into_iter()
                    .map(|(name, value)| format!("{name} = {value}")),
            )
            .chain(self.security.summary())
            .chain(topics)
            .collect()
    }

    /// The text of the project file.
    pub fn to_toml(&self) -> String {
        let mut lines: Vec<String> = crate::TEMPLATE
            .lines()
            .take(1)
            .map(str::to_owned)
            .chain(self.cluster_keys())
            .collect();
        lines.extend(self.container_lines());
        lines.extend(self.security.toml_lines());
        lines.push("\n[settings]".into());
        lines.extend(
            self.all_settings()
                .iter()
                .map(|(name, value)| entry(name, value)),
        );
        for (name, topic) in &self.topics {
            let quote = if name.contains('.') { "\"" } else { "" };
            lines.push(format!("\n[topics.{quote}{name}{quote}]"));
            lines.extend(
                topic
                    .partitions
                    .map(|count| format!("partitions = {}", count.max(1))),
            );
            lines.extend(
                topic
                    .replication_factor
                    .map(|count| format!("replication_factor = {}", count.min(self.nodes()))),
            );
            let configs: BTreeMap<_, _> = topic.configs.iter().cloned().collect();
            lines.extend(
                configs
                    .iter()
                    .map(|(name, value)| format!("config.{}", entry(name, value))),
            );
        }
        lines.join("\n") + "\n"
    }

    fn all_settings(&self) -> BrokerProperties {
        let mut all = self.identity.settings();
        all.extend(self.settings.clone());
        all
    }

    fn container_lines(&self) -> Vec<String> {
        if self.compose_override.is_none() {
            return Vec::new();
        }
        let mut lines = vec!["\n[containers]".to_owned()];
        lines.push(if self.has_forwarder {
            "forwarder = true  # these addresses exist only in the compose network".into()
        } else {
            "listen = false  # no service of the compose file stays in a container".into()
        });
        let lists = [
            ("kafka", &self.dialed.kafka),
            ("schema_registry", &self.dialed.schema_registry),
        ];
        for (key, addresses) in lists
            .into_iter()
            .filter(|(_, addresses)| !addresses.is_empty())
        {
            let texts: Vec<_> = addresses
                .iter()
                .map(|address| self.security.container_address(address))
                .collect();
            lines.push(format!("{key} = {texts:?}"));
        }
        lines
    }

    fn cluster_keys(&self) -> impl Iterator<Item = String> {
        let ports = self.host_ports();
        [format!("nodes = {}", self.nodes())]
            .into_iter()
            .chain((!ports.is_empty()).then(|| format!("ports = {ports:?}")))
            .chain(match self.registry {
                RegistryPort::Off => None,
                RegistryPort::Planned => Some("schema_registry = true".to_owned()),
                RegistryPort::Fixed(port) => Some(format!("schema_registry = {port}")),
            })
    }

    fn is_applied(&mut self, name: &str, checked: Result<ConfigEffect, ConfigError>) -> bool {
        match checked {
            Ok(ConfigEffect::Ignored(reason)) => self.not_needed.add(name, reason),
            Ok(effect) => {
                self.warnings.extend(effect.note(name));
                return true;
            }
            Err(ConfigError::Unsupported { reason, .. }) => self.not_supported.add(name, reason),
            Err(ConfigError::Unknown {
                nearest: Some(nearest),
                ..
            }) if strsim::damerau_levenshtein(name, nearest) <= MAX_TYPOS => {
                self.warnings
                    .insert(format!("Kafka ignores {name}; did you mean {nearest}?"));
            }
            Err(ConfigError::Unknown { .. }) if name.starts_with("redpanda.") => {
                self.not_supported.add(name, "a setting of Redpanda");
            }
            Err(ConfigError::Unknown { .. }) if name.starts_with("confluent.authorizer.") => {
                self.not_supported
                    .add(name, "write Confluent's role bindings as ACLs");
            }
            Err(ConfigError::Unknown { .. }) => {
                self.not_needed.add(name, "not a setting of Apache Kafka");
            }
            Err(error) => self.not_supported.add(name, &error.to_string()),
        }
        false
    }

    /// Takes the ports at which programs on the host reach a broker. The first broker's best listener is the main one.
    fn add_host_ports(
        &mut self,
        properties: &BrokerProperties,
        on_host: impl Fn(u16) -> Option<u16>,
    ) {
        let port_of = |listener: &Listener<'_>| {
            let published = on_host(listener.bound_port);
            if listener.is_local() {
                Some(listener.port)
            } else {
                published
            }
        };
        let mut listeners = client_listeners(properties);
        listeners.sort_by_key(|listener| {
            let is_published = on_host(listener.bound_port).is_some();
            (
                !is_published,
                !listener.is_local(),
                listener.security.protocol(),
                listener.bound_port != defaults::PORT_BASE,
            )
        });
        if self.brokers == 1 {
            self.security.main = listeners[0].security.clone();
            self.identity.is_on_localhost = listeners[0].host == "localhost";
        }
        let main_port = listeners[0].bound_port;
        // In a cluster without security, a further listener would rule out `--engine kafka`. Its port goes to a node instead.
        let is_further = |listener: &mut Listener<'_>| {
            let is_secured = listener.security != ListenerSecurity::default();
            listener.security != self.security.main
                || (is_secured && listener.is_local() && listener.bound_port != main_port)
        };
        for other in listeners.extract_if(.., is_further).collect::<Vec<_>>() {
            if let Some(port) = port_of(&other).filter(|_| other.host != DOCKER_HOST) {
                self.security.add_listener(&other, port);
            }
        }
        self.ports.extend(listeners.first().and_then(port_of));
        for listener in listeners.iter().filter(|listener| listener.is_local()) {
            if self.brokers == 1 && listener.bound_port != main_port {
                self.warnings.insert(format!(
                    "port {} closes when one node is killed; to keep it open, move it to `ports` in a table [listeners.NAME]",
                    listener.port
                ));
            }
            self.further_ports.extend(
                [listener.port]
                    .into_iter()
                    .chain(on_host(listener.bound_port)),
            );
        }
        // A program on the host may have the broker's name in its hosts file.
        let for_containers = listeners
            .iter()
            .filter(|listener| listener.host != DOCKER_HOST);
        self.ports_by_name
            .extend(for_containers.filter_map(|listener| on_host(listener.bound_port)));
    }
}

/// Whether `name` is a broker setting.
fn is_known(name: &str) -> bool {
    !matches!(check_setting(name, ""), Err(ConfigError::Unknown { .. }))
}

/// JSON's numbers, booleans and strings are valid in TOML.
fn entry(name: &str, value: &str) -> String {
    let typed = value
        .parse()
        .ok()
        .filter(|typed: &Value| typed.is_i64() || typed.is_boolean());
    format!("\"{name}\" = {}", typed.unwrap_or_else(|| value.into()))
}
