//! Moves instances off agents that are draining or in maintenance, for as long as the master requests it with an
//! inverse offer. None of this is stored: each session receives the inverse offers again.
//!
//! The replacement starts first, and the old instance stops once the new one serves (see [`plan`](mod@super::plan)). An
//! app that allows no extra instance moves one at a time, and only once another agent has room and its images. The
//! replacement is launched on that agent.

use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use api::PathId;
use model::{AgentId, Moment, OfferId, Timestamp};

use super::constraints::Spread;
use super::event::{Agent, InverseOffer, Offer};
use super::move_pulls::MovePull;
use super::place::{mismatch, pick_resources};
use super::plan::{Availability, InstanceView, update_bounds};
use super::spec::{Count, Spec};
use super::state::{App, Goal, LastOffer, State, Timer};

/// Only offers of this age show that an agent has room.
const MAX_OFFER_AGE: Duration = Duration::from_secs(10);
/// How long a replacement waits for an offer of its destination, whose room another framework may have taken.
const DESTINATION_TIMEOUT: Duration = Duration::from_secs(10);

/// The master's requests to leave agents.
#[derive(Debug, Default)]
pub(super) struct Moves {
    offers: BTreeMap<OfferId, InverseOffer>,
    /// The agents that must be vacated now.
    agents: BTreeSet<AgentId>,
    /// Apps with instances that are being replaced elsewhere.
    pub apps: BTreeSet<PathId>,
    /// Apps that stop an instance as soon as an agent has room and the images for its replacement. They need offers.
    pub awaiting_room: BTreeSet<PathId>,
    /// The agent for the replacement of each instance that has been stopped for a move.
    pub destinations: BTreeMap<PathId, AgentId>,
}

impl Moves {
    pub(super) fn is_leaving(&self, agent: &AgentId) -> bool {
        self.agents.contains(agent)
    }
}

/// Whether an instance must stop before its replacement starts.
pub(super) fn stops_first(spec: &Spec, count: u32) -> bool {
    let (_, ceiling) = update_bounds(count, spec);
    ceiling <= count
        || spec.has_chosen_addresses()
        || spec.is_single_instance()
        || spec.has_exclusive_volume()
}

impl State {
    pub(super) fn on_inverse_offers(&mut self, now: Moment, offers: Vec<InverseOffer>) {
        for mut offer in offers {
            let start = self.leave_from(offer.start);
            // A drain that has begun goes on if the clock is set back.
            offer.start = if start <= now.wall { Timestamp::ZERO } else { start };
            self.moves.offers.insert(offer.id.clone(), offer);
        }
        self.update_leaving(now);
    }

    /// Forgets the inverse offer `id`, or all of them if it is `None`.
    pub(super) fn end_inverse_offers(&mut self, now: Moment, id: Option<&OfferId>) {
        self.moves.offers.retain(|offer_id, _| id.is_some_and(|id| id != offer_id));
        self.update_leaving(now);
    }

    /// When to vacate an agent whose maintenance begins at `start`.
    fn leave_from(&self, start: Timestamp) -> Timestamp {
        let lead = i64::try_from(self.settings.maintenance_lead.as_micros()).unwrap_or(i64::MAX);
        Timestamp::from_micros(start.micros().saturating_sub(lead))
    }

    /// Sets from when an offer can't be used. It may have been made before its agent was drained.
    pub(super) fn set_maintenance(&self, offer: &mut Offer) {
        let is_leaving = self.moves.is_leaving(&offer.agent.id).then_some(Timestamp::ZERO);
        offer.maintenance = is_leaving.or(offer.maintenance.map(|start| self.leave_from(start)));
    }

