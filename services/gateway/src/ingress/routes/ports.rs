//! Finds the port of a task that a route leads to.

use std::net::SocketAddr;

use discovery::{Directory, DiscoveryPort, Task};

use crate::ingress::labels::{PortChoice, TaskPort};

/// Traefik: on the host's network, the port in the label is used as it is. It need not be allocated to the task: a
/// policy that allows this network lets the task reach all ports of the host anyway.
pub(super) fn fixed_address(directory: &Directory, task: &Task, port: &PortChoice) -> Option<SocketAddr> {
    let PortChoice::Number(number) = port else { return None };
    let host = directory.endpoint(task).host;
    // The address alone proves nothing, since a custom executor may report any.
    (task.requests_host_network && task.addresses.netinfo.contains(&host))
        .then(|| SocketAddr::new(host, *number))
}

/// Position of a port among those of the task, for [`Task::endpoint`].
pub(super) fn port_index(task: &Task, port: &PortChoice) -> Option<usize> {
    let ports = task.discovery.as_ref().map(|discovery| discovery.ports.as_slice()).unwrap_or_default();
    if ports.is_empty() {
        let mut numbers = task.host_ports.numbers();
        return match port {
            PortChoice::Index(index) => Some(*index),
            PortChoice::Number(number) => numbers.position(|other| other == u64::from(*number)).or(Some(0)),
            PortChoice::Name(_) | PortChoice::None => None,
        };
    }
    let positions = first_protocols(ports);
    let defined = positions.iter().map(|position| &ports[*position]).map(|port| TaskPort {
        name: &port.name,
        number: port.number,
        container: port.labels.get("container-port").and_then(|number| number.parse().ok()),
    });
    let position = port.position(&defined.collect::<Vec<_>>())?;
    Some(positions[position])
}

/// Positions of the ports in the app's definition. A port with both TCP and UDP is listed twice, and counts
/// once.
fn first_protocols(ports: &[DiscoveryPort]) -> Vec<usize> {
    let is_other_protocol = |index: usize| {
        let (Some(port), Some(previous)) =
            (ports.get(index), index.checked_sub(1).and_then(|previous| ports.get(previous)))
        else {
            return false;
        };
        (port.number, &port.name) == (previous.number, &previous.name) && port.protocol != previous.protocol
    };
    (0..ports.len()).filter(|index| !is_other_protocol(*index)).collect()
}
