//! The format of an engine file. `docs/engines.md` explains each key.

use std::collections::BTreeMap;
use std::num::NonZeroU16;
use std::time::Duration;

use kafka_protocol::messages::ApiKey;
use nix::sys::signal::Signal;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer};
use toml::Spanned;

use super::capability::Capability;
use crate::defaults::{ENGINE_LIMIT, ENGINE_REQUEST_TIMEOUT, MAX_NODES, STOP_GRACE};
use crate::template::{LineError, Template, parse_toml, time_limit};
use crate::{Invariant, Service};

/// The placeholders of every engine, besides the names of the ports.
const PLACEHOLDERS: [&str; 10] = [
    "id",
    "address",
    "dir",
    "data",
    "nodes",
    "replicas",
    "min_insync",
    "cluster_id",
    "hostname",
    "settings",
];
/// The supervisor's own entries in the directory of a node.
const RESERVED_FILES: [&str; 3] = ["node.json", "node.log", "data"];

#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct EngineFile {
    pub name: String,
    #[serde(deserialize_with = "not_empty")]
    pub command: Vec<Template>,
    pub memory: Option<String>,
    #[serde(default)]
    pub capabilities: Vec<Capability>,
    /// The most nodes that a cluster of this engine can have.
    pub max_nodes: Option<NonZeroU16>,
    /// The ports that the engine binds on all addresses, whatever its configuration says.
    #[serde(default)]
    pub open_ports: Vec<Spanned<Service>>,
    /// By API key: the highest version that works, if the engine offers higher ones.
    #[serde(default, deserialize_with = "versions_by_api_key")]
    pub max_versions: BTreeMap<i16, i16>,
    pub bin: Option<ProgramLookup>,
    pub home: Option<HomeLookup>,
    pub format: Option<FormatStep>,
    #[serde(default)]
    pub files: BTreeMap<Spanned<String>, Template>,
    #[serde(default)]
    pub env: BTreeMap<Template, Template>,
    #[serde(default)]
    pub lists: BTreeMap<String, NodeList>,
    /// Ports that cannot be chosen: a node uses this number plus its id.
    #[serde(default)]
    pub fixed_ports: BTreeMap<Service, Spanned<u16>>,
    #[serde(default)]
    pub stop: GracefulStop,
    #[serde(default)]
    pub ready: Readiness,
    pub links: Option<PeerLinks>,
    #[serde(default)]
    pub limits: Limits,
    /// Invariants that the engine does not promise, with the reason.
    #[serde(default)]
    pub not_applicable: BTreeMap<Invariant, String>,
    /// Settings such as `acks=1` with which a fault may lose acked records, with the reason.
    #[serde(default)]
    pub may_lose: BTreeMap<String, String>,
}

/// Where `{bin}` is without `--engine-bin`.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ProgramLookup {
    pub name: String,
    /// The folder `bin` below this environment variable is searched before `PATH`.
    pub variable: Option<String>,
    /// The option with which the program prints its version.
    pub version_option: Option<String>,
    pub hint: Option<String>,
}

/// Where `{home}` is without `--engine-home`, and how to recognize it.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct HomeLookup {
    pub variable: Option<String>,
    /// One of these files must exist. A file name may contain one `*`.
    #[serde(default)]
    pub contains: Vec<String>,
    /// Paths like those of `contains`, in which the `*` stands for the engine's version.
    #[serde(default)]
    pub version: Vec<String>,
    pub hint: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FormatStep {
    #[serde(deserialize_with = "not_empty")]
    pub command: Vec<Template>,
    /// The command does not run if this file exists.
    pub unless: Template,
}

/// A placeholder with one entry for each node of the cluster.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NodeList {
    pub each: Template,
    pub separator: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct GracefulStop {
    #[serde(deserialize_with = "signal")]
    pub signal: Signal,
    pub exit_code: i32,
}

impl Default for GracefulStop {
    fn default() -> Self {
        Self {
            signal: Signal::SIGTERM,
            exit_code: 0,
        }
    }
}

