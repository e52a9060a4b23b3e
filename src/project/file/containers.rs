//! The table `[containers]`: the addresses at which services in containers reach the cluster.

use std::net::Ipv4Addr;
use std::str::FromStr;

use chronik_model::{ContainerAddresses, HostPort};
use serde::Deserialize;
use toml::Value;

use super::{ProjectFile, text_of};
use crate::Mistake;

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct ContainerKeys {
    listen: Option<Value>,
    kafka: Vec<HostPort>,
    schema_registry: Vec<HostPort>,
}

#[derive(Debug, Clone)]
pub struct ProjectContainers {
    /// `None` stands for the choice of a stored cluster, or else the bridge.
    pub listen: Option<ContainerInterface>,
    /// The host that Metadata responses name: that of the first Kafka address.
    pub host: Option<String>,
    pub dialed: ContainerAddresses,
}

/// The local address of the listener for containers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ContainerInterface {
    Off,
    /// That of the bridge of Docker or Podman.
    Bridge,
    Address(Ipv4Addr),
}

impl FromStr for ContainerInterface {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "false" | "0" => Ok(Self::Off),
            "bridge" | "true" | "1" => Ok(Self::Bridge),
            _ => text
                .parse()
                .map(Self::Address)
                .map_err(|_| "expected bridge, false, an IPv4 address of this machine, or 0.0.0.0"),
        }
    }
}

impl ProjectFile {
    pub(super) fn containers(&self, keys: &ContainerKeys) -> Result<ProjectContainers, Mistake> {
        let key = ["containers", "listen"];
        let listen = keys
            .listen
            .as_ref()
            .map(|value| text_of(value).unwrap_or_default().parse())
            .transpose()
            .map_err(|why| self.mistake(&key, why))?;
        if !self.is_trusted
            && matches!(listen, Some(ContainerInterface::Address(ip)) if !ip.is_loopback())
        {
            return Err(self.mistake(
                &key,
                "the file belongs to another user, so it may not open ports to other machines",
            ));
        }
        let is_kafka_port =
            |registry: &HostPort| keys.kafka.iter().any(|kafka| kafka.port == registry.port);
        if keys.schema_registry.iter().any(is_kafka_port) {
            return Err(self.mistake(
                &["containers", "schema_registry"],
                "all names lead to one address, so Kafka and the registry need different ports",
            ));
        }
        let dialed = ContainerAddresses {
            kafka: keys.kafka.clone(),
            schema_registry: keys.schema_registry.clone(),
        };
        let host = keys.kafka.first().map(|first| first.host.clone());
        Ok(ProjectContainers {
            listen,
            host,
            dialed,
        })
    }
}
