//! Survivors: running tasks that were launched between a backup and its restore, and so have no instance record.
//!
//! Each becomes an instance as soon as its app exists (see `adoption`). Until then it runs unmanaged. An app of the
//! backup whose named volume another app, job or task uses was probably replaced by that one. It is held: it launches
//! nothing until a user restarts it, or takes that volume out of its definition.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use api::{InstanceId, PathId};
use model::{AgentId, CowMap, Instant, Moment, TaskId};
use scheduling::{RestorePoint, TaskFacts};
use serde::{Deserialize, Serialize};

use super::event::{NetworkAddresses, Status};
use super::plan::InstanceView;
use super::spec::Count;
use super::state::{Goal, Phase, State, Timer, instances_of};
use super::tasks::last_version;
use super::{Effect, RecordChange, RequestError};

#[derive(Clone, Debug)]
pub(super) struct Survivor {
    pub agent: AgentId,
    /// `None` until the master has sent them to this leader.
    pub facts: Option<Arc<TaskFacts>>,
    pub networks: Vec<NetworkAddresses>,
}

/// Stored record of why an app is held.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RestorePause {
    pub volume: String,
    /// The workload that has used the volume since the backup.
    pub user: PathId,
}

impl RestorePause {
    pub(super) fn cause(&self) -> String {
        let RestorePause { volume, user } = self;
        format!("is held, because {user} has used its volume {volume} since the restored backup was taken")
    }

    pub(super) fn remedy(app: &PathId) -> String {
        format!(
            "if it was replaced, run `tepui app delete {app}`; `tepui app restart {app}` starts it on that volume"
        )
    }
}

#[derive(Clone, Debug, Default)]
pub(super) struct Survivors {
    pub tasks: CowMap<PathId, BTreeMap<TaskId, Survivor>>,
    pub holds: CowMap<PathId, RestorePause>,
    /// More survivors are expected until this time. Set by the first subscription.
    expected_until: Option<Instant>,
}

impl Survivors {
    pub(super) fn load(tasks: BTreeMap<TaskId, AgentId>, holds: BTreeMap<PathId, RestorePause>) -> Survivors {
        let holds = holds.into_iter().map(|(app, hold)| (app, Arc::new(hold))).collect();
        let mut survivors = Survivors { holds, ..Survivors::default() };
        for (task, agent) in tasks {
            if let Some(id) = InstanceId::of_task(task.as_str()) {
                survivors.insert(&id.app, task, Survivor { agent, facts: None, networks: Vec::new() });
            }
        }
        survivors
    }

    fn insert(&mut self, app: &PathId, task: TaskId, survivor: Survivor) {
        match self.tasks.get_mut(app) {
            Some(tasks) => drop(tasks.insert(task, survivor)),
            None => drop(self.tasks.insert(app.clone(), BTreeMap::from([(task, survivor)]))),
        }
    }

    fn remove(&mut self, app: &PathId, task: &TaskId, out: &mut Vec<Effect>) {
        let Some(tasks) = self.tasks.get_mut(app) else { return };
        if tasks.remove(task).is_some() {
            out.push(Effect::Store(RecordChange::Survivor(task.clone(), None)));
        }
        if tasks.is_empty() {
            self.tasks.remove(app);
        }
    }

    /// The number of instances among an app's survivors. Those of a pod have several tasks.
    pub(super) fn count(&self, app: &PathId) -> u32 {
        let tasks = self.tasks.get(app).into_iter().flat_map(|tasks| tasks.keys());
        let instances: BTreeSet<_> = tasks.map(|task| InstanceId::of_task(task.as_str())).collect();
        u32::try_from(instances.len()).unwrap_or(u32::MAX)
    }
}

impl State {
    /// Whether a leader before the last restore launched the instance. Its id contains that leader's epoch.
    pub(super) fn precedes_restore(&self, id: &InstanceId) -> bool {
        self.restore_point.is_some_and(|point| id.uuid.epoch() < point.epoch)
    }

    /// Whether an app is as the restored backup has it.
    pub(super) fn is_as_restored(&self, app: &PathId) -> bool {
        let versions = self.restore_point.zip(self.apps.get(app));
        versions.is_some_and(|(point, app)| last_version(&app.record).millis() <= point.backup_millis)
    }

    /// Whether an app's active goal is that of the restored backup. It stays so until a deployment releases the app.
    pub(super) fn has_restored_count(&self, app: &PathId) -> bool {
        let active = self.apps.get(app).and_then(|state| state.record.active.as_ref());
        self.restore_point
            .zip(active)
            .is_some_and(|(point, goal)| goal.version.millis() <= point.backup_millis)
    }

