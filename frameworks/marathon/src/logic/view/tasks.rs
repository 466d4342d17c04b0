//! The state of tasks as the API shows it.

use std::time::Duration;

use api::PathId;
use model::{Moment, TaskState};
use serde::Serialize;

use crate::logic::spec::UnreachableStrategy;
use crate::logic::state::{InstanceState, Phase, View};

/// The number of tasks by state. A task may count in several of them.
#[derive(Clone, Copy, Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct TaskCounts {
    pub tasks_staged: u32,
    pub tasks_running: u32,
    pub tasks_healthy: u32,
    pub tasks_unhealthy: u32,
}

impl TaskCounts {
    pub fn of<'a>(instances: impl Iterator<Item = &'a InstanceState>) -> TaskCounts {
        let mut counts = TaskCounts::default();
        for instance in instances {
            let is_alive = instance.is_alive();
            counts.tasks_staged += u32::from(!instance.has_started());
            counts.tasks_running += u32::from(instance.shown_state() == TaskState::Running);
            counts.tasks_healthy += u32::from(is_alive == Some(true));
            counts.tasks_unhealthy += u32::from(is_alive == Some(false));
        }
        counts
    }
}

impl InstanceState {
    /// Whether it has ever run, with all its tasks.
    pub fn has_started(&self) -> bool {
        self.record.started.is_some()
    }

    /// Whether the API shows it: not if it has been lost for longer than the app's `expungeAfterSeconds`.
    pub fn is_shown(&self, now: Moment) -> bool {
        match (self.phase, self.spec.unreachable_strategy) {
            (Phase::Unreachable(since), UnreachableStrategy::Replace { expunge_after_seconds, .. }) => {
                now < since + Duration::from_secs(expunge_after_seconds)
            }
            _ => true,
        }
    }

    /// The state of the instance as the API shows it.
    pub fn shown_state(&self) -> TaskState {
        self.shown(self.state())
    }

    /// The state of one of its tasks as the API shows it. After a failover, a task that ran before is shown as running
    /// until its status arrives: load balancers would otherwise remove it. They do remove it as soon as it is being
    /// stopped.
    pub fn shown(&self, state: TaskState) -> TaskState {
        match state {
            TaskState::Staging if !self.has_started() => TaskState::Staging,
            TaskState::Staging | TaskState::Running if self.record.is_stopping() => TaskState::Killing,
            TaskState::Staging => TaskState::Running,
            state => state,
        }
    }
}

impl View {
    pub fn task_counts(&self, now: Moment, app: &PathId) -> TaskCounts {
        self.count_tasks(now, app, self.instances_of(app).map(|(_, instance)| &**instance))
    }

    /// Like [`View::task_counts`], with the app's instances at hand.
    pub fn count_tasks<'a>(
        &self,
        now: Moment,
        app: &PathId,
        instances: impl Iterator<Item = &'a InstanceState>,
    ) -> TaskCounts {
        let mut counts = TaskCounts::of(instances.filter(|instance| instance.is_shown(now)));
        counts.tasks_running += self.survivors.count(app);
        counts
    }
}
