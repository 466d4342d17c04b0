//! The TCP ports on which a task listens, as its agent finds them.

use core::net::SocketAddr;

use serde::{Deserialize, Serialize};
use wire::query::encode;

/// Most addresses in a message.
const MAX_SHOWN: usize = 8;

/// The path at the master that answers with a task's [`Listeners`].
pub fn path(agent_id: &str, task_id: &str) -> String {
    format!("/agent/{}/listeners?task_id={}", encode(agent_id), encode(task_id))
}

/// Whether an error response to [`path`] means that a retry won't get an answer either: the master is that of Mesos,
/// the host can't tell, or the client may not ask.
pub fn is_unavailable(status: u16, body: &[u8]) -> bool {
    // A 404 with a message is about an agent that the master doesn't know yet, or a container that has just exited.
    matches!(status, 401 | 403 | 501) || (status == 404 && body.is_empty())
}

/// An agent's answer about one running task.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Listeners {
    /// Sockets that accept connections from the ingress, sorted.
    pub open: Vec<SocketAddr>,
    /// Sockets that the ingress can't reach, such as those on loopback, sorted.
    pub local: Vec<SocketAddr>,
}

impl Listeners {
    /// Whether the ingress can connect to this port of the task's network namespace.
    pub fn is_open(&self, port: u16) -> bool {
        self.open.iter().any(|address| address.port() == port)
    }

    /// Where the task does listen, for a message about a port that isn't open.
    pub fn describe(&self) -> String {
        let unreachable = self.local.iter().map(|address| {
            let is_v6_only = address.is_ipv6() && address.ip().is_unspecified();
            if is_v6_only { format!("{address} (IPv6 only)") } else { address.to_string() }
        });
        let addresses: Vec<String> =
            self.open.iter().map(ToString::to_string).chain(unreachable).take(MAX_SHOWN).collect();
        if addresses.is_empty() {
            return "it listens on no port".to_owned();
        }
        let more = if self.open.len() + self.local.len() > MAX_SHOWN { ", ..." } else { "" };
        format!("it listens on {}{more}", addresses.join(", "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_reachable_sockets_open_a_port() {
        let listeners = Listeners {
            open: vec!["0.0.0.0:81".parse().unwrap()],
            local: vec!["127.0.0.1:80".parse().unwrap(), "[::]:82".parse().unwrap()],
        };
        assert_eq!([80, 81, 82].map(|port| listeners.is_open(port)), [false, true, false]);
        assert_eq!(listeners.describe(), "it listens on 0.0.0.0:81, 127.0.0.1:80, [::]:82 (IPv6 only)");
        assert_eq!(Listeners::default().describe(), "it listens on no port");
    }

    #[test]
    fn temporary_errors_differ_from_a_missing_route() {
        assert!(is_unavailable(404, b"") && is_unavailable(501, b"why"));
        assert!(
            !is_unavailable(404, b"unknown agent") && !is_unavailable(409, b"") && !is_unavailable(503, b"")
        );
    }
}
