//! Checks Marathon's invariants against the disk and the containers, never against its memory.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ::marathon::logic::{Instance, InstanceId, PathId, RecordChange};
use model::{AgentId, Instant};

use super::Simulation;
use super::apps::plain;
use super::cluster::Task;
use super::images::image_of;
use super::logic::{bounds, count, host_of, is_stopping};
use crate::framework::simulation::Simulation as _;
use crate::world::START;

/// Time that Marathon may need to notice a fault.
const FAULT_DETECTION: Duration = Duration::from_secs(150);
/// Time that Marathon may need to find a task without a record that the master had forgotten.
const ORPHAN_DETECTION: Duration = Duration::from_secs(900);
/// An instance without checks replaces others only after it has run for this time, because it may fail at once.
const MIN_UPTIME: Duration = Duration::from_secs(10);
/// Time that Marathon may need to notice that an instance serves.
const HEALTH_DETECTION: Duration = Duration::from_secs(45);

#[derive(Default)]
pub(super) struct Checks {
    /// Times at which instances of an app failed, became unreachable or returned, or were killed by a user.
    faults: BTreeMap<PathId, Vec<Instant>>,
    launched: BTreeSet<InstanceId>,
    /// Instances that a user killed regardless of the required number.
    killed_by_user: BTreeSet<InstanceId>,
    /// Numbers of launches, of kills of serving instances, and of those kills that were checked without excusing a
    /// fault.
    pub counts: [u64; 3],
}

fn number(count: usize) -> u32 {
    u32::try_from(count).expect("there are few instances")
}

impl Simulation {
    pub(super) fn record_fault(&mut self, app: &PathId) {
        self.checks.faults.entry(app.clone()).or_default().push(self.world.now);
    }

    /// Excuses the absence of instances that a user kills.
    pub(super) fn excuse(&mut self, instances: &[InstanceId]) {
        instances.iter().for_each(|instance| self.record_fault(&instance.app));
        self.checks.killed_by_user.extend(instances.iter().cloned());
    }

    /// Number of an app's faults that Marathon may not have noticed yet.
    fn recent_faults(&self, app: &PathId) -> u32 {
        let faults = self.checks.faults.get(app).into_iter().flatten();
        number(faults.filter(|when| **when + FAULT_DETECTION > self.world.now).count())
    }

    /// Whether a task serves and the master has a link to its agent.
    fn is_serving(&self, task: &Task) -> bool {
        let is_connected = task.containers.as_ref().is_some_and(|(host, _)| !self.hosts[*host].lost);
        is_connected && self.is_reachable(task)
    }

    /// Whether a task has served for long enough that Marathon must know it.
    fn is_known_to_serve(&self, task: &Task) -> bool {
        let (Some((host, _)), Some(from)) = (&task.containers, task.serves_from) else { return false };
        let since = from.max(self.hosts[*host].changed).max(self.world.agents[*host].partitioned_until);
        self.is_serving(task) && since + HEALTH_DETECTION <= self.world.now
    }

    /// Whether an instance has proven itself, so that old ones may be killed.
    fn is_proven(&self, id: &InstanceId, task: &Task) -> bool {
        let rollout = self.store.apps.get(&id.app).and_then(|app| app.rollout.as_ref());
        let Some(previous) = rollout.and_then(|rollout| rollout.previous.as_ref()) else { return true };
        // A cancelled deployment may never have reached its goal, so only its instances show that something is replaced.
        let mut instances = self.store.instances.iter().filter(|(other, _)| other.app == id.app);
        let replaces = rollout.is_some_and(|rollout| !rollout.cancelled)
            || instances.any(|(_, other)| other.config != task.config);
        let is_new = replaces && previous.config != task.config && count(previous) > 0;
        let has_checks = !task.spec.health_checks.is_empty() || !task.spec.readiness_checks.is_empty();
        // So has one that follows another of its definition on the same host.
        let host = |task: &Task| task.containers.as_ref().map(|(host, _)| *host);
        let mut siblings = self.tasks.iter().filter(|(other, sibling)| {
            other.app == id.app && sibling.config == task.config && host(sibling) == host(task)
        });
        let passes_before = |(other, sibling): (&InstanceId, &Task)| {
            let deadline = if other == id { Some(self.world.now) } else { task.serves_from };
            sibling.serves_from.zip(deadline).is_some_and(|(from, deadline)| from + MIN_UPTIME <= deadline)
        };
        !is_new || has_checks || siblings.any(passes_before)
    }

    pub(super) fn check_write(&mut self, change: &RecordChange) {
        self.log(|| format!("disk: {change:?}"));
        if let RecordChange::Reservation(id, reservation) = change {
            return self.check_reservation_write(id, reservation.as_deref());
        }
        if let RecordChange::Spec(app, config, Some(spec)) = change {
            return self.check_stored_digest(app, *config, spec);
        }
        let RecordChange::Instance(id, Some(instance)) = change else { return };
        // `stand_ins` checks them.
        if instance.stand_in.is_some() {
            return;
        }

        self.update_contacts();
        self.check_opened_gate(id, instance);
        match self.store.instances.get(id).map(is_stopping) {
            None if !self.is_survivor(id) => self.check_ceiling(id, instance),
            Some(false) if is_stopping(instance) => self.check_floor(id),
            Some(true) if !is_stopping(instance) => {
                self.fail(format!("{id:?} is no longer stored as stopping"));
            }
            _ => {}
        }
    }

