//! Resolves the host names of agents for health checks.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs as _};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::Semaphore;
use tokio::time::Instant;

/// How long an address is cached: thousands of checks use the same names.
const CACHE_TIME: Duration = Duration::from_secs(30);
/// How long a name server may take before an expired address is used.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of lookups at a time. They can't be cancelled, and use threads that are also needed for writing
/// records.
const MAX_LOOKUPS: usize = 32;

/// A cache of host names and their addresses. While no name server responds, expired addresses are used: instances
/// don't become unhealthy because of that.
#[derive(Debug)]
pub(super) struct HostNames {
    known: Mutex<BTreeMap<String, (Vec<IpAddr>, Instant)>>,
    lookups: Arc<Semaphore>,
}

impl HostNames {
    pub(super) fn new() -> HostNames {
        HostNames { known: Mutex::default(), lookups: Arc::new(Semaphore::new(MAX_LOOKUPS)) }
    }

    /// Resolves a host and adds the port. Fails only if the name was never resolved before.
    pub(super) async fn find(&self, host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
        let with_port = |resolved: Vec<IpAddr>| -> Vec<SocketAddr> {
            resolved.into_iter().map(|ip| (ip, port).into()).collect()
        };
        if let Ok(ip) = host.parse() {
            return Ok(with_port(vec![ip]));
        }

        let cached = self.known().get(host).cloned();
        if let Some((addresses, found_at)) = &cached
            && found_at.elapsed() < CACHE_TIME
        {
            return Ok(with_port(addresses.clone()));
        }

        let resolved = match &cached {
            Some(_) => {
                let resolved = tokio::time::timeout(LOOKUP_TIMEOUT, self.look_up(host)).await;
                resolved.unwrap_or_else(|late| Err(late.into()))
            }
            None => self.look_up(host).await,
        };

        match (resolved, cached) {
            (Ok(resolved), _) => {
                self.known().insert(host.to_owned(), (resolved.clone(), Instant::now()));
                Ok(with_port(resolved))
            }
            (Err(_), Some((addresses, _))) => Ok(with_port(addresses)),
            (Err(error), None) => Err(error),
        }
    }

    async fn look_up(&self, host: &str) -> io::Result<Vec<IpAddr>> {
        // The semaphore is never closed.
        let permit = self.lookups.clone().acquire_owned().await;
        let host = host.to_owned();
        let looking = background::spawn_blocking(move || -> io::Result<Vec<IpAddr>> {
            // Held until the lookup ends, even if its caller has given up.
            let _permit = permit;
            Ok((host.as_str(), 0).to_socket_addrs()?.map(|address| address.ip()).collect())
        });
        looking.await?
    }

    /// The lock can't be poisoned: no code panics while it holds it.
    fn known(&self) -> MutexGuard<'_, BTreeMap<String, (Vec<IpAddr>, Instant)>> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn cached_addresses_survive_a_dns_outage() {
        let names = HostNames::new();
        assert_eq!(names.find("10.0.0.1", 80).await.unwrap(), ["10.0.0.1:80".parse().unwrap()]);
        assert!(names.find("localhost", 80).await.unwrap().iter().all(|found| found.ip().is_loopback()));
        // Names can't contain this character, so no name server is queried.
        let lost = "agent\0";
        assert!(names.find(lost, 80).await.is_err());
        let long_ago = Instant::now() - CACHE_TIME;
        names.known().insert(lost.to_owned(), (vec!["10.0.0.2".parse().unwrap()], long_ago));
        assert_eq!(names.find(lost, 81).await.unwrap(), ["10.0.0.2:81".parse().unwrap()]);
    }
}
