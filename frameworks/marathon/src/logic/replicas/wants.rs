//! Decides for each replica of an app what the master keeps, and where its next instance runs.
//!
//! A replica returns to its agent while that works and has room. Otherwise it may run elsewhere, and gives up its room,
//! which counts against its quota. Its files stay until it does run elsewhere, since the agent may recover first. A replica
//! that is *tied*, because no other agent would do, always keeps its room. So does one that was stopped for a move: the
//! master takes its room along with its volumes, and in a drain the launch on the destination ends the hold.
//!
//! An agent that is deactivated or being vacated takes no new instances, but its replicas may return. One that isn't tied
//! keeps its room there while it looks for another agent, and returns if it finds none.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use api::constraints::is_host_pin;
use api::{InstanceId, PathId};
use model::replicas::{AgentStanding, Declaration, Need, ReplicaKey, ReplicaRecord, Slot, Want};
use model::resources::Ranges;
use model::{AgentId, Instant, Moment};

use super::{KnownReplica, Route, Vacancy, needs, number_in};
use crate::logic::constraints::Spread;
use crate::logic::launch_checks::meets_constraints;
use crate::logic::moves::stops_first;
use crate::logic::named_volumes::{VolumePlaces, excludes};
use crate::logic::plan::{Availability, InstanceView, update_bounds};
use crate::logic::resize::{exceeded_limit, needs_more};
use crate::logic::spec::{Count, Spec, UnreachableStrategy};
use crate::logic::state::{App, Goal, InstanceState, Phase, State};

/// How long a replica waits for a silent agent that has its files. A new master takes minutes to declare one unreachable.
const AWAY_TIMEOUT: Duration = Duration::from_secs(90);
/// Launches that fail before the program starts, after which a replica leaves its files. Crashes never count.
const MAX_FAILED_LAUNCHES: u32 = 3;
/// How long a replica looks for another agent before it returns to one that takes no new instances.
const SEARCH_TIME: Duration = Duration::from_secs(5);
/// How often a replica that was stopped for a drain checks whether it still has a destination.
const DESTINATION_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The decisions about an app's replicas.
#[derive(Default)]
pub(super) struct Wants {
    /// Only those that the records don't meet.
    pub declarations: Vec<Declaration>,
    pub vacancies: Vec<Vacancy>,
    pub growing: Vec<Slot>,
    /// When a decision next changes without an event.
    pub wakeup: Option<Instant>,
}

impl Wants {
    /// The decisions for an app that is deleted, unknown or no longer recorded.
    pub(super) fn release_all(state: &State, id: &PathId) -> Wants {
        let mut wants = Wants::default();
        for known in state.replicas.records_of(id) {
            wants.release(state, id, known);
        }
        wants
    }

    fn declare(&mut self, record: &ReplicaRecord, want: Want) {
        let declaration = Declaration { key: record.key.clone(), task: record.task.clone(), want };
        if !declaration.is_met(Some(record)) {
            self.declarations.push(declaration);
        }
    }

    /// Releases a surplus record, unless its task may be a survivor of a restore.
    fn release(&mut self, state: &State, id: &PathId, known: &KnownReplica) {
        let is_absent = matches!(known.state.standing, AgentStanding::Away | AgentStanding::Unreachable);
        let may_run = known.state.record.need.is_some() && (known.state.held.is_empty() || is_absent);
        let is_spared = known.instance.as_ref().is_some_and(|instance| state.precedes_restore(instance))
            && (!state.apps.contains(id) || state.is_as_restored(id));
        if !(may_run && is_spared) {
            self.declare(&known.state.record, Want::Released);
        }
    }

    fn wake_at(&mut self, when: Instant) {
        self.wakeup = Some(self.wakeup.map_or(when, |wakeup| wakeup.min(when)));
    }

    fn add_vacancy(&mut self, record: &ReplicaRecord, route: Route) {
        self.vacancies.push(Vacancy { slot: record.key.slot.clone(), agent: record.agent.clone(), route });
    }
}

