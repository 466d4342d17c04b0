//! Lets the open requests of a task finish at all gateways before its scheduler kills it.
//!
//! The scheduler asks the master, which holds that request. Gateways follow the master's list of such tasks, close them to new
//! requests, and report when their open ones have finished. Nothing is stored: a lost message costs the timeout.

use core::net::SocketAddr;
use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The master's route for a [`Drain`].
pub const DRAIN_PATH: &str = "/ingress/drain";
/// The master's route for a [`DrainReport`]. It answers with all drains, as soon as the report lacks one.
pub const REPORT_PATH: &str = "/ingress/drain/report";
/// Longest time for which the master holds a report.
pub const POLL_TIMEOUT: Duration = Duration::from_secs(30);

/// A task that should get no new requests.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Drain {
    /// The task's id.
    pub task: String,
    /// How long its open requests may take.
    pub timeout_ms: u32,
}

impl Drain {
    /// The same as a duration.
    pub fn timeout(&self) -> Duration {
        Duration::from_millis(self.timeout_ms.into())
    }
}

/// The drains that a gateway knows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DrainReport {
    /// The gateway's address.
    pub gateway: SocketAddr,
    /// The tasks with open requests.
    pub busy: BTreeSet<String>,
    /// Those without.
    pub idle: BTreeSet<String>,
}

impl DrainReport {
    /// Whether the gateway has closed a task.
    pub fn has(&self, task: &str) -> bool {
        self.busy.contains(task) || self.idle.contains(task)
    }
}
