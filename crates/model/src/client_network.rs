//! Groups IP addresses, for limits on each client.

use std::net::{IpAddr, Ipv6Addr};

/// The network that identifies a client: its IPv4 address, or the /64 of its IPv6 address. An IPv6
/// client usually controls a whole /64.
pub fn client_network(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V4(address) => address.into(),
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
    }
}
