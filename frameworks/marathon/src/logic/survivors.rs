//! Survivors: running tasks that were launched between a backup and its restore, and so have no instance record.
//!
//! Their definition is lost and may be newer than the restored one. So they are neither killed nor doubled: each takes
//! the place of a missing instance. The app's next deployment turns them into ordinary orphans, and replaces them.

use std::collections::BTreeMap;

use api::{InstanceId, PathId};
use model::{AgentId, TaskId, Timestamp};

use super::event::Status;
use super::plan::InstanceView;
use super::state::{AppState, State};
use super::tasks::last_version;
use super::{Effect, RecordChange};

pub(super) type Survivors = BTreeMap<PathId, BTreeMap<TaskId, AgentId>>;

impl State {
    pub(super) fn load_survivors(&mut self, stored: BTreeMap<TaskId, AgentId>) {
        for (task, agent) in stored {
            if let Some(id) = InstanceId::of_task(task.as_str()) {
                self.survivors.entry(id.app).or_default().insert(task, agent);
            }
        }
    }

    fn precedes_restore(&self, id: &InstanceId) -> bool {
        self.restore_point.is_some_and(|point| id.uuid.epoch() < point.epoch)
    }

    fn is_changed_since_restore(&self, app: &PathId) -> bool {
        let versions = self.restore_point.zip(self.apps.get(app));
        versions.is_some_and(|(point, app)| last_version(&app.record).millis() > point.backup_millis)
    }

    /// Handles the status of a task without an instance record. Returns whether it is a running survivor.
    pub(super) fn track_survivor(&mut self, status: &Status, runs: bool, out: &mut Vec<Effect>) -> bool {
        let task = &status.task;
        let Some(id) = InstanceId::of_task(task.as_str()).filter(|id| self.precedes_restore(id)) else {
            return false;
        };
        let survives = runs && !self.is_changed_since_restore(&id.app);
        let agent = status.agent.clone().filter(|_| survives);
        let tasks = self.survivors.entry(id.app.clone()).or_default();
        if tasks.get(task) != agent.as_ref() {
            if survives {
                tracing::warn!(%task, app = %id.app, "keeping a task that is newer than the restored backup");
            }
            scheduling::records::set(tasks, task.clone(), agent.clone());
            out.push(Effect::Store(RecordChange::Survivor(task.clone(), agent)));
            self.dirty.insert(id.app);
        }
        survives
    }

    /// Hands the survivors of an app that a user has changed or deleted over to `orphans`.
    pub(super) fn release_survivors(&mut self, now: Timestamp, app: &PathId, out: &mut Vec<Effect>) {
        if !self.survivors.contains_key(app) || !self.is_changed_since_restore(app) {
            return;
        }
        for (task, agent) in self.survivors.remove(app).unwrap_or_default() {
            out.push(Effect::Store(RecordChange::Survivor(task.clone(), None)));
            self.add_orphan(now, app.clone(), task, Some(agent));
        }
    }

    /// Copies the survivors of an app into its state, which views show. Those of a pod have several tasks.
    pub(super) fn publish_survivors(&mut self, id: &PathId) {
        let tasks = self.survivors.get(id).into_iter().flatten();
        let instances: BTreeMap<_, _> =
            tasks.map(|(task, agent)| (InstanceId::of_task(task.as_str()), agent)).collect();
        let agents: Vec<AgentId> = instances.into_values().cloned().collect();
        if self.apps.get(id).is_some_and(|app| app.survivors != agents)
            && let Some(app) = self.apps.get_mut(id)
        {
            app.survivors = agents;
        }
    }

    pub(super) fn survivors_to_reconcile(&self) -> impl Iterator<Item = (TaskId, AgentId)> + '_ {
        self.survivors.values().flatten().map(|(task, agent)| (task.clone(), agent.clone()))
    }

    /// Requests the state of all tasks while instances of the backup are unconfirmed. This must precede the request
    /// for those instances: one that is gone would be replaced before its successor is known.
    pub(super) fn search_survivors(&self, out: &mut Vec<Effect>) {
        let mut unconfirmed = self.instances.iter().filter(|(_, one)| !one.is_confirmed(self.session));
        if self.restore_point.is_some() && unconfirmed.any(|(id, _)| self.precedes_restore(id)) {
            out.push(Effect::Reconcile(Vec::new()));
        }
    }
}

impl AppState {
    pub(super) fn count_survivors(&self) -> u32 {
        u32::try_from(self.survivors.len()).unwrap_or(u32::MAX)
    }
}

/// The number of its own instances that an app with `count` needs. Survivors fill gaps, but displace no instance.
pub(super) fn own_count(count: u32, survivors: u32, instances: &[InstanceView]) -> u32 {
    let staying = instances.iter().filter(|instance| !instance.stopping && !instance.inactive).count();
    u32::try_from(staying).unwrap_or(u32::MAX).clamp(count.saturating_sub(survivors), count)
}
