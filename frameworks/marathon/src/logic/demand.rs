//! Requests offers from the master: REVIVE when an app needs some, SUPPRESS when none does.

use std::collections::BTreeSet;
use std::time::Duration;

use api::PathId;
use model::Instant;

use super::Effect;
use super::spec::Spec;
use super::state::{PendingLaunch, State, Timer};

/// Offers are not suppressed for this long after a session has begun, to learn which agents there are, nor during a
/// search for leftover reservations.
const SUPPRESS_DELAY: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct OfferDemand {
    pub requests: scheduling::OfferDemand,
    pub session_began: Instant,
    /// All roles get offers until this time.
    suppress_from: Instant,
    /// Whether offers are needed until then, to find leftover reservations.
    is_searching: bool,
    /// Offers have arrived since they were requested. From then on the master offers each new agent.
    answered: bool,
    /// All agents that existed at this time are known.
    pub agents_known_at: Instant,
}

impl OfferDemand {
    pub(super) fn reset(&mut self, now: Instant) {
        let requests = scheduling::OfferDemand::new(now);
        let suppress_from = now + SUPPRESS_DELAY;
        *self = OfferDemand { requests, session_began: now, suppress_from, ..OfferDemand::default() };
    }

    /// Offers have arrived. After a SUPPRESS they are late ones and don't count.
    pub(super) fn on_offers(&mut self) {
        self.answered = !self.requests.is_suppressed();
    }
}

impl State {
    /// Sets an app's pending launches, which wait for offers.
    pub(super) fn set_pending(&mut self, app: &PathId, launch: Option<PendingLaunch>) {
        let Some(launch) = launch else { return drop(self.pending.remove(app)) };
        let previous = self.pending.get(app).map(|previous| (previous.goal.config, previous.count));
        if previous.is_none_or(|(config, count)| config != launch.goal.config || count < launch.count) {
            self.offer_demand.requests.increase();
        }
        self.pending.insert(app.clone(), launch);
    }

    /// Requests the offers of other agents for an app. Any role but `*` may have a quota limit, also one that is too new
    /// to be known.
    pub(super) fn request_other_agents(&mut self, spec: &Spec) {
        if self.settings.role_of(spec) == "*" {
            self.offer_demand.requests.increase();
        } else {
            self.offer_demand.requests.search();
        }
    }

    pub(super) fn awaits_offers(&self) -> bool {
        !(self.pending.is_empty()
            && self.stand_ins.wanted.is_empty()
            && self.reserved_launches.is_empty()
            && self.creations.is_empty()
            && self.replicas.growing.is_empty()
            && self.moves.awaiting_room.is_empty())
    }

    /// Requests the offers of all roles for a moment, since only offers show leftover reservations.
    pub(super) fn search_reservations(&mut self, now: Instant) {
        if self.all_roles().any(|role| role != "*") {
            self.offer_demand.suppress_from = now + SUPPRESS_DELAY;
            self.offer_demand.is_searching = true;
            self.offer_demand.requests.increase();
        }
    }

    /// Splits the roles into those that need offers and idle ones. An agent is offered to one role at a time, so idle
    /// roles would delay the others.
    fn roles_by_demand(&self) -> (Vec<String>, Vec<String>) {
        let apps = self.pending.keys().chain(&self.apps_on_all_agents).chain(&self.moves.awaiting_room);
        let apps = apps.chain(self.replicas.growing.keys()).chain(self.stand_ins.wanted.keys());
        let goals = apps.filter_map(|id| self.apps.get(id)?.record.active.as_ref());
        let mut needed: BTreeSet<&String> = goals.map(|goal| self.settings.role_of(&goal.spec)).collect();
        let reservations = self.reserved_launches.values().flat_map(|waiting| &waiting.reservations);
        let reservations = reservations
            .chain(&self.released)
            .chain(self.creations.keys())
            .filter_map(|id| self.reservations.get(id));
        needed.extend(reservations.map(|reservation| &reservation.record.role));
        self.all_roles().cloned().partition(|role| needed.contains(role))
    }

    /// Revives or suppresses offers according to the current need, and sets the timers for the next decision.
    pub(super) fn update_offer_demand(&mut self, now: Instant, out: &mut Vec<Effect>) {
        self.forget_finished_creations();
        let suppress_from = self.offer_demand.suppress_from;
        let is_searching = self.offer_demand.is_searching && now < suppress_from;
        // Apps that run on all agents need offers to learn of new agents.
        let needs_offers = self.awaits_offers()
            || !self.apps_on_all_agents.is_empty()
            || self.released.iter().any(|id| !self.is_in_use(id))
            || is_searching;

        let first_new_effect = out.len();
        let demand = &mut self.offer_demand;
        if demand.answered {
            demand.agents_known_at = now;
        }
        let retry_at = if needs_offers || now >= suppress_from {
            demand.requests.update(now, needs_offers, out)
        } else {
            Some(suppress_from)
        };
        demand.answered &= !demand.requests.is_suppressed();
        let times = retry_at.into_iter().chain(is_searching.then_some(suppress_from));
        self.timers.extend(times.map(|when| (when, Timer::OfferDemand)));

        // Narrow the REVIVE to the roles that need offers.
        let has_revived = needs_offers && out.len() > first_new_effect;
        if has_revived && now >= suppress_from && !self.roles.is_empty() {
            let (needed, idle) = self.roles_by_demand();
            if !needed.is_empty() && !idle.is_empty() {
                out.truncate(first_new_effect);
                out.extend([Effect::SuppressRoles(idle), Effect::ReviveRoles(needed)]);
            }
        }
    }
}
