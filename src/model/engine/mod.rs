//! The engine of a cluster: the program that its nodes run.

mod capability;
mod file;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

pub use capability::Capability;
pub use file::{EngineFile, HomeLookup, LeaderSource, PeerProtocol, ProgramLookup};
use serde::{Deserialize, Serialize};

use super::defaults::{NODES, PROGRESS_TIMEOUT, READY_TIMEOUT, STOP_GRACE};
use super::template::LineError;

/// The engine files inside the binary, by name.
pub const BUILT_IN: [(&str, &str); 2] = [
    ("kafka", include_str!("kafka.toml")),
    ("chronik-server", include_str!("chronik-server.toml")),
];

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Engine {
    /// `chronik-dev node`.
    #[default]
    Own,
    External(Arc<ExternalEngine>),
}

/// Another broker, described by an engine file.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(try_from = "EngineSource", into = "EngineSource")]
pub struct ExternalEngine {
    pub source: EngineSource,
    pub file: EngineFile,
}

/// What a cluster stores of its engine, so that it starts again without any option.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EngineSource {
    /// The text of the engine file.
    pub text: String,
    /// The value of `{bin}`, an absolute path.
    pub bin: Option<PathBuf>,
    /// The value of `{home}`, an absolute path.
    pub home: Option<PathBuf>,
    /// The version of the broker, if its engine file says how to find it.
    pub version: Option<String>,
}

impl TryFrom<EngineSource> for ExternalEngine {
    type Error = LineError;

    fn try_from(source: EngineSource) -> Result<Self, LineError> {
        let file = EngineFile::parse(&source.text)?;
        Ok(Self { source, file })
    }
}

impl From<ExternalEngine> for EngineSource {
    fn from(engine: ExternalEngine) -> Self {
        engine.source
    }
}

impl Engine {
    pub const OWN_NAME: &'static str = "chronik";

    /// The definition file of an external broker, such as Apache Kafka; `None` for the built-in broker.
    pub fn file(&self) -> Option<&EngineFile> {
        match self {
            Self::Own => None,
            Self::External(engine) => Some(&engine.file),
        }
    }

    /// Whether the engine supports `capability`. Our own nodes support all capabilities.
    pub fn has(&self, capability: Capability) -> bool {
        self.file()
            .is_none_or(|file| file.capabilities.contains(&capability))
    }

    /// Whether this is our own broker rather than an external one. To check for a feature, use [`Self::has`].
    pub fn is_built_in(&self) -> bool {
        matches!(self, Self::Own)
    }

    pub fn name(&self) -> &str {
        self.file().map_or(Self::OWN_NAME, |file| &file.name)
    }

    /// The version of the broker, if it is known.
    pub fn version(&self) -> Option<&str> {
        match self {
            Self::Own => Some(env!("CARGO_PKG_VERSION")),
            Self::External(engine) => engine.source.version.as_deref(),
        }
    }

    /// The number of nodes if the user chooses none.
    pub fn default_nodes(&self) -> u16 {
        let most = self.file().and_then(|file| file.max_nodes);
        most.map_or(NODES, |most| NODES.min(most.get()))
    }

    /// Returns the highest request version that clients may send to this engine, by API key. Lists only the APIs for
    /// which the engine advertises higher versions that do not work.
    pub fn max_versions(&self) -> BTreeMap<i16, i16> {
        self.file().map_or_default(|file| file.max_versions.clone())
    }

    /// How long the `stop` command waits for a signaled node to exit before it sends SIGKILL.
    pub fn stop_grace(&self) -> Duration {
        self.file().map_or(STOP_GRACE, |file| file.limits.stop)
    }

    /// How long a cluster of this broker implementation may stall while a majority of its nodes can communicate.
    /// Scenarios base their timeouts on this.
    pub fn max_stall(&self) -> Duration {
        self.file()
            .map_or(PROGRESS_TIMEOUT, |file| file.limits.progress)
    }

    /// How long the `down` command waits for a signaled node to exit before it sends SIGKILL.
    pub fn down_grace(&self) -> Duration {
        self.file().map_or(STOP_GRACE, |file| file.limits.down)
    }

    /// Returns the timeout for client requests to this engine: `default_timeout`, unless this is an external engine
    /// that defines a longer one.
    pub fn request_timeout(&self, default_timeout: Duration) -> Duration {
        self.file().map_or(default_timeout, |file| {
            file.limits.request.max(default_timeout)
        })
    }

    /// The time that a node may take from its start until it is ready.
    pub fn ready_timeout(&self) -> Duration {
        READY_TIMEOUT.max(self.max_stall())
    }

    /// Returns the longest outage that a test tolerates with this engine: `builtin_limit` for the built-in engine, and
    /// otherwise the limit in the engine's TOML file.
    pub fn max_outage(&self, builtin_limit: Duration) -> Duration {
        self.file().map_or(builtin_limit, |file| file.limits.outage)
    }

    /// Why the links between the nodes cannot pass through relays; `None` if they can.
    pub fn why_no_relays(&self) -> Option<&'static str> {
        if self.file()?.links.is_none() {
            return Some("the engine has no relays, because its file has no [links]");
        }
        (!chronik_platform::HAS_LOOPBACK_RANGE).then_some("the engine has relays on Linux only")
    }
}
