//! Finds the port of a task that a route leads to, and other ways to that port.

use std::net::SocketAddr;

use discovery::{Directory, DiscoveryPort, Task};
use model::endpoints::INTERNAL_PORTS_LABEL;
use serving::problems::{Problem, ProblemKind};

use super::Workload;
use crate::ingress::labels::{Exposures, PortChoice, TaskPort, TaskPorts};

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
    let position = port.position(&defined_ports(ports))?;
    Some(first_protocols(ports)[position])
}

/// The problem of a task of Marathon whose restrictions clients can get around at another port.
pub(super) fn find_bypass(task: &Task, routes: &Exposures, app: &Workload) -> Option<Problem> {
    if app.path.is_none() || !routes.controls_access() {
        return None;
    }

    let ports = defined_ports(&task.discovery.as_ref()?.ports);
    let ports = TaskPorts { ports, is_on_host_network: task.requests_host_network };
    if let Some(port) = routes.bypassing_service_ports(&ports).first() {
        let cause = format!("its service port {port} skips the password or allow list of its route");
        let remedy = "remove HAPROXY_GROUP to close the port, or name it in HAPROXY_0_PORT to keep it open";
        return Some(app.problem(ProblemKind::PortUnprotected, cause, remedy));
    }

    let is_open =
        !task.labels.contains_key(INTERNAL_PORTS_LABEL) && !routes.restricted_ports(&ports).is_empty();
    let cause =
        "it was started before an upgrade, so its host port may skip the password or allow list of its route";
    let remedy =
        "restart it; if an outside balancer needs the port, first give the agents --internal_port_clients";
    is_open.then(|| app.problem(ProblemKind::PortUnprotected, cause, remedy))
}

/// The ports of a task as its definition has them.
fn defined_ports(ports: &[DiscoveryPort]) -> Vec<TaskPort<'_>> {
    let defined = first_protocols(ports).into_iter().map(|position| &ports[position]).map(|port| TaskPort {
        name: &port.name,
        number: port.number,
        container: port.labels.get("container-port").and_then(|number| number.parse().ok()),
    });
    defined.collect()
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