/// A node is ready when its Metadata lists the node itself, and `http` returns 200.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Readiness {
    pub leader: LeaderSource,
    pub http: Option<HealthCheck>,
}

#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct HealthCheck {
    pub port: Spanned<Service>,
    pub path: String,
}

/// How the leader of the cluster's metadata is found.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum LeaderSource {
    /// The controller in Metadata responses.
    #[default]
    Metadata,
    /// The node whose Raft port answers DescribeQuorum without an error.
    DescribeQuorum,
    /// The node on whose page a field of a JSON object is `true`.
    Http {
        port: Spanned<Service>,
        path: String,
        field: String,
    },
}

/// The ports that nodes reach through relays.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PeerLinks {
    #[serde(deserialize_with = "not_empty")]
    pub ports: Vec<Spanned<Service>>,
    /// The protocol of the first port, with which a probe tests a link.
    pub protocol: PeerProtocol,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum PeerProtocol {
    Kafka,
    Http2,
}

#[derive(Debug, Clone, Copy, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Limits {
    #[serde(deserialize_with = "time_limit")]
    pub progress: Duration,
    /// The longest time for which a producer, a consumer or a group may go unserved.
    #[serde(deserialize_with = "time_limit")]
    pub outage: Duration,
    #[serde(deserialize_with = "time_limit")]
    pub stop: Duration,
    /// Like `stop`, when all nodes stop at once.
    #[serde(deserialize_with = "time_limit")]
    pub down: Duration,
    /// How long the clients of a scenario wait for a response before they try another broker.
    #[serde(deserialize_with = "time_limit")]
    pub request: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            progress: ENGINE_LIMIT,
            outage: ENGINE_LIMIT,
            stop: ENGINE_LIMIT,
            down: STOP_GRACE,
            request: ENGINE_REQUEST_TIMEOUT,
        }
    }
}

fn signal<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Signal, D::Error> {
    let name = String::deserialize(deserializer)?;
    let unknown = |_| D::Error::custom(format!("{name:?} is not a signal such as SIGTERM"));
    name.parse().map_err(unknown)
}

fn versions_by_api_key<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<BTreeMap<i16, i16>, D::Error> {
    let by_name = BTreeMap::<String, u8>::deserialize(deserializer)?.into_iter();
    let by_key = by_name.map(|(name, version)| {
        let key = ApiKey::iter().find(|key| format!("{key:?}") == name);
        let unknown = || {
            D::Error::custom(format!(
                "{name:?} is not a Kafka API such as FindCoordinator"
            ))
        };
        Ok((key.ok_or_else(unknown)? as i16, version.into()))
    });
    by_key.collect()
}

fn not_empty<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    deserializer: D,
) -> Result<Vec<T>, D::Error> {
    let list = Vec::deserialize(deserializer)?;
    if list.is_empty() {
        return Err(D::Error::custom("the list is empty"));
    }
    Ok(list)
}

impl EngineFile {
    /// Parses the TOML file that describes how to run a broker implementation (an engine). Fails on invalid TOML, an
    /// unknown template placeholder, or an invalid port or file name.
    pub fn parse(text: &str) -> Result<Self, LineError> {
        let file: Self = parse_toml(text)?;
        file.check_placeholders(text)?;
        file.check_ports(text)?;
        for key in file.files.keys() {
            let name = key.get_ref().as_str();
            if name.is_empty() || name.contains('/') || RESERVED_FILES.contains(&name) {
                let reserved = RESERVED_FILES.join(", ");
                let message = format!("expected a file name without `/`, other than {reserved}");
                return Err(LineError::at(text, key.span().start, message));
            }
        }
        Ok(file)
    }

    /// Whether any template in this engine definition, such as the broker's command line, has a placeholder with the
    /// given name.
    pub fn uses(&self, placeholder: &str) -> bool {
        let entries = self.lists.values().map(|list| &list.each);
        self.templates()
            .chain(entries)
            .flat_map(Template::placeholders)
            .any(|name| name == placeholder)
    }

