//! Groups the services that must run on one agent: volumes are local, so all services that mount one need its agent.
//! So is a network namespace.

use std::collections::{BTreeMap, BTreeSet};

use super::definition::Workload;
use super::deploy::{Replicas, selects_agents};
use crate::stack::PlacementSet;

/// The connected components of the services and their volumes. Members are indexes into `workloads`.
pub(super) fn sets(workloads: &[Workload<'_>]) -> Vec<PlacementSet> {
    let mut users: BTreeMap<Data<'_>, Vec<usize>> = BTreeMap::new();
    for (index, workload) in workloads.iter().enumerate() {
        data(workload, workloads).for_each(|key| users.entry(key).or_default().push(index));
    }
    let mut sets = Vec::new();
    // Each round collects one component. Visited keys are removed from `users`, so the next round starts a new one.
    while let Some((_, mut pending)) = users.pop_first() {
        let mut members = BTreeSet::new();
        while let Some(index) = pending.pop() {
            if members.insert(index) {
                pending.extend(
                    data(&workloads[index], workloads).filter_map(|key| users.remove(&key)).flatten(),
                );
            }
        }
        sets.push(describe(workloads, members.into_iter().collect()));
    }
    sets
}

/// What ties a service to an agent.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Data<'a> {
    Volume(&'a str),
    HostPath(&'a str),
    /// The host of the service with this name.
    Host(&'a str),
    /// The network namespace of the service with this index.
    Network(usize),
}

/// Everything that ties a workload to an agent.
fn data<'a>(
    workload: &'a Workload<'_>,
    workloads: &[Workload<'_>],
) -> impl Iterator<Item = Data<'a>> + use<'a> {
    let mut data = Vec::new();
    if workload.is_pinned() {
        data.extend(workload.mounts.named.iter().map(|volume| Data::Volume(&volume.path)));
        data.extend(workload.mounts.shared_host_paths.iter().map(|path| Data::HostPath(path)));
    }
    data.extend(workload.lent_volumes.iter().map(|path| Data::Volume(path)));
    if workload.uses_host() {
        data.push(Data::Host(workload.service.name));
    }
    if let Some(owner) = workload.network_owner
        && workloads[owner].replicas != Replicas::Global
    {
        data.push(Data::Network(owner));
    }
    data.into_iter()
}

/// Sums up what the members need on their shared agent, and refuses port conflicts and replica limits that rule it out.
fn describe(workloads: &[Workload<'_>], members: Vec<usize>) -> PlacementSet {
    let mut set =
        PlacementSet { location: workloads[members[0]].service.node.at.clone(), ..PlacementSet::default() };
    let mut volumes = BTreeMap::new();
    let mut ports = BTreeMap::new();

    for workload in members.iter().map(|index| &workloads[*index]) {
        let service = workload.service;
        let count = if service.is_job { 1 } else { workload.replicas.count() };
        set.cpus += workload.resources.cpus.request * count as f64;
        set.mem += workload.resources.mem.request * count as f64;
        set.gpus += (workload.resources.gpus * count) as f64;
        set.constraints
            .extend(workload.constraints.iter().filter(|constraint| selects_agents(constraint)).cloned());
        for volume in &workload.mounts.named {
            volumes.entry(&volume.path).or_insert(volume);
        }

        if count > 0 {
            for (port, _) in workload.ports.fixed() {
                // A port conflicts with another member's, or with the service's own further replicas.
                let rival = ports.insert(port, service.name).or((count > 1).then_some("its other replicas"));
                if let Some(rival) = rival {
                    let message = format!(
                        "it and {rival} need port {port} on the one agent that has their volumes; change the port, or \
                         use --dynamic_ports"
                    );
                    service.refuse(service.node.get("ports").unwrap_or(service.node), &message);
                }
            }
        }

        if let Some(max_per_node) = service.node.find(&["deploy", "placement", "max_replicas_per_node"])
            && max_per_node.as_i64().is_some_and(|max_per_node| (1..count).contains(&max_per_node))
        {
            service.refuse(
                max_per_node,
                "all its replicas run on the one agent that has its volumes; raise this number",
            );
        }
    }

    set.volumes = volumes.into_values().cloned().collect();
    set.ports = ports.into_keys().collect();
    PlacementSet { members, ..set }
}

/// Refuses the named volumes of a service that runs on every agent.
pub(super) fn check_global(workload: &Workload<'_>) {
    let service = workload.service;
    if workload.replicas == Replicas::Global
        && let Some(volume) = workload.mounts.named.first()
    {
        let message = format!(
            "with mode: global it can't mount the volume {}, which is on one agent; use an absolute host path, or :ro \
             for a directory of the project",
            volume.path
        );
        service.refuse(service.node.get("volumes").unwrap_or(service.node), &message);
    }
}
