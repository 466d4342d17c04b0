//! Accounts of agents: their total and free resources, and which of them a round has to look at.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::sync::Arc;

use model::{AgentId, Milli, Resource, Resources, Role};
use wire::v1::AgentInfo;

use super::Allocator;
use super::quantities::Quantities;
use super::slots::{SlotSet, Slots};

/// Number of an agent in [`Accounts`].
pub(super) type AgentSlot = usize;

/// A holder of an agent's description, which offer constraints read. The allocator shares it instead of copying it.
pub trait Described: Debug + Send + Sync {
    fn info(&self) -> &AgentInfo;
}

impl Described for AgentInfo {
    fn info(&self) -> &AgentInfo {
        self
    }
}

/// State of an agent, as far as it decides offers.
#[derive(Clone, Debug)]
pub struct AgentState<'a> {
    pub id: &'a AgentId,
    pub info: Arc<dyn Described>,
    pub total: &'a Resources,
    /// Resources that are not used, offered or held, without shared volumes; none while the agent may not be offered.
    pub free: Option<Resources>,
    /// Whether the agent is in another region than the master.
    pub is_remote: bool,
    /// Whether the agent takes only tasks whose volumes it has.
    pub is_low_on_disk: bool,
}

#[derive(Clone, Debug)]
pub(super) struct Account {
    pub(super) id: AgentId,
    pub(super) described: Arc<dyn Described>,
    total: Resources,
    /// Empty while the agent may not be offered.
    pub(super) free: Resources,
    /// The scalars of the unreserved part of `free`.
    pub(super) unreserved: Quantities,
    /// Shared volumes. They stay free while they are offered or used.
    pub(super) shared: Resources,
    pub(super) has_gpus: bool,
    pub(super) is_remote: bool,
    pub(super) is_low_on_disk: bool,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Accounts {
    pub(super) rows: Slots<Account>,
    pub(super) ids: BTreeMap<AgentId, AgentSlot>,
    /// Scalars of all agents.
    pub(super) total: Quantities,
    /// Unreserved scalars that are free on agents that may be offered.
    pub(super) available: Quantities,
    /// Agents whose free resources meet the usual minimum.
    pub(super) idle: SlotSet,
    /// Agents that have free resources, but less than that.
    pub(super) remnants: SlotSet,
    /// Agents that have changed since the last round.
    pub(super) candidates: BTreeSet<AgentSlot>,
    /// Agents with free resources that quota has kept from a framework.
    pub(super) held_back: BTreeSet<AgentSlot>,
    /// Scalars of the agents that are in the registry and haven't registered with this master.
    missing: BTreeMap<AgentId, Quantities>,
}

pub(super) fn is_unreserved(resource: &Resource) -> bool {
    resource.kind.reservations.is_empty()
}

pub(super) fn unreserved_scalars(resources: &Resources) -> Quantities {
    Quantities::of(resources.iter().filter(|resource| is_unreserved(resource)))
}

impl Allocator {
    /// Adds an agent or updates its account. The next round looks at it.
    pub fn set_agent(&mut self, state: AgentState<'_>) {
        let AgentState { id, info, total, free, is_remote, is_low_on_disk } = state;
        let slot = self.agents.ids.get(id).copied().unwrap_or_else(|| {
            let (total, free, shared, unreserved) = Default::default();
            let described = info.clone();
            let account = Account {
                id: id.clone(),
                described,
                total,
                free,
                unreserved,
                shared,
                has_gpus: false,
                is_remote,
                is_low_on_disk,
            };
            let slot = self.agents.rows.insert(account);
            self.agents.ids.insert(id.clone(), slot);
            slot
        });

        self.set_total(slot, total);
        let account = &mut self.agents.rows[slot];
        account.described = info;
        account.is_remote = is_remote;
        let was_low_on_disk = std::mem::replace(&mut account.is_low_on_disk, is_low_on_disk);
        if was_low_on_disk && !is_low_on_disk {
            // Frameworks may have declined the agent because of its disk, so their filters are obsolete.
            self.filters.forget_agent(slot);
        }

        account.free = free.unwrap_or_default();
        self.agents.available.subtract(&account.unreserved);
        account.unreserved = unreserved_scalars(&account.free);
        self.agents.available.add(&account.unreserved);

        self.index_agent(slot);
        self.agents.held_back.remove(&slot);
        self.agents.candidates.remove(&slot);
        self.reconsider(slot);
    }

