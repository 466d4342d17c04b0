//! Notices that the host of an upstream server is gone while a request waits on an open connection.
//!
//! A slow response and a dead host look the same on that connection, but only a live host completes a new handshake.
//! `TCP_USER_TIMEOUT` would also abort uploads to servers that read slowly.

use std::io::ErrorKind;
use std::time::Duration;

use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use super::Upstream;

/// Time without a response after which the host is probed.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// Returns when the upstream's host no longer answers. A refused connection is an answer: the server may be draining.
pub(super) async fn detect(upstream: &Upstream, connect_timeout: Duration) {
    let Some(load) = &upstream.load else { return std::future::pending().await };
    loop {
        sleep(PROBE_INTERVAL).await;
        if load.claim_probe() {
            // Boxed: few requests get here, and the future of each would have room for it.
            let probe = Box::pin(timeout(connect_timeout, TcpStream::connect(upstream.address))).await;
            let is_unreachable =
                |kind: ErrorKind| matches!(kind, ErrorKind::HostUnreachable | ErrorKind::NetworkUnreachable);
            if probe.map_or(true, |connected| connected.is_err_and(|error| is_unreachable(error.kind()))) {
                load.host_lost();
            }
        }
        if load.is_host_lost() {
            return;
        }
    }
}
