//! The listeners for clients in containers. `up`, `run` and `crash-test` share their options.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddrV4, TcpListener};
use std::path::Path;

use chronik_model::security::{ListenerSecurity, SecurityOptions};
use chronik_model::{ClientListener, ContainerAddresses, Forwarder, HostPort, host_for_containers};
use chronik_project::{ContainerInterface, Project, ProjectContainers};
use indexmap::IndexMap;

use crate::cli::output::outcome::{Exit, Failure, FailureCode};
use crate::cli::output::printer::Printer;

/// The default bridge of Docker. The containers of all other networks reach its address too.
const BRIDGE: &str = "docker0";

#[derive(Debug, clap::Args)]
pub(crate) struct ContainerArgs {
    /// Accept clients in containers too
    ///
    /// The cluster then also listens on Docker's bridge, or on the IPv4 address that you give. A stored cluster
    /// remembers this until you start it with --listen-containers=false. Other machines can connect only if the address is
    /// 0.0.0.0, which you must give at each start.
    #[arg(long, env = "CHRONIK_LISTEN_CONTAINERS", value_name = "ADDRESS", num_args = 0..=1, require_equals = true, default_missing_value = "bridge", help_heading = "Clients")]
    listen_containers: Option<ContainerInterface>,
    /// The addresses that the brokers advertise to containers, separated by commas [default: the address of --listen-containers]
    #[arg(long, env = "CHRONIK_ADVERTISE", value_name = "HOST[:PORT]", value_delimiter = ',', requires = "listen_containers", value_parser = advertised, help_heading = "Clients")]
    advertise: Vec<AdvertisedAddress>,
}

#[derive(Debug, Clone)]
enum AdvertisedAddress {
    Host(String),
    WithPort(HostPort),
}

fn advertised(text: &str) -> Result<AdvertisedAddress, &'static str> {
    let text = text.trim();
    if HostPort::is_host(text) {
        return Ok(AdvertisedAddress::Host(text.to_owned()));
    }
    text.parse()
        .map(AdvertisedAddress::WithPort)
        .map_err(|_| "expected a host name, with or without a port")
}

impl ContainerArgs {
    /// Asks for a listener as `--listen-containers` does, on the address of the project file if that has one.
    pub(crate) fn enable_listener(&mut self, project: &Project) {
        let of_file = project.containers.as_ref().and_then(|file| file.listen);
        self.listen_containers = [self.listen_containers, of_file]
            .into_iter()
            .flatten()
            .find(|interface| *interface != ContainerInterface::Off)
            .or(Some(ContainerInterface::Bridge));
    }

    /// The listeners that the options and the project file ask for, or else those of the `stored` cluster.
    ///
    /// Fails if the option names a bridge or an address that this machine lacks. In the other cases that is a warning,
    /// because a project must also work while Docker is stopped.
    pub(crate) fn listeners(
        &self,
        printer: &Printer,
        project: &Project,
        stored: &[ClientListener],
    ) -> Result<Vec<ClientListener>, Failure> {
        let file = project.containers.as_ref();
        let found = match self.listen_containers.or(file.and_then(|file| file.listen)) {
            Some(ContainerInterface::Off) => return Ok(Vec::new()),
            None if file.is_none() && stored.is_empty() => return Ok(Vec::new()),
            Some(ContainerInterface::Address(address)) => require_local(address),
            None if let Some(stored) = stored.first() => require_local(stored.interface()),
            Some(ContainerInterface::Bridge) | None => container_bridge().ok_or_else(no_bridge),
        };
        let address = match found {
            Err(failure) if self.listen_containers.is_none() => {
                let hints = failure.hints.join("; ");
                printer.warn(format!(
                    "warning: containers cannot connect, because {}; {hints}",
                    failure.message
                ));
                return Ok(Vec::new());
            }
            found => found?,
        };
        if address.is_unspecified() {
            printer.warn("warning: --listen-containers=0.0.0.0 opens ports on all addresses; only --sasl adds authentication");
        }
        if file.is_none() && self.listen_containers.is_none() {
            return Ok(stored.to_vec());
        }
        let security = project.features.security.clone().unwrap_or_default();
        self.listeners_on(address, &file.cloned().unwrap_or_default(), &security)
    }

    /// Fails if two listeners would have the same port.
    fn listeners_on(
        &self,
        address: Ipv4Addr,
        file: &ProjectContainers,
        security: &SecurityOptions,
    ) -> Result<Vec<ClientListener>, Failure> {
        let mut file = file.clone();
        if address.is_unspecified() {
            // The cluster itself may be in a container, under the broker's name.
            let hosts: Vec<_> = file
                .forwarded
                .all()
                .map(|dialed| dialed.host.clone())
                .collect();
            file.serve_directly(&hosts);
        }
        let mut listeners: Vec<_> = self
            .advertise
            .iter()
            .map(|advertised| advertised.listener(address))
            .collect();
        let ports = distinct_ports(&listeners)?;
        let direct = file.direct.filter(|dialed| !ports.contains(&dialed.port));
        if direct.all().next().is_some() {
            listeners.extend(
                by_protocol(&direct, security)
                    .into_iter()
                    .map(|dialed| direct_listener(address, dialed)),
            );
        }
        let forwarded: Vec<_> = by_protocol(&file.forwarded, security)
            .into_iter()
            .filter_map(|dialed| forwarded_listener(address, dialed, &file.forwarder_directory))
            .collect();
        if self.needs_plain_listener(listeners.iter().chain(&forwarded)) {
            listeners.push(direct_listener(address, ContainerAddresses::default()));
        }
        listeners.extend(forwarded);
        Ok(listeners)
    }