/// The instance that runs a replica.
#[derive(Clone, Copy)]
struct Occupant<'a> {
    id: &'a InstanceId,
    instance: &'a InstanceState,
    /// Its index among the app's instances.
    index: usize,
}

impl Occupant<'_> {
    fn is_active(self) -> bool {
        !self.instance.is_given_up() && !self.instance.record.is_stopping()
    }
}

pub(super) struct Planner<'a> {
    state: &'a State,
    now: Moment,
    id: &'a PathId,
    app: &'a App,
    goal: &'a Goal,
    /// Whether an update stops an instance before its successor starts.
    is_stop_first: bool,
    /// The larger definition to which a running update may be rolled back.
    fallback: Option<&'a Spec>,
    spread: OnceCell<Spread>,
    /// Up to two known agents that could run an instance.
    suitable_agents: OnceCell<Vec<AgentId>>,
    wants: Wants,
}

impl<'a> Planner<'a> {
    pub(super) fn new(
        state: &'a State,
        now: Moment,
        id: &'a PathId,
        app: &'a App,
        goal: &'a Goal,
        views: &[InstanceView],
    ) -> Planner<'a> {
        let spec = &*goal.spec;
        let is_stop_first = goal
            .count
            .number()
            .is_none_or(|count| stops_first(spec, count) || update_bounds(count, spec).0 < count);

        // The rest of the deployment may need what this app gives up, and so may further replicas.
        let is_proven = !views.is_empty()
            && views.iter().all(|view| view.up_to_date && view.availability == Availability::Serving);
        let previous = app.rollout.as_ref().and_then(|rollout| rollout.previous.as_ref());
        let fallback = previous.filter(|previous| {
            is_stop_first
                && !is_proven
                && previous.count == goal.count
                && needs::exceeds(&previous.spec, spec)
        });

