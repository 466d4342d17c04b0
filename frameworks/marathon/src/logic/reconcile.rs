//! Compares an app's instances with its active goal.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use api::{InstanceId, PathId};
use model::{Instant, Moment, TaskState};

use super::constraints::group_value;
use super::health::Health;
use super::notice::NoticeKind;
use super::plan::{Availability, InstanceView, Plan, PlanGoal, plan, update_bounds};
use super::spec::{Count, Spec};
use super::state::{
    App, AppState, ConfigId, Goal, InstanceState, PendingLaunch, Phase, Rollout, State, Timer,
    instances_and_stand_ins, instances_of,
};
use super::task_ends::TaskEnd;
use super::trial::Trial;
use super::{Effect, RecordChange};

/// The state of launching instances is requested every 30 s. If no status has arrived for this long, the master doesn't
/// answer.
pub(super) const STATUS_TIMEOUT: Duration = Duration::from_secs(40);

/// Moves a wakeup forward to `time`, unless it is earlier already.
fn earlier_of(wakeup: Option<Instant>, time: Instant) -> Option<Instant> {
    wakeup.into_iter().chain([time]).min()
}

impl State {
    /// Kills instances, and sets the pending launches.
    pub(super) fn reconcile_app(&mut self, now: Moment, id: &PathId, out: &mut Vec<Effect>) {
        self.check_reservations(now, id, out);
        self.adopt_roots(id, out);
        self.stop_surplus_replicas(now, id, out);
        self.give_up_lost_instances(now, id, out);
        self.advance_survey(now, id, out);

        let Some(app) = self.apps.get(id).cloned() else {
            self.plan_stand_ins(now, id, out);
            return self.plan_replicas(now, id, &[], &mut [], out);
        };
        let goal = app.record.active.as_ref();
        let no_spec = Spec::default();
        let spec = goal.map_or(&no_spec, |goal| &*goal.spec);
        let on_all_agents = goal.is_some_and(|goal| goal.count == Count::All);
        let count = goal.map_or(0, |goal| match goal.count {
            Count::Number(count) => count,
            Count::All => self.matching_agents(now, id, goal),
        });

        let (ids, mut views, wakeup) = self.views_of(now, id, &app, spec);
        self.plan_moves(now, id, &app.record, &mut views);
        self.plan_pulls(now, id, count, &ids, &mut views);
        self.keep_surveyed(id, &mut views);
        let stops_first = count > 0
            && (on_all_agents
                || update_bounds(count, spec).0 < count
                || self.must_stop_old_first(spec, &ids, &views));
        let refusal = self.plan_launch_checks(now, id, stops_first, &ids, &mut views);
        self.plan_replicas(now, id, &ids, &mut views, out);
        let in_place = on_all_agents || self.must_stop_old_first(spec, &ids, &views);
        let goal_count =
            self.count_to_keep(id, count, &ids, &views).saturating_sub(app.record.exits.finished());
        let mut plan = plan(PlanGoal { count: goal_count, spec, in_place, overlap: app.overlap() }, &views);
        // Before the first offer the number of agents is unknown.
        let is_count_unknown = on_all_agents && count == 0 && self.last_offers.is_empty();
        plan.converged &= !is_count_unknown;

        let mut failed_start = None;
        for i in &plan.kill {
            if views[*i].availability == Availability::Unhealthy {
                failed_start = self.note_unhealthy(now, &ids[*i], out).or(failed_start);
            }
            self.stop(now, &ids[*i], out);
        }
        self.update_port_probes(id);

        let retry_at = app.backoff.until;
        let is_delayed = retry_at > now;
        let wakeup = if is_delayed { earlier_of(wakeup, retry_at) } else { wakeup };
        self.timers.extend(wakeup.map(|when| (when, Timer::ReconcileApp(id.clone()))));
        let launch_count = self.limit_to_places(id, spec, count, plan.launch + plan.early_launch);
        let launch_count = self.limit_to_gaps(now, id, launch_count);
        let launch_count = self.limit_to_replicas(id, goal, launch_count);
        let must_wait = is_delayed || self.cluster_ends || self.awaits_network_owner(id);
        let launch_count = if must_wait { 0 } else { launch_count };
        self.queue_launches(now, id, goal, count, launch_count, out);

        self.show_plan(now, id, &app, &plan, if on_all_agents { count } else { 0 });
        // A stop or a deletion isn't over while a stand-in runs.
        if self.plan_stand_ins(now, id, out)
            && count == 0
            && let Some(app) = self.apps.get_mut(id)
        {
            app.converged = false;
        }
        if !on_all_agents {
            self.apps_on_all_agents.remove(id);
        } else if self.apps_on_all_agents.insert(id.clone()) {
            self.offer_demand.requests.increase();
        }
        self.remove_unused_specs(id, &app, out);

        // Counted last, since a failure may roll the app back. Instances that fail together count as one failure.
        if failed_start.is_some_and(|config| app.record.is_up_to_date(config)) {
            self.count_failure(now, id, out);
        }
        if let Some(refusal) = refusal {
            self.fail_before_launch(now, id, refusal, out);
        }

        // A deleted app is removed with its last instance. Instances on lost agents don't delay this.
        let is_deleted = matches!(app.record, App { desired: None, active: None, rollout: None, .. });
        if is_deleted && views.iter().all(|view| view.stopping && !view.reachable) {
            self.remove_app(now, id, out);
        }
    }

