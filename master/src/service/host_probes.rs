//! Connects to the ports of agents, to tell a dead host from a silent agent.

use std::io::ErrorKind;

use tokio::net::TcpStream;
use tokio::time::{Instant, sleep_until, timeout_at};

use super::handle::Handle;
use crate::logic::{Event, HostProbe, PROBE_INTERVAL, ProbeResult};

/// Tries one handshake, and reports its result.
pub(super) async fn run(handle: Handle, probe: HostProbe) {
    let deadline = Instant::now() + PROBE_INTERVAL;
    let is_silence = |kind| {
        matches!(kind, ErrorKind::HostUnreachable | ErrorKind::NetworkUnreachable | ErrorKind::TimedOut)
    };

    let result = match timeout_at(deadline, TcpStream::connect(probe.address)).await {
        Ok(Ok(_)) => ProbeResult::Accepted,
        // An error of this host, such as a lack of file descriptors, must not count against the other.
        Ok(Err(error)) if !is_silence(error.kind()) => ProbeResult::Refused,
        _ => {
            sleep_until(deadline).await;
            ProbeResult::Unanswered
        }
    };

    // It fails only when the master stops.
    let _ = handle.send(Event::HostProbed { probe: Box::new(probe), result }).await;
}
