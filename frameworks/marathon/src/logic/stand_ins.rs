//! Starts a *stand-in* for each instance of a stateless site whose hosts are all dead, and stops it once the site serves again.
//!
//! A dead host may only be paused, so a stand-in must be harmless. It doesn't count for its app: [`instances_of`] leaves it out,
//! and it has no number, record, kept root or stable address. So the original returns, restarts on its files or is replaced just as
//! without one. What a stand-in stores is discarded, so it takes only reads, unless its app's copies are interchangeable.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use api::labels::INDIRECT_DEPENDENCIES_LABEL;
use api::{InstanceId, PathId};
use model::endpoints::StandIn;
use model::{AgentId, CowMap, Instant, Moment};

use super::Effect;
use super::losses::counted_instances;
use super::spec::{Share, Spec, UnreachableStrategy};
use super::state::{Goal, InstanceState, State, Timer, View, instances_and_stand_ins, instances_of};

/// Pause after a stand-in has exited. It has no backoff, since its app's replacement comes within about a minute.
const RETRY_PAUSE: Duration = Duration::from_secs(5);
/// How often an app looks whether its dependencies serve.
const DEPENDENCY_INTERVAL: Duration = Duration::from_millis(250);
/// How long the instances of a host that answers again don't count. If it has rebooted, their end is reported within this time.
const RETURN_GRACE: Duration = Duration::from_millis(800);
/// How long a replacement may find no room before the stand-ins give up theirs.
const YIELD_AFTER: Duration = Duration::from_secs(2);

#[derive(Clone, Debug, Default)]
pub(super) struct StandIns {
    /// The master's verdicts in this session.
    pub dead_hosts: BTreeSet<AgentId>,
    /// The number of stand-ins that wait for an offer.
    pub wanted: BTreeMap<PathId, u32>,
    /// The apps whose stand-ins wait for a dependency.
    held: BTreeSet<PathId>,
    retry_at: BTreeMap<PathId, Instant>,
    /// The end of the [`RETURN_GRACE`] of an app.
    doubted_until: BTreeMap<PathId, Instant>,
}

impl StandIns {
    /// What the missing stand-ins of each app wait for.
    pub fn waits(&self) -> BTreeMap<PathId, &'static str> {
        let for_room =
            self.wanted.keys().map(|id| (id.clone(), "room: another agent that fits, and quota of its own"));
        for_room.chain(self.held.iter().map(|id| (id.clone(), "a service that it depends on"))).collect()
    }
}

pub(super) fn stand_ins_of<'a>(
    instances: &'a CowMap<InstanceId, InstanceState>,
    app: &PathId,
) -> impl Iterator<Item = (&'a InstanceId, &'a Arc<InstanceState>)> + use<'a> {
    instances_and_stand_ins(instances, app).filter(|(_, instance)| instance.record.stand_in.is_some())
}

impl View {
    /// The stand-ins of an app that aren't being stopped.
    pub fn stand_ins_of<'a>(
        &'a self,
        app: &PathId,
    ) -> impl Iterator<Item = (&'a InstanceId, &'a Arc<InstanceState>)> + use<'a> {
        stand_ins_of(&self.instances, app).filter(|(_, instance)| !instance.record.is_stopping())
    }
}

impl Goal {
    /// The kind of its stand-ins; none if a second copy could do harm.
    pub(super) fn stand_in(&self) -> Option<StandIn> {
        let spec = &*self.spec;
        let options = spec.options();
        let count = self.count.number()?;
        if spec.obstacle_to_stand_ins().is_some() {
            return None;
        }
        if let Some(is_allowed) = options.stand_in {
            return is_allowed.then_some(StandIn::All);
        }
        if !spec.has_http_route() || spec.forbids_copies() {
            return None;
        }

        let is_interchangeable = count > 1 || options.stops_first == Some(false);
        Some(if is_interchangeable { StandIn::All } else { StandIn::Reads })
    }
}

