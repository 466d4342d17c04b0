//! The addresses with which public clients appear behind default routes and published ports.
//!
//! The ingress and an agent's relay pass connections on from a private address, which a service may trust. So they
//! send those of public clients with an unusual TTL, and the instance's host replaces the sender. Unlike DSCP and IP
//! options, a TTL survives the networks of clouds.

use core::net::{IpAddr, Ipv4Addr};

use super::Subnet;

/// An address that stands for public clients whose own address can't be kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StandIn {
    /// In 192.88.99.0/24. RFC 7526 has retired it, and unlike the ranges for examples, no library calls it private.
    pub address: Ipv4Addr,
    /// The TTL that asks for it. Hosts send with at most 128, or with 255.
    pub ttl: u8,
}

impl StandIn {
    /// For connections that are passed on at layer 4.
    pub const CONNECTIONS: StandIn = StandIn { address: Ipv4Addr::new(192, 88, 99, 4), ttl: 192 };
    /// For HTTP requests. Only their `X-Forwarded-For` is set by the ingress, so that a service may trust it.
    pub const REQUESTS: StandIn = StandIn { address: Ipv4Addr::new(192, 88, 99, 80), ttl: 224 };

    /// The lowest and the highest TTL with which such packets arrive.
    pub fn arriving_ttls(self) -> (u8, u8) {
        (self.ttl - 31, self.ttl)
    }
}

/// The IPv4 ranges that aren't public: RFC 1918, loopback, link-local, and RFC 6598, which VPNs and clouds use.
pub fn private_ranges() -> [Subnet; 6] {
    [(10, 0, 8), (172, 16, 12), (192, 168, 16), (127, 0, 8), (169, 254, 16), (100, 64, 10)]
        .map(|(first, second, prefix)| Subnet::around(Ipv4Addr::new(first, second, 0, 0), prefix))
}

/// Whether an address is one of a private network, or of the host itself.
pub fn is_private(address: IpAddr) -> bool {
    match address.to_canonical() {
        IpAddr::V4(address) => private_ranges().iter().any(|range| range.contains(address)),
        IpAddr::V6(address) => {
            address.is_unique_local() || address.is_unicast_link_local() || address.is_loopback()
        }
    }
}