    /// Removes an agent, if it is known, with its filters.
    pub fn remove_agent(&mut self, agent: &AgentId) {
        let Some(slot) = self.agents.ids.remove(agent) else { return };
        self.set_total(slot, &Resources::none());
        self.filters.forget_agent(slot);
        let agents = &mut self.agents;
        agents.available.subtract(&agents.rows.remove(slot).unreserved);
        agents.idle.set(slot, false);
        agents.remnants.set(slot, false);
        agents.candidates.remove(&slot);
        agents.held_back.remove(&slot);
    }

    /// Queues an agent for the next round, if a framework may want its free resources.
    pub(super) fn reconsider(&mut self, slot: AgentSlot) {
        let agents = &mut self.agents;
        // Less than the usual minimum matters only if some framework accepts that little.
        if agents.idle.contains(slot) || (!self.modest.is_empty() && agents.remnants.contains(slot)) {
            agents.candidates.insert(slot);
        }
    }

    /// Updates the sets of agents with free resources.
    pub(super) fn index_agent(&mut self, slot: AgentSlot) {
        let free = &self.agents.rows[slot].free;
        let is_idle = !free.is_empty() && self.roles.settings.minimum.is_met(free, &Quantities::of(free));
        let is_remnant = !is_idle && !free.is_empty();
        self.agents.idle.set(slot, is_idle);
        self.agents.remnants.set(slot, is_remnant);
    }

    /// Replaces an agent's total resources, and applies the difference to the roles' reservations and the cluster's total.
    fn set_total(&mut self, slot: AgentSlot, total: &Resources) {
        let account = &mut self.agents.rows[slot];
        if account.total == *total {
            return;
        }

        let old_total = std::mem::replace(&mut account.total, total.clone());
        account.shared = total.filter(|resource| resource.kind.shared);
        account.has_gpus = total.scalar("gpus") > Milli::ZERO;

        let mut reserved: BTreeMap<Role, Quantities> = BTreeMap::new();
        for resource in total.iter().filter(|resource| !is_unreserved(resource)) {
            reserved.entry(resource.reserved_for()).or_default().add(&Quantities::of([resource]));
        }
        for resource in old_total.iter().filter(|resource| !is_unreserved(resource)) {
            reserved.entry(resource.reserved_for()).or_default().subtract(&Quantities::of([resource]));
        }
        for (role, change) in reserved.iter().filter(|(_, change)| !change.is_zero()) {
            self.roles.change_reserved(role, change);
        }

        // The agent may bring tasks or reservations, which leave a role's offers beyond its guarantee.
        self.checked_shortage = Quantities::default();
        let growth = Quantities::of(total).minus(&Quantities::of(&old_total));
        if !growth.is_zero() {
            self.agents.total.add(&growth);
            self.roles.total = self.roles.settings.counted_in_shares(self.agents.total.clone());
            self.roles.is_order_outdated = true;
        }
    }

    /// Adds an agent that is in the registry and hasn't registered with this master. Until it is back or given up, all
    /// its resources count against each limit, since its tasks are unknown.
    pub fn add_missing_agent(&mut self, agent: &AgentId, total: &Resources) {
        let scalars = Quantities::of(total);
        self.roles.missing.add(&scalars);
        self.roles.is_order_outdated = true;
        self.agents.missing.insert(agent.clone(), scalars);
    }

    /// Stops counting an agent as missing.
    pub fn remove_missing_agent(&mut self, agent: &AgentId) {
        if let Some(scalars) = self.agents.missing.remove(agent) {
            self.roles.missing.subtract(&scalars);
            self.roles.is_order_outdated = true;
            self.roles.has_eased = true;
        }
    }

    /// Stops counting any agent as missing.
    pub fn clear_missing_agents(&mut self) {
        if !std::mem::take(&mut self.agents.missing).is_empty() {
            self.roles.missing = Quantities::default();
            self.roles.is_order_outdated = true;
            self.roles.has_eased = true;
        }
    }

    /// Scalars of all registered agents.
    pub fn capacity(&self) -> &Quantities {
        &self.agents.total
    }

    /// The free resources in an agent's account, without shared volumes.
    pub fn free_on(&self, agent: &AgentId) -> Option<&Resources> {
        Some(&self.agents.rows[*self.agents.ids.get(agent)?].free)
    }
}

pub(super) fn set_contains(set: &mut BTreeSet<usize>, item: usize, is_contained: bool) {
    if is_contained {
        set.insert(item);
    } else {
        set.remove(&item);
    }
}
