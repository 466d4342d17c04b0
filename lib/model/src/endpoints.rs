//! The definition of an endpoint: which tasks get traffic, and on which host. VIPs, DNS and the gateway all follow it.
//!
//! [`Endpoint::of`] rates one task, and [`serving_status`] chooses among the tasks of a service. The master's link to an
//! agent is only a hint about the path that clients take. So tasks on agents that it can't reach are a fallback, and a
//! fault near the masters never empties a service (fail static).

use core::net::{IpAddr, Ipv4Addr, SocketAddr};

use serde::{Deserialize, Serialize};

use crate::{TaskId, TaskState};

/// Label with a task's [`Endpoint`], which the master adds for subscribers of `/api/v1?endpoints=true`.
pub const ENDPOINT_LABEL: &str = "tepui.endpoint";
/// Label of a task that gets traffic only while its scheduler reports it as ready. It is also the executor id of the
/// MESSAGE calls with these reports, which the master handles itself.
pub const READINESS_GATE: &str = "tepui.readiness_gate";
/// Label of a task that only serves while the host of another is dead. Its value is a [`StandIn`].
pub const STAND_IN_LABEL: &str = "tepui.stand_in";
/// Label of an app, pod or job. With `false` its tasks don't get `HOST` and `PORT`, which many servers bind to.
pub const PORT_VARIABLES_LABEL: &str = "TEPUI_PORT_VARIABLES";
/// Label of a task or executor: its host ports that accept only the cluster's hosts, separated by commas.
pub const INTERNAL_PORTS_LABEL: &str = "tepui.internal_ports";
/// The same for ports that also accept the clients that the host's firewall accepts.
pub const FIREWALLED_PORTS_LABEL: &str = "tepui.unpublished_ports";
/// The same for ports that accept no other host.
pub const LOCAL_PORTS_LABEL: &str = "tepui.local_ports";
/// The PTR records of this name list the zones that agents forward to the DNS servers of `tepui server`.
pub const DNS_ZONES_NAME: &str = "_zones.mesos.";

/// The traffic that a stand-in takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StandIn {
    /// Only GET and HEAD through the ingress, since what it stores is discarded.
    Reads,
    /// All, like any instance.
    All,
}

impl StandIn {
    /// The value of [`STAND_IN_LABEL`].
    pub fn as_str(self) -> &'static str {
        match self {
            StandIn::Reads => "reads",
            StandIn::All => "all",
        }
    }

    /// Reads a task's label.
    pub fn from_labels(labels: Option<&wire::v1::Labels>) -> Option<StandIn> {
        let value = crate::services::label(labels, STAND_IN_LABEL)?;
        [StandIn::Reads, StandIn::All].into_iter().find(|kind| kind.as_str() == value)
    }
}

/// How well the master reaches a task's agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reachability {
    /// The agent answers, or has only just disconnected, as for a restart.
    Responding,
    /// The agent has not answered for some seconds.
    Silent,
    /// The agent was marked unreachable.
    Unreachable,
}

/// The state of a task and its agent, as far as it matters for traffic.
#[derive(Clone, Copy, Debug)]
pub struct TaskFacts {
    /// The last state that the agent reported.
    pub state: TaskState,
    /// Whether a kill was requested.
    pub is_being_killed: bool,
    /// False if the agent's health check fails, or has not passed yet.
    pub is_healthy: bool,
    /// False while the scheduler keeps the task out of rotation: see [`READINESS_GATE`].
    pub is_ready: bool,
    /// Reachability of the agent.
    pub agent: Reachability,
    /// Address of the agent's host, from [`host_address`].
    pub host: IpAddr,
}

/// Whether a task can take traffic, best first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EndpointStatus {
    /// Running, ready and healthy.
    Ready,
    /// Ready until its agent fell silent, or only [assumed](Endpoint::is_assumed) to be ready.
    Silent,
    /// Ready until its agent was marked unreachable.
    Unreachable,
    /// Running, but a health or readiness check has not passed. It keeps its open connections.
    NotReady,
    /// Being killed. It keeps its open connections.
    Draining,
    /// Not running.
    Down,
}

impl EndpointStatus {
    const BY_RANK: [EndpointStatus; 5] =
        [Self::Ready, Self::Silent, Self::Unreachable, Self::NotReady, Self::Draining];

    /// The number for this status in messages to agents. `Down` is `u32::MAX`.
    pub fn rank(self) -> u32 {
        (0..).zip(Self::BY_RANK).find(|(_, status)| *status == self).map_or(u32::MAX, |(rank, _)| rank)
    }

    /// The inverse of [`EndpointStatus::rank`].
    pub fn from_rank(rank: u32) -> EndpointStatus {
        Self::BY_RANK.get(rank as usize).copied().unwrap_or(Self::Down)
    }

    /// Corrects an [assumed](Endpoint::is_assumed) status with the one that a reader had before. A task that wasn't ready
    /// is only a fallback.
    #[must_use]
    pub fn assumed_after(self, former: EndpointStatus) -> EndpointStatus {
        if former == Self::Ready { self } else { self.max(Self::Silent) }
    }
}

