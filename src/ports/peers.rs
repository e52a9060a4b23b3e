//! Decides which peers a listener serves.
//!
//! An address is not a boundary: Linux accepts a connection to the address of Docker's bridge on every interface, so another
//! machine needs only a route to it. Docker's firewall rules protect the containers, but not the listeners of the host.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};

use nix::ifaddrs::{InterfaceAddress, getifaddrs};
use tokio::net::TcpListener;

/// Only the default route leads to this address, which RFC 5737 reserves for documentation.
const DISTANT_ADDRESS: Ipv4Addr = Ipv4Addr::new(203, 0, 113, 1);

/// Whether `listener` may serve a connection from `peer`. A listener on all addresses serves everyone, because the user has
/// asked for that. Any other serves only this machine and its containers. If the network of a peer cannot be determined, it is
/// refused.
pub(crate) fn is_served(listener: &TcpListener, peer: SocketAddr) -> bool {
    listener
        .local_addr()
        .and_then(|address| may_serve(address, peer))
        .unwrap_or(false)
}

/// Fails if the interfaces or the routes cannot be read. Containers and their networks come and go, so both are read for each
/// connection. That waits only for the kernel, and is not needed on loopback.
fn may_serve(listener: SocketAddr, peer: SocketAddr) -> io::Result<bool> {
    if listener.ip().is_unspecified() || listener.ip().is_loopback() {
        return Ok(true);
    }
    let IpAddr::V4(peer) = peer.ip() else {
        return Ok(false);
    };
    let networks: Vec<_> = getifaddrs()?.filter_map(Network::of).collect();
    if peer.is_loopback() || networks.iter().any(|network| network.own_address == peer) {
        return Ok(true);
    }
    // The subnet alone is not enough, because a LAN may use a part of Docker's addresses.
    let source = source_address_for(peer)?;
    if source_address_for(DISTANT_ADDRESS).is_ok_and(|of_default_route| of_default_route == source)
    {
        return Ok(false);
    }
    let bridges = chronik_platform::container_bridges()?;
    Ok(networks.iter().any(|network| {
        network.own_address == source
            && network.contains(peer)
            && bridges.contains(&network.interface)
    }))
}

/// An IPv4 subnet in which this machine has an address.
struct Network {
    interface: String,
    own_address: Ipv4Addr,
    mask: Ipv4Addr,
}

impl Network {
    fn of(interface: InterfaceAddress) -> Option<Self> {
        Some(Self {
            own_address: interface.address?.as_sockaddr_in()?.ip(),
            mask: interface.netmask?.as_sockaddr_in()?.ip(),
            interface: interface.interface_name,
        })
    }

    fn contains(&self, address: Ipv4Addr) -> bool {
        address & self.mask == self.own_address & self.mask
    }
}

/// Our address on the interface through which packets leave for `destination`. A UDP socket chooses its route without
/// sending anything. Fails if there is no route.
fn source_address_for(destination: Ipv4Addr) -> io::Result<IpAddr> {
    const DISCARD_PORT: u16 = 9;
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?;
    socket.connect((destination, DISCARD_PORT))?;
    Ok(socket.local_addr()?.ip())
}
