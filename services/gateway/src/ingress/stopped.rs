//! The host names of Marathon's apps that have no instances. They answer 503 instead of 404, which clients and crawlers
//! take for final. The routing table knows only tasks, and forgets an app some minutes after its last one.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use coordination::{HostPort, Leader};
use locking::lock;
use sdk::http::{HttpClient, HttpRequest};
use tokio::sync::watch;
use tokio::time::sleep;

use super::labels::HostPattern;

/// Much shorter than the time for which the routing table keeps an app.
const POLL_INTERVAL: Duration = Duration::from_secs(30);
const RETRY_PAUSE: Duration = Duration::from_secs(2);
/// Pause after Marathon has refused the gateway's credentials, which it writes to its audit log.
pub(super) const REFUSAL_PAUSE: Duration = Duration::from_secs(600);

/// Where Marathon is.
#[derive(Debug)]
pub(crate) enum MarathonAddress {
    Fixed(HostPort),
    /// On the host of the leading master, as in `tepui server`.
    WithMaster {
        leader: watch::Receiver<Option<Leader>>,
        port: u16,
    },
}

impl MarathonAddress {
    pub(super) fn current(&self) -> Option<HostPort> {
        match self {
            MarathonAddress::Fixed(address) => Some(address.clone()),
            MarathonAddress::WithMaster { leader, port } => {
                let host = leader.borrow().as_ref()?.address.host.clone();
                Some(HostPort { host, port: *port })
            }
        }
    }
}

/// The last list from Marathon: host names, and wildcards such as `*.example.com`.
#[derive(Clone, Debug, Default)]
pub(crate) struct StoppedHosts(Arc<Mutex<BTreeSet<String>>>);

impl StoppedHosts {
    /// Whether the `Host` of a request belongs to a stopped app.
    pub(super) fn contains(&self, host: &str) -> bool {
        let Ok(HostPattern::Exact(name)) = HostPattern::parse(host) else { return false };
        let hosts = lock(&self.0);
        hosts.contains(&name)
            || name.match_indices('.').any(|(at, _)| hosts.contains(&format!("*{}", &name[at..])))
    }

    pub(super) fn set(&self, hosts: BTreeSet<String>) {
        *lock(&self.0) = hosts;
    }

    /// Polls Marathon for the host names of this ingress group; never returns.
    pub(crate) async fn follow(
        self,
        client: HttpClient,
        marathon: MarathonAddress,
        group: String,
    ) -> Infallible {
        let request =
            HttpRequest::get(format!("/overview/addresses?stopped={}", wire::query::encode(&group)));
        loop {
            let mut pause = RETRY_PAUSE;
            if let Some(address) = marathon.current()
                && let Ok(answer) = client.send_request(&address, &request).await
                && !answer.status.is_server_error()
            {
                pause =
                    if matches!(answer.status.as_u16(), 401 | 403) { REFUSAL_PAUSE } else { POLL_INTERVAL };
                // The original Marathon answers with an error.
                if let Ok(hosts) = serde_json::from_slice(&answer.body) {
                    self.set(hosts);
                }
            }
            sleep(pause).await;
        }
    }
}