        Planner {
            state,
            now,
            id,
            app,
            goal,
            is_stop_first,
            fallback: fallback.map(|previous| &*previous.spec),
            spread: OnceCell::new(),
            suitable_agents: OnceCell::new(),
            wants: Wants::default(),
        }
    }

    pub(super) fn plan(mut self, ids: &'a [InstanceId], views: &mut [InstanceView]) -> Wants {
        let occupants = self.find_occupants(ids);
        let active = || occupants.iter().filter(|(_, occupant)| occupant.is_active());

        // An outdated instance beyond the count has no successor, and its room may be what the others wait for.
        let current = active().filter(|(_, occupant)| self.is_current(occupant.instance)).count();
        let mut successors = self.wanted_count().saturating_sub(current);
        for (slot, occupant) in active() {
            let is_replaced = !self.is_current(occupant.instance) && successors > 0;
            successors -= usize::from(is_replaced);
            self.plan_active(slot, *occupant, is_replaced, &mut views[occupant.index]);
        }

        self.plan_idle(&occupants);
        self.wants
    }

    /// The instance of each slot. Of several, the newest that stays counts. One that is given up has left its slot once the
    /// record is on another agent.
    fn find_occupants(&self, ids: &'a [InstanceId]) -> BTreeMap<Slot, Occupant<'a>> {
        let mut occupants = Vec::new();
        for (index, id) in ids.iter().enumerate() {
            let Some(instance) = self.state.instances.get(id) else { continue };
            if !instance.is_given_up() || self.has_record_on_its_agent(instance) {
                occupants.push(Occupant { id, instance, index });
            }
        }
        occupants.sort_by_key(|occupant| {
            (occupant.is_active(), !occupant.instance.is_given_up(), occupant.instance.launched_at)
        });

        let mut by_slot = BTreeMap::new();
        for occupant in occupants {
            by_slot.insert(occupant.instance.record.slot(), occupant);
        }
        by_slot
    }

    fn has_record_on_its_agent(&self, instance: &InstanceState) -> bool {
        let known = self.state.replicas.get(self.id, &instance.record.slot());
        known.is_some_and(|known| known.state.record.agent == instance.record.agent.id)
    }

    /// Makes the record follow an instance, and keeps a tied one running until its successor has room.
    fn plan_active(
        &mut self,
        slot: &Slot,
        occupant: Occupant<'_>,
        is_replaced: bool,
        view: &mut InstanceView,
    ) {
        let state = self.state;
        let instance = occupant.instance;
        let hands_over = is_replaced && self.is_stop_first && !instance.is_leaving;
        let known =
            state.replicas.get(self.id, slot).filter(|known| known.instance.as_ref() == Some(occupant.id));
        let Some(known) = known else {
            if !instance.is_confirmed(state.session) {
                // The records of a session arrive before its statuses.
                view.is_kept |= hands_over && needs_more(&instance.spec, &self.goal.spec);
            } else if instance.phase == Phase::Running {
                let key = ReplicaKey { app: self.id.to_string(), slot: slot.clone() };
                self.wants.declarations.push(Declaration {
                    key,
                    task: occupant.id.task_id(),
                    want: Want::Adopted,
                });
            }
            return;
        };

        let record = &known.state.record;
        let grows = hands_over && !needs::is_covered(&state.settings, &self.goal.spec, record);
        let mut need = Need::default();
        if grows || self.fallback.is_some() {
            let places = self.places(record);
            if self.may_stay(record, &places)
                && meets_constraints(self.goal, &instance.record.agent)
                && (self.is_bound(record, &places) || !self.has_other_agent(record))
            {
                need = self.need(record, true);
                let has_room = known.state.has_room && record.need.as_ref() == Some(&need);
                if grows && !has_room && view.availability != Availability::Down && !self.swaps_ports(record)
                {
                    view.is_kept = true;
                    self.wants.growing.push(slot.clone());
                }
            }
        }
        self.wants.declare(record, Want::Room(need));
    }

    /// Keeps as many of the records without an active instance as the app lacks instances.
    fn plan_idle(&mut self, occupants: &BTreeMap<Slot, Occupant<'_>>) {
        let state = self.state;
        let mut idle = Vec::new();
        for known in state.replicas.records_of(self.id) {
            let record = &known.state.record;
            let occupant = occupants.get(&record.key.slot).copied();
            if occupant.is_some_and(Occupant::is_active) {
                continue;
            }

            if self.is_paused(known) {
                self.give_up_room(record);
            } else if self.has_slot(&record.key.slot) {
                idle.push((known, occupant));
            } else {
                self.wants.release(state, self.id, known);
            }
        }
        if idle.is_empty() {
            return;
        }

        let active = || occupants.values().filter(|occupant| occupant.is_active());
        let staying = || active().filter(|occupant| !occupant.instance.is_leaving);
        let missing = self.wanted_count().saturating_sub(active().count());
        let gaps = self.wanted_count().saturating_sub(staying().count());
        // During a start-first update the app has more replicas than its count, and a new one may crash.
        let outdated = staying().filter(|occupant| !self.is_current(occupant.instance)).count();
        let gaps_for_files = self.wanted_count().saturating_sub(staying().count() - outdated);

        idle.sort_by_cached_key(|(known, _)| {
            (!self.goal.reuses_root(&known.state.record), !self.is_open(known))
        });
        for (rank, (known, occupant)) in idle.into_iter().enumerate() {
            let limit = if self.goal.reuses_root(&known.state.record) { gaps_for_files } else { gaps };
            let is_wanted = rank < limit || self.goal.spec.has_replica_volumes(self.id);
            match occupant {
                // It is stopping, and keeps what it has until then.
                Some(occupant) if !occupant.instance.is_given_up() => {}
                _ if !is_wanted => self.wants.release(state, self.id, known),
                Some(_) => self.plan_lost(known),
                None => self.plan_vacancy(known, rank < missing),
            }
        }
    }

    fn plan_lost(&mut self, known: &KnownReplica) {
        let record = &known.state.record;
        let places = self.places(record);
        let may_stay = self.may_stay(record, &places);
        let is_back = may_stay && self.is_open(known);

        if is_back || (may_stay && self.is_tied(record, &places)) {
            self.wants.declare(record, Want::Room(record.need.clone().unwrap_or_default()));
        } else {
            self.wants.declare(record, Want::Files);
        }
        if is_back {
            self.wants.add_vacancy(record, Route::AwaitsStatus);
        }
    }

    /// `is_missing` tells whether the app lacks the instance, and doesn't only replace one that is still running.
    fn plan_vacancy(&mut self, known: &KnownReplica, is_missing: bool) {
        let record = &known.state.record;
        let places = self.places(record);
        let has_files = self.goal.reuses_root(record);
        let is_tied = self.is_tied(record, &places);
        let need = self.need(record, is_tied);

        // Numbers above the count are left over from a start-first update. They go if nothing depends on the agent.
        let is_renumbered = number_in(&record.key.slot) > self.goal.count.number()
            && self.is_open(known)
            && !has_files
            && self.goal.spec.constraints.is_empty()
            && !places.is_bound();
        let is_full = self.is_open(known) && record.need.as_ref() == Some(&need) && !known.state.has_room;
        let is_usable =
            places.admits(record, has_files) && self.takes_instance(record) && self.awaits_agent(known);

        let must_leave = !self.may_stay(record, &places)
            || is_renumbered
            || (!is_missing && self.state.moves.is_leaving(&record.agent))
            || (!has_files && self.blocks_successor(record, &places))
            || (!is_tied && self.keeps_failing(known));
        let has_fallback = is_missing && !must_leave && self.may_return(known);

        let route = if must_leave {
            Route::Anywhere
        } else if is_usable && !is_full {
            Route::Returns
        } else if is_tied || (is_usable && has_files) || (has_fallback && self.is_search_over()) {
            Route::PrefersAgent
        } else {
            Route::Anywhere
        };

        let keeps_room = self.is_in_transit(&places) || has_fallback || route != Route::Anywhere;
        if keeps_room {
            self.wants.declare(record, Want::Room(need));
        } else {
            self.give_up_room(record);
        }
        if keeps_room || has_files {
            self.wants.add_vacancy(record, route);
        }
    }

    /// Whether a replica's agent takes no new instances, but would take this one back.
    fn may_return(&self, known: &KnownReplica) -> bool {
        let is_leaving = self.state.moves.is_leaving(&known.state.record.agent);
        let is_low_on_disk = self.state.volumes.is_low_on_disk(&known.state.record.agent);
        known.state.may_return
            || ((is_leaving || is_low_on_disk) && known.state.standing == AgentStanding::Open)
    }

    /// Whether other agents have had their time to take the app's missing instances. Sets the wakeup to the end of it.
    fn is_search_over(&mut self) -> bool {
        let Some(app) = self.state.apps.get(self.id) else { return false };
        let missing_since = app.missing.map_or(self.now.instant, |(_, since)| since.instant);
        let end = missing_since.max(app.backoff.until) + SEARCH_TIME;

        if self.now < end {
            self.wants.wake_at(end);
        }
        self.now >= end && self.state.destination(self.now, self.id).is_none()
    }

    /// Whether an outdated root must go with its record, because a full disk may never allow the launch that replaces it.
    /// A replica with volumes there can usually launch, so it risks its room only if the user asks for new containers.
    fn blocks_successor(&self, record: &ReplicaRecord, places: &VolumePlaces) -> bool {
        if record.root.is_none() || !self.state.volumes.is_low_on_disk(&record.agent) {
            return false;
        }

        let previous = self.app.rollout.as_ref().and_then(|rollout| rollout.previous.as_ref());
        previous.is_some_and(|previous| self.goal.spec.recreates_roots(&previous.spec))
            || places.placement.as_ref().is_ok_and(|placement| placement.is_disk_full(record.agent.as_str()))
    }

    /// Whether giving up a replica's room would only let waiting work take its quota. Either its volumes let it run nowhere,
    /// as before its host pin has followed them, or a drain has found it a destination that fits beside its hold.
    fn is_in_transit(&mut self, places: &VolumePlaces) -> bool {
        let has_destination = self.state.destination(self.now, self.id).is_some();
        if has_destination {
            self.wants.wake_at(self.now + DESTINATION_CHECK_INTERVAL);
        }
        has_destination || places.placement.is_err()
    }

    fn give_up_room(&mut self, record: &ReplicaRecord) {
        self.wants.declare(record, if self.goal.reuses_root(record) { Want::Files } else { Want::Released });
    }

    /// The number of replicas that should run.
    fn wanted_count(&self) -> usize {
        self.goal
            .count
            .number()
            .map_or(usize::MAX, |count| count.saturating_sub(self.app.exits.finished()) as usize)
    }

    fn is_current(&self, instance: &InstanceState) -> bool {
        self.app.is_up_to_date(instance.record.config)
    }

    /// Whether a replica is stopped, finished or held, so that only a user starts it again.
    fn is_paused(&self, known: &KnownReplica) -> bool {
        self.goal.is_stopped()
            || known.instance.as_ref().is_some_and(|instance| self.app.exits.has_finished(instance))
            || self.state.survivors.holds.contains(self.id)
    }

    /// Whether an instance of the goal could have this slot.
    fn has_slot(&self, slot: &Slot) -> bool {
        match (slot, self.goal.count) {
            (Slot::Number(number), Count::Number(count)) => {
                *number <= count || !self.goal.spec.has_replica_volumes(self.id)
            }
            (Slot::Agent(_), Count::All) => true,
            _ => false,
        }
    }

    /// The room that a replica asks for. The default stands for the resources of its last task.
    fn need(&self, record: &ReplicaRecord, is_tied: bool) -> Need {
        let fallback = if is_tied { self.fallback } else { None };
        if fallback.is_none() && needs::is_covered(&self.state.settings, &self.goal.spec, record) {
            return Need::default();
        }
        needs::total(&self.state.settings, &self.goal.spec, fallback)
    }

    fn places(&self, record: &ReplicaRecord) -> VolumePlaces {
        let number = number_in(&record.key.slot).unwrap_or(1);
        self.state.volumes.places_of(&self.state.settings, self.id, self.goal, number)
    }

    /// Whether the goal can use a replica's room, now or once passing obstacles are gone.
    fn may_stay(&self, record: &ReplicaRecord, places: &VolumePlaces) -> bool {
        let spec = &*self.goal.spec;
        record.role == *self.state.settings.role_of(spec)
            && !places.are_elsewhere(record)
            && !excludes(spec, &record.host)
            && self
                .state
                .last_offers
                .get(&record.agent)
                .is_none_or(|last| meets_constraints(self.goal, &last.offer.agent))
    }

    /// Whether a replica both gets and hands over host ports in its deployment. Two such would each wait for the other to stop.
    fn swaps_ports(&self, record: &ReplicaRecord) -> bool {
        let present = record.resources.ports();
        let has_port = |port: u16| present.contains(&Ranges::one(port.into(), port.into()));
        let lacking: BTreeSet<u16> = self.goal.spec.fixed_ports().filter(|port| !has_port(*port)).collect();
        if lacking.is_empty() {
            return false;
        }

        let state = self.state;
        let Some(deployment) = state.deployment_of(self.id).and_then(|id| state.deployments.get(&id)) else {
            return false;
        };
        let others = || deployment.apps.iter().filter(|app| *app != self.id);
        let mut old_goals = others().filter_map(|app| state.rollout(app)?.previous.as_ref());
        let mut new_goals = others().filter_map(|app| state.desired(app));

        old_goals.any(|goal| goal.spec.fixed_ports().any(|port| lacking.contains(&port)))
            && new_goals.any(|goal| goal.spec.fixed_ports().any(has_port))
    }

    /// Whether the definition or its volumes leave a replica only its agent.
    fn is_bound(&self, record: &ReplicaRecord, places: &VolumePlaces) -> bool {
        let Some(count) = self.goal.count.number() else { return true };
        let is_pinned = self.goal.spec.constraints.iter().any(|constraint| {
            let [field, operator, host] = Vec::from_iter(constraint.items())[..] else { return false };
            is_host_pin(field, operator, host) && host == record.host
        });
        is_pinned || places.has_at_most(count as usize)
    }

    /// Whether a replica without a task keeps its room whatever happens. A role whose quota is used up by holds gets no
    /// offers, so it would never learn of other agents.
    fn is_tied(&self, record: &ReplicaRecord, places: &VolumePlaces) -> bool {
        let gets_offers = exceeded_limit(&self.state.quotas, &record.role, &record.resources).is_none();
        let trusts_offers = record.role == "*" || (gets_offers && !self.goal.spec.constraints.is_empty());
        self.is_bound(record, places) || (trusts_offers && !self.has_other_agent(record))
    }

    fn has_other_agent(&self, record: &ReplicaRecord) -> bool {
        let agents = self.suitable_agents.get_or_init(|| {
            let suitable = self.state.last_offers.iter().filter(|(_, last)| {
                meets_constraints(self.goal, &last.offer.agent)
                    && last.unfit(self.now, &self.state.settings, &self.goal.spec).is_none()
            });
            suitable.map(|(agent, _)| agent.clone()).take(2).collect()
        });
        agents.iter().any(|agent| *agent != record.agent)
    }

    fn is_open(&self, known: &KnownReplica) -> bool {
        known.state.standing == AgentStanding::Open && !self.state.moves.is_leaving(&known.state.record.agent)
    }

    /// Whether nothing but resources could keep the next instance off a replica's agent, as far as its offers tell.
    fn takes_instance(&self, record: &ReplicaRecord) -> bool {
        let state = self.state;
        let Some(last) = state.last_offers.get(&record.agent) else { return true };
        let spread = self
            .spread
            .get_or_init(|| Spread::new(&state.instances, &state.reservations, self.id, self.app, self.goal));

        spread.mismatch(&self.goal.spec, &last.offer.agent).is_none()
            && last.kept_for_gpus(&state.settings, &self.goal.spec).is_none()
            && last.offer.maintenance.is_none_or(|start| start > self.now.wall)
    }

    /// Whether a replica's agent is open, or worth waiting for. Sets the wakeup to the end of that wait.
    fn awaits_agent(&mut self, known: &KnownReplica) -> bool {
        let grace = match self.goal.spec.unreachable_strategy {
            UnreachableStrategy::Replace { inactive_after_seconds, .. } => {
                Duration::from_secs(inactive_after_seconds)
            }
            // This only prevents a second instance, and the last one has terminated.
            UnreachableStrategy::Disabled => Duration::ZERO,
        };
        let until = match known.state.standing {
            AgentStanding::Open | AgentStanding::Closed => return self.is_open(known),
            AgentStanding::Away => known.since + AWAY_TIMEOUT + grace,
            AgentStanding::Unreachable => known.since + grace,
        };

        let record = &known.state.record;
        let waits =
            self.now < until && self.goal.reuses_root(record) && !self.state.moves.is_leaving(&record.agent);
        if waits {
            self.wants.wake_at(until);
        }
        waits
    }

    /// Whether launches keep failing on a replica's agent. A move must not be the way to clean up a full disk.
    fn keeps_failing(&self, known: &KnownReplica) -> bool {
        let record = &known.state.record;
        if !self.goal.reuses_root(record) {
            return self.state.failing_agents.failures(&record.agent, self.id, self.goal.config) > 1;
        }

        known.failed_launches >= MAX_FAILED_LAUNCHES && !self.state.volumes.is_low_on_disk(&record.agent)
    }
}
