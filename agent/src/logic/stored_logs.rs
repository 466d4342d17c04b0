//! Lists the tasks of apps and jobs whose output is on disk.
//!
//! The state keeps only the last completed executors, but sandboxes stay until they are garbage collected. So each one
//! in the garbage collection queue has a short record, which says whose output it has and who may read it.

use std::sync::Arc;

use api::stored_logs::{LogQuery, StoredTask, service_of, stack_of};
use api::{InstanceId, PathId};
use model::services::STACK_LABEL;
use model::{ContainerId, Timestamp};
use security::access::{AccessRecord, Object, PATH_LABEL, Path};
use wire::v1;

use super::effect::RunId;
use super::permissions::disown_deleted_teams;
use super::state::{Executor, Framework, State, Task};

/// The output in the sandbox of a run.
#[derive(Debug)]
pub struct RunLogs {
    pub run: Arc<RunId>,
    /// Never empty.
    pub tasks: Vec<TaskLog>,
    objects: Vec<Object>,
}

/// The output of one task.
#[derive(Debug)]
pub struct TaskLog {
    pub task: StoredTask,
    /// The container of a group's task, which has its own sandbox.
    pub container: Option<ContainerId>,
}

/// The runs that have a task which a query selects.
#[derive(Debug)]
pub struct SelectedLogs {
    pub runs: Vec<Arc<RunLogs>>,
    /// The sandboxes of tasks that ended before this time may be deleted, in milliseconds since 1970.
    pub kept_since: i64,
}

fn millis(time: Timestamp) -> i64 {
    time.micros() / 1000
}

impl RunLogs {
    /// The record of a sandbox that has no checkpoint. Its owner is unknown, so it belongs to the cluster.
    pub(super) fn without_checkpoint(run: &Arc<RunId>, ended: Timestamp) -> Option<Arc<RunLogs>> {
        let id = run.executor.as_str();
        service_of(id)?;
        // The labels are lost, but the apps of a stack are in the group of its name.
        let group = InstanceId::of_task(id).and_then(|instance| instance.app.parent());
        let task = StoredTask {
            id: id.to_owned(),
            framework_id: run.framework.to_string(),
            executor_id: id.to_owned(),
            stack: group.as_ref().map_or("", PathId::as_str).trim_start_matches('/').to_owned(),
            ended: Some(millis(ended)),
            ..StoredTask::default()
        };
        let tasks = vec![TaskLog { task, container: None }];
        Some(Arc::new(RunLogs { run: run.clone(), tasks, objects: vec![Object::user("root", Path::root())] }))
    }

    /// The objects for which a reader needs permission.
    pub fn objects(&self, grants: &AccessRecord) -> Vec<Object> {
        let mut objects = self.objects.clone();
        let started = self.tasks.iter().map(|log| log.task.started).min().unwrap_or(0);
        disown_deleted_teams(&mut objects, Timestamp::from_micros(started.saturating_mul(1000)), grants);
        objects
    }
}

impl Task {
    /// None unless it belongs to an app or a job, and has run. `run_ended` is the end of its executor.
    fn log(&self, run_ended: Option<Timestamp>) -> Option<TaskLog> {
        let id = self.run.task.as_str();
        service_of(id)?;
        if !self.statuses.iter().any(|status| status.state() == v1::TaskState::TaskRunning) {
            return None;
        }
        let times =
            || self.statuses.iter().filter_map(|status| status.timestamp).map(Timestamp::from_secs_f64);
        let ended = if self.state.is_terminal() { times().max() } else { None };
        let labels = || self.info.labels.iter().flat_map(|list| &list.labels);
        let label = |key: &str| labels().find(|label| label.key == key).map(v1::Label::value);
        let task = StoredTask {
            id: id.to_owned(),
            framework_id: self.run.framework.to_string(),
            executor_id: self.run.executor.to_string(),
            stack: stack_of(id, label(STACK_LABEL), label(PATH_LABEL)),
            started: times().min().map_or(0, millis),
            ended: ended.or(run_ended).map(millis),
            is_removed: false,
        };
        Some(TaskLog { task, container: self.container.clone().filter(|id| *id != self.run.container) })
    }
}

impl Framework {
    /// The record of an executor's run, which may have `ended`. None if no task of an app or a job has run in it.
    pub(super) fn logs_of(&self, executor: &Executor, ended: Option<Timestamp>) -> Option<Arc<RunLogs>> {
        let tasks: Vec<TaskLog> = self.tasks_of(executor).filter_map(|task| task.log(ended)).collect();
        if tasks.is_empty() {
            return None;
        }
        Some(Arc::new(RunLogs { run: executor.run.clone(), tasks, objects: self.objects_of(executor, None) }))
    }
}

impl State {
    /// The current and finished runs that a query selects. Permissions aren't checked here.
    pub fn stored_logs(&self, query: &LogQuery) -> SelectedLogs {
        let current = self.frameworks.values().flat_map(|framework| {
            framework.executors.values().filter_map(move |executor| framework.logs_of(executor, None))
        });
        let finished = self.garbage.iter().filter_map(|garbage| garbage.logs.clone());
        let is_selected = |logs: &Arc<RunLogs>| logs.tasks.iter().any(|log| query.matches(&log.task));
        SelectedLogs {
            runs: current.chain(finished).filter(is_selected).collect(),
            kept_since: millis(self.now.wall_of(self.now.instant - self.garbage_age())),
        }
    }
}