    /// Marks the instances on agents that must be vacated now. Each sweep calls it, since the wall clock may be set.
    pub(super) fn update_leaving(&mut self, now: Moment) {
        let starts = self.moves.offers.values().map(|offer| now.instant_of(offer.start));
        if let Some(next) = starts.filter(|start| *start > now).min()
            && next <= now + scheduling::SWEEP_INTERVAL
        {
            self.timers.insert((next, Timer::Leave));
        }

        let due = self.moves.offers.values().filter(|offer| offer.start <= now.wall);
        let agents: BTreeSet<AgentId> = due.map(|offer| offer.agent.clone()).collect();
        if agents == self.moves.agents {
            return;
        }

        for agent in self.moves.agents.difference(&agents) {
            // Only a new offer shows whether the agent can be used again.
            self.last_offers.remove(agent);
            self.offer_demand.requests.increase();
        }
        for agent in agents.difference(&self.moves.agents) {
            if let Some(last) = self.last_offers.get_mut(agent) {
                last.offer.maintenance = Some(Timestamp::ZERO);
            }
        }

        let changed = self.instances.iter();
        let changed =
            changed.filter(|(_, instance)| instance.is_leaving != agents.contains(&instance.record.agent.id));
        for id in changed.map(|(id, _)| id.clone()).collect::<Vec<_>>() {
            if let Some(instance) = self.instances.get_mut(&id) {
                instance.is_leaving = !instance.is_leaving;
            }
            self.dirty.insert(id.app);
        }
        self.dirty.extend(self.apps_on_all_agents.iter().cloned());
        self.moves.agents = agents;
    }

    /// Decides how to move the instances that `views` marks as moving. Instances that must stop first become outdated,
    /// and instances that stay for now are unmarked.
    pub(super) fn plan_moves(&mut self, now: Moment, id: &PathId, app: &App, views: &mut [InstanceView]) {
        let was_waiting = self.moves.awaiting_room.remove(id);
        self.moves.apps.remove(id);
        // The pull goes on only if it is put back below.
        let pull = self.pulls.moves.remove(id);
        let wanted = app.active.as_ref().and_then(|goal| goal.count.number()).unwrap_or_default();
        let present = views.iter().filter(|view| !view.stopping && !view.is_given_up).count();
        if present >= wanted as usize || self.destination(now, id).is_none() {
            self.moves.destinations.remove(id);
        }

        let leaving: Vec<usize> = (0..views.len()).filter(|i| views[*i].moving).collect();
        let (Some(goal), Some(first_leaving)) = (&app.active, leaving.first()) else { return };

        // Usually the replacements start first, and all instances stay marked.
        if let Count::Number(count) = goal.count
            && !goal.spec.is_resident()
            && !stops_first(&goal.spec, count)
        {
            self.moves.apps.insert(id.clone());
            return;
        }

        // Other instances stay for now. Those of an app on all agents get no replacement, so they become outdated at once.
        for i in &leaving {
            views[*i].moving = false;
            views[*i].up_to_date = goal.count != Count::All;
        }

        // Resident instances stay with their volumes.
        if goal.spec.is_resident() {
            return;
        }
        let Some(count) = goal.count.number() else { return };
        self.moves.apps.insert(id.clone());

        // An instance stops for a move only if no other one is being replaced or starting, and enough others serve.
        let others = views.iter().enumerate().filter(|(i, _)| i != first_leaving);
        let serving = others.filter(|(_, view)| view.availability == Availability::Serving).count();
        let (floor, _) = update_bounds(count, &goal.spec);
        if !is_steady(views, &leaving, count) || serving < floor as usize {
            return;
        }

        if let Some(agent) = self.prepare_destination(now, id, app, goal, pull) {
            self.moves.destinations.insert(id.clone(), agent);
            views[*first_leaving].up_to_date = false;
        } else {
            self.moves.awaiting_room.insert(id.clone());
            if !was_waiting {
                self.offer_demand.requests.increase();
            }
        }
    }

    /// The agent on which an app's next instance must be launched, because it replaces one that was stopped for a move.
    pub(super) fn destination(&self, now: Moment, id: &PathId) -> Option<&AgentId> {
        let agent = self.moves.destinations.get(id)?;
        let is_overdue =
            self.apps.get(id)?.missing.is_some_and(|(_, since)| now.since(since) > DESTINATION_TIMEOUT);
        (!is_overdue && !self.moves.is_leaving(agent)).then_some(agent)
    }