    /// After a restore, starts the time in which restored apps wait for survivors before they launch. Only the first call counts.
    pub(super) fn expect_survivors(&mut self, now: Moment) {
        if let Some(point) = self.restore_point {
            self.survivors.expected_until.get_or_insert(now + point.launch_delay(self.epoch));
        }
    }

    /// Handles the status of a task without an instance record. Returns whether it is a running survivor.
    pub(super) fn track_survivor(
        &mut self,
        status: &Status,
        is_running: bool,
        out: &mut Vec<Effect>,
    ) -> bool {
        let task = &status.task;
        let Some(id) = InstanceId::of_task(task.as_str()).filter(|id| self.precedes_restore(id)) else {
            return false;
        };

        self.dirty.insert(id.app.clone());
        // A container that the restored definition of a pod lacks exits with the others.
        let agent = match &status.agent {
            Some(agent) if is_running && !self.instances.contains(&id) => agent.clone(),
            _ => {
                self.survivors.remove(&id.app, task, out);
                return is_running;
            }
        };

        let tracked = self.survivors.tasks.get(&id.app).and_then(|tasks| tasks.get(task)).cloned();
        if tracked.is_none() {
            tracing::warn!(%task, app = %id.app, "found a task that is newer than the restored backup");
            out.push(Effect::Store(RecordChange::Survivor(task.clone(), Some(agent.clone()))));
            if status.facts.is_none() {
                out.extend(Effect::reconcile(&[(task.clone(), agent.clone())]));
            }
        }

        let previous_facts = tracked.and_then(|tracked| tracked.facts);
        if let (None, Some(facts)) = (&previous_facts, &status.facts) {
            facts.volumes.iter().for_each(|volume| self.hold_former_users(volume, &id.app, out));
        }

        let survivor = Survivor {
            agent,
            facts: status.facts.clone().or(previous_facts),
            networks: status.networks.clone(),
        };
        self.survivors.insert(&id.app, task.clone(), survivor);
        // Withdraw pending launches now: an offer of the survivor's agent may arrive before the app is reconciled.
        self.set_pending(&id.app, None);
        true
    }

    /// Holds the restored apps that mount a volume on which a survivor of `user` runs.
    fn hold_former_users(&mut self, volume: &str, user: &PathId, out: &mut Vec<Effect>) {
        let has_mounted = |app: &PathId| {
            self.is_as_restored(app)
                && self.desired(app).is_some_and(|goal| {
                    goal.count != Count::Number(0)
                        && goal.spec.has_exclusive_volume()
                        && self.volume_paths(app, &goal.spec).contains(volume)
                })
        };
        // If `user` mounts the volume in the backup, too, the apps share it on purpose.
        if has_mounted(user) {
            return;
        }
        let former: Vec<PathId> = self.apps.keys().filter(|app| has_mounted(app)).cloned().collect();
        for app in former {
            self.hold_app(app, RestorePause { volume: volume.to_owned(), user: user.clone() }, out);
        }
    }

    /// Holds the restored apps on whose volumes the master has found other writers, such as jobs.
    pub(super) fn hold_displaced_apps(&mut self, out: &mut Vec<Effect>) {
        let displaced = |app: &PathId| {
            let goal = self.desired(app)?;
            if goal.count == Count::Number(0) || !goal.spec.has_exclusive_volume() {
                return None;
            }
            let demand = self.volumes.demand(&self.settings, app, goal, 1);
            let (volume, user) = RestorePoint::takeover(&self.volumes.known.map, &demand)?;
            Some((app.clone(), RestorePause { volume, user: PathId::new(user.as_str()) }))
        };
        let restored =
            self.apps.keys().filter(|app| self.is_as_restored(app) && !self.survivors.holds.contains(*app));
        for (app, hold) in restored.filter_map(displaced).collect::<Vec<_>>() {
            self.hold_app(app, hold, out);
        }
    }

    fn hold_app(&mut self, app: PathId, hold: RestorePause, out: &mut Vec<Effect>) {
        out.push(Effect::Store(RecordChange::Hold(app.clone(), Some(hold.clone()))));
        self.survivors.holds.insert(app.clone(), hold);
        self.set_pending(&app, None);
        self.dirty.insert(app);
    }

    /// The hold of an app, if a goal would still write to its volume.
    fn hold_on(&self, app: &PathId, goal: &Goal) -> Option<&RestorePause> {
        let hold: &RestorePause = self.survivors.holds.get(app)?;
        let mounts = self.volumes.demand(&self.settings, app, goal, 1).mounts;
        (goal.spec.has_exclusive_volume() && mounts.contains_key(&hold.volume)).then_some(hold)
    }

