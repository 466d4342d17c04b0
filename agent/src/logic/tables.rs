//! Adds, finds, updates and completes frameworks, executors and tasks.

use std::sync::Arc;

use model::{ContainerId, ExecutorId, FrameworkId, TaskId};
use wire::v1;

use super::effect::{Effect, RunId, RunName, Write};
use super::garbage::Garbage;
use super::state::{
    AfterCheckpoint, Executor, ExecutorStage, Framework, LaunchId, LaunchKey, Stage, State, Task, TaskKey,
};
use super::stored_logs::RunLogs;
use super::updates::FIRST_RETRY;

/// Maximum number of completed tasks of an executor that are kept. Mesos: 200.
const MAX_COMPLETED_TASKS: usize = 200;

/// The run that a sandbox belongs to.
#[derive(Debug)]
pub struct FoundSandbox {
    pub run: Arc<RunId>,
    /// Set if the state has only this record of the run, and no executor.
    pub logs: Option<Arc<RunLogs>>,
}

impl State {
    /// Resends a framework's pending updates, and stores and checkpoints its info if that has changed.
    pub(super) fn update_framework(&mut self, info: v1::FrameworkInfo) {
        let Some(id) = info.id.as_ref().map(FrameworkId::from) else { return };
        // Mesos: its scheduler may have reconnected, and missed updates meanwhile.
        self.resume_updates(|key| key.0 == id);
        let (Some(framework), Some(agent)) = (self.frameworks.get_mut(&id), self.agent.clone()) else {
            return;
        };
        if *framework.info == info {
            return;
        }
        framework.info = Arc::new(info);
        let info = framework.info.clone();
        if info.checkpoint() {
            self.checkpoint(AfterCheckpoint::Nothing, Write::Framework { agent, info });
        }
    }

    /// Whether a task has terminated.
    pub(super) fn ended(&self, key: &TaskKey) -> bool {
        self.task(key).is_some_and(|t| t.stage == Stage::Ended)
    }

    /// Moves a task to its executor's completed tasks, after its terminal update is acknowledged or its framework is
    /// shut down.
    pub(super) fn complete(&mut self, key: &TaskKey) {
        let (framework_id, launch) = key;
        let Some(framework) = self.frameworks.get_mut(framework_id) else { return };
        let Some(task) = framework.tasks.remove(launch) else { return };
        let is_checkpointed = framework.checkpoints();
        self.recently_completed.add(self.now.instant, task.clone());
        let run = task.run.clone();
        // A command task shares its executor's container, which is forgotten when the executor completes.
        if let Some(container) = &task.container
            && *container != run.container
        {
            self.forget_container(container);
        }
        let Some(executor) = self.executor_mut(&run) else { return };
        executor.tasks.remove(launch);
        executor.completed.push_back(task);
        if let Some(oldest) = executor.forget_oldest_task()
            && is_checkpointed
        {
            // The records of an executor that lives long would fill the disk.
            self.checkpoint(AfterCheckpoint::Nothing, Write::Forget { run: oldest });
        }
        self.finish_executor(&run);
    }

    /// Moves a run of an executor to the completed ones, after the last of its tasks.
    pub(super) fn complete_executor(&mut self, run: &RunId) {
        let max_completed = self.settings.max_completed_executors;
        let Some(framework) = self.frameworks.get_mut(&run.framework) else { return };
        let Some(executor) = framework.executors.remove(&run.key()) else { return };
        let run = executor.run.clone();
        let is_checkpointed = framework.checkpoints();
        let has_files = executor.has_files();
        let logs = framework.logs_of(&executor, Some(self.now.wall));
        framework.completed.push_back(executor);
        while framework.completed.len() > max_completed {
            framework.completed.pop_front();
        }
        self.forget_container(&run.container);
        if is_checkpointed {
            self.checkpoint_completion(run.clone());
        }
        if has_files {
            self.garbage.push_back(Garbage { finished: self.now.instant, run: run.clone(), logs });
        } else {
            // The sandbox is empty.
            self.effects.push(Effect::Collect { run: run.clone() });
        }
        self.complete_framework(&run.framework);
    }

    /// Marks a run as complete on disk, so that recovery skips it.
    pub(super) fn checkpoint_completion(&mut self, run: Arc<RunId>) {
        self.checkpoint(AfterCheckpoint::Done(run.clone()), Write::Done { run });
    }

