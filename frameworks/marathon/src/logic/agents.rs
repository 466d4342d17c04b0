//! Tracks the capacity of agents from their offers, and finds the agents on which an app can run.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use api::PathId;
use model::{AgentId, Moment};

use super::amounts::{AgentSize, Amounts};
use super::constraints::Spread;
use super::event::{Agent, Offer};
use super::losses::counted_instances;
use super::place::{Mismatch, accepted_roles, avoids_gpus, has_role};
use super::settings::Settings;
use super::spec::Spec;
use super::state::{Goal, LastOffer, State};
use super::unfit::Unfit;

impl State {
    /// Remembers the size of agents. Apps that run on all agents are reconciled when there are new ones.
    pub(super) fn learn_agents<'a>(&mut self, now: Moment, offers: impl Iterator<Item = &'a Offer>) {
        let (mut new_agents, mut grown_agents) = (BTreeMap::new(), Vec::new());
        for offer in offers {
            let id = &offer.agent.id;
            let mut resources = Cow::Borrowed(&offer.resources);
            for replica in self.replicas.holds_on(id) {
                resources.to_mut().add(&replica.held);
            }

            let size = AgentSize::of(&resources);
            match self.last_offers.get(id) {
                None => drop(new_agents.insert(id, (offer, size))),
                Some(last_offer) if last_offer.size.covers(&size) => {}
                Some(last_offer) => grown_agents.push((offer, last_offer.size.or_larger(&size))),
            }
        }
        if new_agents.is_empty() && grown_agents.is_empty() {
            return;
        }

        if !new_agents.is_empty() {
            // Offers don't include the resources that running instances use.
            for instance in self.instances.values() {
                if let Some((_, size)) = new_agents.get_mut(&instance.record.agent.id) {
                    size.add(&Amounts::used_by(&instance.spec, &instance.record.ports));
                }
            }
        }

        for (offer, size) in new_agents.into_values().chain(grown_agents) {
            let last_offer = LastOffer { offer: offer.clone(), at: now, size: Arc::new(size) };
            self.last_offers.insert(offer.agent.id.clone(), last_offer);
        }
        self.dirty.extend(self.apps_on_all_agents.iter().cloned());
    }

    pub(super) fn on_agent_lost(&mut self, agent: &AgentId) {
        if self.last_offers.remove(agent).is_some() {
            self.dirty.extend(self.apps_on_all_agents.iter().cloned());
        }
    }

    /// Forgets deactivated agents until their next offer, apart from those to which a replica is about to return.
    pub(super) fn on_deactivated(&mut self, agents: &[AgentId]) {
        for agent in agents {
            if !self.replicas.holds_on(agent).any(|replica| replica.may_return) {
                self.on_agent_lost(agent);
            }
        }
    }

    /// The number of agents for an app that has an instance on each. Lost and drained agents don't count, nor do deactivated
    /// ones without an instance.
    pub(super) fn matching_agents(&self, now: Moment, app: &PathId, goal: &Goal) -> u32 {
        let fits = |last: &LastOffer| last.unfit(now, &self.settings, &goal.spec).is_none();
        let instances = counted_instances(&self.instances, app).map(|(_, instance)| instance);
        let staying = instances.filter(|instance| !instance.is_leaving);
        // An agent where the app runs already has enough resources for it. A full agent sends no offers.
        let remaining = staying.filter(|instance| {
            let last = self.last_offers.get(&instance.record.agent.id);
            instance.record.config == goal.config || last.is_none_or(|last| fits(last))
        });
        let offered = self.last_offers.values().filter(|last| fits(last)).map(|last| &last.offer.agent);
        places(goal, remaining.map(|instance| &instance.record.agent).chain(offered))
    }
}

/// How many of these agents can run an instance each at the same time.
pub(super) fn places<'a>(goal: &Goal, agents: impl Iterator<Item = &'a Arc<Agent>>) -> u32 {
    let (mut spread, mut seen, mut places) = (Spread::empty(goal), BTreeSet::new(), 0);
    for agent in agents {
        if seen.insert(&agent.id) && spread.mismatch(&goal.spec, agent).is_none() {
            spread.add(&goal.spec, agent, true);
            places += 1;
        }
    }
    places
}

impl LastOffer {
    /// Why an agent could never run an instance of an app, even if it were empty. Constraints are not checked here.
    pub(super) fn unfit(&self, now: Moment, settings: &Settings, spec: &Spec) -> Option<Unfit> {
        if self.offer.maintenance.is_some_and(|start| start <= now.wall) {
            return Some(Unfit::Mismatch(Mismatch::Maintenance));
        }
        let roles = accepted_roles(settings, spec);
        let mismatch = self.size.mismatch(spec, roles.as_deref(), has_role(&self.offer, settings, spec));
        self.kept_for_gpus(settings, spec).or(mismatch.map(Unfit::Mismatch))
    }

    /// `Some` if the agent has GPUs and the app must stay off such agents.
    pub(super) fn kept_for_gpus(&self, settings: &Settings, spec: &Spec) -> Option<Unfit> {
        (self.size.has_gpus() && avoids_gpus(settings, spec)).then_some(Unfit::KeptForGpus)
    }
}