    /// Whether an instance was launched before the last restore, and has no record yet. Its adoption is no launch.
    pub(super) fn is_survivor(&self, id: &InstanceId) -> bool {
        self.store.restore_point.is_some_and(|point| id.uuid.epoch() < point.epoch)
            && !self.store.instances.contains_key(id)
            && self.tasks.get(id).is_some_and(|task| self.runs(task))
    }

    /// Checks that Marathon's kills leave at least the required number of instances serving.
    fn check_floor(&mut self, id: &InstanceId) {
        let app = &id.app;
        let Some(goal) = self.store.apps.get(app).and_then(|app| app.active.clone()) else { return };
        let is_known_to_serve = self.tasks.get(id).is_some_and(|task| self.is_known_to_serve(task));
        if self.checks.killed_by_user.contains(id) || !is_known_to_serve || self.awaits_port(id) {
            return;
        }
        let stays = |id: &InstanceId| self.store.instances.get(id).is_some_and(|i| !is_stopping(i));
        let others = self.tasks.iter().filter(|(other, _)| *other != id && other.app == *app && stays(other));
        let mut floor = bounds(&goal).0;
        // A restart and its rollback stop each replica first, since its successor takes over its root.
        let roots = Some(goal.roots.unwrap_or(goal.config).to_string());
        if self.tasks.get(id).is_some_and(|task| task.config != goal.config && task.roots == roots) {
            floor = floor.min(count(&goal).saturating_sub(1));
        }
        // While the health checker is broken, Marathon can't know which running instances serve.
        let checker_broken = self.world.now < self.checker_broken_until + FAULT_DETECTION;
        if checker_broken {
            floor = floor.min(count(&goal).saturating_sub(1));
        }
        let counts = |task: &Task| self.is_serving(task) || checker_broken && self.runs(task);
        let others =
            others.filter(|(id, task)| self.is_proven(id, task) && (checker_broken || !self.awaits_port(id)));
        let serving = number(others.filter(|(_, task)| counts(task)).count());
        let excused = self.recent_faults(app);
        let is_replaced = count(&goal) > 0 && self.store.apps.get(app).is_some_and(|app| !app.any_config);
        if let Some(image) = image_of(&goal.spec).filter(|image| !self.pulled.contains(image))
            && is_replaced
            && excused == 0
        {
            return self.fail(format!("{id:?} is to be killed, but no agent has {image} for its successor"));
        }
        if excused == 0 && !checker_broken {
            self.check_drained_kill(id);
        }
        self.checks.counts[1] += 1;
        self.checks.counts[2] += u64::from(excused == 0 && !checker_broken && floor > 0);
        if serving + excused < floor {
            self.fail(format!(
                "{id:?} is to be killed, but only {serving} others serve, and at least {floor} must"
            ));
        }
    }

    /// Whether the master has had a link to this agent for longer than this.
    fn is_connected_for(&self, host: usize, agent: Option<&AgentId>, time: Duration) -> bool {
        let contact = &self.hosts[host];
        let is_same = agent.is_none_or(|agent| contact.agent.as_ref() == Some(agent));
        is_same && !contact.lost && (contact.changed == START || contact.changed + time < self.world.now)
    }

    /// Checks that a launch doesn't exceed the allowed number of instances. Instances on agents that are disconnected
    /// or have just returned don't count.
    fn check_ceiling(&mut self, id: &InstanceId, instance: &Instance) {
        let app = &id.app;
        let Some(goal) = self.store.apps.get(app).and_then(|app| app.active.clone()) else {
            return self.fail(format!("{id:?} is launched, but its app has no active goal"));
        };
        if goal.config != instance.config {
            return self.fail(format!("{id:?} is launched with another config than that of the active goal"));
        }
        let app_instances =
            || self.store.instances.iter().filter(|(id, i)| id.app == *app && i.stand_in.is_none());
        let is_known = |(_, instance): &(_, &Instance)| {
            self.is_connected_for(host_of(instance), Some(&instance.agent.id), FAULT_DETECTION)
        };
        let stored = app_instances().filter(is_known).map(|(id, _)| id);
        let running =
            self.tasks.iter().filter(|(id, task)| id.app == *app && !task.is_stand_in && self.runs(task));
        let is_found = |task: &Task| {
            task.containers
                .as_ref()
                .is_some_and(|(host, _)| self.is_connected_for(*host, None, ORPHAN_DETECTION))
        };
        let running = running.filter(|(_, task)| is_found(task)).map(|(id, _)| id);
        let present: BTreeSet<&InstanceId> = stored.chain(running).collect();
        let replacing = self.may_move() || app_instances().any(|(_, i)| i.config != goal.config);
        let ceiling = if replacing { bounds(&goal).1 } else { count(&goal) };
        let number = number(present.len()) + 1;
        if number > ceiling {
            self.fail(format!("{id:?} is instance {number} of its app, which may have {ceiling}"));
        }
    }