    /// Whether a new instance needs the address, the root or the volume of an old one.
    fn must_stop_old_first(&self, spec: &Spec, ids: &[InstanceId], views: &[InstanceView]) -> bool {
        // A restart leaves each replica its number, and so its address. An update may start beside the old instances.
        let is_restarted = |(id, view): (&InstanceId, &InstanceView)| {
            !view.up_to_date
                && !view.is_given_up
                && self.instances.get(id).is_some_and(|instance| *instance.spec == *spec)
        };
        let keeps_addresses = spec.has_replica_addresses() && ids.iter().zip(views).any(is_restarted);
        let keeps_roots = ids.iter().zip(views).any(|(id, view)| {
            !view.up_to_date
                && self.instances.get(id).is_some_and(|instance| self.passes_root_on(id, instance))
        });

        keeps_addresses
            || keeps_roots
            || spec.has_chosen_addresses()
            || spec.is_resident()
            || spec.has_exclusive_volume()
    }

    /// Lets `launch_count` of an app's `count` instances wait for offers. A resident app uses its reservations first.
    fn queue_launches(
        &mut self,
        now: Moment,
        id: &PathId,
        goal: Option<&Goal>,
        count: u32,
        mut launch_count: u32,
        out: &mut Vec<Effect>,
    ) {
        if let Some(goal) = goal
            && goal.spec.is_resident()
        {
            launch_count = self.plan_reservations(id, goal, count, launch_count, out);
        } else {
            self.reserved_launches.remove(id);
        }

        let since = self.pending.get(id).map_or(now.instant, |pending| pending.since);
        let launch = match goal {
            Some(goal) if launch_count > 0 => Some(PendingLaunch::new(since, goal, launch_count, count)),
            _ => None,
        };
        self.set_pending(id, launch);
    }

    /// Updates what the API shows of an app. `agents` is the number of agents of an app that runs on all of them.
    fn show_plan(&mut self, now: Moment, id: &PathId, before: &AppState, plan: &Plan, agents: u32) {
        // `missing` keeps the time since which instances have been lacking.
        let since = before.missing.map_or(now, |(_, since)| since);
        let growing = self.replicas.growing.get(id).map_or(0, |slots| slots.len());
        let waiting = plan.launch.max(u32::try_from(growing).unwrap_or(u32::MAX));
        let missing = (waiting > 0).then_some((waiting, since));
        let has_changed =
            before.converged != plan.converged || before.missing != missing || before.agents != agents;
        if has_changed && let Some(app) = self.apps.get_mut(id) {
            app.converged = plan.converged;
            app.missing = missing;
            app.agents = agents;
        }
    }

    /// The instances of an app as [`plan`] needs them, and when one of them next changes without an event.
    fn views_of(
        &self,
        now: Moment,
        id: &PathId,
        app: &AppState,
        spec: &Spec,
    ) -> (Vec<InstanceId>, Vec<InstanceView>, Option<Instant>) {
        let in_deployment = app.record.rollout.is_some() || self.moves.apps.contains(id);
        let trial = Trial::of(&self.settings, &self.instances, id, app);

        let mut ids = Vec::new();
        let mut views = Vec::new();
        let mut wakeup = None;
        let mut groups: BTreeMap<&str, usize> = BTreeMap::new();
        for (id, instance) in instances_of(&self.instances, id) {
            let is_reachable = !instance.is_unreachable();
            let mut availability = self.availability(now, instance, in_deployment);
            if availability == Availability::Serving
                && let Some(end) = trial.as_ref().and_then(|trial| trial.end(instance))
                && end > now
            {
                // If the start was reported late, the instance may have passed its trial long ago.
                availability =
                    if instance.health_unobserved { Availability::Unknown } else { Availability::Starting };
                wakeup = earlier_of(wakeup, end);
            }

            let record = &instance.record;
            // Groups are numbered from 1; 0 means that the instance has no GROUP_BY value.
            let next_group = groups.len() + 1;
            let group_key = group_value(spec, &record.agent);
            let up_to_date = app.record.is_up_to_date(record.config);
            views.push(InstanceView {
                availability,
                up_to_date,
                moving: instance.is_leaving && up_to_date && is_reachable && !record.is_stopping(),
                is_kept: false,
                stopping: record.is_stopping(),
                reachable: is_reachable,
                is_given_up: instance.is_given_up(),
                is_confirmed: instance.is_confirmed(self.session),
                launched: record.launched,
                number: if spec.keeps_roots() { record.replica.unwrap_or_default() } else { 0 },
                group: group_key.map_or(0, |group_key| *groups.entry(group_key).or_insert(next_group)),
            });
            ids.push(id.clone());
        }

        (ids, views, wakeup)
    }

