//! Limits the addresses that a download or pull may connect to. It runs on the host's network, on behalf of a task
//! that may have no access to it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use std::{fmt, io};

use locking::lock;
use reqwest::Url;

use crate::registry::{ip_literal, is_forbidden, is_loopback_host};

/// Timeout of the lookup in [`Fence::check`]. The connection has its own.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

/// Decides about each server before a connection is made to it.
#[derive(Clone)]
pub struct Fence {
    name: String,
    check: Arc<dyn Fn(SocketAddr) -> Result<(), Fenced> + Send + Sync>,
    /// The ports that were requested of each host name. A resolver isn't told the port, so it checks all of them.
    ports: Arc<Mutex<BTreeMap<String, BTreeSet<u16>>>>,
}

/// Error: a server is behind the fence.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{0}")]
pub struct Fenced(pub String);

impl fmt::Debug for Fence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Fence({})", self.name)
    }
}

impl Fence {
    /// Only transfers whose fences have the same name share their results.
    pub fn new(
        name: String,
        check: impl Fn(SocketAddr) -> Result<(), Fenced> + Send + Sync + 'static,
    ) -> Fence {
        Fence { name, check: Arc::new(check), ports: Arc::default() }
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    /// Checks the server of a URL, before each request. A name is checked again when the client resolves it, but a proxy
    /// resolves it itself.
    pub(crate) async fn check(&self, url: &Url) -> Result<(), Fenced> {
        // `Url` has normalized spellings such as `0x7f.1`.
        let host = url.host_str().unwrap_or_default();
        let port = url.port_or_known_default().unwrap_or_default();
        let localhost = is_loopback_host(host.trim_end_matches('.')).then_some(IpAddr::from([127, 0, 0, 1]));
        if let Some(address) = ip_literal(host).or(localhost) {
            return (self.check)((address.to_canonical(), port).into());
        }
        lock(&self.ports).entry(host.to_owned()).or_default().insert(port);
        // A failed or slow lookup yields no addresses, which passes.
        let lookup = tokio::time::timeout(LOOKUP_TIMEOUT, tokio::net::lookup_host((host, 0))).await;
        self.allowed(host, lookup.into_iter().flatten().flatten().collect()).map(drop)
    }

    /// The addresses of a host that are allowed; an error if it has only others.
    pub(crate) fn allowed(
        &self,
        host: &str,
        mut addresses: Vec<SocketAddr>,
    ) -> Result<Vec<SocketAddr>, Fenced> {
        let ports = lock(&self.ports).get(host).cloned().unwrap_or_else(|| [0].into());
        let mut refusal = None;
        addresses.retain(|address| {
            let checked =
                ports.iter().try_for_each(|port| (self.check)((address.ip().to_canonical(), *port).into()));
            checked.map_err(|why| refusal = Some(why)).is_ok()
        });
        match refusal {
            Some(why) if addresses.is_empty() => Err(why),
            _ => Ok(addresses),
        }
    }
}

/// Whether an address leads to this host, or to a service that only it reaches: loopback, the addresses of its
/// interfaces, link-local addresses and metadata services. Sends nothing.
pub fn is_host_address(address: IpAddr) -> bool {
    let address = address.to_canonical();
    if address.is_loopback() || is_forbidden(address) {
        return true;
    }
    // With `ip_nonlocal_bind` any address can be bound, so the route decides. IPv4 routes only from an address of the
    // host. IPv6 chooses the destination as the source if it is one.
    let source = if address.is_ipv4() { address } else { IpAddr::from([0; 16]) };
    let routed = UdpSocket::bind((source, 0)).and_then(|socket| {
        // Connecting a UDP socket only selects a route, so the port doesn't matter.
        socket.connect((address, 9))?;
        socket.local_addr()
    });
    match routed {
        Ok(source) => source.ip() == address,
        // Other errors, such as a lack of descriptors, must not open the fence.
        Err(error) => !matches!(
            error.kind(),
            io::ErrorKind::AddrNotAvailable
                | io::ErrorKind::NetworkUnreachable
                | io::ErrorKind::HostUnreachable
        ),
    }
}

#[cfg(test)]
mod tests {
    use reqwest::dns::Resolve as _;

    use super::*;
    use crate::registry::GuardedResolver;

    #[tokio::test]
    async fn all_loopback_address_forms_are_blocked() {
        let check = |server: SocketAddr| {
            if is_host_address(server.ip()) { Err(Fenced("own".into())) } else { Ok(()) }
        };
        let fence = Fence::new(String::new(), check);
        for host in [
            "127.0.0.1",
            "127.9.9.9",
            "0x7f.1",
            "2130706433",
            "0",
            "[::1]",
            "[::]",
            "[::ffff:7f00:1]",
            "LocalHost.",
        ] {
            assert!(fence.check(&Url::parse(&format!("http://{host}/")).unwrap()).await.is_err(), "{host}");
        }
        let resolver = GuardedResolver { loopback_allowed: true, fence: Some(fence) };
        assert!(resolver.resolve("localhost".parse().unwrap()).await.is_err());
    }
}
