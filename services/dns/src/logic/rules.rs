//! The operator's settings for DNS records.

use core::net::IpAddr;

use routing::dns_labels::LabelRule;

/// Source of the addresses of tasks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IpSource {
    /// The agent's address.
    Host,
    /// [`TaskAddresses::mesos`](discovery::TaskAddresses::mesos).
    Mesos,
    /// [`TaskAddresses::docker`](discovery::TaskAddresses::docker).
    Docker,
    /// [`TaskAddresses::netinfo`](discovery::TaskAddresses::netinfo).
    Netinfo,
}

impl IpSource {
    /// Parses the name of a source.
    pub fn named(name: &str) -> Option<IpSource> {
        Some(match name {
            "host" => IpSource::Host,
            "mesos" => IpSource::Mesos,
            "docker" => IpSource::Docker,
            "netinfo" => IpSource::Netinfo,
            _ => return None,
        })
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rules {
    /// The domain of all names, in lower case and without a dot at its end.
    pub domain: String,
    pub labels: LabelRule,
    /// Sources in order of preference: the first that has addresses of a task is used.
    pub ip_sources: Vec<IpSource>,
    /// Host names or addresses of all masters, in the order of their numbers.
    pub masters: Vec<String>,
    /// Name of this server, with a dot at its end.
    pub own_name: String,
    pub own_addresses: Vec<IpAddr>,
}
