//! Reports the addresses of masters and ZooKeeper servers, and the ports of gateways, for network isolation.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;

use background::JoinSet;
use coordination::{HostPort, Session};
use security::access::Rule;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::handle::Handle;
use crate::logic::{ClusterServers, Event, GatewayPorts};
use crate::server_info::ServerInfo;

/// Interval at which the addresses are looked up again.
const REFRESH_INTERVAL: Duration = Duration::from_secs(3);
/// Timeout for the list of masters, and for a DNS lookup.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);
/// Time that a gateway's ports outlast its request, until the next one has arrived.
const RENEWAL_TIME: Duration = Duration::from_secs(2);

/// The ingress ports that gateways have announced. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct Gateways(watch::Sender<Vec<Arc<GatewayPorts>>>);

/// Withdraws a gateway's ports when it is dropped.
#[derive(Debug)]
pub struct Announcement {
    gateways: Gateways,
    ingress: Arc<GatewayPorts>,
}

impl Gateways {
    /// Publishes a gateway's ports until the returned guard is dropped, and for [`RENEWAL_TIME`] after that.
    pub fn announce(&self, ingress: GatewayPorts) -> Announcement {
        let ingress = Arc::new(ingress);
        self.0.send_modify(|announced| announced.push(ingress.clone()));
        Announcement { gateways: self.clone(), ingress }
    }
}

impl Drop for Announcement {
    fn drop(&mut self) {
        let gateways = self.gateways.clone();
        let ingress = self.ingress.clone();
        // Without a runtime the master has stopped.
        if tokio::runtime::Handle::try_current().is_ok() {
            background::spawn(async move {
                sleep(RENEWAL_TIME).await;
                gateways.0.send_modify(|announced| announced.retain(|other| !Arc::ptr_eq(other, &ingress)));
            });
        }
    }
}

/// Reports the servers in `tepui server`, or as long as a policy isolates containers. `session` is the
/// term's ZooKeeper session.
pub(super) async fn report(
    about: Arc<ServerInfo>,
    handle: Handle,
    gateways: Gateways,
    session: Option<Session>,
) -> Infallible {
    let mut policy = handle.policy().subscribe();
    let mut ingress = gateways.0.subscribe();
    let mut reported = None;
    loop {
        let isolates = policy.wait_for(|policy| {
            about.config.starts_closed
                || policy.grants.policies.values().any(|policy| !policy.allow.contains(&Rule::ClusterAccess))
        });
        // This can't fail: the sender belongs to the handle.
        let _ = isolates.await.is_ok();

        let local_addresses =
            background::spawn_blocking(serving::address::own_addresses).await.unwrap_or_default();
        if let Some(mut hosts) = find_hosts(&about, session.as_ref()).await {
            hosts.extend(&local_addresses);
            let gateways = ingress.borrow_and_update().iter().map(|ports| (**ports).clone()).collect();
            let servers = ClusterServers { hosts, local_addresses, gateways };
            if reported.as_ref() != Some(&servers) {
                reported = Some(servers.clone());
                // It fails only when the master stops.
                let _ = handle.send(Event::ClusterServers(Box::new(servers))).await;
            }
        }

        tokio::select! {
            () = sleep(REFRESH_INTERVAL) => {}
            Ok(()) = ingress.changed() => {}
        }
    }
}

/// The advertised addresses of all masters, and those of ZooKeeper; none if ZooKeeper doesn't list the masters.
async fn find_hosts(about: &ServerInfo, session: Option<&Session>) -> Option<BTreeSet<Ipv4Addr>> {
    let mut names = BTreeSet::from([about.address.host.clone()]);
    if let Some(session) = session {
        let masters = timeout(LOOKUP_TIMEOUT, session.candidate_addresses()).await.ok()?.ok()?;
        names.extend(masters.into_iter().map(|master| master.address.host));
    }
    // ZooKeeper no longer lists a server that has died.
    if let Some(servers) = &about.config.servers {
        names.extend(servers.borrow().iter().map(ToString::to_string));
    }
    if let Some(url) = &about.config.zk {
        let servers = url.servers();
        names.extend(servers.split(',').filter_map(|server| Some(server.parse::<HostPort>().ok()?.host)));
    }
    let mut hosts = BTreeSet::new();
    let lookups = names.into_iter().map(|name| timeout(LOOKUP_TIMEOUT, tokio::net::lookup_host((name, 0))));
    // Lookups that time out or fail are skipped.
    for address in lookups.collect::<JoinSet<_>>().join_all().await.into_iter().flatten().flatten().flatten()
    {
        match address.ip() {
            IpAddr::V4(address) if !address.is_loopback() => _ = hosts.insert(address),
            _ => {}
        }
    }
    Some(hosts)
}
