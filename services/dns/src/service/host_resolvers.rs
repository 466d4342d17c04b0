//! Finds the host's upstream resolvers. A host may itself query the cluster's DNS servers, directly or through
//! systemd-resolved, and forwarding to any of these would loop.

use std::net::{Ipv4Addr, SocketAddr};

use serving::address::name_servers;

/// The host's own file, and those with the upstream servers of systemd-resolved and NetworkManager.
const FILES: [&str; 3] =
    ["/etc/resolv.conf", "/run/systemd/resolve/resolv.conf", "/run/NetworkManager/no-stub-resolv.conf"];
/// The addresses of systemd-resolved.
const STUBS: [Ipv4Addr; 2] = [Ipv4Addr::new(127, 0, 0, 53), Ipv4Addr::new(127, 0, 0, 54)];

/// The servers in each of [`FILES`].
#[derive(Default)]
pub(super) struct HostResolvers([Vec<SocketAddr>; 3]);

impl HostResolvers {
    pub(super) async fn read() -> HostResolvers {
        let read = || FILES.map(|path| name_servers(&std::fs::read_to_string(path).unwrap_or_default()));
        background::spawn_blocking(read).await.map(HostResolvers).unwrap_or_default()
    }

    /// The servers to forward to; none if the host queries only the cluster. Unless `skips_stub`, systemd-resolved
    /// is used as long as it isn't known to query the cluster.
    pub(super) fn choose(
        &self,
        is_of_cluster: impl Fn(&SocketAddr) -> bool,
        skips_stub: bool,
    ) -> Option<Vec<SocketAddr>> {
        let [host, resolved, _] = &self.0;
        let skips_stub = (skips_stub && !resolved.is_empty()) || resolved.iter().any(&is_of_cluster);
        let is_stub = |server: &SocketAddr| STUBS.iter().any(|stub| server.ip() == *stub);
        let loops = |server: &SocketAddr| is_of_cluster(server) || (skips_stub && is_stub(server));
        // The first file with a usable server wins.
        for listed in &self.0 {
            let usable: Vec<SocketAddr> = listed.iter().copied().filter(|server| !loops(server)).collect();
            if !usable.is_empty() {
                return Some(usable);
            }
        }
        // A host that lists no server at all gets an empty list instead of `None`.
        host.is_empty().then(Vec::new)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resolvers_that_query_the_cluster_are_skipped() {
        let [stub, cluster, router] =
            [[127, 0, 0, 53], [10, 0, 0, 1], [10, 0, 0, 254]].map(|ip| SocketAddr::from((ip, 53)));
        for (host, resolved, skips_stub, expected) in [
            (stub, vec![router], false, Some(stub)),
            (stub, vec![router], true, Some(router)),
            (stub, vec![], true, Some(stub)),
            (stub, vec![cluster, router], false, Some(router)),
            (cluster, vec![router], false, Some(router)),
            (stub, vec![cluster], false, None),
            (cluster, vec![], false, None),
        ] {
            let chosen = HostResolvers([vec![host], resolved, Vec::new()])
                .choose(|server| *server == cluster, skips_stub);
            assert_eq!(chosen, expected.map(|server| vec![server]));
        }
    }
}
