//! Table rows for agents, frameworks and tasks, with the fields needed for service discovery.

use core::net::{IpAddr, SocketAddr};
use std::collections::BTreeMap;

use model::endpoints::Endpoint;
use model::resources::Ranges;
use model::{AgentId, FrameworkId, TaskId};
use routing::claims::ClaimVerdict;
use serde::{Deserialize, Serialize};

pub type TaskKey = (FrameworkId, TaskId);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Agent {
    /// Address of its HTTP API.
    pub address: SocketAddr,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Framework {
    pub name: String,
    /// Host name or address of its scheduler.
    pub host: String,
    /// Port of its web page, if it has one.
    pub port: Option<u16>,
    /// URL of its web page as registered; none if it has no page.
    pub webui_url: Option<String>,
    /// The claims that it doesn't own. Tasks carry theirs in a label.
    #[serde(default)]
    pub standing: ClaimVerdict,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Task {
    pub name: String,
    pub agent: AgentId,
    /// Its endpoint according to the master. Apache Mesos sends none: see [`Directory::endpoint`](super::Directory::endpoint).
    pub published: Option<Endpoint>,
    /// Whether it is in TASK_RUNNING.
    pub is_running: bool,
    /// Whether it is in TASK_KILLING.
    pub is_ending: bool,
    /// Whether its own definition, which its workload policy has admitted, selects the host's network.
    #[serde(default)]
    pub requests_host_network: bool,
    /// Last result of its health check; none without one.
    pub is_healthy: Option<bool>,
    /// Ports of the agent's host that are allocated to the task.
    #[serde(with = "pairs")]
    pub host_ports: Ranges,
    pub discovery: Option<Discovery>,
    pub addresses: TaskAddresses,
    pub labels: BTreeMap<String, String>,
}

/// A task's `DiscoveryInfo`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Discovery {
    /// Not empty.
    pub name: String,
    pub ports: Vec<DiscoveryPort>,
}

/// A port in a task's `DiscoveryInfo`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiscoveryPort {
    /// May be empty.
    pub name: String,
    pub number: u16,
    /// `tcp`, `udp`, or empty for both.
    pub protocol: String,
    /// Whether it is a host port regardless of the task's network. Marathon sets the label `network-scope`
    /// for this.
    pub is_on_host: bool,
    pub labels: BTreeMap<String, String>,
}

/// The addresses in the newest status of a running task, by the field that has them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskAddresses {
    /// From `container_status.network_infos`: the addresses of the first interface that has any.
    pub netinfo: Vec<IpAddr>,
    /// From the label `MesosContainerizer.NetworkSettings.IPAddress`.
    pub mesos: Vec<IpAddr>,
    /// From the label `Docker.NetworkSettings.IPAddress`.
    pub docker: Vec<IpAddr>,
}

impl TaskAddresses {
    /// The container's address; none if the task has reported none.
    pub fn first(&self) -> Option<IpAddr> {
        [&self.netinfo, &self.mesos, &self.docker].into_iter().flatten().next().copied()
    }
}

impl Task {
    /// The address at which other hosts reach the task's port with this index: the agent's address if it is a
    /// host port, and otherwise the container's. The index refers to the task's `DiscoveryInfo`, or to its
    /// host ports if that lists none. A team's task may only use host ports that are allocated to it.
    pub fn endpoint(&self, agent: &Agent, index: usize) -> Option<SocketAddr> {
        let host = agent.address.ip();
        let Some(discovery) = self.discovery.as_ref().filter(|discovery| !discovery.ports.is_empty()) else {
            let port = self.host_ports.numbers().nth(index)?;
            return Some((host, u16::try_from(port).ok()?).into());
        };
        let port = discovery.ports.get(index)?;
        let is_on_host = port.is_on_host || self.has_host_port(port.number);
        let ip = if is_on_host { host } else { self.addresses.first().unwrap_or(host) };
        // A scheduler can name any port, such as the agent's or another team's.
        let is_foreign =
            ip == host && !self.has_host_port(port.number) && ClaimVerdict::read(&self.labels).team.is_some();
        (!is_foreign).then(|| (ip, port.number).into())
    }

    /// Whether a port of the agent's host is allocated to the task.
    fn has_host_port(&self, port: u16) -> bool {
        self.host_ports.contains(&Ranges::one(port.into(), port.into()))
    }
}

/// Ranges as a list of pairs.
mod pairs {
    use model::resources::Ranges;
    use serde::{Deserialize as _, Deserializer, Serializer};

    pub(super) fn serialize<S: Serializer>(ranges: &Ranges, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(ranges.pairs())
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Ranges, D::Error> {
        Vec::deserialize(deserializer).map(Ranges::from_pairs)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_resolve_to_the_host_or_container_address() {
        let agent = Agent { address: "10.0.0.1:5051".parse().unwrap() };
        let mut task = Task {
            name: "web".to_owned(),
            agent: "A".into(),
            published: None,
            is_running: true,
            is_ending: false,
            requests_host_network: false,
            is_healthy: None,
            host_ports: Ranges::from_pairs(vec![(31_000, 31_000), (31_007, 31_008)]),
            discovery: None,
            addresses: TaskAddresses::default(),
            labels: BTreeMap::new(),
        };
        let endpoints = |task: &Task| {
            let found = (0..4).map(|index| task.endpoint(&agent, index));
            found
                .map(|address| address.map_or("-".to_owned(), |address| address.to_string()))
                .collect::<Vec<_>>()
                .join(" ")
        };
        assert_eq!(endpoints(&task), "10.0.0.1:31000 10.0.0.1:31007 10.0.0.1:31008 -");
        task.discovery = Some(Discovery { name: "web".to_owned(), ports: Vec::new() });
        assert_eq!(endpoints(&task), "10.0.0.1:31000 10.0.0.1:31007 10.0.0.1:31008 -");
        let port = |number, is_on_host| DiscoveryPort { number, is_on_host, ..DiscoveryPort::default() };
        // Some schedulers don't say that a port is one of the host.
        let ports = vec![port(80, false), port(31_007, false), port(9000, true)];
        task.discovery = Some(Discovery { name: "web".to_owned(), ports });
        assert_eq!(endpoints(&task), "10.0.0.1:80 10.0.0.1:31007 10.0.0.1:9000 -");
        task.addresses.docker = vec!["172.17.0.2".parse().unwrap()];
        assert_eq!(endpoints(&task), "172.17.0.2:80 10.0.0.1:31007 10.0.0.1:9000 -");
        task.addresses.netinfo = vec!["fd00::2".parse().unwrap()];
        assert_eq!(endpoints(&task), "[fd00::2]:80 10.0.0.1:31007 10.0.0.1:9000 -");
        let label = ClaimVerdict { team: Some("/shop".to_owned()), ..ClaimVerdict::default() }.to_label();
        task.labels.insert(label.key.clone(), label.value().to_owned());
        assert_eq!(endpoints(&task), "[fd00::2]:80 10.0.0.1:31007 - -");
    }
}
