//! Notices that the host of an upstream server is gone while a request waits on an open connection.
//!
//! A slow response and a dead host look the same on that connection, but only a live host completes a new handshake.
//! `TCP_USER_TIMEOUT` would also abort uploads to servers that read slowly.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use super::{ReverseProxy, Upstream};
use crate::ingress::UpstreamLoad;

/// Time without a response after which the host is probed.
const PATIENCE: Duration = Duration::from_secs(1);
/// Interval at which a request to a lost host looks for another server.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// What a request can expect if it gives up on its upstream server, least first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Standing {
    /// The route has no other instance, and its host may only be paused.
    Needed,
    /// Another one could take the request.
    Replaceable,
    /// The master has declared its agent lost.
    Lost,
}

impl ReverseProxy {
    /// Returns when the upstream's host no longer answers, and giving up is better than waiting. A request that can't be
    /// repeated gains only an error, so it waits for the master's word.
    pub(super) async fn watch_host(
        &self,
        upstream: &Upstream,
        is_repeatable: bool,
        standing: &(dyn Fn() -> Standing + Sync),
    ) {
        let Some(load) = &upstream.load else { return std::future::pending().await };
        let required = if is_repeatable { Standing::Replaceable } else { Standing::Lost };

        loop {
            let was_lost = load.is_host_lost();
            sleep(if was_lost { CHECK_INTERVAL } else { PATIENCE }).await;
            if load.is_host_lost() && standing() >= required {
                return;
            }
            if (is_repeatable || standing() >= required) && load.claim_probe() {
                background::spawn(self.clone().probe(upstream.address, load.clone()));
            }
        }
    }

    /// A refused connection is an answer: the server may be draining.
    async fn probe(self, address: SocketAddr, load: Arc<UpstreamLoad>) {
        let probe = timeout(self.settings.connect_timeout, TcpStream::connect(address)).await;
        let is_unreachable =
            |kind: ErrorKind| matches!(kind, ErrorKind::HostUnreachable | ErrorKind::NetworkUnreachable);

        if probe.map_or(true, |connected| connected.is_err_and(|error| is_unreachable(error.kind()))) {
            load.host_lost();
            self.pool.close_idle_to(address);
        }
    }
}
