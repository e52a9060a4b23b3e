//! Loopback sockets: checks and reserves ports, and creates listeners.
//!
//! Only 127.0.0.1 and `[::1]` are bound, unless the user asks for a listener for containers.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use chronik_model::Service;
use chronik_platform::HOLDS_PORTS;
use socket2::{Domain, Protocol, Socket, Type};
use tokio::net::TcpListener;

/// Maximum number of connections that wait in the kernel until the node accepts them.
const BACKLOG: i32 = 1024;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Family {
    /// 127.0.0.1.
    V4,
    /// `[::1]`.
    V6,
}

impl Family {
    /// The loopback address of this family, with `port`.
    pub fn address(self, port: u16) -> SocketAddr {
        let ip = match self {
            Self::V4 => IpAddr::V4(Ipv4Addr::LOCALHOST),
            Self::V6 => IpAddr::V6(Ipv6Addr::LOCALHOST),
        };
        SocketAddr::new(ip, port)
    }

    fn wildcard(self, port: u16) -> SocketAddr {
        match self {
            Self::V4 => (Ipv4Addr::UNSPECIFIED, port).into(),
            Self::V6 => (Ipv6Addr::UNSPECIFIED, port).into(),
        }
    }

    fn domain(self) -> Domain {
        match self {
            Self::V4 => Domain::IPV4,
            Self::V6 => Domain::IPV6,
        }
    }
}

#[derive(Debug, thiserror::Error)]
#[error("cannot listen on {address}")]
pub struct BindError {
    pub address: SocketAddr,
    pub source: io::Error,
}

/// The loopback families of this host: always 127.0.0.1, and `[::1]` if it can be bound.
pub fn families() -> &'static [Family] {
    let v6 = socket(Family::V6).and_then(|socket| socket.bind(&Family::V6.address(0).into()));
    match v6 {
        Ok(()) => &[Family::V4, Family::V6],
        Err(_) => &[Family::V4],
    }
}

/// Returns the IP address families on which `service` listens. Connections between nodes use only IPv4. All other
/// services use every `available` family.
pub(crate) fn families_of(service: Service, available: &[Family]) -> &[Family] {
    match service {
        Service::Raft | Service::Replication => &[Family::V4],
        Service::Kafka
        | Service::Metrics
        | Service::Search
        | Service::Admin
        | Service::Registry
        | Service::Bootstrap
        | Service::Page => available,
    }
}

/// Binds a TCP listener to `port` on the loopback address. Fails unless the port is free, or reserved by a
/// supervisor that runs as the same user. Must be called within a tokio runtime.
pub fn bind_listener(port: u16, family: Family) -> Result<TcpListener, BindError> {
    bind_address(family.address(port))
}

/// Like [`bind_listener`], for any address of this machine. Fails if the port is taken or the address is not
/// local.
pub fn bind_address(address: SocketAddr) -> Result<TcpListener, BindError> {
    let family = if address.is_ipv4() {
        Family::V4
    } else {
        Family::V6
    };
    listen_as_owner(family, address)
        .and_then(|socket| TcpListener::from_std(socket.into()))
        .map_err(|source| BindError { address, source })
}

/// Binds listeners on 127.0.0.1 and, if the host has it, `[::1]`, on the same port.
///
/// With port 0, each family gets a different port. Must be called within a tokio runtime. Fails if the port
/// is taken.
pub fn bind_loopback(port: u16) -> Result<Vec<TcpListener>, BindError> {
    families()
        .iter()
        .map(|family| bind_listener(port, *family))
        .collect()
}

fn listen_as_owner(family: Family, address: SocketAddr) -> io::Result<Socket> {
    let socket = socket(family)?;
    socket.set_reuse_address(true)?;
    socket.set_reuse_port(HOLDS_PORTS)?;
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    socket.set_nonblocking(true)?;
    Ok(socket)
}

/// Checks whether the port is free: binds, listens and closes again.
///
/// With SO_REUSEADDR, connections in TIME_WAIT do not matter. The check fails if there is a
/// listener, or if another supervisor has reserved the port.
pub(crate) fn probe(port: u16, family: Family) -> io::Result<()> {
    let bind = |address: SocketAddr| {
        let socket = socket(family)?;
        socket.set_reuse_address(true)?;
        socket.bind(&address.into()).map(|()| socket)
    };
    // macOS lets a socket bind the loopback address beside a listener on all addresses.
    if !HOLDS_PORTS {
        bind(family.wildcard(port))?;
    }
    bind(family.address(port))?.listen(1)
}

/// Reserves a loopback port by binding a socket without listening on it. Only this user's `SO_REUSEPORT` sockets can
/// then bind the port, and connections are refused until one of them listens. Fails if the port is taken.
pub(crate) fn reserve(port: u16, family: Family) -> io::Result<Socket> {
    let socket = socket(family)?;
    socket.set_reuse_port(true)?;
    match socket.bind(&family.address(port).into()) {
        Err(error) if error.kind() == io::ErrorKind::AddrInUse => reserve_over(port, family),
        bound => bound.map(|()| socket),
    }
}

/// Reserves a port for a relay. Returns the socket that holds the port, and the port number. With port 0 the kernel
/// chooses. Fails if the port is taken or the address is not local.
pub(crate) fn reserve_address(ip: Ipv4Addr, port: u16) -> Result<(Socket, u16), BindError> {
    let address = SocketAddr::from((ip, port));
    let reserve = || {
        let socket = socket(Family::V4)?;
        socket.set_reuse_address(port != 0)?;
        socket.bind(&address.into())?;
        // After the bind, so that no other socket has this port.
        socket.set_reuse_port(true)?;
        let bound = socket.local_addr()?.as_socket();
        Ok((socket, bound.map_or(port, |bound| bound.port())))
    };
    reserve().map_err(|source| BindError { address, source })
}

/// Reserves a port on which a stopped server has connections in TIME_WAIT. With SO_REUSEPORT alone,
/// the bind would fail for a minute. SO_REUSEADDR is cleared right after the bind, because other
/// processes with SO_REUSEADDR could bind the port while it is set.
fn reserve_over(port: u16, family: Family) -> io::Result<Socket> {
    let socket = socket(family)?;
    socket.set_reuse_port(true)?;
    socket.set_reuse_address(true)?;
    socket.bind(&family.address(port).into())?;
    socket.set_reuse_address(false)?;
    Ok(socket)
}

fn socket(family: Family) -> io::Result<Socket> {
    let socket = Socket::new(family.domain(), Type::STREAM, Some(Protocol::TCP))?;
    if family == Family::V6 {
        socket.set_only_v6(true)?;
    }
    Ok(socket)
}
