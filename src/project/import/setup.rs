//! Sorts the configuration of Kafka brokers into what is taken over, not needed and not supported.

use std::collections::{BTreeMap, BTreeSet};

use chronik_client::admin::NewTopic;
use chronik_model::configs::{
    AllowedValues, ConfigEffect, ConfigError, check_setting, check_topic_config,
};
use chronik_model::defaults;
use chronik_ports::RegistryPort;
use chronik_protocol::topic::check_name;
use serde_json::Value;

use super::security::{ImportedSecurity, is_replaced};

/// A name that is further from every setting belongs to the image or to a plugin.
const MAX_TYPOS: usize = 2;

/// The configs of one broker, by Kafka's names.
pub type BrokerProperties = BTreeMap<String, String>;

#[derive(Debug, Default)]
pub struct ImportedSetup {
    pub nodes: u16,
    /// The Kafka ports of those nodes that have one on the host.
    ports: Vec<u16>,
    broker_ids: BTreeSet<String>,
    pub security: ImportedSecurity,
    pub registry: RegistryPort,
    settings: BrokerProperties,
    topics: BTreeMap<String, NewTopic>,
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

/// An entry of `listeners` or `advertised.listeners`.
struct Listener<'a> {
    name: &'a str,
    host: &'a str,
    port: u16,
}

impl ImportedSetup {
    /// Derives a cluster setup from one broker's `server.properties`. Returns an empty setup if `properties` contains
    /// no known Kafka setting.
    pub fn of_properties(properties: &BrokerProperties) -> Self {
        let mut setup = Self::default();
        if properties.keys().any(|name| is_known(name)) {
            setup.add_broker(properties, Some);
            // The other brokers have files of their own.
            let needed = ["default.replication.factor", "min.insync.replicas"]
                .into_iter()
                .filter_map(|name| setup.settings.get(name)?.parse().ok());
            setup.nodes = needed.fold(1, u16::max);
        }
        setup
    }

    /// Imports a broker of the user's existing setup as one more node, with the client port and settings from its
    /// `properties`. `to_host_port` maps a port in the broker's container to the port on the host, or to `None` if it
    /// is not published.
    pub fn add_broker(
        &mut self,
        properties: &BrokerProperties,
        to_host_port: impl Fn(u16) -> Option<u16>,
    ) {
        self.nodes += 1;
        if let Some(id) = properties.get("node.id").or(properties.get("broker.id"))
            && !self.broker_ids.insert(id.clone())
        {
            self.warnings.insert(
                "the file has several clusters; their brokers become the nodes of one".into(),
            );
        }
        let port = self.client_port(properties, to_host_port);
        self.ports.extend(port.filter(|port| {
            (1..=defaults::MAX_KAFKA_PORT).contains(port) && !self.ports.contains(port)
        }));
        self.security
            .add_broker(properties, &mut self.not_supported);
        for (name, value) in properties {
            if is_replaced(name) {
                self.not_needed
                    .add(name, "[security] replaces it, with generated certificates");
                continue;
            }
            // `client_port` has read the protocols of the listeners.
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
    pub fn add_topic(&mut self, mut topic: NewTopic) {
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
        self.topics.insert(topic.name.clone(), topic);
    }

    /// Lists for the user what `init` imported into `chronik.toml`: one line for each cluster option, broker setting
    /// and topic.
    pub fn summary_lines(&self) -> Vec<String> {
        let topics = self.topics.keys().map(|name| format!("topic {name}"));
        self.cluster_keys()
            .chain(
                self.settings
                    .iter()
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
        lines.extend(self.security.toml_lines());
        lines.push("\n[settings]".into());
        lines.extend(self.settings.iter().map(|(name, value)| entry(name, value)));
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
                    .map(|count| format!("replication_factor = {}", count.clamp(1, self.nodes))),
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

    /// A node without a port of its own gets one of those that follow the first.
    fn cluster_keys(&self) -> impl Iterator<Item = String> {
        let ports = self.ports.first().map(|first| {
            let free = (*first..u16::MAX).filter(|port| !self.ports.contains(port));
            format!(
                "ports = {:?}",
                self.ports
                    .iter()
                    .copied()
                    .chain(free)
                    .take(self.nodes.into())
                    .collect::<Vec<_>>()
            )
        });
        (self.nodes > 0)
            .then(|| format!("nodes = {}", self.nodes))
            .into_iter()
            .chain(ports)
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
            Err(ConfigError::Unknown { .. }) => {
                self.not_needed.add(name, "not a setting of Apache Kafka");
            }
            Err(error) => self.not_supported.add(name, &error.to_string()),
        }
        false
    }

    /// The port at which programs on the host reach the broker. Notes the protocol of a listener with SASL or TLS.
    fn client_port(
        &mut self,
        properties: &BrokerProperties,
        on_host: impl Fn(u16) -> Option<u16>,
    ) -> Option<u16> {
        let list = |key| {
            properties
                .get(key)
                .into_iter()
                .flat_map(|text| text.split(','))
                .map(str::trim)
        };
        let protocols: BTreeMap<_, _> = list("listener.security.protocol.map")
            .filter_map(|pair| pair.split_once(':'))
            .collect();
        let mut candidates = Vec::new();
        for listener in list("advertised.listeners")
            .chain(list("listeners"))
            .filter_map(listener)
        {
            if list("controller.listener.names").any(|name| name == listener.name) {
                continue;
            }
            let protocol = protocols.get(listener.name).unwrap_or(&listener.name);
            let is_secured = !AllowedValues::Plaintext.accepts(protocol);

            let local = ["localhost", "127.0.0.1"]
                .contains(&listener.host)
                .then_some(listener.port);
            candidates.extend(
                local
                    .or(on_host(listener.port))
                    .map(|port| ((local.is_none(), is_secured), port, *protocol)),
            );
        }
        candidates.sort_by_key(|(rank, ..)| *rank);
        if let Some(index) = candidates
            .iter()
            .position(|((_, is_secured), ..)| *is_secured)
            && self.security.protocol.is_empty()
        {
            candidates[index].2.clone_into(&mut self.security.protocol);
            self.security.is_optional = index > 0;
            if index > 0 {
                let warning = "a node has one listener, and the plaintext one is taken; \
                               [security] is in the file as a comment";
                self.warnings.insert(warning.into());
            }
        }
        let best = candidates.first().map(|(_, port, _)| *port);
        best.or_else(|| {
            on_host(
                list("port")
                    .find_map(|port| port.parse().ok())
                    .unwrap_or(defaults::PORT_BASE),
            )
        })
    }
}

/// Whether `name` is a broker setting.
fn is_known(name: &str) -> bool {
    !matches!(check_setting(name, ""), Err(ConfigError::Unknown { .. }))
}

fn listener(text: &str) -> Option<Listener<'_>> {
    let (name, address) = text.split_once("://")?;
    let (host, port) = address.rsplit_once(':')?;
    Some(Listener {
        name,
        host,
        port: port.parse().ok()?,
    })
}

/// JSON's numbers, booleans and strings are valid in TOML.
fn entry(name: &str, value: &str) -> String {
    let typed = value
        .parse()
        .ok()
        .filter(|typed: &Value| typed.is_i64() || typed.is_boolean());
    format!("\"{name}\" = {}", typed.unwrap_or_else(|| value.into()))
}