    /// Whether this engine listens on a port for `service`. True if the engine's file sets a fixed port for the service
    /// or contains a placeholder for its port.
    pub fn has_port(&self, service: Service) -> bool {
        self.fixed_ports.contains_key(&service) || self.uses(service.name())
    }

    /// All templates except the entries of lists.
    fn templates(&self) -> impl Iterator<Item = &Template> {
        let format = self
            .format
            .iter()
            .flat_map(|step| step.command.iter().chain([&step.unless]));
        let env = self.env.keys().chain(self.env.values());
        self.command
            .iter()
            .chain(format)
            .chain(env)
            .chain(self.files.values())
    }

    fn check_placeholders(&self, text: &str) -> Result<(), LineError> {
        let mut known = [&PLACEHOLDERS[..], &Service::ALL.map(Service::name)].concat();
        known.extend(self.memory.as_ref().map(|_| "memory"));
        known.extend(self.bin.as_ref().map(|_| "bin"));
        known.extend(self.home.as_ref().map(|_| "home"));
        // A list cannot contain a list.
        for list in self.lists.values() {
            list.each.check(text, &known)?;
        }
        known.extend(self.lists.keys().map(String::as_str).chain(["peers"]));
        known.sort_unstable();
        known.dedup();
        self.templates()
            .try_for_each(|template| template.check(text, &known))
    }

    fn check_ports(&self, text: &str) -> Result<(), LineError> {
        let highest = u16::MAX - MAX_NODES;
        if let Some(port) = self
            .fixed_ports
            .values()
            .find(|port| *port.get_ref() > highest)
        {
            let message = format!("a fixed port must be at most {highest}");
            return Err(LineError::at(text, port.span().start, message));
        }
        let relayed = self.links.iter().flat_map(|links| &links.ports);
        let leader = match &self.ready.leader {
            LeaderSource::Http { port, .. } => Some(port),
            LeaderSource::Metadata | LeaderSource::DescribeQuorum => None,
        };
        let mut named = relayed
            .chain(leader)
            .chain(self.ready.http.iter().map(|http| &http.port))
            .chain(&self.open_ports);
        if let Some(port) = named.find(|port| !self.has_port(*port.get_ref())) {
            let message = format!("no command, file or variable uses {{{}}}", port.get_ref());
            return Err(LineError::at(text, port.span().start, message));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::BUILT_IN;

    #[test]
    fn the_bundled_definitions_of_external_brokers_parse() {
        for (name, text) in BUILT_IN {
            assert_eq!(EngineFile::parse(text).unwrap().name, name);
        }
    }

    #[test]
    fn an_error_in_a_broker_definition_file_includes_the_line_number() {
        for (rest, line, message) in [
            ("capabilities = ['storage']", 3, "`ready-topics`"),
            ("comand = 1", 3, "unknown field `comand`"),
            ("[files]\na = \"\"\"\nx\n{kafak}\"\"\"", 6, "{kafak}"),
            ("[files]\n'../a' = ''", 4, "file name"),
            ("[env]\nA = '{home}'", 4, "{home}"),
            ("[lists.a]\nseparator = ''\neach = '{a}'", 5, "{a}"),
            ("[max_versions]\nFech = 4", 3, "not a Kafka API"),
            ("[stop]\nsignal = 'QUIT'", 4, "not a signal"),
            ("[limits]\n\nstop = '1h'", 5, "at most 5m"),
            ("[not_applicable]\nwatermark = ''", 4, "high-watermark"),
            ("[fixed_ports]\nadmin = 65535", 4, "at most"),
            ("[format]\nunless = ''\ncommand = []", 5, "empty"),
            (
                "[links]\nprotocol = 'kafka'\nports = ['admin']",
                5,
                "{admin}",
            ),
        ] {
            let error =
                EngineFile::parse(&format!("name = 'a'\ncommand = ['b']\n{rest}")).unwrap_err();
            assert!(
                error.line == line && error.message.contains(message),
                "{rest}: {error}"
            );
        }
    }
}