    /// Rejects an update whose instances could not start because of a hold.
    pub(super) fn check_hold(&self, app: &PathId, goal: &Goal) -> Result<(), RequestError> {
        if goal.count == Count::Number(0) {
            return Ok(());
        }
        let Some(hold) = self.hold_on(app, goal) else { return Ok(()) };
        Err(RequestError::Held(format!("{app} {}; {}", hold.cause(), RestorePause::remedy(app))))
    }

    pub(super) fn release_hold(&mut self, app: &PathId, out: &mut Vec<Effect>) {
        if self.survivors.holds.remove(app).is_some() {
            out.push(Effect::Store(RecordChange::Hold(app.clone(), None)));
        }
    }

    /// Adopts the survivors of an app, and ends its hold if that is due. Called before each reconciliation of the app.
    pub(super) fn settle_survivors(&mut self, now: Moment, app: &PathId, out: &mut Vec<Effect>) {
        if self.survivors.holds.contains(app) {
            // An app that has run all along was not replaced.
            let is_running =
                instances_of(&self.instances, app).any(|(_, instance)| instance.phase == Phase::Running);
            let applies = self.is_as_restored(app)
                || self.desired(app).is_some_and(|goal| self.hold_on(app, goal).is_some());
            if is_running || !applies {
                self.release_hold(app, out);
            }
        }

        let Some(tasks) = self.survivors.tasks.get(app).cloned() else { return };
        let Some(record) = self.apps.get(app).map(|state| &state.record) else { return };
        let awaits_dependencies = record.active.is_none() && record.desired.is_some();
        let is_replaced = !awaits_dependencies && !self.is_as_restored(app);

        for (task, survivor) in tasks.iter() {
            let Some(id) = InstanceId::of_task(task.as_str()) else { continue };
            let is_stand_in = survivor.facts.as_ref().is_some_and(|facts| facts.is_stand_in);
            // Another survivor that can't be adopted is killed only once its app has been deployed again.
            if self.instances.contains(&id) || !is_stand_in && self.adopt(now, &id, survivor, out).is_some() {
                self.survivors.remove(app, task, out);
            } else if is_stand_in || is_replaced && survivor.facts.is_some() {
                out.push(Effect::kill(task.clone(), Some(survivor.agent.clone())));
            }
        }
    }

    /// The number of instances that an app keeps. It may have been scaled up after the backup, so none that ran before
    /// the restore is surplus until a user changes the app.
    pub(super) fn count_to_keep(
        &self,
        app: &PathId,
        count: u32,
        ids: &[InstanceId],
        views: &[InstanceView],
    ) -> u32 {
        if !self.has_restored_count(app)
            || !instances_of(&self.instances, app).any(|(_, instance)| instance.record.adopted)
        {
            return count;
        }
        let stays =
            |view: &InstanceView| view.up_to_date && !view.stopping && !view.moving && !view.is_given_up;
        let earlier = ids.iter().zip(views).filter(|(id, view)| self.precedes_restore(id) && stays(view));
        count.max(u32::try_from(earlier.count()).unwrap_or(u32::MAX))
    }

    /// How many of an app's missing instances can be launched without doubling a survivor.
    pub(super) fn limit_to_gaps(&mut self, now: Moment, app: &PathId, missing: u32) -> u32 {
        if missing == 0 || self.survivors.holds.contains(app) {
            return 0;
        }
        if let Some(until) =
            self.survivors.expected_until.filter(|until| now < *until && self.is_as_restored(app))
        {
            self.timers.insert((until, Timer::ReconcileApp(app.clone())));
            return 0;
        }
        missing.saturating_sub(self.survivors.count(app))
    }

    pub(super) fn survivors_to_reconcile(&self) -> impl Iterator<Item = (TaskId, AgentId)> + '_ {
        let survivors = self.survivors.tasks.values().flat_map(|tasks| tasks.iter());
        survivors.map(|(task, survivor)| (task.clone(), survivor.agent.clone()))
    }

    /// Requests the state of all tasks while instances of the backup are unconfirmed. This must precede the request
    /// for those instances: one that is gone would be replaced before its successor is known.
    pub(super) fn search_survivors(&self, out: &mut Vec<Effect>) {
        let mut unconfirmed =
            self.instances.iter().filter(|(_, instance)| !instance.is_confirmed(self.session));
        if self.restore_point.is_some() && unconfirmed.any(|(id, _)| self.precedes_restore(id)) {
            // Mesos: an empty list requests the status of all tasks.
            out.push(Effect::Reconcile(Vec::new()));
        }
    }
}
