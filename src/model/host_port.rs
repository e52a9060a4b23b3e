//! The addresses that services in containers are configured with.

use std::fmt;
use std::num::NonZeroU16;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// The longest name that DNS allows (RFC 1035).
const MAX_HOST_BYTES: usize = 253;

/// A host name and a port. Its text is `HOST:PORT`, such as `kafka:29092`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct HostPort {
    pub host: String,
    pub port: u16,
}

#[derive(Debug, thiserror::Error)]
#[error("expected a host name and a port, such as kafka:29092")]
pub struct InvalidHostPort;

/// The addresses that a listener for containers serves in addition to the ports of the nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContainerAddresses {
    /// Bootstrap addresses. Any running node serves each of them.
    pub kafka: Vec<HostPort>,
    pub schema_registry: Vec<HostPort>,
}

impl HostPort {
    /// Whether `text` is a host name or an IPv4 address. The names of containers may have underscores.
    pub fn is_host(text: &str) -> bool {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b".-_".contains(&byte);
        (1..=MAX_HOST_BYTES).contains(&text.len()) && text.bytes().all(is_allowed)
    }
}

impl FromStr for HostPort {
    type Err = InvalidHostPort;

    fn from_str(text: &str) -> Result<Self, InvalidHostPort> {
        let parts = text.split_once(':').filter(|(host, _)| Self::is_host(host));
        let (host, port) = parts.ok_or(InvalidHostPort)?;
        let port: NonZeroU16 = port.parse().map_err(|_| InvalidHostPort)?;
        Ok(Self {
            host: host.to_owned(),
            port: port.get(),
        })
    }
}

impl fmt::Display for HostPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.host, self.port)
    }
}

impl TryFrom<String> for HostPort {
    type Error = InvalidHostPort;

    fn try_from(text: String) -> Result<Self, InvalidHostPort> {
        text.parse()
    }
}

impl From<HostPort> for String {
    fn from(address: HostPort) -> Self {
        address.to_string()
    }
}

impl ContainerAddresses {
    pub fn all(&self) -> impl Iterator<Item = &HostPort> {
        self.kafka.iter().chain(&self.schema_registry)
    }

    /// Returns the addresses for which `is_wanted` is true.
    #[must_use]
    pub fn filter(&self, is_wanted: impl Fn(&HostPort) -> bool) -> Self {
        let wanted = |all: &[HostPort]| {
            all.iter()
                .filter(|address| is_wanted(address))
                .cloned()
                .collect()
        };
        Self {
            kafka: wanted(&self.kafka),
            schema_registry: wanted(&self.schema_registry),
        }
    }
}
