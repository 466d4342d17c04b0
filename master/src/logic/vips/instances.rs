//! Finds the ports of agents' hosts that lead to a task's virtual ports.

use std::collections::{BTreeMap, BTreeSet};

use model::endpoints::{Endpoint, EndpointStatus};
use model::virtual_addresses::{self, VirtualPort, may_have_labels};
use routing::claims::Claim;
use wire::v1;
use wire::v1::container_info::docker_info::Network as DockerNetwork;

use super::table::Instance;
use crate::logic::state::State;
use crate::logic::tables::{ExecutorKey, Task, TaskKey};

/// Label of a port that says whether its number is one of the host or of the container. Marathon sets it.
const SCOPE_LABEL: &str = "network-scope";

/// Returns the virtual ports of a task, each with its instance; none if the task is gone or has no labels for them.
/// The map is empty for a task that has such labels but can't get traffic now, so that it stays watched.
pub(super) fn of_task(state: &State, key: &TaskKey) -> Option<BTreeMap<VirtualPort, Instance>> {
    let Some(task) = state.tasks.get(key) else { return of_unreachable_task(state, key) };
    let discovery = task.info.discovery.as_deref();
    let labels = task.info.labels.as_ref();
    if !may_have_labels(discovery, labels) {
        return None;
    }

    let Endpoint { status, host, .. } = task.endpoint(&state.agents, state.agents.unreachable());
    if status == EndpointStatus::Down {
        return Some(BTreeMap::new());
    }
    let framework = state.frameworks.get(&key.framework);
    let (Some(framework), Some(network)) = (framework, TaskNetwork::of(state, task)) else {
        return Some(BTreeMap::new());
    };

    let ports = discovery.and_then(|discovery| discovery.ports.as_ref());
    let ports = ports.map(|ports| ports.ports.as_slice()).unwrap_or_default();
    let mut instances: BTreeMap<VirtualPort, Instance> = BTreeMap::new();
    for (port, index) in virtual_addresses::of_task(&framework.info.name, discovery, labels) {
        if !state.claims.table.admits(framework, task, &Claim::vip(&port.name)) {
            continue;
        }
        if let Some(number) = ports.get(index).and_then(|task_port| network.host_port(task_port, port.is_udp))
        {
            let is_shared = ports.get(index).is_some_and(virtual_addresses::is_shared);
            let new_instance =
                || Instance { is_shared, host, ports: BTreeSet::new(), role: task.role().cloned(), status };
            instances.entry(port).or_insert_with(new_instance).ports.insert(number);
        }
    }
    Some(instances)
}

/// The instances of a task on an unreachable agent. Its executor is forgotten, so its ports stay as they were.
fn of_unreachable_task(state: &State, key: &TaskKey) -> Option<BTreeMap<VirtualPort, Instance>> {
    let status =
        state.tasks.unreachable().get(key)?.endpoint(&state.agents, state.agents.unreachable()).status;
    let ports = state.vips.watched.get(key)?;
    if status == EndpointStatus::Down {
        return Some(BTreeMap::new());
    }
    let kept = |port: &VirtualPort| {
        let previous = state.vips.ports.get(port)?.instances.get(key)?;
        Some((port.clone(), Instance { status, ..(**previous).clone() }))
    };
    Some(ports.iter().filter_map(kept).collect())
}

/// The network in which a task listens.
enum TaskNetwork<'a> {
    Host,
    /// A network of the container's own.
    Container(&'a v1::ContainerInfo),
}

impl TaskNetwork<'_> {
    /// Finds the network of a task. Tasks of an executor share its network; none if the executor has exited.
    fn of<'a>(state: &'a State, task: &'a Task) -> Option<TaskNetwork<'a>> {
        let container = match task.info.executor_id.as_ref().filter(|id| !id.value.is_empty()) {
            None => task.info.container.as_deref(),
            Some(id) => {
                let key = ExecutorKey::new(&task.framework, &task.agent, id);
                state.executors.get(&key)?.info.container.as_ref()
            }
        };
        Some(match container {
            Some(container) if has_own_network(container) => TaskNetwork::Container(container),
            _ => TaskNetwork::Host,
        })
    }

    /// The port of the host behind a port of the task; none if only the container has it.
    fn host_port(&self, port: &v1::Port, is_udp: bool) -> Option<u16> {
        let mut labels = port.labels.iter().flat_map(|labels| &labels.labels);
        let scope = labels.find(|label| label.key == SCOPE_LABEL).and_then(|label| label.value.as_deref());
        let number = match self {
            TaskNetwork::Container(container) if scope != Some("host") => {
                let same_protocol = || mappings(container).filter(move |mapping| mapping.is_udp == is_udp);
                let mapped = same_protocol().find(|mapping| mapping.container_port == port.number);
                // Without the label the number may be either of the two.
                let is_host_port = |mapping: &Mapping| scope.is_none() && mapping.host_port == port.number;
                mapped.or_else(|| same_protocol().find(is_host_port))?.host_port
            }
            // Any other port of the host is another server's, which an isolated task could reach through its own VIP.
            TaskNetwork::Container(container) => {
                mappings(container)
                    .find(|mapping| mapping.host_port == port.number && mapping.is_udp == is_udp)?
                    .host_port
            }
            TaskNetwork::Host => port.number,
        };
        u16::try_from(number).ok().filter(|number| *number > 0)
    }
}

/// Whether a container doesn't use the host's network: it asks for a network by name, maps ports, or has another
/// network of Docker's.
fn has_own_network(container: &v1::ContainerInfo) -> bool {
    let docker = container.docker.as_ref().map(|docker| docker.network());
    docker.is_some_and(|network| network != DockerNetwork::Host)
        || container.network_infos.iter().any(|info| info.name.is_some())
        || mappings(container).next().is_some()
}

/// A port of the host that leads to one of a container.
pub(in crate::logic) struct Mapping {
    pub(in crate::logic) host_port: u32,
    pub(in crate::logic) container_port: u32,
    pub(in crate::logic) is_udp: bool,
}

/// The port mappings of a task, or of its executor.
pub(in crate::logic) fn mappings_of<'a>(
    state: &'a State,
    task: &'a Task,
) -> impl Iterator<Item = Mapping> + 'a {
    let container = match TaskNetwork::of(state, task) {
        Some(TaskNetwork::Container(container)) => Some(container),
        Some(TaskNetwork::Host) | None => None,
    };
    container.into_iter().flat_map(mappings)
}

/// The port mappings of a container. Mesos has two fields for them: one for Docker containers, one for others.
fn mappings(container: &v1::ContainerInfo) -> impl Iterator<Item = Mapping> {
    let docker = container.docker.iter().flat_map(|docker| &docker.port_mappings);
    let docker = docker.map(|port| (port.host_port, port.container_port, &port.protocol));
    let others = container.network_infos.iter().flat_map(|info| &info.port_mappings);
    let others = others.map(|port| (port.host_port, port.container_port, &port.protocol));
    docker.chain(others).map(|(host_port, container_port, protocol)| {
        let is_udp = protocol.as_deref().is_some_and(|name| name.trim().eq_ignore_ascii_case("udp"));
        Mapping { host_port, container_port, is_udp }
    })
}