    /// Handles the result of checkpointing a run's completion. Without it a restart would report the terminal state
    /// again, so failed writes are retried: one at a time, and all of them once one succeeds.
    pub(super) fn completion_checkpointed(&mut self, run: Arc<RunId>, is_written: bool) {
        if !is_written {
            self.unsaved_completions.push_back(run);
            self.completion_retry_due.get_or_insert(self.now + FIRST_RETRY);
            return;
        }
        self.completion_retry_due = None;
        for run in std::mem::take(&mut self.unsaved_completions) {
            self.checkpoint_completion(run);
        }
    }

    /// Retries the oldest failed write of a run's completion, if that is due.
    pub(super) fn retry_completions(&mut self) {
        if self.completion_retry_due.is_some_and(|due| due <= self.now) {
            self.completion_retry_due = None;
            if let Some(run) = self.unsaved_completions.pop_front() {
                self.checkpoint_completion(run);
            }
        }
    }

    /// Adds a framework, or reactivates a completed one, for a new task.
    pub(super) fn add_framework(&mut self, id: &FrameworkId, info: &Arc<v1::FrameworkInfo>) {
        let former = self.completed_frameworks.iter().position(|f| f.id == *id);
        let framework = self.frameworks.entry(id.clone()).or_insert_with(|| {
            let former = former.and_then(|index| self.completed_frameworks.remove(index));
            former.unwrap_or_else(|| Framework::new(id.clone(), info.clone()))
        });
        framework.info = info.clone();
    }

    /// Moves a framework to the completed ones, unless it still has executors.
    pub(super) fn complete_framework(&mut self, id: &FrameworkId) {
        // During the recovery, further executors may follow.
        if !self.recovered || self.frameworks.get(id).is_none_or(|f| !f.executors.is_empty()) {
            return;
        }
        let Some(mut framework) = self.frameworks.remove(id) else { return };
        if std::mem::take(&mut framework.terminating) {
            self.streams.retain(|(owner, _), _| owner != id);
        }
        self.completed_frameworks.push_back(framework);
        while self.completed_frameworks.len() > self.settings.max_completed_frameworks {
            self.completed_frameworks.pop_front();
        }
    }

    pub(super) fn insert_task(&mut self, key: &LaunchKey, task: Task) {
        if let Some(executor) = self.executor_mut(&task.run) {
            executor.tasks.insert(key.clone());
        }
        if let Some(framework) = self.frameworks.get_mut(&task.run.framework) {
            framework.tasks.insert(key.clone(), Arc::new(task));
        }
    }

    /// Finds the newest run that fits a name, among both current and completed executors.
    pub fn find_run(&self, name: &RunName) -> Option<&Arc<RunId>> {
        let completed = || self.completed_frameworks.iter().rev().find(|f| f.id == name.framework);
        let framework = self.frameworks.get(&name.framework).or_else(completed)?;
        let present = framework.runs_of(&name.executor);
        // An id may be reused before the earlier run's last update is acknowledged.
        let (ended, running): (Vec<_>, Vec<_>) = present.partition(|run| run.stage == ExecutorStage::Ended);
        let newest_first = running.into_iter().chain(ended).chain(framework.completed.iter().rev());
        newest_first.map(|executor| &executor.run).find(|run| name.matches(run))
    }

    /// Like [`State::find_run`], but also finds sandboxes that await garbage collection: those with the output of apps
    /// and jobs, and those of this agent's former ids.
    pub fn find_sandbox(&self, name: &RunName) -> Option<FoundSandbox> {
        if let Some(run) = self.find_run(name) {
            return Some(FoundSandbox { run: run.clone(), logs: None });
        }
        let is_served =
            |garbage: &Garbage| garbage.logs.is_some() || self.agent.as_ref() != Some(&garbage.run.agent);
        let garbage =
            self.garbage.iter().rfind(|garbage| name.matches(&garbage.run) && is_served(garbage))?;
        Some(FoundSandbox { run: garbage.run.clone(), logs: garbage.logs.clone() })
    }

    /// The run of a framework's executor to which new tasks go. A command task always gets its own run.
    pub(super) fn current_run(
        &self,
        framework: &FrameworkId,
        executor: &ExecutorId,
    ) -> Option<&Arc<Executor>> {
        let mut runs = self.frameworks.get(framework)?.runs_of(executor);
        runs.find(|run| run.stage != ExecutorStage::Ended && !run.kind.is_command())
    }

