//! Finds the bridges of container engines, with a request of rtnetlink(7).
//!
//! Users can give a bridge any name, so only its kind and its ports identify it. `/sys/class/net` has these too, but may
//! show another network namespace than ours.

use std::io;
use std::os::fd::AsRawFd;

use nix::libc;
use nix::net::if_::if_indextoname;
use nix::sys::socket::{
    AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, recv, send, socket,
};

/// The size of `struct nlmsghdr`.
const MESSAGE_HEADER_BYTES: usize = 16;
/// The size of `struct ifinfomsg`.
const LINK_HEADER_BYTES: usize = 16;
/// The size of `struct rtattr`.
const ATTRIBUTE_HEADER_BYTES: usize = 4;
/// Messages and attributes begin at multiples of this.
const ALIGNMENT: usize = 4;
/// The kernel sends at most 32 KiB at a time.
const BUFFER_BYTES: usize = 32 << 10;

/// A network interface.
#[derive(Debug)]
struct Link {
    index: u32,
    /// Such as `bridge` or `veth`. Empty for a network card.
    kind: Vec<u8>,
    /// The index of the bridge that has this interface as a port.
    bridge: Option<u32>,
}

/// The names of the bridges whose ports all lead into other network namespaces of this machine. A bridge with a network
/// card, a tunnel or a virtual machine is not among them. Fails if the kernel does not list its interfaces.
pub fn container_bridges() -> io::Result<Vec<String>> {
    let links = list_links()?;
    let has_only_containers = |bridge: &&Link| {
        links
            .iter()
            .filter(|port| port.bridge == Some(bridge.index))
            .all(|port| port.kind == b"veth")
    };
    Ok(links
        .iter()
        .filter(|link| link.kind == b"bridge")
        .filter(has_only_containers)
        .filter_map(|bridge| if_indextoname(bridge.index).ok()?.into_string().ok())
        .collect())
}

fn list_links() -> io::Result<Vec<Link>> {
    let kernel = socket(
        AddressFamily::Netlink,
        SockType::Raw,
        SockFlag::SOCK_CLOEXEC,
        SockProtocol::NetlinkRoute,
    )?;
    send(kernel.as_raw_fd(), &list_request(), MsgFlags::empty())?;
    let mut links = Vec::new();
    let mut buffer = vec![0; BUFFER_BYTES];
    loop {
        let count = recv(kernel.as_raw_fd(), &mut buffer, MsgFlags::empty())?;
        let mut rest = &buffer[..count];
        while !rest.is_empty() {
            let (kind, body) = take_message(&mut rest).ok_or(io::ErrorKind::InvalidData)?;
            match kind {
                libc::RTM_NEWLINK => {
                    links.push(parse_link(body).ok_or(io::ErrorKind::InvalidData)?);
                }
                _ if i32::from(kind) == libc::NLMSG_DONE => return Ok(links),
                _ => return Err(io::ErrorKind::InvalidData.into()),
            }
        }
    }
}

fn list_request() -> Vec<u8> {
    let length = MESSAGE_HEADER_BYTES + LINK_HEADER_BYTES;
    let flags = (libc::NLM_F_REQUEST | libc::NLM_F_DUMP) as u16;
    let mut request = Vec::from((length as u32).to_ne_bytes());
    request.extend(libc::RTM_GETLINK.to_ne_bytes());
    request.extend(flags.to_ne_bytes());
    request.resize(length, 0);
    request
}

/// Removes the first message from `bytes`, and returns its type and its body. `None` if it is incomplete.
fn take_message<'a>(bytes: &mut &'a [u8]) -> Option<(u16, &'a [u8])> {
    let length = u32_at(bytes, 0)? as usize;
    let kind = u16_at(bytes, 4)?;
    let body = bytes.get(MESSAGE_HEADER_BYTES..length)?;
    *bytes = bytes
        .get(length.next_multiple_of(ALIGNMENT)..)
        .unwrap_or_default();
    Some((kind, body))
}

fn parse_link(body: &[u8]) -> Option<Link> {
    let attributes = body.get(LINK_HEADER_BYTES..)?;
    let kind = find_attribute(attributes, libc::IFLA_LINKINFO)
        .and_then(|info| find_attribute(info, libc::IFLA_INFO_KIND))
        .and_then(|kind| kind.strip_suffix(b"\0"));
    Some(Link {
        index: u32_at(body, 4)?,
        kind: kind.unwrap_or_default().to_vec(),
        bridge: find_attribute(attributes, libc::IFLA_MASTER).and_then(|index| u32_at(index, 0)),
    })
}

/// The value of the attribute with this type.
fn find_attribute(mut attributes: &[u8], wanted: u16) -> Option<&[u8]> {
    loop {
        let length = usize::from(u16_at(attributes, 0)?);
        let value = attributes.get(ATTRIBUTE_HEADER_BYTES..length)?;
        if u16_at(attributes, 2)? & libc::NLA_TYPE_MASK as u16 == wanted {
            return Some(value);
        }
        attributes = attributes.get(length.next_multiple_of(ALIGNMENT)..)?;
    }
}

fn u16_at(bytes: &[u8], offset: usize) -> Option<u16> {
    Some(u16::from_ne_bytes(*bytes.get(offset..)?.first_chunk()?))
}

fn u32_at(bytes: &[u8], offset: usize) -> Option<u32> {
    Some(u32::from_ne_bytes(*bytes.get(offset..)?.first_chunk()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_kernel_lists_the_loopback_interface_which_is_no_bridge() {
        let loopback = nix::net::if_::if_nametoindex("lo").unwrap();
        assert!(
            list_links()
                .unwrap()
                .iter()
                .any(|link| link.index == loopback)
        );
        assert!(!container_bridges().unwrap().contains(&"lo".to_owned()));
    }
}