    fn availability(&self, now: Moment, instance: &InstanceState, in_deployment: bool) -> Availability {
        let unobserved = instance.health_unobserved;
        match (instance.phase, instance.health()) {
            _ if !instance.is_confirmed(self.session) => Availability::Unknown,
            // The master may have failed before it forwarded the status.
            (Phase::Launching, _) if now.since(instance.last_status) > STATUS_TIMEOUT => {
                Availability::Unknown
            }
            (Phase::Launching | Phase::Unreachable(_), _) => Availability::Down,
            (Phase::Running, Health::Unhealthy) => Availability::Unhealthy,
            (Phase::Running, _) if instance.awaits_ports() || instance.runs_post_start() => {
                Availability::Starting
            }
            (Phase::Running, Health::Unknown) if unobserved => Availability::Unknown,
            (Phase::Running, Health::Unknown | Health::Failing) => Availability::Starting,
            (Phase::Running, Health::Healthy) if in_deployment && instance.record.awaits_readiness => {
                let may_be_ready = unobserved && !instance.readiness_observed;
                if may_be_ready { Availability::Unknown } else { Availability::Starting }
            }
            (Phase::Running, Health::Healthy) => Availability::Serving,
        }
    }

    /// Publishes why an unhealthy instance is killed. Returns its config if it was never healthy: that is a failed
    /// start.
    fn note_unhealthy(&mut self, now: Moment, id: &InstanceId, out: &mut Vec<Effect>) -> Option<ConfigId> {
        let instance = self.instances.get(id)?.clone();
        let cause = instance.failed_check();
        // Marathon: this is a failure of the app, but doesn't delay launches.
        let message = format!("Task was killed since health check failed. Reason: {cause}");
        let end = TaskEnd {
            task: instance.unhealthy_task(),
            state: TaskState::Killed,
            message,
            is_unhealthy: true,
            is_refused: false,
            is_interrupted: false,
        };
        self.note_failure(now, id, &instance, end, false, out);
        // Marathon: there are events about the checks of apps only.
        if !instance.spec.is_pod() {
            self.publish(now, NoticeKind::UnhealthyKilled(instance.info(id), cause), out);
        }
        (!instance.was_healthy()).then_some(instance.record.config)
    }

    /// Removes definitions that no record refers to any more.
    fn remove_unused_specs(&mut self, id: &PathId, app: &AppState, out: &mut Vec<Effect>) {
        if app.specs.len() <= 1 {
            return;
        }
        let record = &app.record;
        let earlier = record.rollout.iter().flat_map(Rollout::earlier_goals);
        let goals = record.desired.iter().chain(&record.active).chain(earlier).map(|goal| goal.config);
        let mut used: BTreeSet<ConfigId> =
            goals.chain(record.versions.iter().map(|version| version.config)).collect();
        // Every used config has a definition, so equal numbers mean that none is unused.
        if app.specs.len() == used.len() {
            return;
        }
        used.extend(instances_and_stand_ins(&self.instances, id).map(|(_, instance)| instance.record.config));
        let unused: Vec<ConfigId> =
            app.specs.keys().filter(|config| !used.contains(config)).copied().collect();
        for config in unused {
            if let Some(app) = self.apps.get_mut(id) {
                app.specs.remove(&config);
            }
            out.push(Effect::Store(RecordChange::Spec(id.clone(), config, None)));
        }
    }

    fn remove_app(&mut self, now: Moment, id: &PathId, out: &mut Vec<Effect>) {
        self.release_reservations(now, id, out);
        let Some(app) = self.apps.remove(id) else { return };
        out.push(Effect::Store(RecordChange::App(id.clone(), None)));
        for config in app.specs.keys() {
            self.remove_spec_if_unused(id, *config, out);
        }
        self.publish(now, NoticeKind::AppTerminated(id.clone()), out);
    }

    /// Removes a definition of a deleted app. It stays for an instance on a lost agent, since the next leader must know
    /// which tasks that has, and where they write.
    pub(super) fn remove_spec_if_unused(&self, id: &PathId, config: ConfigId, out: &mut Vec<Effect>) {
        let is_used = self.apps.get(id).is_some_and(|app| app.specs.contains_key(&config))
            || instances_and_stand_ins(&self.instances, id)
                .any(|(_, instance)| instance.record.config == config);
        if !is_used {
            out.push(Effect::Store(RecordChange::Spec(id.clone(), config, None)));
        }
    }
}
