//! The TCP ports on which a task listens, as its agent finds them.

use core::net::SocketAddr;

use serde::{Deserialize, Serialize};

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
        let addresses: Vec<String> = self.open.iter().chain(&self.local).map(ToString::to_string).collect();
        if addresses.is_empty() {
            return "it listens on no port".to_owned();
        }
        format!("it listens on {}", addresses.join(", "))
    }
}
