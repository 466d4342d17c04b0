//! Amounts of resources: compares agents and offers with the needs of an instance.

use model::resources::{Amount, Ranges};
use model::{Milli, Resource, Resources};

use super::place::Mismatch;
use super::ports;
use super::spec::Spec;

/// Amounts of the resources that any task can use; revocable, shared and provider resources don't count.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Amounts {
    pub cpus: Milli,
    pub mem: Milli,
    pub disk: Milli,
    pub gpus: Milli,
    pub ports: Ranges,
}

impl Amounts {
    pub(super) fn of(resources: &Resources) -> Amounts {
        Amounts::of_those(resources, |_| true)
    }

    /// Sums the plain resources that `is_included` accepts.
    fn of_those(resources: &Resources, is_included: impl Fn(&Resource) -> bool) -> Amounts {
        let mut amounts = Amounts::default();
        let is_plain = |r: &&Resource| {
            !r.kind.revocable && !r.kind.shared && r.kind.disk.is_none() && r.kind.provider.is_none()
        };
        for resource in resources.iter().filter(is_plain).filter(|resource| is_included(resource)) {
            match (&*resource.name, &resource.amount) {
                ("cpus", Amount::Scalar(amount)) => amounts.cpus = amounts.cpus + *amount,
                ("mem", Amount::Scalar(amount)) => amounts.mem = amounts.mem + *amount,
                ("disk", Amount::Scalar(amount)) => amounts.disk = amounts.disk + *amount,
                ("gpus", Amount::Scalar(amount)) => amounts.gpus = amounts.gpus + *amount,
                ("ports", Amount::Ranges(ranges)) => amounts.ports.add(ranges),
                _ => {}
            }
        }
        amounts
    }

    /// What an instance with these host ports uses. Port 0 stands for no host port.
    pub(super) fn used_by(spec: &Spec, ports: &[u16]) -> Amounts {
        let ports = ports.iter().filter(|port| **port > 0).map(|port| (u64::from(*port), u64::from(*port)));
        Amounts {
            cpus: spec.cpus,
            mem: spec.mem,
            disk: spec.root_disk(),
            gpus: whole(spec.gpus),
            ports: Ranges::from_pairs(ports.collect()),
        }
    }

    pub(super) fn add(&mut self, other: &Amounts) {
        self.cpus = self.cpus + other.cpus;
        self.mem = self.mem + other.mem;
        self.disk = self.disk + other.disk;
        self.gpus = self.gpus + other.gpus;
        self.ports.add(&other.ports);
    }

    /// Whether there is at least as much of each resource as in `other`.
    fn covers(&self, other: &Amounts) -> bool {
        self.cpus >= other.cpus
            && self.mem >= other.mem
            && self.disk >= other.disk
            && self.gpus >= other.gpus
            && self.ports.contains(&other.ports)
    }

    /// Raises each amount to at least that in `other`; ports are united.
    fn raise_to(&mut self, other: &Amounts) {
        self.cpus = self.cpus.max(other.cpus);
        self.mem = self.mem.max(other.mem);
        self.disk = self.disk.max(other.disk);
        self.gpus = self.gpus.max(other.gpus);
        self.ports.add(&other.ports);
    }

    /// The first resource that is insufficient for an instance.
    pub(super) fn mismatch(&self, spec: &Spec) -> Option<Mismatch> {
        if self.cpus < spec.cpus {
            Some(Mismatch::Cpus)
        } else if self.mem < spec.mem {
            Some(Mismatch::Mem)
        } else if self.disk < spec.root_disk() {
            Some(Mismatch::Disk)
        } else if self.gpus < whole(spec.gpus) {
            Some(Mismatch::Gpus)
        } else if !ports::fit(spec, &self.ports) {
            Some(Mismatch::Ports)
        } else {
            None
        }
    }
}

pub(super) fn whole(number: u32) -> Milli {
    Milli::from_millis(i64::from(number) * 1000)
}

/// An agent's capacity: its largest offer, plus the resources that this scheduler's instances were using there.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct AgentSize {
    pub unreserved: Amounts,
    pub reserved: Amounts,
}

impl AgentSize {
    pub(super) fn of(resources: &Resources) -> AgentSize {
        let is_reserved = |resource: &Resource| !resource.kind.reservations.is_empty();
        AgentSize {
            unreserved: Amounts::of_those(resources, |resource| !is_reserved(resource)),
            reserved: Amounts::of_those(resources, is_reserved),
        }
    }

    pub(super) fn has_gpus(&self) -> bool {
        self.unreserved.gpus + self.reserved.gpus > Milli::ZERO
    }

    pub(super) fn covers(&self, other: &AgentSize) -> bool {
        self.unreserved.covers(&other.unreserved) && self.reserved.covers(&other.reserved)
    }

    /// Adds the resources of this scheduler's instances. On an agent with reserved resources they count as reserved.
    pub(super) fn add(&mut self, used: &Amounts) {
        let is_reserved = self.reserved != Amounts::default();
        let part = if is_reserved { &mut self.reserved } else { &mut self.unreserved };
        part.add(used);
    }

    /// The larger amount of each resource.
    #[must_use]
    pub(super) fn or_larger(&self, other: &AgentSize) -> AgentSize {
        let mut larger = self.clone();
        larger.unreserved.raise_to(&other.unreserved);
        larger.reserved.raise_to(&other.reserved);
        larger
    }

    /// Why an instance could never run there, even on an empty agent. Reserved resources count only for the role to
    /// which they were offered.
    pub(super) fn mismatch(
        &self,
        spec: &Spec,
        accepted_roles: Option<&[&str]>,
        has_reserved: bool,
    ) -> Option<Mismatch> {
        let (accepts_unreserved, accepts_reserved) = accepted_roles
            .map_or((true, true), |roles| (roles.contains(&"*"), roles.iter().any(|role| *role != "*")));
        let mut amounts = if accepts_unreserved { self.unreserved.clone() } else { Amounts::default() };
        if accepts_reserved && has_reserved {
            amounts.add(&self.reserved);
        }
        // Nothing at all is left if the agent has no resources in the accepted roles.
        if amounts == Amounts::default() { Some(Mismatch::Role) } else { amounts.mismatch(spec) }
    }
}
