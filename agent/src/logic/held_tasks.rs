//! Tasks that wait for their resources: for operations that came before them, or for a volume that is still in use.
//!
//! The master offers the resources of a removed framework at once, while its tasks may still be stopping here. So only
//! the agent can ensure that a non-shared volume has one user at a time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::{Milli, Resource, Resources, TaskState};
use wire::v1;
use wire::v1::task_status::Reason;

use super::effect::RunId;
use super::state::{Executor, ExecutorStage, Stage, State, Task, TaskKey};
use super::status::StatusDraft;

/// Tasks that wait for their resources.
#[derive(Clone, Debug, Default)]
pub(super) struct HeldTasks {
    /// For each task that came after pending operations, the value of `Operations::dequeued` after these.
    after_operations: BTreeMap<TaskKey, u64>,
    /// Tasks that may use the result of a failed operation. They are dropped once their checkpoint is written.
    after_failure: BTreeSet<TaskKey>,
    /// Runs of executors whose next tasks wait.
    runs: BTreeSet<Arc<RunId>>,
}

impl State {
    /// Makes a new task wait for the operations that came before it.
    pub(super) fn hold_for_operations(&mut self, key: &TaskKey) {
        let operations = &self.operations;
        if !operations.queue.is_empty() {
            // The value that `dequeued` reaches when all operations that are queued now have left the queue.
            let release_at = operations.dequeued + operations.queue.len() as u64;
            self.held.after_operations.insert(key.clone(), release_at);
        }
    }

    /// Marks the waiting tasks that use a kind of resources which failed operations would have `produced`. The agent may
    /// have more of that kind, but the master has given it to others.
    pub(super) fn fail_tasks_using(&mut self, produced: &Resources) {
        let uses_produced = |resources: &Resources| {
            resources
                .allocated_to(None)
                .iter()
                .any(|used| produced.iter().any(|resource| resource.kind == used.kind))
        };
        let mut failed = Vec::new();
        for executor in self.executors() {
            // If an executor that has not started needs such resources itself, all of its waiting tasks fail.
            let is_affected =
                executor.stage == ExecutorStage::Saving && uses_produced(&executor.own_resources());
            let waiting = self.undelivered(executor).filter(|(key, _)| self.awaits_operations(key));
            failed.extend(
                waiting.filter(|(_, task)| is_affected || uses_produced(&task.resources)).map(|(key, _)| key),
            );
        }
        self.held.after_failure.extend(failed);
    }

    /// Whether all received operations have their result, and the tasks that needed a failed one are dropped.
    pub(super) fn are_resources_settled(&self) -> bool {
        self.operations.queue.is_empty() && self.held.after_failure.is_empty()
    }

    /// Whether an executor's next tasks wait for their resources. If so, it is advanced again after each event.
    pub(super) fn holds_tasks_of(&mut self, run: &RunId) -> bool {
        let Some(executor) = self.executor(run).cloned() else { return false };
        let is_held = self.undelivered(&executor).any(|(key, task)| {
            let needed = needed(&executor, task);
            self.awaits_operations(&key)
                || self.lacks(&key, &needed)
                || self.is_in_use(&needed, &key)
                || self.awaits_writer(task)
                || self.awaits_network(task)
        });
        self.limit_wait_for_owner(run);
        if is_held {
            self.held.runs.insert(executor.run.clone());
        }
        is_held
    }

    /// Starts the tasks that no longer have to wait, and drops those whose resources don't exist.
    pub(super) fn resume_held_tasks(&mut self) {
        let dequeued = self.operations.dequeued;
        self.held.after_operations.retain(|_, release_at| *release_at > dequeued);

        for key in std::mem::take(&mut self.held.after_failure) {
            match self.task(&key).map(|task| task.stage) {
                // The task can be dropped only after its checkpoint is written.
                Some(Stage::Saving) => _ = self.held.after_failure.insert(key),
                Some(Stage::Queued) => self.drop_without_resources(&key),
                _ => {}
            }
        }

        for run in std::mem::take(&mut self.held.runs) {
            let Some(executor) = self.executor(&run).cloned() else { continue };
            let mut hopeless = Vec::new();
            for (key, task) in self.undelivered(&executor) {
                if task.stage == Stage::Queued
                    && !self.awaits_operations(&key)
                    && self.lacks(&key, &needed(&executor, task))
                {
                    hopeless.push(key);
                }
            }

            for key in hopeless {
                self.drop_without_resources(&key);
            }
            self.advance(&run);
        }
    }

    fn drop_without_resources(&mut self, key: &TaskKey) {
        let why = "The agent doesn't have the task's reservations or volumes: an earlier operation failed";
        self.end(key, StatusDraft::agent(TaskState::Dropped, Reason::ResourcesUnknown, why));
    }

