//! Ports: their protocols, and their mappings from the host into containers.
use std::net::{IpAddr, Ipv4Addr};

use serde::{Deserialize, Serialize};

/// Transport protocol of a port.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Protocol {
    Tcp,
    Udp,
}

impl Protocol {
    /// The lower-case name.
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Tcp => "tcp",
            Self::Udp => "udp",
        }
    }

    pub(crate) fn from_number(number: u8) -> Option<Self> {
        [Self::Tcp, Self::Udp].into_iter().find(|protocol| protocol.number() == number)
    }

    /// The protocol number in IP packets.
    pub(crate) fn number(self) -> u8 {
        match self {
            Self::Tcp => 6,
            Self::Udp => 17,
        }
    }
}

/// An address with a protocol and a port, such as those of a VIP.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct TransportAddress {
    pub address: Ipv4Addr,
    pub protocol: Protocol,
    pub port: u16,
}

/// A port of the host that is mapped into a container.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct PortMapping {
    pub protocol: Protocol,
    /// Port on all addresses of the host.
    pub host_port: u16,
    /// Port on which the command listens.
    pub container_port: u16,
}

/// Ports of the host that are mapped to an IPv4 address: that of a container, or of the namespace of its network, which
/// maps them once more.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PublishedPorts {
    /// The nftables table that maps them.
    pub table: String,
    pub address: Ipv4Addr,
    pub ports: Vec<PortMapping>,
}

impl PublishedPorts {
    pub(crate) fn published(&self) -> Published<'_> {
        let addresses = vec![IpAddr::V4(self.address)];
        Published { table: &self.table, addresses, ports: &self.ports, is_shared: true }
    }
}

/// Port mappings of one container in an nftables table.
#[derive(Clone, Debug)]
pub(crate) struct Published<'a> {
    pub table: &'a str,
    /// At most one of each address family.
    pub addresses: Vec<IpAddr>,
    pub ports: &'a [PortMapping],
    /// Ports of other containers may be mapped to the same addresses.
    pub is_shared: bool,
}
