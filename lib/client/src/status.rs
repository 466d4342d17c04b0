//! The status of a cluster of `tepui server`. Times are Unix seconds.

use std::net::IpAddr;

use authority::{Backup, HostKind, Rehearsal, Storage};
use model::problems::Problem;
use serde::{Deserialize, Serialize};

pub const STATUS_PATH: &str = "/cluster/status";

/// A POST makes each server try its receivers, and responds with a list of [`ReceiverTest`].
pub const NOTIFY_TEST_PATH: &str = "/cluster/notify_test";

pub const DAY: u64 = 86_400;

/// Response of `GET /cluster/status`.
#[derive(Debug, Serialize, Deserialize)]
pub struct Status {
    pub cluster_id: String,
    /// The time of the server that has answered.
    pub time: u64,
    pub servers: Vec<ServerStatus>,
    /// The server with the leading master.
    pub leader: Option<IpAddr>,
    pub storage: Storage,
    pub agents: Option<AgentCounts>,
    /// The servers, and then the agents.
    pub hosts: Vec<HostVersion>,
    /// The certificate that expires first.
    pub next_certificate: Option<Certificate>,
    pub last_backup: Option<Backup>,
    /// The critical problems as text. Clients of 74e92c32f require the key.
    pub attention: Vec<String>,
    /// All problems that the user may see, critical ones first.
    pub problems: Vec<Problem>,
    /// What is not protected, although nothing has failed.
    pub advice: Vec<Problem>,
    /// Whether the status is limited to the user's own workloads.
    pub is_restricted: bool,
    /// Set if the cluster is a rehearsal of a restore.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rehearsal: Option<Rehearsal>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct ServerStatus {
    pub address: IpAddr,
    pub name: String,
    /// `leader`, `standby` or `unreachable`.
    pub state: String,
    /// Its state as in `tepui ensemble status`; none if it is not a member of the ensemble.
    pub zookeeper: Option<String>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct HostVersion {
    pub name: String,
    pub kind: HostKind,
    /// None for an agent that a new master knows only by name.
    pub address: Option<IpAddr>,
    /// Such as `0.1.0 (1a2b3c4d5e6f)`; none if the host is down, or has not reported it.
    pub version: Option<String>,
}

/// The result of a test request from a server to one of its receivers.
#[derive(Debug, Serialize, Deserialize)]
pub struct ReceiverTest {
    pub server: String,
    /// `notify_url` or `heartbeat_url`.
    pub flag: String,
    pub outcome: TestOutcome,
    /// The receiver's response, or why there is none.
    pub details: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum TestOutcome {
    Delivered,
    /// The server lacks the flag.
    Unset,
    #[serde(other)]
    Failed,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct AgentCounts {
    /// Agents that accept tasks.
    pub ready: usize,
    pub total: usize,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Certificate {
    pub address: IpAddr,
    pub until: u64,
}

/// Whether a ZooKeeper server in this state counts towards the quorum.
pub fn is_serving(state: &str) -> bool {
    ["leader", "follower"].contains(&state)
}
