//! Health checks and other checks of a running container: definitions, schedule and evaluation of results. Without any
//! I/O.
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::protocol::JoinRequest;

pub(crate) mod health;
pub(crate) mod schedule;

/// The probe of a check, run from inside the container.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Probe {
    /// Runs a command; the result is its exit code. Its output goes to the container's standard error.
    Command(JoinRequest),
    /// Sends a GET request; the result is the status of the response.
    Http {
        /// Address of the server.
        address: SocketAddr,
        /// Use TLS. Any certificate is accepted.
        tls: bool,
        /// Path of the request; empty means `/`.
        path: String,
    },
    /// Tests whether a TCP connection can be made.
    Tcp(SocketAddr),
}

/// A check that is repeated.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Check {
    pub probe: Probe,
    /// Time from the start of the container's command to the first attempt.
    pub delay: Duration,
    /// Time from the end of one attempt to the start of the next.
    pub interval: Duration,
    /// Time limit of one attempt; `None` is unlimited.
    pub timeout: Option<Duration>,
    /// Another address of the server, tried when it refuses connections to that of the probe: in the host's network a
    /// server may listen on the host's address alone.
    #[serde(default)]
    pub other_address: Option<IpAddr>,
}

/// A health check: the container is killed when it fails.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HealthCheck {
    pub check: Check,
    /// Grace period after the start of the container's command, in which failures don't count. It ends early with the
    /// first success.
    pub grace: Duration,
    /// Number of consecutive failures after which the container is killed. 0 means 1.
    pub max_failures: u32,
}

/// Result of a check.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Finding {
    ExitCode(i32),
    HttpStatus(u16),
    /// Whether a connection was made.
    Connected(bool),
}

/// State of a health check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Health {
    /// The last attempt succeeded.
    Healthy,
    /// The last attempt failed.
    Unhealthy {
        /// Number of consecutive failures.
        failures: u32,
        /// Reason of the last failure, for people.
        why: String,
        /// The container is killed because of it.
        kills: bool,
    },
}

/// Latest results of a container's checks and hooks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckResults {
    /// Result of the health check, once it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub health: Option<Health>,
    /// Result of the other check. Absent before the first attempt, and when the last one had no result.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub finding: Option<Finding>,
    /// Result of the `post_start` hooks, once they have ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub post_start: Option<Result<(), String>>,
    /// Why a `pre_stop` hook has failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pre_stop_failure: Option<String>,
}

impl CheckResults {
    /// Whether the container is being killed because its health check failed.
    #[must_use]
    pub fn kills(&self) -> bool {
        matches!(self.health, Some(Health::Unhealthy { kills: true, .. }))
    }
}

/// Outcome of a single attempt.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Outcome {
    /// None when the attempt had no result.
    pub finding: Option<Finding>,
    /// Reason of the failure, if it failed.
    pub failure: Option<String>,
}

impl Outcome {
    /// Mesos: exit code 0 and HTTP status 200 to 399 are healthy.
    pub(crate) fn found(finding: Finding) -> Self {
        let failure = match finding {
            Finding::ExitCode(0) | Finding::HttpStatus(200..=399) | Finding::Connected(true) => None,
            Finding::ExitCode(code) => Some(format!("the command exited with status {code}")),
            Finding::HttpStatus(status) => Some(format!("the answer was HTTP {status}")),
            Finding::Connected(false) => Some("the connection failed".to_owned()),
        };
        Self { finding: Some(finding), failure }
    }

    /// An attempt without a result.
    pub(crate) fn failed(why: impl Into<String>) -> Self {
        Self { finding: None, failure: Some(why.into()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn check_results_are_classified_as_success_or_failure() {
        for (finding, failure) in [
            (Finding::ExitCode(0), None),
            (Finding::ExitCode(1), Some("the command exited with status 1")),
            (Finding::HttpStatus(199), Some("the answer was HTTP 199")),
            (Finding::HttpStatus(200), None),
            (Finding::HttpStatus(399), None),
            (Finding::HttpStatus(400), Some("the answer was HTTP 400")),
            (Finding::Connected(true), None),
            (Finding::Connected(false), Some("the connection failed")),
        ] {
            assert_eq!(Outcome::found(finding).failure.as_deref(), failure);
        }
    }
}
