//! The published ports in the definition of an app.

use core::net::Ipv4Addr;
use std::fmt;

pub use model::services::{
    ENDPOINT_MODE_LABEL, EXTERNAL_NETWORK_LABEL, INGRESS_ONLY_LABEL, PUBLISH_LABEL, Publication, stack_domain,
};

use crate::definition::Port;

/// Label of a port mapping that has a substitute: the port that the Compose file asks for.
pub const REQUESTED_LABEL: &str = "tepui.requested_port";

/// A published port or a fixed host port, with one protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Published {
    /// The port of the hosts.
    pub port: u16,
    /// Its address on the instance's host; none if it is open on every agent.
    pub address: Option<Ipv4Addr>,
    /// The port in the container.
    pub target: u16,
    /// UDP instead of TCP.
    pub is_udp: bool,
    /// Differs from `port` if that is a substitute.
    pub requested: u16,
}

impl Published {
    /// Its port and address.
    pub fn publication(self) -> Publication {
        Publication { port: self.port, address: self.address }
    }

    /// `tcp` or `udp`.
    pub fn protocol(self) -> &'static str {
        if self.is_udp { "udp" } else { "tcp" }
    }

    /// Whether a host can't have both.
    pub fn overlaps(self, other: Published) -> bool {
        self.is_udp == other.is_udp && self.publication().overlaps(other.publication())
    }
}

/// As in `docker ps`.
impl fmt::Display for Published {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}->{}/{}", self.publication().socket(), self.target, self.protocol())
    }
}

/// The published ports and fixed host ports among an app's port mappings.
pub fn of_mappings(mappings: &[Port]) -> Vec<Published> {
    mappings.iter().flat_map(of_mapping).collect()
}

/// The published port or fixed host port of one port mapping, once for each of its protocols.
pub fn of_mapping(mapping: &Port) -> Vec<Published> {
    // Port 0 counts as not set.
    let port_of = |field: Option<&u16>| field.copied().filter(|port| *port > 0);
    let publication_in = |key: &str| mapping.label(key).and_then(Publication::parse);
    let fixed = port_of(mapping.host_port.get())
        .map(|port| Publication { port, address: Some(Ipv4Addr::UNSPECIFIED) });
    let Some(Publication { port, address }) = publication_in(PUBLISH_LABEL).or(fixed) else {
        return Vec::new();
    };
    let requested = publication_in(REQUESTED_LABEL).map_or(port, |requested| requested.port);
    let target = port_of(mapping.container_port.get()).unwrap_or(port);
    // A missing protocol gives one empty name, which counts as TCP.
    let protocols = mapping.protocol.as_str().split(',');
    protocols.map(|name| Published { port, address, target, is_udp: name == "udp", requested }).collect()
}
