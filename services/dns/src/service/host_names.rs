//! Resolves the host names of masters and schedulers.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, ToSocketAddrs as _};
use std::sync::Arc;

use background::JoinSet;
use tokio::sync::Semaphore;

/// Maximum concurrent lookups. They can't be cancelled, and each occupies a thread.
const MAX_LOOKUPS: usize = 8;

/// Resolves each host name once.
pub(super) struct HostNames {
    known: BTreeSet<String>,
    failed: BTreeSet<String>,
    running: JoinSet<(String, io::Result<BTreeSet<IpAddr>>)>,
    permits: Arc<Semaphore>,
}

impl Default for HostNames {
    fn default() -> HostNames {
        let permits = Arc::new(Semaphore::new(MAX_LOOKUPS));
        HostNames { known: BTreeSet::new(), failed: BTreeSet::new(), running: JoinSet::new(), permits }
    }
}

impl HostNames {
    /// Starts lookups of new names.
    pub(super) fn look_up(&mut self, hosts: BTreeSet<&str>) {
        self.failed.retain(|host| hosts.contains(host.as_str()));
        for host in hosts {
            if !self.known.contains(host) {
                self.known.insert(host.to_owned());
                self.running.spawn(addresses(host.to_owned(), self.permits.clone()));
            }
        }
    }

    /// Makes the next call look up all names again, unless lookups are still running because the DNS server is slow.
    pub(super) fn forget(&mut self) {
        if self.running.is_empty() {
            self.known.clear();
        }
    }

    /// The next result; none while no lookup is running. If a lookup fails, the former addresses stay.
    pub(super) async fn next(&mut self) -> Option<(String, Vec<IpAddr>)> {
        loop {
            match self.running.join_next().await? {
                Ok((host, Ok(addresses))) => {
                    self.failed.remove(&host);
                    return Some((host, addresses.into_iter().collect()));
                }
                Ok((host, Err(error))) if !self.failed.contains(&host) => {
                    tracing::warn!(host, %error, "failed to resolve the host of a master or scheduler");
                    self.failed.insert(host);
                }
                _ => {}
            }
        }
    }
}

async fn addresses(host: String, permits: Arc<Semaphore>) -> (String, io::Result<BTreeSet<IpAddr>>) {
    // The semaphore is never closed.
    let permit = permits.acquire_owned().await;
    let name = host.clone();
    let look_up = move || -> io::Result<BTreeSet<IpAddr>> {
        let _permit = permit;
        Ok((name.as_str(), 0).to_socket_addrs()?.map(|address| address.ip()).collect())
    };
    let resolved = background::spawn_blocking(look_up).await;
    (host, resolved.unwrap_or_else(|error| Err(error.into())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn each_name_is_looked_up_once() {
        let mut names = HostNames::default();
        // The character is invalid in host names, so no DNS server is queried.
        names.look_up(["localhost", "m\0"].into());
        assert!(matches!(names.next().await, Some((host, found))
            if host == "localhost" && !found.is_empty() && found.iter().all(IpAddr::is_loopback)));
        assert!(names.next().await.is_none() && names.failed.contains("m\0"));
        names.look_up(["localhost"].into());
        assert!(names.next().await.is_none());
        names.forget();
        names.look_up(["localhost"].into());
        assert!(names.next().await.is_some());
    }
}
