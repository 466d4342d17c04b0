//! Announces the open ingress ports to the leading master, so that isolated containers may reach them on the
//! cluster's hosts.
//!
//! The master holds each request open, and the announcement is valid for as long as the request lasts.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use coordination::Leader;
use http::StatusCode;
use model::networks::{INGRESS_PATH, IngressPorts, MAX_HOST_ADDRESSES};
use sdk::grants::GrantsCopy;
use sdk::http::{HttpClient, HttpRequest};
use security::access::Rule;
use serving::address::{advertised_ip, own_addresses};
use tokio::sync::watch;
use tokio::time::sleep;

/// The master answers after five minutes.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(320);
const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// Pause after a refusal, which the master writes to its audit log.
const REFUSAL_PAUSE: Duration = Duration::from_secs(30);

/// The ports at which the gateway serves apps.
#[derive(Clone, Debug)]
pub(crate) struct Listeners {
    /// The address of the ports. It may be unspecified.
    pub(super) ip: IpAddr,
    /// The ports for HTTP and HTTPS.
    pub(super) fixed: BTreeSet<u16>,
    /// The open ports of apps. A port that an app has merely requested may belong to another server.
    pub(super) app_ports: watch::Receiver<BTreeSet<u16>>,
}

impl Listeners {
    /// Announces the ports while a policy isolates containers; never returns.
    pub(crate) async fn announce(
        mut self,
        client: HttpClient,
        mut leader: watch::Receiver<Option<Leader>>,
        grants: GrantsCopy,
    ) -> Infallible {
        let mut record = grants.record_changed_from(None).await;
        // While ZooKeeper is unreachable, keep using the last known leader.
        let mut master = None;
        loop {
            master = leader.borrow_and_update().as_ref().map(|leader| leader.address.clone()).or(master);
            let isolates =
                record.policies.values().any(|policy| !policy.allow.contains(&Rule::ClusterAccess));
            let ingress = if isolates { self.describe() } else { None };

            let request = async {
                let (Some(master), Some(ingress)) = (&master, ingress) else {
                    return std::future::pending().await;
                };

                let body = serde_json::json!(ingress).to_string();
                let request = HttpRequest {
                    timeout: REQUEST_TIMEOUT,
                    ..HttpRequest::post(INGRESS_PATH, wire::media::JSON, body.into())
                };

                match client.send_request(master, &request).await {
                    Ok(answer)
                        if answer.status.is_client_error()
                            && answer.status != StatusCode::TOO_MANY_REQUESTS =>
                    {
                        tracing::warn!(
                            cause = answer.message(),
                            "the master refused the ingress ports, so the containers of teams can't reach them on a \
                             host of the cluster. The gateway's user needs: tepui access grant NAME view"
                        );
                        sleep(REFUSAL_PAUSE).await;
                    }
                    _ => sleep(RETRY_PAUSE).await,
                }
            };

            let current = record.clone();
            tokio::select! {
                () = request => {}
                Ok(()) = leader.changed() => {}
                Ok(()) = self.app_ports.changed() => {}
                changed = grants.record_changed_from(Some(&current)) => record = changed,
            }
        }
    }

    /// The addresses and open ports to announce. `None` on a loopback or IPv6 address, where no container could connect.
    fn describe(&mut self) -> Option<IngressPorts> {
        let ports = &self.fixed | &self.app_ports.borrow_and_update();
        let ip = if self.ip.is_unspecified() { Ipv4Addr::UNSPECIFIED.into() } else { self.ip };
        let IpAddr::V4(host) = advertised_ip(ip) else { return None };
        let addresses = if ip.is_unspecified() { own_addresses() } else { [host].into() };
        let addresses = addresses.into_iter().take(MAX_HOST_ADDRESSES).collect();
        (!ip.is_loopback()).then_some(IngressPorts { host, addresses, ports })
    }
}
