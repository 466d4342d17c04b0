//! Orphans: running tasks without a record. Their app was deleted, or their agent returned after a long time. After a
//! restore from a backup, orphans may be the only tasks that serve an app.

use std::collections::BTreeMap;
use std::time::Duration;

use api::{InstanceId, PathId};
use model::{AgentId, Instant, Moment, TaskId};

use super::Effect;
use super::event::Status;
use super::notice::NoticeKind;
use super::spec::Share;
use super::state::State;

/// An orphan is killed if a status arrives later than this after the first one: it may use the resources that the app
/// needs.
const ORPHAN_TIMEOUT: Duration = Duration::from_secs(20);

/// An orphan that is kept until its app has enough instances of its own, or until [`ORPHAN_TIMEOUT`] is over.
#[derive(Clone, Debug)]
pub(super) struct Orphan {
    agent: Option<AgentId>,
    found: Instant,
}

pub(super) type Orphans = BTreeMap<PathId, BTreeMap<TaskId, Orphan>>;

impl State {
    /// Handles the status of a task without a record. Unless it is a survivor, a running one is killed: at once, or after
    /// [`ORPHAN_TIMEOUT`] while its app still needs it.
    pub(super) fn on_orphan(
        &mut self,
        now: Moment,
        status: &Status,
        is_running: bool,
        out: &mut Vec<Effect>,
    ) {
        if self.track_survivor(status, is_running, out) {
            return;
        }

        let Status { task, agent, .. } = status;
        let id = InstanceId::of_task(task.as_str());
        let app = id.as_ref().map(|id| id.app.clone());
        if !is_running {
            if let Some(id) = id {
                self.publish(now, NoticeKind::UnknownTerminated(id, status.state), out);
            }
            // Stops requesting the task's state.
            if let Some(orphans) = app.and_then(|app| self.orphans.get_mut(&app)) {
                orphans.remove(task);
            }
            return;
        }

        let Some(app) = app.filter(|app| self.needs_orphans(app)) else {
            return out.push(Effect::kill(task.clone(), agent.clone()));
        };
        if now >= self.add_orphan(now, app, task.clone(), agent.clone()) + ORPHAN_TIMEOUT {
            out.push(Effect::kill(task.clone(), agent.clone()));
        }
    }

    /// Records an orphan unless it is known, and returns when it was first found.
    fn add_orphan(&mut self, now: Moment, app: PathId, task: TaskId, agent: Option<AgentId>) -> Instant {
        self.orphans.entry(app).or_default().entry(task).or_insert(Orphan { agent, found: now.instant }).found
    }

    /// Whether the app still lacks instances of its own, and some must always serve.
    fn needs_orphans(&self, app: &PathId) -> bool {
        let Some(app) = self.apps.get(app).filter(|app| !app.converged) else { return false };
        let strategy = app.record.active.as_ref().map(|goal| goal.spec.upgrade_strategy);
        strategy.is_some_and(|strategy| strategy.minimum_health_capacity > Share::NONE)
    }

    /// Kills the orphans of an app that no longer needs them. Called after each reconciliation of the app.
    pub(super) fn kill_needless_orphans(&mut self, app: &PathId, out: &mut Vec<Effect>) {
        if self.orphans.contains_key(app) && !self.needs_orphans(app) {
            for (task, orphan) in self.orphans.remove(app).unwrap_or_default() {
                out.push(Effect::kill(task, orphan.agent));
            }
        }
    }

    /// The orphans whose state is requested from the master again.
    pub(super) fn orphans_to_reconcile(&self) -> impl Iterator<Item = (TaskId, AgentId)> + '_ {
        let orphans = self.orphans.values().flatten();
        orphans.filter_map(|(task, orphan)| Some((task.clone(), orphan.agent.clone()?)))
    }
}
