//! Identifies the client of a request. Only trusted proxies may describe it in headers.

use std::net::IpAddr;
use std::sync::Arc;

use http::HeaderMap;
use model::networks::clients::is_private;
use security::TlsPeer;
use serving::server::ConnectionHandle;

use super::headers::{FORWARDED_FOR, FORWARDED_PROTO};
use crate::ingress::AllowedNetwork;

/// The client of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ClientInfo {
    pub address: IpAddr,
    /// Whether the client uses HTTPS.
    pub is_encrypted: bool,
    /// The trusted proxy that has sent the request, if any.
    pub proxy: Option<IpAddr>,
}

impl From<&ConnectionHandle> for ClientInfo {
    fn from(connection: &ConnectionHandle) -> ClientInfo {
        let is_encrypted = *connection.tls_peer() != TlsPeer::Unknown;
        ClientInfo { address: connection.peer().ip().to_canonical(), is_encrypted, proxy: None }
    }
}

impl ClientInfo {
    /// The public address from which the request has come, if any: that of the trusted proxy, or else the client's.
    pub fn public_address(&self) -> Option<IpAddr> {
        self.proxy.into_iter().chain([self.address]).find(|address| !is_private(*address))
    }
}

/// The networks in `--trusted_proxies`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct TrustedProxies(Arc<[AllowedNetwork]>);

impl TrustedProxies {
    /// Parses a list of networks separated by commas or spaces.
    pub fn parse(list: &str) -> Result<TrustedProxies, String> {
        let networks = list.split([',', ' ', '\n']).filter(|network| !network.is_empty());
        Ok(networks.map(str::parse).collect::<Result<_, _>>().map(TrustedProxies)?)
    }

    pub fn contains(&self, address: IpAddr) -> bool {
        self.0.iter().any(|network| network.contains(address))
    }

    /// The client for which `peer` sends a request.
    pub fn identify(&self, peer: ClientInfo, headers: &HeaderMap) -> ClientInfo {
        if !self.contains(peer.address) {
            return peer;
        }

        // Each proxy appends its own peer, so entries before the last untrusted one may be forged.
        let lists = headers.get_all(FORWARDED_FOR).iter();
        let entries = lists.flat_map(|list| list.as_bytes().split(|byte| *byte == b','));
        let mut address = peer.address;
        for entry in entries.rev() {
            // An unreadable entry must not give the client the proxy's access to restricted routes.
            address = parse_address(entry).unwrap_or(IpAddr::from([0; 4]));
            if !self.contains(address) {
                break;
            }
        }

        let protocols = headers.get(FORWARDED_PROTO).and_then(|list| list.to_str().ok());
        let protocol = protocols.and_then(|list| list.split(',').next()).map(str::trim);
        let is_secure =
            |protocol: &str| ["https", "wss"].iter().any(|secure| protocol.eq_ignore_ascii_case(secure));
        ClientInfo {
            address,
            is_encrypted: protocol.map_or(peer.is_encrypted, is_secure),
            proxy: Some(peer.address),
        }
    }
}

/// Parses an entry of `X-Forwarded-For`. Some load balancers add the client's port.
fn parse_address(entry: &[u8]) -> Option<IpAddr> {
    let text = str::from_utf8(entry).ok()?.trim();
    text.parse().ok().or_else(|| Some(text.parse::<std::net::SocketAddr>().ok()?.ip()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn request_is_public_if_its_client_or_its_proxy_is() {
        for (address, proxy, expected) in [
            ("192.168.1.7", None, None),
            ("fd00::7", Some("100.64.0.1"), None),
            ("2001:db8::7", None, Some("2001:db8::7")),
            ("203.0.113.7", Some("10.0.0.1"), Some("203.0.113.7")),
            ("10.0.0.7", Some("198.51.100.1"), Some("198.51.100.1")),
        ] {
            let parse = |text: &str| text.parse::<IpAddr>().unwrap();
            let client = ClientInfo { address: parse(address), is_encrypted: false, proxy: proxy.map(parse) };
            assert_eq!(client.public_address(), expected.map(parse), "{address}");
        }
    }

    #[test]
    fn only_trusted_proxies_can_set_the_client_address() {
        let trusted = TrustedProxies::parse("10.0.0.0/8, fd00::1").unwrap();
        for (peer, list, expected) in [
            ("192.0.2.1", "10.0.0.2", ("192.0.2.1", false)),
            ("10.0.0.1", "192.0.2.1", ("192.0.2.1", true)),
            ("fd00::1", "10.9.9.9, 192.0.2.1:4711, 10.0.0.2", ("192.0.2.1", true)),
            ("10.0.0.1", "10.0.0.3,10.0.0.2", ("10.0.0.3", true)),
            ("10.0.0.1", "10.0.0.3, unknown", ("0.0.0.0", true)),
        ] {
            let sent = [(FORWARDED_FOR, list), (FORWARDED_PROTO, "HTTPS, http")];
            let headers = sent.into_iter().map(|(name, value)| (name, value.parse().unwrap())).collect();
            let peer = ClientInfo { address: peer.parse().unwrap(), is_encrypted: false, proxy: None };
            let client = trusted.identify(peer, &headers);
            assert_eq!((client.address.to_string().as_str(), client.is_encrypted), expected, "{list}");
        }
        assert!(TrustedProxies::parse("balancer.example").is_err());
    }
}