    /// Finds the launch that a master's message refers to. A message for any launch names only the task.
    pub(super) fn launch_of(&self, framework: &str, task: &str, launch: &str) -> TaskKey {
        let framework = FrameworkId::new(framework);
        let task = TaskId::new(task);
        let launch =
            if launch.is_empty() { self.implied_launch(&framework, &task) } else { LaunchId::new(launch) };
        (framework, (task, launch))
    }

    /// The non-terminal launch of a task, or else one with unacknowledged updates. The id is empty if there is none.
    fn implied_launch(&self, framework: &FrameworkId, task: &TaskId) -> LaunchId {
        let mut ended_launch = None;
        if let Some(framework) = self.frameworks.get(framework) {
            // Keys sort by task id first, and the empty launch id is the lowest.
            let first = (task.clone(), LaunchId::new(""));
            for ((_, launch), row) in framework.tasks.range(first..).take_while(|((id, _), _)| id == task) {
                if row.stage != Stage::Ended {
                    return launch.clone();
                }
                ended_launch = Some(launch);
            }
        }
        if let Some(launch) = ended_launch {
            return launch.clone();
        }
        let Some((key, _)) = self.streams_of(framework, task).next() else { return LaunchId::new("") };
        let (_, (_, launch)) = key;
        launch.clone()
    }

    pub(super) fn is_terminating(&self, framework: &FrameworkId) -> bool {
        self.frameworks.get(framework).is_some_and(|framework| framework.terminating)
    }

    pub(super) fn executors(&self) -> impl Iterator<Item = &Arc<Executor>> {
        self.frameworks.values().flat_map(|framework| framework.executors.values())
    }

    pub(super) fn executor(&self, run: &RunId) -> Option<&Arc<Executor>> {
        self.frameworks.get(&run.framework)?.executors.get(&run.key())
    }

    pub(super) fn executor_mut(&mut self, run: &RunId) -> Option<&mut Executor> {
        self.frameworks.get_mut(&run.framework)?.executors.get_mut(&run.key()).map(Arc::make_mut)
    }

    pub(super) fn task(&self, key: &TaskKey) -> Option<&Arc<Task>> {
        self.frameworks.get(&key.0)?.tasks.get(&key.1)
    }

    pub(super) fn task_mut(&mut self, key: &TaskKey) -> Option<&mut Task> {
        self.frameworks.get_mut(&key.0)?.tasks.get_mut(&key.1).map(Arc::make_mut)
    }
}

impl Framework {
    /// The runs of an executor that are not over.
    fn runs_of(&self, executor: &ExecutorId) -> impl Iterator<Item = &Arc<Executor>> {
        // Keys sort by executor id first, and the empty container id is the lowest.
        let first = (executor.clone(), ContainerId::new(""));
        let runs = self.executors.range(first..).map(|(_, run)| run);
        runs.take_while(move |run| run.run.executor == *executor)
    }
}

impl Executor {
    /// Forgets the oldest completed task if there are too many. Returns it if its records can be removed: a task whose
    /// id was used again shares them with the later one.
    fn forget_oldest_task(&mut self) -> Option<Arc<RunId>> {
        if self.completed.len() <= MAX_COMPLETED_TASKS {
            return None;
        }
        let oldest = self.completed.pop_front()?.run.clone();
        let is_id_reused = self.tasks.iter().any(|key| key.0 == oldest.task)
            || self.completed.iter().any(|task| task.run.task == oldest.task);
        (!is_id_reused).then_some(oldest)
    }
}

impl Task {
    /// The task as a message for the master and the API, without the values of its secrets.
    pub fn to_wire(&self) -> v1::Task {
        let info = &self.info;
        let is_command = self.container.as_ref() == Some(&self.run.container);
        let mut message = v1::Task {
            name: info.name.clone(),
            task_id: info.task_id.clone(),
            framework_id: (&self.run.framework).into(),
            // Mesos: unset for command tasks, whose executor is internal to the agent.
            executor_id: (!is_command).then(|| (&self.run.executor).into()),
            agent_id: (&self.run.agent).into(),
            state: v1::TaskState::from(self.state).into(),
            resources: info.resources.clone(),
            statuses: self.statuses.iter().map(|s| (**s).clone()).collect(),
            status_update_state: None,
            status_update_uuid: None,
            labels: info.labels.clone(),
            discovery: info.discovery.clone().map(Box::new),
            container: info.container.clone().map(Box::new),
            health_check: info.health_check.clone().map(Box::new),
            kill_policy: info.kill_policy,
            user: self.user.clone(),
            limits: info.limits.clone(),
        };

        model::secrets::redact_task(&mut message);
        message
    }
}
