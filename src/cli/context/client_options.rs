//! The options of `up` that decide how clients reach the cluster, and what they experience there.

use std::net::Ipv4Addr;

use chronik_model::{Capability, ClientListener, Engine, defaults};
use clap::builder::FalseyValueParser;

use crate::cli::output::outcome::{Exit, Failure};
use crate::cli::output::printer::Printer;

/// The name of the host in the containers of Docker and Podman.
pub const CONTAINER_HOST: &str = "host.docker.internal";
const BRIDGES: [&str; 3] = ["docker0", "podman0", "cni-podman0"];

#[derive(Debug, clap::Args)]
pub struct ClientArgs {
    /// Put relays between clients and nodes, which `verdict` and the client faults of `net` need
    #[arg(long, env = "CHRONIK_CLIENT_LINKS", value_parser = FalseyValueParser::new(), help_heading = "Clients")]
    pub client_links: bool,
    /// Make failovers as slow as those of another broker
    #[arg(
        long,
        env = "CHRONIK_LIKE",
        value_name = "BROKER",
        help_heading = "Clients"
    )]
    pub like: Option<Timing>,
    /// Also listen on the container bridge, or on this IPv4 address; only --sasl adds authentication
    #[arg(long, env = "CHRONIK_LISTEN_CONTAINERS", value_name = "ADDRESS", num_args = 0..=1, require_equals = true, default_missing_value = "bridge", value_parser = address, help_heading = "Clients")]
    listen_containers: Option<ContainerAddress>,
    /// The host that Metadata names there [default: ADDRESS, host.docker.internal, or for 0.0.0.0 localhost]
    #[arg(long, env = "CHRONIK_ADVERTISE", value_name = "HOST", requires = "listen_containers", value_parser = host, help_heading = "Clients")]
    advertise: Option<String>,
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
pub enum Timing {
    /// Elect a new leader 9 s after a failure, as Apache Kafka does with its defaults
    Kafka,
}

#[derive(Debug, Clone, Copy)]
enum ContainerAddress {
    Bridge,
    Given(Ipv4Addr),
}

impl Timing {
    /// Returns the `key=value` setting that implements `--like kafka`: it makes failovers as slow as in Apache Kafka.
    ///
    /// Only the built-in engine has this setting, so the result is `None` for the others. For those, also prints a
    /// warning, except for Apache Kafka, which already has that timing.
    pub fn setting(self, printer: &Printer, engine: &Engine) -> Option<&'static str> {
        let Self::Kafka = self;
        if !engine.has(Capability::OwnSettings) && engine.name() != "kafka" {
            printer.warn(format!("--like has no effect on engine {}", engine.name()));
        }
        engine
            .has(Capability::OwnSettings)
            .then_some(defaults::LIKE_KAFKA)
    }
}

fn address(text: &str) -> Result<ContainerAddress, &'static str> {
    match text.parse::<Ipv4Addr>() {
        Ok(ip) => Ok(ContainerAddress::Given(ip)),
        _ if text == "bridge" => Ok(ContainerAddress::Bridge),
        _ => Err("expected an IPv4 address of this machine, 0.0.0.0, or bridge"),
    }
}

fn host(text: &str) -> Result<String, &'static str> {
    let is_name = (1..254).contains(&text.len())
        && text
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || ".-_".contains(c));
    is_name
        .then(|| text.to_owned())
        .ok_or("expected a host name without a port")
}

/// The name and address of the network interface on which containers reach this machine.
///
/// On Linux, it is the container bridge; `None` if no known bridge has an IPv4 address. Elsewhere it is loopback,
/// because the containers' virtual machine forwards to it.
pub fn container_bridge() -> Option<(String, Ipv4Addr)> {
    if !chronik_platform::HAS_CONTAINER_BRIDGE {
        return Some((String::from("loopback"), Ipv4Addr::LOCALHOST));
    }
    let mut bridges = nix::ifaddrs::getifaddrs()
        .ok()?
        .filter(|interface| BRIDGES.contains(&&*interface.interface_name));
    bridges.find_map(|interface| {
        Some((
            interface.interface_name,
            interface.address?.as_sockaddr_in()?.ip(),
        ))
    })
}

impl ClientArgs {
    /// The listener for clients in containers; `None` without `--listen-containers`. Fails if the option names no
    /// address and this machine has no container bridge.
    pub fn container_listener(&self) -> Result<Option<ClientListener>, Failure> {
        let mut listener = match self.listen_containers {
            None => return Ok(None),
            Some(ContainerAddress::Given(Ipv4Addr::UNSPECIFIED)) => ClientListener {
                host: String::from("localhost"),
                ..ClientListener::new(Ipv4Addr::UNSPECIFIED)
            },
            Some(ContainerAddress::Given(address)) => ClientListener::new(address),
            Some(ContainerAddress::Bridge) => {
                let (_, address) = container_bridge().ok_or_else(no_bridge)?;
                ClientListener {
                    host: CONTAINER_HOST.into(),
                    ..ClientListener::new(address)
                }
            }
        };
        listener.host = self.advertise.clone().unwrap_or(listener.host);
        Ok(Some(listener))
    }
}

fn no_bridge() -> Failure {
    Failure::new(
        Exit::Precondition,
        "PRECONDITION",
        "this machine has no container bridge",
    )
    .fact(format!("looked for: {}", BRIDGES.join(", ")))
    .hint("start Docker or Podman, or name an address: --listen-containers=ADDRESS")
    .hint(format!(
        "with Docker Desktop: --listen-containers=127.0.0.1 --advertise {CONTAINER_HOST}"
    ))
}