impl Spec {
    /// What it has that no second instance could share, whatever its label says.
    pub(crate) fn obstacle_to_stand_ins(&self) -> Option<&'static str> {
        if self.is_pod() {
            Some("a pod")
        } else if self.has_host_data() {
            Some("an app with a volume or a host path")
        } else if self.has_chosen_addresses() {
            Some("an app with a static address")
        } else if self.network_owner().is_some() {
            Some("an app in another's network namespace")
        } else {
            None
        }
    }

    /// Whether the user has said anything against a second copy, or has chosen when one may start.
    fn forbids_copies(&self) -> bool {
        let strategy = &self.upgrade_strategy;
        let is_stop_first_strategy =
            strategy.minimum_health_capacity == Share::NONE && strategy.maximum_over_capacity == Share::NONE;

        self.options().stops_first.unwrap_or(is_stop_first_strategy)
            || self.is_single_instance()
            || self.unreachable_strategy != UnreachableStrategy::default()
    }
}

impl State {
    pub(super) fn set_dead_hosts(&mut self, now: Moment, dead_hosts: BTreeSet<AgentId>) {
        let changed = &dead_hosts ^ &self.stand_ins.dead_hosts;
        if changed.is_empty() {
            return;
        }

        self.stand_ins.doubted_until.retain(|_, until| now < *until);
        for (id, instance) in self.instances.iter() {
            let agent = &instance.record.agent.id;
            if !changed.contains(agent) {
                continue;
            }

            self.dirty.insert(id.app.clone());
            if !dead_hosts.contains(agent) {
                self.stand_ins.doubted_until.insert(id.app.clone(), now + RETURN_GRACE);
            }
        }
        self.stand_ins.dead_hosts = dead_hosts;
    }

    fn is_on_dead_host(&self, instance: &InstanceState) -> bool {
        self.stand_ins.dead_hosts.contains(&instance.record.agent.id)
    }

    fn is_live(&self, instance: &InstanceState) -> bool {
        instance.is_confirmed(self.session)
            && instance.is_serving()
            && !instance.record.is_stopping()
            && !self.is_on_dead_host(instance)
    }

    /// Stops the stand-ins that an app no longer needs, and queues the missing ones. Returns whether any is left.
    pub(super) fn plan_stand_ins(&mut self, now: Moment, id: &PathId, out: &mut Vec<Effect>) -> bool {
        let queued = self.stand_ins.wanted.remove(id).unwrap_or_default();
        self.stand_ins.held.remove(id);
        if self.stand_ins.dead_hosts.is_empty() && stand_ins_of(&self.instances, id).next().is_none() {
            self.stand_ins.retry_at.remove(id);
            return false;
        }

        let goal = self.apps.get(id).and_then(|app| app.record.active.clone());
        let room = goal.as_ref().map_or(0, |goal| self.room_for_stand_ins(now, id, goal));
        let mut kept = 0;
        let mut needless = Vec::new();
        for (instance_id, instance) in stand_ins_of(&self.instances, id) {
            if instance.record.is_stopping() {
                continue;
            }
            if kept < room && !instance.is_unreachable() && !self.is_on_dead_host(instance) {
                kept += 1;
            } else {
                needless.push(instance_id.clone());
            }
        }
        needless.iter().for_each(|instance| self.stop(now, instance, out));

        let missing =
            goal.as_ref().map_or(0, |goal| self.count_dead(id, goal).min(room).saturating_sub(kept));
        if let Some(goal) = &goal
            && missing > 0
            && self.may_launch_stand_ins(now, id, goal)
        {
            self.stand_ins.wanted.insert(id.clone(), missing);
            if missing > queued {
                self.offer_demand.requests.increase();
            }
        }
        stand_ins_of(&self.instances, id).any(|(_, instance)| !instance.is_unreachable())
    }

