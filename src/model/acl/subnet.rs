//! The host of an ACL may be a range of addresses in CIDR notation (KIP-1276).

use std::net::IpAddr;

/// The addresses that begin with the first `prefix_bits` of `address`.
pub(super) struct Subnet {
    address: IpAddr,
    prefix_bits: u32,
}

impl Subnet {
    /// Reads a text such as `10.0.0.0/8`. Like Kafka, this refuses an IPv4 address in the form of IPv6.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let (address, prefix_bits) = text.split_once('/')?;
        let address: IpAddr = address.parse().ok()?;
        let prefix_bits = prefix_bits.parse().ok()?;
        let max_bits = if address.is_ipv4() { 32 } else { 128 };
        (prefix_bits <= max_bits && address.to_canonical() == address).then_some(Self {
            address,
            prefix_bits,
        })
    }

    pub(super) fn contains(&self, host: IpAddr) -> bool {
        let equal_bits = match (self.address, host) {
            (IpAddr::V4(own), IpAddr::V4(host)) => (own.to_bits() ^ host.to_bits()).leading_zeros(),
            (IpAddr::V6(own), IpAddr::V6(host)) => (own.to_bits() ^ host.to_bits()).leading_zeros(),
            _ => return false,
        };
        equal_bits >= self.prefix_bits
    }
}