    /// Checks that a KILL is sent only after its instance is stored as stopping. Otherwise the next leader might kill
    /// others.
    pub(super) fn check_kill(&mut self, id: &InstanceId) {
        if self.store.instances.get(id).is_some_and(|instance| !is_stopping(instance)) {
            self.fail(format!("{id:?} gets a KILL, but isn't stored as stopping"));
        }
    }

    /// Checks that a task starts once, with a record, and with a config that its app still uses.
    pub(super) fn check_launch(&mut self, id: &InstanceId, instance: &Instance) {
        self.checks.counts[0] += 1;
        if !self.checks.launched.insert(id.clone()) {
            self.fail(format!("{id:?} is launched twice"));
        }
        let Some(stored) = self.store.instances.get(id) else {
            return self.fail(format!("{id:?} is launched without a record"));
        };
        let app = self.store.apps.get(&id.app).cloned().unwrap_or_default();
        let outdated = app.active.is_none_or(|goal| goal.config != instance.config);
        if outdated && app.rollout.is_none() && !app.any_config && !is_stopping(stored) {
            self.fail(format!("{id:?} is launched with an old config after its deployment ended"));
        }
    }

    /// Checks some time after the last fault that the cluster matches the client's requests, and that nothing else is
    /// left. The `excused` apps may still be converging.
    pub(super) fn final_state(&self, excused: &BTreeSet<PathId>) -> Result<(), String> {
        let mut errors = Vec::new();
        let is_due = |app: &PathId| !excused.contains(app);
        for app in super::apps::all().into_iter().filter(is_due) {
            self.check_final_app(&app, &mut errors);
        }
        // A lost instance keeps its record until its agent returns or is removed, but the next leader must not count it.
        let is_given_up = |instance: &Instance| {
            self.is_partitioned(host_of(instance)) && instance.loss.is_some_and(|loss| loss.is_given_up)
        };
        let reachable = self.store.instances.iter().filter(|(_, instance)| !is_given_up(instance));
        let stored: BTreeSet<_> = reachable.map(|(id, _)| id).filter(|id| is_due(&id.app)).collect();
        let running = self.tasks.iter().filter(|(id, task)| is_due(&id.app) && self.runs(task));
        let running: BTreeSet<_> = running.map(|(id, _)| id).collect();
        if stored != running {
            errors.push(format!("records {stored:?} differ from running tasks {running:?}"));
        }
        self.check_final_reservations(&mut errors);
        errors.extend(self.check_final_replicas().err());
        if let Some((id, _)) =
            self.store.instances.iter().find(|(id, i)| running.contains(id) && i.loss.is_some())
        {
            errors.push(format!("{id:?} runs, but is stored as lost"));
        }
        let is_used = |(app, config): &(PathId, _)| {
            let mut instances = self.store.instances.iter();
            self.store.apps.contains_key(app)
                || instances.any(|(id, instance)| id.app == *app && instance.config == *config)
        };
        if let Some(spec) = self.store.specs.keys().find(|spec| is_due(&spec.0) && !is_used(spec)) {
            errors.push(format!("records hold the definition {spec:?} of an app that is gone"));
        }
        if errors.is_empty() { Ok(()) } else { Err(errors.join("\n")) }
    }

    fn check_final_app(&self, app: &PathId, errors: &mut Vec<String>) {
        let stored = self.store.apps.get(app).cloned().unwrap_or_default();
        if let Some(rollout) = &stored.rollout {
            errors.push(format!("{app} is still being deployed: {rollout:?}"));
        }
        let tasks = self.tasks.iter().filter(|(id, task)| id.app == *app && self.runs(task));
        let tasks: Vec<&Task> = tasks.map(|(_, task)| task).collect();
        let wanted = stored.desired.as_ref().map_or(0, count) as usize;
        let matches_goal = |task: &&&Task| {
            let up_to_date = stored.desired.as_ref().is_some_and(|goal| goal.config == task.config);
            stored.any_config || up_to_date && self.is_serving(task)
        };
        if tasks.len() != wanted || tasks.iter().filter(matches_goal).count() != wanted {
            let goal = &stored.desired;
            let found = tasks.len();
            errors.push(format!("{app} has {found} tasks instead of {wanted}, or not all match: {goal:?}"));
        }
        if let Some(expected) = self.client.expected.get(app) {
            let actual = stored.desired.map(|goal| (plain(&goal.spec), count(&goal)));
            if actual != *expected {
                errors.push(format!("{app} was acknowledged as {expected:?}, but is {actual:?}"));
            }
        }
    }
}
