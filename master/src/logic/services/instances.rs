//! Describes a task as an instance of its service, and keeps two stacks from publishing the same port.

use core::net::{IpAddr, Ipv4Addr};

use model::Resources;
use model::endpoints::{Endpoint, EndpointStatus, StandIn};
use model::networks::{WantedInterface, wanted};
use model::replicas::{Replica, Slot};
use model::services::{
    ENDPOINT_MODE_LABEL, Publication, SOLE_INSTANCE_LABEL, STACK_LABEL, is_external_network, label, stack_of,
};
use model::stack_networks::StackNetworks;
use routing::claims::Claim;
use routing::dns_labels::{ALIASES_LABEL, parse_aliases};
use wire::{link, v1};

use crate::logic::endpoints::has_readiness_gate;
use crate::logic::state::State;
use crate::logic::tables::{Framework, Task, TaskKey};
use crate::logic::validate::LaunchContext;
use crate::logic::vips::mappings_of;

/// Whether a task is a service instance: it runs a Compose service, or publishes a port.
pub(super) fn is_instance(task: &Task) -> bool {
    is_named(task) || Publication::of_task(task.info.discovery.as_deref()).next().is_some()
}

fn is_named(task: &Task) -> bool {
    stack_of(task.info.labels.as_ref(), task.info.container.as_deref()).is_some()
}

pub(super) fn id_of(key: &TaskKey) -> String {
    format!("{}/{}", key.framework, key.id)
}

/// The stack that a task's label names. Anybody can set the label, so it counts only for tasks below the stack's path.
fn verified_stack<'a>(labels: Option<&'a v1::Labels>, path: &str) -> Option<&'a str> {
    label(labels, STACK_LABEL).filter(|stack| path.starts_with(&format!("/{stack}/")))
}

/// Describes a task as a service instance; none if the task has stopped.
pub(super) fn of_task(state: &State, key: &TaskKey) -> Option<link::ServiceInstance> {
    let task = state.tasks.find(key)?;
    let framework = state.frameworks.get(&key.framework)?;
    let Endpoint { status, host, is_assumed, .. } = task.endpoint(&state.agents, state.agents.unreachable());
    if status == EndpointStatus::Down && (task.latest_state.is_terminal() || task.unreachable_since.is_some())
    {
        return None;
    }

    // Without a gate, a scheduler withholds a task only to drain it.
    let is_drained = task.is_withheld && !has_readiness_gate(&task.info);
    let status = if is_drained { status.max(EndpointStatus::Draining) } else { status };
    // Agents fall back to instances that aren't ready, and can't tell reads from writes.
    let status = if task.stand_in() == Some(StandIn::Reads) { EndpointStatus::Down } else { status };

    let labels = task.info.labels.as_ref();
    let path = task.object(&framework.info).path.to_string();
    let stack = verified_stack(labels, &path);
    let mut names = Vec::new();
    if stack.is_some() && is_named(task) {
        names.extend(path.rsplit('/').next().map(|name| name.replace('.', "-")));
        names.extend(parse_aliases(label(labels, ALIASES_LABEL).unwrap_or_default()).unwrap_or_default());
    }

    let stack_networks = StackNetworks::of_task(labels).ok().flatten();
    Some(link::ServiceInstance {
        id: id_of(key),
        stack: stack.unwrap_or_default().to_owned(),
        path,
        names,
        interfaces: interfaces(task),
        ports: ports(state, framework, task),
        host: if let IpAddr::V4(host) = host { host.to_bits() } else { 0 },
        rank: status.rank(),
        is_rank_assumed: is_assumed,
        has_health_check: task.info.health_check.is_some(),
        is_round_robin: label(labels, ENDPOINT_MODE_LABEL) == Some("dnsrr"),
        stack_networks: stack_networks.map(|networks| networks.to_string()).unwrap_or_default(),
        replica: match Replica::from_labels(labels).map(|replica| replica.key.slot) {
            Some(Slot::Number(number)) => number,
            _ => 0,
        },
    })
}