    /// A plain listener has no dialed address, so it serves containers that know nothing of the project.
    fn needs_plain_listener<'a>(
        &self,
        mut others: impl Iterator<Item = &'a ClientListener>,
    ) -> bool {
        if self.listen_containers.is_some() && self.advertise.is_empty() {
            others.all(|listener| !listener.dialed.kafka.is_empty())
        } else {
            others.next().is_none()
        }
    }
}

/// The Kafka ports that the listeners of `--advertise` are dialed on. Fails if two have the same one.
fn distinct_ports(listeners: &[ClientListener]) -> Result<BTreeSet<u16>, Failure> {
    let mut ports = BTreeSet::new();
    for dialed in listeners.iter().flat_map(|listener| &listener.dialed.kafka) {
        if !ports.insert(dialed.port) {
            let message = format!(
                "--advertise has port {} twice, but a port can advertise only one host",
                dialed.port
            );
            return Err(Failure::usage(message)
                .hint("give each address its own port, as in localhost:9092,kafka:29092"));
        }
    }
    Ok(ports)
}

impl AdvertisedAddress {
    fn listener(&self, address: Ipv4Addr) -> ClientListener {
        match self {
            Self::Host(host) => ClientListener {
                host: host.clone(),
                ..ClientListener::new(address)
            },
            Self::WithPort(dialed) => {
                let kafka = vec![dialed.clone()];
                direct_listener(
                    address,
                    ContainerAddresses {
                        kafka,
                        ..ContainerAddresses::default()
                    },
                )
            }
        }
    }
}

/// Its responses name the host of the first Kafka address.
fn direct_listener(address: Ipv4Addr, dialed: ContainerAddresses) -> ClientListener {
    let host = match dialed.kafka.first() {
        Some(first) => first.host.clone(),
        None if address.is_unspecified() => "localhost".to_owned(),
        None => host_for_containers(address),
    };
    ClientListener {
        host,
        dialed,
        ..ClientListener::new(address)
    }
}

/// Divides addresses among listeners, one for each security protocol. Each listener gets all addresses of the registry.
fn by_protocol(dialed: &ContainerAddresses, security: &SecurityOptions) -> Vec<ContainerAddresses> {
    let mut groups = IndexMap::<_, Vec<HostPort>>::new();
    for address in &dialed.kafka {
        groups
            .entry(
                security
                    .container_ports
                    .get(&address.port)
                    .map(ListenerSecurity::protocol),
            )
            .or_default()
            .push(address.clone());
    }
    if groups.is_empty() {
        return vec![dialed.clone()];
    }
    groups
        .into_values()
        .map(|kafka| ContainerAddresses {
            kafka,
            ..dialed.clone()
        })
        .collect()
}

fn forwarded_listener(
    address: Ipv4Addr,
    dialed: ContainerAddresses,
    directory: &Path,
) -> Option<ClientListener> {
    Some(ClientListener {
        host: dialed.kafka.first()?.host.clone(),
        dialed,
        forwarder: Some(Forwarder {
            directory: directory.to_owned(),
            gateway: SocketAddrV4::new(address, 0),
            node_ports: Vec::new(),
        }),
        ..ClientListener::new(Ipv4Addr::LOCALHOST)
    })
}

fn require_local(address: Ipv4Addr) -> Result<Ipv4Addr, Failure> {
    if TcpListener::bind((address, 0)).is_ok() {
        return Ok(address);
    }
    let message = format!("{address} is not an address of this machine");
    Err(
        Failure::new(Exit::Precondition, FailureCode::Precondition, message)
            .hint("start Docker, and use --listen-containers without an address"),
    )
}

/// The address at which containers reach this machine.
///
/// On Linux, it is that of Docker's bridge; `None` without one. Elsewhere it is loopback, because the containers' virtual
/// machine forwards to it.
pub(crate) fn container_bridge() -> Option<Ipv4Addr> {
    if !chronik_platform::HAS_CONTAINER_BRIDGE {
        return Some(Ipv4Addr::LOCALHOST);
    }
    nix::ifaddrs::getifaddrs()
        .ok()?
        .filter(|interface| interface.interface_name == BRIDGE)
        .find_map(|interface| Some(interface.address?.as_sockaddr_in()?.ip()))
}

fn no_bridge() -> Failure {
    Failure::new(
        Exit::Precondition,
        FailureCode::Precondition,
        format!("this machine has no container bridge {BRIDGE}"),
    )
    .hint("start Docker, or name an address: --listen-containers=ADDRESS")
    .hint("with Docker Desktop: --listen-containers=127.0.0.1")
}
