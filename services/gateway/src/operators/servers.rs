//! Addresses of the servers behind the gateway: the leading master, and servers with a fixed name.

use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use coordination::{HostPort, MasterLocator};
use discovery::Directory;
use http::StatusCode;
use locking::lock;
use serving::ErrorResponse;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::config::ServerAddress;
use crate::proxy::Upstream;

/// Time after which a host name is looked up again.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(30);
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

/// The leading master.
#[derive(Clone, Debug)]
pub(super) struct Master {
    directory: watch::Receiver<Directory>,
    is_encrypted: bool,
    /// Host name of the only master, which its certificate may have instead of the address.
    name: Option<HostPort>,
}

impl Master {
    pub(super) fn new(
        directory: watch::Receiver<Directory>,
        locator: &MasterLocator,
        is_encrypted: bool,
    ) -> Master {
        let name = match locator {
            MasterLocator::At(address) if address.host.parse::<IpAddr>().is_err() => Some(address.clone()),
            _ => None,
        };
        Master { directory, is_encrypted, name }
    }

    /// The leader; 503 if there is none.
    pub(super) fn upstream(&self) -> Result<Upstream, ErrorResponse> {
        let leader = self.directory.borrow().leader();
        let missing = || {
            let why = "There is no leading master, or this gateway can't reach it; its log says why";
            ErrorResponse::new(StatusCode::SERVICE_UNAVAILABLE, why)
        };
        let address = leader.ok_or_else(missing)?;
        let name = self.name.as_ref().filter(|name| name.port == address.port());
        let tls = || name.map_or_else(|| address.ip().to_string(), |name| name.host.clone());
        Ok(Upstream {
            address,
            tls: self.is_encrypted.then(tls),
            load: None,
            options: Default::default(),
            origin: None,
        })
    }

    /// The leader's address for other clients.
    pub(super) fn host_port(&self) -> Result<HostPort, ErrorResponse> {
        let Upstream { address, tls, .. } = self.upstream()?;
        Ok(HostPort { host: tls.unwrap_or_else(|| address.ip().to_string()), port: address.port() })
    }
}

/// A server with a fixed name or address.
#[derive(Debug)]
pub(super) struct Server {
    name: ServerAddress,
    known: Mutex<Option<Lookup>>,
}

/// Addresses of a name.
#[derive(Clone, Debug)]
struct Lookup {
    upstreams: Arc<[Upstream]>,
    /// None for an address, which never changes.
    expires: Option<Instant>,
}

impl Lookup {
    fn is_current(&self) -> bool {
        self.expires.is_none_or(|expires| Instant::now() < expires)
    }
}

impl Server {
    pub(super) fn new(name: ServerAddress) -> Server {
        let address = name.address.host.parse().map(|ip: IpAddr| SocketAddr::new(ip, name.address.port));
        let known =
            address.ok().map(|address| Lookup { upstreams: upstreams(&name, [address]), expires: None });
        Server { name, known: Mutex::new(known) }
    }

    /// The server's addresses; 502 if its name is unknown.
    pub(super) async fn upstreams(&self) -> Result<Arc<[Upstream]>, ErrorResponse> {
        let cached = lock(&self.known).clone();
        if let Some(lookup) = cached.as_ref().filter(|lookup| lookup.is_current()) {
            return Ok(lookup.upstreams.clone());
        }
        let HostPort { host, port } = &self.name.address;
        let resolved = timeout(LOOKUP_TIMEOUT, tokio::net::lookup_host((host.as_str(), *port))).await;
        let resolved =
            match resolved.ok().and_then(Result::ok).map(|resolved| upstreams(&self.name, resolved)) {
                Some(resolved) if !resolved.is_empty() => resolved,
                // Keep the last known addresses while DNS is unavailable.
                _ => match cached {
                    Some(lookup) => lookup.upstreams,
                    None => {
                        let why = format!("This gateway can't resolve the host name '{host}'");
                        return Err(ErrorResponse::new(StatusCode::BAD_GATEWAY, &why));
                    }
                },
            };
        let lookup = Lookup { upstreams: resolved.clone(), expires: Some(Instant::now() + LOOKUP_INTERVAL) };
        *lock(&self.known) = Some(lookup);
        Ok(resolved)
    }
}

fn upstreams(name: &ServerAddress, addresses: impl IntoIterator<Item = SocketAddr>) -> Arc<[Upstream]> {
    let tls = name.is_encrypted.then(|| name.address.host.clone());
    let upstream = |address| Upstream {
        address,
        tls: tls.clone(),
        load: Some(Arc::default()),
        options: Default::default(),
        origin: None,
    };
    addresses.into_iter().map(upstream).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn server(text: &str, is_encrypted: bool) -> Server {
        Server::new(ServerAddress { address: text.parse().unwrap(), is_encrypted })
    }

    #[tokio::test]
    async fn backend_names_and_addresses_are_resolved() {
        let found = server("[::1]:8080", false).upstreams().await.unwrap();
        assert_eq!((found[0].address, found[0].tls.as_deref()), ("[::1]:8080".parse().unwrap(), None));
        let named = server("localhost:8080", true);
        let found = named.upstreams().await.unwrap();
        assert!(
            found.iter().all(|upstream| upstream.address.ip().is_loopback()
                && upstream.tls.as_deref() == Some("localhost"))
        );
        assert!(Arc::ptr_eq(&found, &named.upstreams().await.unwrap()), "it is remembered");
        let error = server("a..b:1", false).upstreams().await.unwrap_err();
        assert_eq!(error.status(), StatusCode::BAD_GATEWAY);
    }

    #[test]
    fn master_is_unavailable_without_a_leader() {
        let (_sender, directory) = watch::channel(Directory::default());
        let master = Master::new(directory, &"127.0.0.1:5050".parse().unwrap(), false);
        assert_eq!(master.upstream().unwrap_err().status(), StatusCode::SERVICE_UNAVAILABLE);
    }
}