    /// Why a running custom executor can't get tasks: GPUs are assigned only when a container starts.
    pub(super) fn missing_gpus(&self, executor: &Executor, added_gpus: Milli) -> Option<String> {
        if !executor.kind.is_custom() || executor.stage == ExecutorStage::Saving || added_gpus == Milli::ZERO
        {
            return None;
        }
        let needed = self.needed_size(&executor.run)?.0.scalar("gpus") + added_gpus;
        (needed > executor.gpus).then(|| {
            format!(
                "Executor '{}' runs with gpus:{} and would need {needed}, but GPUs are assigned only when an executor \
                 starts: launch the task with a new executor",
                executor.run.executor, executor.gpus
            )
        })
    }

    /// Whether operations that came before this task are still queued.
    fn awaits_operations(&self, key: &TaskKey) -> bool {
        self.held.after_operations.get(key).is_some_and(|release_at| *release_at > self.operations.dequeued)
    }

    /// Whether a task needs the result of a failed operation, or resources that the agent doesn't have.
    fn lacks(&self, key: &TaskKey, needed: &Resources) -> bool {
        self.held.after_failure.contains(key) || !self.operations.total.contains(needed)
    }

    /// The tasks that have not been delivered to an executor yet.
    fn undelivered<'a>(&'a self, executor: &'a Executor) -> impl Iterator<Item = (TaskKey, &'a Task)> {
        let framework = self.frameworks.get(&executor.run.framework);
        executor.tasks.iter().filter_map(move |key| {
            let task = framework?.tasks.get(key)?;
            let is_waiting = matches!(task.stage, Stage::Saving | Stage::Queued);
            is_waiting.then(|| ((executor.run.framework.clone(), key.clone()), &**task))
        })
    }

    /// Whether a started executor, or a task other than `claimant`, uses one of these volumes that isn't shared.
    fn is_in_use(&self, needed: &Resources, claimant: &TaskKey) -> bool {
        let mut exclusive_volumes = needed.volumes().filter(|volume| !volume.kind.shared);
        exclusive_volumes
            .any(|volume| self.executors().any(|executor| self.uses_volume(executor, volume, claimant)))
    }

    /// Whether an executor is started and uses a volume: itself, or for a task other than `claimant`.
    fn uses_volume(&self, executor: &Executor, volume: &Resource, claimant: &TaskKey) -> bool {
        if matches!(executor.stage, ExecutorStage::Saving | ExecutorStage::Ended) {
            return false;
        }
        if executor.own_resources().has_volume(volume) {
            return true;
        }
        let Some(framework) = self.frameworks.get(&executor.run.framework) else { return false };
        let (claimant_framework, claimant_launch) = claimant;
        for key in &executor.tasks {
            if executor.run.framework == *claimant_framework && key == claimant_launch {
                continue;
            }
            let Some(task) = framework.tasks.get(key) else { continue };
            // A custom executor has the volumes of its first tasks before it gets the tasks.
            let holds_its_volumes = task.stage.is_delivered()
                || (task.stage != Stage::Ended && executor.mounted.has_volume(volume));
            if holds_its_volumes && task.resources.has_volume(volume) {
                return true;
            }
        }
        false
    }
}

pub(super) fn gpus_of<'a>(tasks: impl Iterator<Item = &'a v1::TaskInfo>) -> Milli {
    let resources = tasks.filter_map(|task| Resources::from_wire(&task.resources).ok());
    resources.fold(Milli::ZERO, |sum, resources| sum + resources.scalar("gpus"))
}

/// The dynamic reservations and volumes of a task, and of its executor if that starts with it.
fn needed(executor: &Executor, task: &Task) -> Resources {
    let mut needed = task.resources.filter(Resource::is_checkpointed);
    if executor.stage == ExecutorStage::Saving {
        needed.add(&executor.own_resources().filter(Resource::is_checkpointed));
    }
    // Bring them into the form of the agent's total: without an allocation role, and each shared volume once.
    needed.allocated_to(None).without_copies()
}

/// Why a running custom executor can't get a task: volumes are mounted only when a container starts.
pub(super) fn unmounted_volume(executor: &Executor, task: &v1::TaskInfo) -> Option<String> {
    if !executor.kind.is_custom() || executor.stage == ExecutorStage::Saving {
        return None;
    }
    let resources = Resources::from_wire(&task.resources).ok()?;
    let id = resources.volumes().find(|volume| !executor.mounted.has_volume(volume))?.volume_id()?;
    Some(format!(
        "Executor '{}' runs without the volume '{id}', and volumes are mounted only when an executor starts: put the \
         volume into the resources of the executor or of its first task",
        executor.run.executor
    ))
}