/// A task's place in load balancing and service discovery.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Endpoint {
    /// Whether it can take traffic.
    pub status: EndpointStatus,
    /// Address of its host ports.
    pub host: IpAddr,
    /// The task has a [`READINESS_GATE`], and a new leader assumes that it is ready until its scheduler reports again.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub is_assumed: bool,
    /// The task is a working [`StandIn::Reads`]. Its status is `NotReady`, which keeps all other traffic away.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub serves_reads: bool,
}

impl Endpoint {
    /// The endpoint of a task that doesn't run.
    pub const DOWN: Endpoint = Endpoint::new(EndpointStatus::Down, IpAddr::V4(Ipv4Addr::UNSPECIFIED));

    /// An ordinary endpoint with a known status.
    pub const fn new(status: EndpointStatus, host: IpAddr) -> Endpoint {
        Endpoint { status, host, is_assumed: false, serves_reads: false }
    }

    /// The same endpoint for a [`StandIn::Reads`].
    #[must_use]
    pub fn for_reads(self) -> Endpoint {
        let serves_reads = self.status == EndpointStatus::Ready;
        Endpoint { status: self.status.max(EndpointStatus::NotReady), serves_reads, ..self }
    }

    /// Decides whether a task can take traffic, from its own state and the reachability of its agent.
    pub fn of(task: &TaskFacts) -> Endpoint {
        let task_status = match task.state {
            TaskState::Running if task.is_being_killed => EndpointStatus::Draining,
            TaskState::Running if task.is_healthy && task.is_ready => EndpointStatus::Ready,
            TaskState::Running => EndpointStatus::NotReady,
            TaskState::Killing => EndpointStatus::Draining,
            _ => return Endpoint::DOWN,
        };
        let status = match (task_status, task.agent) {
            (EndpointStatus::Ready, Reachability::Silent) => EndpointStatus::Silent,
            (EndpointStatus::Ready, Reachability::Unreachable) => EndpointStatus::Unreachable,
            (_, Reachability::Unreachable) => return Endpoint::DOWN,
            (status, _) => status,
        };
        Endpoint::new(status, task.host)
    }

    /// The value of [`ENDPOINT_LABEL`].
    pub fn to_label(self) -> String {
        serde_json::json!(self).to_string()
    }

    /// Parses the value of [`ENDPOINT_LABEL`].
    pub fn from_label(text: &str) -> Option<Endpoint> {
        serde_json::from_str(text).ok()
    }
}

/// The best status among a service's tasks; the tasks with that status get new traffic. `None` if even the best is
/// `NotReady` or worse.
pub fn serving_status(tasks: impl IntoIterator<Item = EndpointStatus>) -> Option<EndpointStatus> {
    tasks.into_iter().min().filter(|best| *best <= EndpointStatus::Unreachable)
}

/// The address at which others reach the ports of an agent's host. Agents of `tepui dev` listen on loopback addresses,
/// and their hostname is the address for containers.
pub fn host_address(agent: SocketAddr, hostname: &str) -> IpAddr {
    if agent.ip().is_loopback()
        && let Ok(address) = hostname.parse()
    {
        address
    } else {
        agent.ip()
    }
}

/// A scheduler's report about a task with a [`READINESS_GATE`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadinessReport {
    /// The task.
    pub task_id: TaskId,
    /// Whether it may get traffic.
    pub ready: bool,
}

impl ReadinessReport {
    /// The data of the MESSAGE call.
    pub fn to_message(&self) -> Vec<u8> {
        serde_json::json!(self).to_string().into_bytes()
    }

    /// Parses the data of a MESSAGE call.
    pub fn from_message(data: &[u8]) -> Option<ReadinessReport> {
        serde_json::from_slice(data).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::EndpointStatus::{Down, Draining, NotReady, Ready, Silent, Unreachable};
    use super::*;

    #[test]
    fn endpoint_status_depends_on_task_state_and_agent() {
        let ready = TaskFacts {
            state: TaskState::Running,
            is_being_killed: false,
            is_healthy: true,
            is_ready: true,
            agent: Reachability::Responding,
            host: [10, 0, 0, 1].into(),
        };
        for (task, expected) in [
            (ready, [Ready, Silent, Unreachable]),
            (TaskFacts { is_healthy: false, ..ready }, [NotReady, NotReady, Down]),
            (TaskFacts { is_ready: false, ..ready }, [NotReady, NotReady, Down]),
            (TaskFacts { is_being_killed: true, ..ready }, [Draining, Draining, Down]),
            (TaskFacts { state: TaskState::Killing, ..ready }, [Draining, Draining, Down]),
            (TaskFacts { state: TaskState::Starting, ..ready }, [Down; 3]),
        ] {
            let agents = [Reachability::Responding, Reachability::Silent, Reachability::Unreachable];
            let found = agents.map(|agent| Endpoint::of(&TaskFacts { agent, ..task }));
            assert_eq!(found.map(|endpoint| endpoint.status), expected, "{task:?}");
            assert_eq!(Endpoint::from_label(&found[0].to_label()), Some(found[0]));
        }
    }

    #[test]
    fn last_known_endpoints_serve_only_when_no_others_are_left() {
        assert_eq!(serving_status([Silent, Ready, Unreachable]), Some(Ready));
        assert_eq!(serving_status([Unreachable, Silent, NotReady]), Some(Silent));
        assert_eq!(serving_status([Unreachable, NotReady]), Some(Unreachable));
        assert_eq!(serving_status([NotReady, Draining, Down]), None);
    }
}
