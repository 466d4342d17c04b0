//! `HOST[:PORT]` in tokens and flags: where a client reaches a server, which may be a NAT, a tunnel or a DNS name.

use std::fmt;
use std::net::IpAddr;
use std::num::NonZeroU16;
use std::str::FromStr;

use coordination::HostPort;
use serde::{Deserialize, Serialize};

use crate::{ClusterView, canonical_name, host_port};

/// Maximum number of addresses in a list.
const MAX_ADDRESSES: usize = 16;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct ServerAddress {
    /// An IP address or DNS name in canonical form.
    pub host: String,
    /// None for the default port of the service.
    pub port: Option<u16>,
}

/// The message doesn't repeat the text, which may be a misplaced token.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error(
    "expected HOST[:PORT], such as cluster.example, 203.0.113.10:8443 or [2001:db8::1]:8443, or up to {MAX_ADDRESSES} of \
     them separated by commas"
)]
pub struct InvalidAddress;

impl ServerAddress {
    /// Parses a comma-separated list with at least one address.
    pub fn parse_list(text: &str) -> Result<Vec<ServerAddress>, InvalidAddress> {
        let list: Vec<_> = text.split(',').map(str::parse).collect::<Result<_, _>>()?;
        if list.len() <= MAX_ADDRESSES { Ok(list) } else { Err(InvalidAddress) }
    }

    pub fn or_port(&self, default: u16) -> HostPort {
        HostPort { host: self.host.clone(), port: self.port.unwrap_or(default) }
    }

    /// The addresses with `default` as the port of those that have none.
    pub fn endpoints(list: &[ServerAddress], default: u16) -> Vec<HostPort> {
        list.iter().map(|address| address.or_port(default)).collect()
    }
}

impl ClusterView {
    /// This port on each server's own address.
    pub fn endpoints(&self, port: u16) -> Vec<HostPort> {
        self.servers.iter().map(|server| host_port(server.address, port)).collect()
    }

    /// The `addresses` that are not among [`ClusterView::endpoints`].
    pub fn external_addresses(&self, addresses: &[HostPort], port: u16) -> Vec<ServerAddress> {
        let endpoints = self.endpoints(port);
        addresses
            .iter()
            .filter(|address| !endpoints.contains(address))
            .cloned()
            .map(ServerAddress::from)
            .collect()
    }
}

impl From<IpAddr> for ServerAddress {
    fn from(address: IpAddr) -> ServerAddress {
        ServerAddress { host: address.to_canonical().to_string(), port: None }
    }
}

impl From<HostPort> for ServerAddress {
    fn from(address: HostPort) -> ServerAddress {
        ServerAddress { host: address.host, port: Some(address.port) }
    }
}

impl FromStr for ServerAddress {
    type Err = InvalidAddress;

    /// Also accepts the console's URL. An IPv6 address needs brackets only with a port.
    fn from_str(text: &str) -> Result<ServerAddress, InvalidAddress> {
        let text = text.trim().to_ascii_lowercase();
        let (text, port) = match text.strip_prefix("https://") {
            Some(rest) => (rest.trim_end_matches('/'), Some(443)),
            None => (text.as_str(), None),
        };
        // The whole text is tried as a host first, so that the end of a bare IPv6 address is not taken for a port.
        if let Ok(host) = canonical_name(text) {
            return Ok(ServerAddress { host, port });
        }
        let (host, port) = text.rsplit_once(':').ok_or(InvalidAddress)?;
        let port: NonZeroU16 = port.parse().map_err(|_| InvalidAddress)?;
        Ok(ServerAddress { host: canonical_name(host).map_err(|_| InvalidAddress)?, port: Some(port.get()) })
    }
}

impl fmt::Display for ServerAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.port {
            Some(port) => write!(f, "{}", self.or_port(port)),
            None => f.write_str(&self.host),
        }
    }
}

impl TryFrom<String> for ServerAddress {
    type Error = InvalidAddress;

    fn try_from(text: String) -> Result<ServerAddress, InvalidAddress> {
        text.parse()
    }
}

impl From<ServerAddress> for String {
    fn from(address: ServerAddress) -> String {
        address.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_normalized() {
        for (text, expected) in [
            (" Cluster.Example.\r\n", "cluster.example:1"),
            ("localhost:18000", "localhost:18000"),
            ("fd00::1:8000", "[fd00::1:8000]:1"),
            ("[FD00:0::1]", "[fd00::1]:1"),
            ("[fd00::1]:8000", "[fd00::1]:8000"),
            ("https://10.0.0.1:8000/", "10.0.0.1:8000"),
            ("https://cluster.example", "cluster.example:443"),
        ] {
            let address: ServerAddress = text.parse().unwrap();
            assert_eq!(address.or_port(1).to_string(), expected);
            assert_eq!(address.to_string().parse(), Ok(address));
        }
        for bad in [
            "",
            "a,",
            ":80",
            "a:",
            "a:0",
            "a:65536",
            "a/b",
            "me@a",
            "10.0.0.256",
            "http://a",
            &["a"; 17].join(","),
        ] {
            assert_eq!(ServerAddress::parse_list(bad), Err(InvalidAddress), "{bad}");
        }
    }
}
