//! Sums up the resources of each role from the tables.

use std::collections::BTreeMap;

use model::{AgentId, CowMap, Resources, Role};

use crate::allocator::{Quantities, counted};
use crate::logic::tables::{Agent, ReplicaId};

/// Resources of a role and all roles below it. Mesos: ports count with their number.
#[derive(Clone, Debug, Default)]
pub(crate) struct RoleUsage {
    pub(crate) allocated: Quantities,
    pub(crate) offered: Quantities,
    pub(crate) reserved: Quantities,
    /// The part of `reserved` that tasks use.
    reserved_used: Quantities,
    /// Unreserved resources that are kept for replicas.
    held: Quantities,
}

impl RoleUsage {
    /// Resources that count against a quota. Mesos: allocated resources, and unused reserved ones.
    pub(crate) fn consumed(&self) -> Quantities {
        self.reserved.clone().minus(&self.reserved_used).or_zero().plus(&self.allocated).plus(&self.held)
    }

    fn add(&mut self, below: &RoleUsage) {
        self.allocated.add(&below.allocated);
        self.offered.add(&below.offered);
        self.reserved.add(&below.reserved);
        self.reserved_used.add(&below.reserved_used);
        self.held.add(&below.held);
    }
}

/// Returns the usage of `listed`, of each role with an allocation or a reservation, and of all roles above those.
pub(crate) fn role_usage<'a>(
    agents: &CowMap<AgentId, Agent>,
    absent_holds: &CowMap<AgentId, BTreeMap<ReplicaId, Resources>>,
    listed: impl Iterator<Item = &'a Role>,
) -> BTreeMap<Role, RoleUsage> {
    let mut direct_usage: BTreeMap<Role, RoleUsage> =
        listed.map(|role| (role.clone(), RoleUsage::default())).collect();
    for agent in agents.values() {
        // A shared volume counts once, however many frameworks use it.
        let mut shared = Vec::new();
        for resource in agent.used.values().flatten() {
            if resource.kind.shared {
                let volume = resource.clone().allocated_to(None);
                if shared.contains(&volume) {
                    continue;
                }
                shared.push(volume);
            }

            let amount = counted([resource]);
            if let Some(role) = &resource.kind.allocated_to {
                direct_usage.entry(role.clone()).or_default().allocated.add(&amount);
            }
            if !resource.kind.reservations.is_empty() {
                direct_usage.entry(resource.reserved_for()).or_default().reserved_used.add(&amount);
            }
        }

        for offered in agent.offers.values() {
            if let Some(role) = offered.allocated_role() {
                direct_usage.entry(role.clone()).or_default().offered.add(&counted(offered));
            }
        }
        for resource in agent.total.iter().filter(|resource| !resource.kind.reservations.is_empty()) {
            direct_usage.entry(resource.reserved_for()).or_default().reserved.add(&counted([resource]));
        }
    }

    let holds = agents.values().flat_map(|agent| agent.holds.values());
    for held in holds.chain(absent_holds.values().flat_map(|holds| holds.values())) {
        if let Some(role) = held.allocated_role() {
            direct_usage.entry(role.clone()).or_default().held.add(&counted(&held.unreserved()));
        }
    }

    // Each role's usage also counts for all of its ancestors.
    let mut totals: BTreeMap<Role, RoleUsage> = BTreeMap::new();
    for (role, usage) in direct_usage {
        for role in std::iter::successors(Some(role), Role::parent) {
            totals.entry(role).or_default().add(&usage);
        }
    }
    totals
}