    /// How many stand-ins an app may keep: one for each instance that doesn't serve, unless a replacement may need their room.
    fn room_for_stand_ins(&mut self, now: Moment, id: &PathId, goal: &Goal) -> u32 {
        let Some(app) = self.apps.get(id) else { return 0 };
        if goal.spec.options().stand_in == Some(false) {
            return 0;
        }

        let awaited = self.replicas.vacancies_of(id).iter().filter(|vacancy| vacancy.is_awaited()).count();
        if let Some((_, since)) = app.missing
            && self.pending.get(id).is_some_and(|launch| launch.count as usize > awaited)
        {
            let deadline = since.instant.max(app.backoff.until) + YIELD_AFTER;
            if now >= deadline {
                return 0;
            }
            self.timers.insert((deadline, Timer::ReconcileApp(id.clone())));
        }

        let mut live =
            instances_of(&self.instances, id).filter(|(_, instance)| self.is_live(instance)).count();
        if let Some(&until) = self.stand_ins.doubted_until.get(id)
            && now < until
        {
            self.timers.insert((until, Timer::ReconcileApp(id.clone())));
            live = 0;
        }

        let count = goal.count.number().unwrap_or_default().saturating_sub(app.record.exits.finished());
        count.saturating_sub(u32::try_from(live).unwrap_or(u32::MAX))
    }

    /// The instances that need a stand-in: none unless all are on dead hosts, and only those that have run this definition.
    fn count_dead(&self, id: &PathId, goal: &Goal) -> u32 {
        let mut count = 0;
        for (_, instance) in counted_instances(&self.instances, id) {
            if !self.is_on_dead_host(instance) {
                return 0;
            }
            let record = &instance.record;
            count +=
                u32::from(record.config == goal.config && record.started.is_some() && !record.is_stopping());
        }
        count
    }

    /// Sets a timer if that may change without an event of this app.
    fn may_launch_stand_ins(&mut self, now: Moment, id: &PathId, goal: &Goal) -> bool {
        if goal.stand_in().is_none() || self.cluster_ends || self.survivors.holds.contains(id) {
            return false;
        }

        let mut due = self.stand_ins.retry_at.get(id).copied().unwrap_or(now.instant);
        if goal.spec.options().stand_in.is_none() && !self.do_dependencies_serve(id, &goal.spec) {
            due = due.max(now + DEPENDENCY_INTERVAL);
            self.stand_ins.held.insert(id.clone());
        }
        if now < due {
            self.timers.insert((due, Timer::ReconcileApp(id.clone())));
        }
        now >= due
    }

    /// Without its database a stand-in would answer with errors, while requests to a paused host wait and succeed. A stand-in for
    /// reads doesn't count, since other services can't reach it. Nor does a dependency that is stopped or has finished.
    fn do_dependencies_serve(&self, id: &PathId, spec: &Spec) -> bool {
        let indirect =
            spec.labels.get(INDIRECT_DEPENDENCIES_LABEL).into_iter().flat_map(|ids| ids.split(','));
        let mut dependencies = self.dependencies_of(id).into_iter().chain(indirect.map(PathId::new));

        dependencies.all(|path| {
            let below = self.apps.range(path.below()).map(|(id, _)| id);
            std::iter::once(&path).chain(below).all(|id| self.is_reachable_for_dependents(id))
        })
    }

    fn is_reachable_for_dependents(&self, id: &PathId) -> bool {
        let has_instances = instances_of(&self.instances, id).next().is_some();
        let is_awaited = self.apps.get(id).is_some_and(|app| app.missing.is_some());
        let mut all = instances_and_stand_ins(&self.instances, id);

        !(has_instances || is_awaited)
            || all.any(|(_, instance)| {
                instance.record.stand_in != Some(StandIn::Reads) && self.is_live(instance)
            })
    }

    /// Its exit says nothing about the app, so it causes no backoff and fails no deployment.
    pub(super) fn on_stand_in_end(
        &mut self,
        now: Moment,
        id: &InstanceId,
        instance: &InstanceState,
        has_exited: bool,
    ) {
        if has_exited && !instance.record.is_stopping() {
            self.stand_ins.retry_at.insert(id.app.clone(), now + RETRY_PAUSE);
        }
    }
}
