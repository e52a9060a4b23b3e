//! The listener for clients in containers. `up`, `run` and `crash-test` share its options.

use std::net::{Ipv4Addr, TcpListener};

use chronik_model::{ClientListener, HostPort};
use chronik_project::{ContainerInterface, Project};

use crate::cli::output::outcome::{Exit, Failure};
use crate::cli::output::printer::Printer;

/// The name of the host in the containers of Docker and Podman.
pub(crate) const CONTAINER_HOST: &str = "host.docker.internal";
const BRIDGES: [&str; 3] = ["docker0", "podman0", "cni-podman0"];

#[derive(Debug, clap::Args)]
pub(crate) struct ContainerArgs {
    /// Also listen on the container bridge, or on this IPv4 address; false turns that off
    #[arg(long, env = "CHRONIK_LISTEN_CONTAINERS", value_name = "ADDRESS", num_args = 0..=1, require_equals = true, default_missing_value = "bridge", help_heading = "Clients")]
    listen_containers: Option<ContainerInterface>,
    /// The address that containers dial [default: that of chronik.toml, ADDRESS, or host.docker.internal]
    #[arg(long, env = "CHRONIK_ADVERTISE", value_name = "HOST[:PORT]", requires = "listen_containers", value_parser = advertised, help_heading = "Clients")]
    advertise: Option<AdvertisedAddress>,
}

#[derive(Debug, Clone)]
enum AdvertisedAddress {
    Host(String),
    WithPort(HostPort),
}

fn advertised(text: &str) -> Result<AdvertisedAddress, &'static str> {
    if HostPort::is_host(text) {
        return Ok(AdvertisedAddress::Host(text.to_owned()));
    }
    text.parse()
        .map(AdvertisedAddress::WithPort)
        .map_err(|_| "expected a host name, with or without a port")
}

impl ContainerArgs {
    /// The listener that the options, the project file or the `stored` cluster ask for, in this order.
    ///
    /// Fails if the option names a bridge or an address that this machine lacks. In the other cases that is a warning,
    /// because a project must also work while Docker is stopped.
    pub(crate) fn listener(
        &self,
        printer: &Printer,
        project: &Project,
        stored: Option<ClientListener>,
    ) -> Result<Option<ClientListener>, Failure> {
        let file = project.containers.as_ref();
        let found = match self.listen_containers.or(file.and_then(|file| file.listen)) {
            Some(ContainerInterface::Off) => return Ok(None),
            None if file.is_none() && stored.is_none() => return Ok(None),
            Some(ContainerInterface::Address(address)) => require_local(on_address(address)),
            None if let Some(stored) = stored => require_local(stored),
            Some(ContainerInterface::Bridge) | None => on_bridge(),
        };
        let mut listener = match found {
            Err(failure) if self.listen_containers.is_none() => {
                let hints = failure.hints.join("; ");
                printer.warn(format!(
                    "warning: containers cannot connect, because {}; {hints}",
                    failure.message
                ));
                return Ok(None);
            }
            found => found?,
        };
        if listener.address.is_unspecified() {
            printer.warn("warning: --listen-containers=0.0.0.0 opens ports on all addresses; only --sasl adds authentication");
        }
        if let Some(file) = file {
            listener.dialed = file.dialed.clone();
            listener.host = file.host.clone().unwrap_or(listener.host);
        }
        if let Some(address) = &self.advertise {
            address.apply_to(&mut listener);
        }
        Ok(Some(listener))
    }
}

impl AdvertisedAddress {
    fn apply_to(&self, listener: &mut ClientListener) {
        match self {
            Self::Host(host) => listener.host.clone_from(host),
            Self::WithPort(address) => {
                listener.host.clone_from(&address.host);
                listener.dialed.kafka.insert(0, address.clone());
            }
        }
    }
}

fn on_address(address: Ipv4Addr) -> ClientListener {
    let mut listener = ClientListener::new(address);
    if address.is_unspecified() {
        listener.host = "localhost".into();
    }
    listener
}

fn on_bridge() -> Result<ClientListener, Failure> {
    let (_, address) = container_bridge().ok_or_else(no_bridge)?;
    Ok(ClientListener {
        host: CONTAINER_HOST.into(),
        ..ClientListener::new(address)
    })
}

fn require_local(listener: ClientListener) -> Result<ClientListener, Failure> {
    if TcpListener::bind((listener.address, 0)).is_ok() {
        return Ok(listener);
    }
    let message = format!("{} is not an address of this machine", listener.address);
    Err(Failure::new(Exit::Precondition, "PRECONDITION", message)
        .hint("start Docker or Podman, and use --listen-containers without an address"))
}

/// The name and address of the network interface on which containers reach this machine.
///
/// On Linux, it is the container bridge; `None` if no known bridge has an IPv4 address. Elsewhere it is loopback,
/// because the containers' virtual machine forwards to it.
pub(crate) fn container_bridge() -> Option<(String, Ipv4Addr)> {
    if !chronik_platform::HAS_CONTAINER_BRIDGE {
        return Some((String::from("loopback"), Ipv4Addr::LOCALHOST));
    }
    nix::ifaddrs::getifaddrs()
        .ok()?
        .filter(|interface| BRIDGES.contains(&&*interface.interface_name))
        .find_map(|interface| {
            Some((
                interface.interface_name,
                interface.address?.as_sockaddr_in()?.ip(),
            ))
        })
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
