//! Tables of VIPs: what the registry keeps, and the instances behind each port.

use core::net::{IpAddr, SocketAddr};
use std::collections::{BTreeMap, BTreeSet};

use model::endpoints::{EndpointStatus, serving_status};
use model::networks::Subnet;
use model::virtual_addresses::{VirtualName, VirtualPort};
use model::{CowMap, FrameworkId, Instant, Role, Timestamp};

use crate::logic::tables::TaskKey;

/// All VIPs in the registry, by name.
pub type VipTable = BTreeMap<VirtualName, StoredVip>;

/// A VIP in the registry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredVip {
    pub address: IpAddr,
    /// The owner of a fixed address. Names belong to a framework anyway.
    pub owner: Option<VipOwner>,
    /// Time since which no task uses the address, as far as that is written.
    pub unused_since: Option<Timestamp>,
}

/// Owner of a fixed address. Other frameworks can use it only with the same role.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VipOwner {
    pub framework: FrameworkId,
    /// Role of the task for which the framework got the address.
    pub role: String,
}

impl VipOwner {
    /// Whether a task of a framework may use the address.
    pub(super) fn admits(&self, framework: &FrameworkId, instance: &Instance) -> bool {
        self.framework == *framework || self.role == instance.role()
    }
}

impl StoredVip {
    /// Explains why a task can't be behind the address; none if it can.
    pub(super) fn refusal(&self, framework: &FrameworkId, instance: &Instance) -> Option<String> {
        let address = self.address;
        let host = instance.host;
        if address.is_ipv4() != host.is_ipv4() {
            return Some(format!(
                "connections to {address} can't be routed to {host}, the address of the agent: choose an \
                 address of the same IP version"
            ));
        }
        let owner = self.owner.as_ref().filter(|owner| !owner.admits(framework, instance))?;
        Some(format!(
            "{address} belongs to framework {} with the role '{}'; choose another address",
            owner.framework, owner.role
        ))
    }
}

/// A change of a VIP in the registry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VipChange {
    pub name: VirtualName,
    /// None: the address is free.
    pub kept: Option<StoredVip>,
}

impl VipChange {
    pub(in crate::logic) fn apply(&self, table: &mut VipTable) {
        match &self.kept {
            Some(kept) => drop(table.insert(self.name.clone(), kept.clone())),
            None => drop(table.remove(&self.name)),
        }
    }
}

/// Finds the address of a name. An address outside of this master's range doesn't count.
pub(crate) fn address_in<'a>(
    table: &'a VipTable,
    range: Option<Subnet>,
    name: &VirtualName,
) -> Option<&'a StoredVip> {
    let range = range?;
    table.get(name).filter(|vip| match (name, vip.address) {
        (VirtualName::Fixed(_), _) => true,
        (VirtualName::Named(_), IpAddr::V4(address)) => range.contains(address),
        (VirtualName::Named(_), IpAddr::V6(_)) => false,
    })
}

/// The tasks behind a virtual port.
#[derive(Clone, Debug, Default)]
pub struct PortInstances {
    pub(super) instances: CowMap<TaskKey, Instance>,
    /// Time since which the port has no instances.
    pub(super) unused_since: Option<Instant>,
}

impl PortInstances {
    /// Whether the port has instances, and all of them are among some tasks.
    pub fn has_only(&self, is_among: impl Fn(&TaskKey) -> bool) -> bool {
        !self.instances.is_empty() && self.instances.keys().all(is_among)
    }

    /// The tasks that may be behind an address.
    pub(in crate::logic) fn admitted(&self, vip: &StoredVip) -> impl Iterator<Item = &TaskKey> {
        self.admitted_instances(vip).map(|(task, _)| task)
    }

    fn admitted_instances(&self, vip: &StoredVip) -> impl Iterator<Item = (&TaskKey, &Instance)> {
        let instances = self.instances.iter().map(|(task, instance)| (task, &**instance));
        instances.filter(move |(task, instance)| vip.refusal(&task.framework, instance).is_none())
    }

    /// Whether any task is admitted, and all admitted tasks share the port with other teams.
    pub(in crate::logic) fn is_shared(&self, vip: &StoredVip) -> bool {
        let mut instances = self.admitted_instances(vip).map(|(_, instance)| instance).peekable();
        instances.peek().is_some() && instances.all(|instance| instance.is_shared)
    }

    /// `ip:port` of the instances behind an address: those that get new connections, and those that only keep theirs.
    pub fn backends(&self, port: &VirtualPort, vip: &StoredVip) -> (Vec<String>, Vec<String>) {
        let mut open = BTreeSet::new();
        let mut draining = BTreeSet::new();
        let admitted: Vec<&Instance> = self.admitted_instances(vip).map(|(_, instance)| instance).collect();
        let serving = serving_status(admitted.iter().map(|instance| instance.status));
        for instance in admitted {
            let list = match instance.status {
                status if Some(status) == serving => &mut open,
                EndpointStatus::Unreachable => continue,
                // A UDP flow has no timeout of its own: it would stay with a dead host as long as its client sends.
                EndpointStatus::Silent if port.is_udp => continue,
                _ => &mut draining,
            };
            list.extend(instance.ports.iter().map(|port| SocketAddr::new(instance.host, *port)));
        }
        // Two tasks may name the same port of their host.
        draining.retain(|address| !open.contains(address));
        let texts = |addresses: BTreeSet<SocketAddr>| addresses.iter().map(ToString::to_string).collect();
        (texts(open), texts(draining))
    }
}

/// A task behind a virtual port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Instance {
    /// Address of the task's agent.
    pub(super) host: IpAddr,
    /// Ports of the agent's host that lead to the task.
    pub(super) ports: BTreeSet<u16>,
    /// Role of the task's resources.
    pub(super) role: Option<Role>,
    pub(super) status: EndpointStatus,
    /// Whether the isolated containers of other teams may connect.
    pub(super) is_shared: bool,
}

impl Instance {
    /// Name of the role; empty for a task without resources.
    pub(super) fn role(&self) -> &str {
        self.role.as_ref().map(Role::as_str).unwrap_or_default()
    }
}

/// All instances behind the ports of an address.
pub(super) fn instances_of<'a>(
    table: &'a CowMap<VirtualPort, PortInstances>,
    name: &'a VirtualName,
) -> impl Iterator<Item = (&'a TaskKey, &'a Instance)> {
    let rows = ports_of(table, name).flat_map(|(_, row)| row.instances.iter());
    rows.map(|(key, instance)| (key, &**instance))
}

/// The ports of an address.
pub(super) fn ports_of<'a>(
    table: &'a CowMap<VirtualPort, PortInstances>,
    name: &'a VirtualName,
) -> impl Iterator<Item = (&'a VirtualPort, &'a PortInstances)> {
    // The smallest key with this name.
    let first = VirtualPort { name: name.clone(), port: 0, is_udp: false };
    let rows = table.range(first..).take_while(move |(port, _)| port.name == *name);
    rows.map(|(port, row)| (port, &**row))
}