    /// Returns an agent that has room and the images for another instance. Until there is one, it continues `pull`.
    fn prepare_destination(
        &mut self,
        now: Moment,
        id: &PathId,
        app: &App,
        goal: &Goal,
        pull: Option<Arc<MovePull>>,
    ) -> Option<AgentId> {
        let images = goal.spec.images_for_move();
        let mut pull = match pull {
            Some(pull) if pull.images == images => Arc::unwrap_or_clone(pull),
            _ => MovePull::new(goal.config, images),
        };

        // A running pull outlasts the age of offers: a role with a quota limit gets those of few agents at a time.
        let pulling = pull.unfinished().next().map(|(_, on_agent)| &on_agent.agent.id);
        let offers = self
            .last_offers
            .values()
            .filter(|last| now.since(last.at) <= MAX_OFFER_AGE || pulling == Some(&last.offer.agent.id));
        let agents = self.agents_with_room(now, id, app, goal, offers.map(Arc::as_ref).collect());
        let best = agents.first()?;
        if pull.images.is_empty() {
            return Some(best.id.clone());
        }

        match agents.iter().find(|agent| pull.agent() == Some(&agent.id)) {
            Some(agent) if pulling.is_none() => return Some(agent.id.clone()),
            Some(_) => {}
            None if pull.retry_at > now => {
                self.timers.insert((pull.retry_at, Timer::ReconcileApp(id.clone())));
            }
            None => {
                pull.begin(now, &agents);
                self.pulls.begun += 1;
            }
        }
        self.pulls.moves.insert(id.clone(), pull);
        None
    }

    /// The agents whose `offers` fit another instance of an app beside those that are moving there, the best first.
    fn agents_with_room(
        &self,
        now: Moment,
        id: &PathId,
        app: &App,
        goal: &Goal,
        offers: Vec<&LastOffer>,
    ) -> Vec<Arc<Agent>> {
        let spec = &*goal.spec;
        let spread = Spread::new(&self.instances, &self.reservations, id, app, goal);
        let places = self.volumes.places(&self.settings, &self.apps, &self.instances, id, goal);
        let avoided = self.failing_agents.avoided(now, &self.instances);
        let incoming = self.incoming_instances(now);

        let mut ranked = Vec::new();
        for last in offers {
            let agent = &last.offer.agent;
            let mut offer = Cow::Borrowed(&last.offer);
            for other in incoming.get(&agent.id).into_iter().flatten() {
                if let Some(resources) = pick_resources(&offer.resources, other, &[]) {
                    offer.to_mut().resources.subtract_up_to(&resources);
                }
            }

            if last.kept_for_gpus(&self.settings, spec).is_none()
                && places.allows(agent)
                && !avoided.has(&agent.id, id)
                && mismatch(now, &self.settings, spec, &spread, &offer).is_none()
            {
                let rank =
                    (spread.sharing(spec, agent), spread.on_agent(agent), Reverse(offer.resources.cpus()));
                ranked.push((rank, agent.clone()));
            }
        }

        ranked.sort_by_key(|(rank, _)| *rank);
        ranked.into_iter().map(|(_, agent)| agent).collect()
    }

    /// The definitions of the instances that moves are about to launch, by agent.
    fn incoming_instances(&self, now: Moment) -> BTreeMap<&AgentId, Vec<&Spec>> {
        let pulling = self.pulls.moves.iter().map(|(id, pull)| (id, pull.agent()));
        let stopped = self.moves.destinations.keys().map(|id| (id, self.destination(now, id)));

        let mut incoming: BTreeMap<&AgentId, Vec<&Spec>> = BTreeMap::new();
        for (id, agent) in pulling.chain(stopped) {
            if let Some(agent) = agent
                && let Some(goal) = self.apps.get(id).and_then(|app| app.record.active.as_ref())
            {
                incoming.entry(agent).or_default().push(&goal.spec);
            }
        }
        incoming
    }
}

/// Whether an app has `count` active instances that are up to date and not stopping, and all serve that aren't `leaving`.
fn is_steady(views: &[InstanceView], leaving: &[usize], count: u32) -> bool {
    let mut active = 0;
    for (i, view) in views.iter().enumerate().filter(|(_, view)| !view.is_given_up) {
        let is_starting = view.availability != Availability::Serving && !leaving.contains(&i);
        if is_starting || view.stopping || !view.up_to_date {
            return false;
        }
        active += 1;
    }
    active == count
}