/// The task's interfaces in its networks. An address of 0 means that there is none, or that it isn't known yet.
fn interfaces(task: &Task) -> Vec<link::ServiceInterface> {
    let address_in = |network: &str| {
        let statuses = task.statuses.iter().rev().flat_map(|status| &status.container_status);
        let infos = statuses.flat_map(|status| &status.network_infos).filter(|info| info.name() == network);
        infos
            .flat_map(|info| &info.ip_addresses)
            .find_map(|address| address.ip_address().parse::<Ipv4Addr>().ok())
    };
    let is_sole = label(task.info.labels.as_ref(), SOLE_INSTANCE_LABEL).is_some();
    let named_address = |interface: &WantedInterface| {
        interface.usual.or(interface.lost).or_else(|| interface.address.as_ref()?.parse().ok())
    };
    let networks = wanted(task.info.container.as_deref()).into_iter().enumerate();
    let interfaces = networks.map(|(index, interface)| link::ServiceInterface {
        address: address_in(&interface.network).map_or(0, Ipv4Addr::to_bits),
        named_address: if is_sole { named_address(&interface).map_or(0, Ipv4Addr::to_bits) } else { 0 },
        network: interface.network,
        is_external: is_external_network(task.info.labels.as_ref(), index),
    });
    interfaces.collect()
}

fn is_udp(port: &v1::Port) -> bool {
    port.protocol().eq_ignore_ascii_case("udp")
}

/// The ports that a task publishes, as far as it has a mapping for them and its team owns their claims.
fn ports(state: &State, framework: &Framework, task: &Task) -> Vec<link::ServicePort> {
    let ports = Publication::of_task(task.info.discovery.as_deref()).filter_map(|(published, port)| {
        // Only the task's own port mappings count: any other host port belongs to another server.
        let mapping = mappings_of(state, task)
            .find(|mapping| mapping.host_port == port.number && mapping.is_udp == is_udp(port))?;
        state.claims.table.admits(framework, task, &Claim::port(published.port)).then(|| link::ServicePort {
            port: published.port.into(),
            udp: is_udp(port),
            host_port: port.number,
            address: published.address.map(Ipv4Addr::to_bits),
            container_port: mapping.container_port,
        })
    });
    ports.collect()
}

fn has_port(resources: &Resources, port: u16) -> bool {
    resources.ports().pairs().iter().any(|(first, last)| (*first..=*last).contains(&u64::from(port)))
}

/// Refuses a launch by which a published port would get the traffic of another workload. The error is the message of its
/// status.
pub(in crate::logic) fn check_launch(context: LaunchContext<'_>, task: &v1::TaskInfo) -> Result<(), String> {
    let publications: Vec<_> = Publication::of_task(task.discovery.as_ref()).collect();
    if context.state.networks.services.publishers.is_empty() && publications.is_empty() {
        return Ok(());
    }
    check_published_ports(context, task, &publications)?;
    check_host_ports(context, task, &publications)
}

/// Refuses the ports that other workloads publish. The same app or stack may share a port.
fn check_published_ports(
    context: LaunchContext<'_>,
    task: &v1::TaskInfo,
    publications: &[(Publication, &v1::Port)],
) -> Result<(), String> {
    let services = &context.state.networks.services;
    let path = context.path_of(task).to_string();
    let stack = verified_stack(task.labels.as_ref(), &path);
    let resources = Resources::from_wire(&task.resources).unwrap_or_default();
    let rows = services.publishers.iter().filter_map(|key| services.rows.get(key));
    let others = rows.filter(|row| row.path != path && Some(row.stack.as_str()) != stack);
    for other in others.flat_map(|row| &row.ports) {
        let port = u16::try_from(other.port).unwrap_or_default();
        let existing = Publication { port, address: other.address.map(Ipv4Addr::from_bits) };
        let publishes_same_port = publications
            .iter()
            .any(|(publication, info)| publication.overlaps(existing) && is_udp(info) == other.udp);
        let uses_as_host_port = existing.address.is_none() && has_port(&resources, port);
        if publishes_same_port || uses_as_host_port {
            return Err(format!("Port {port} is published by another service; choose another port"));
        }
    }
    Ok(())
}

/// Refuses to publish a host port of another team's task. A task on the host's network doesn't bind its ports until it
/// listens, so the allocated ports are checked.
fn check_host_ports(
    context: LaunchContext<'_>,
    task: &v1::TaskInfo,
    publications: &[(Publication, &v1::Port)],
) -> Result<(), String> {
    let state = context.state;
    let owner = context.path_of(task).top_level();
    let is_foreign = |other: &Task| {
        let framework = state.frameworks.get(&other.framework);
        !other.latest_state.is_terminal()
            && framework.is_some_and(|framework| other.object(&framework.info).path.top_level() != owner)
    };
    for (publication, _) in publications.iter().filter(|(publication, _)| publication.address.is_none()) {
        if state.tasks.values().any(|other| has_port(&other.resources, publication.port) && is_foreign(other))
        {
            return Err(format!("Port {publication} is a host port of another task; publish another port"));
        }
    }
    Ok(())
}
