//! Recovery after a restart: rebuilds the state from checkpoints and running containers.
//!
//! Mesos: only frameworks with checkpointing are recovered; every other container is destroyed. Nothing is started that
//! was not started before. Custom executors have to subscribe again.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::{ContainerId, FrameworkId, Resources, TaskId, TaskState};
use wire::v1;
use wire::v1::task_status::{Reason, Source};

use super::containers::Owner;
use super::effect::{Effect, RunId, Write};
use super::event::{
    ContainerState, Recovered, RecoveredFramework, RecoveredRun, RecoveredTask, RecoveredUpdate,
};
use super::held_tasks::gpus_of;
use super::identity::Identity;
use super::report::{record_status, state_of};
use super::state::{
    AfterCheckpoint, Executor, ExecutorKind, ExecutorStage, Framework, Stage, State, Task, TaskKey,
};
use super::status::StatusDraft;
use super::tasks::{NewTask, new_task};
use super::updates::UpdateStream;

impl State {
    pub(super) fn recover(&mut self, found: Recovered) {
        if self.recovered {
            return;
        }
        self.counts.recovery_errors = found.errors;
        if let Err(why) = self.recover_resources(&found.resources.checkpointed) {
            return self.exit(false, why);
        }
        let mut containers = found.containers;
        let has_running_containers = containers.values().any(|state| *state == ContainerState::Running);
        let identity = match found.id_without_info {
            None => self.take_identity(found.agent, found.rebooted, has_running_containers),
            // The earlier info is lost, so changes can't be checked. Recovering the tasks is more important.
            Some(id) => {
                let info = v1::AgentInfo { id: Some((&id).into()), ..self.settings.info.clone() };
                self.agent = Some(id);
                Ok(Identity::Changed(Box::new(info)))
            }
        };
        match identity {
            Err(why) => return self.exit(false, why),
            Ok(Identity::Another(why)) => {
                self.warn(why);
                self.effects.push(Effect::ForgetAgent);
                // Only the sandboxes of the former id are kept, until they are garbage collected.
                let runs = found.frameworks.into_values().flat_map(|framework| framework.runs);
                let now = self.now;
                self.garbage.extend(runs.map(|run| (now.past_instant_of(run.touched), run.run)));
            }
            Ok(identity) => {
                if let Identity::Changed(info) = identity {
                    self.checkpoint(AfterCheckpoint::Agent, Write::Agent(info));
                }
                for (id, framework) in found.frameworks {
                    for run in self.recover_framework(&id, framework) {
                        self.recover_run(&run, &mut containers, found.rebooted);
                    }
                }
            }
        }
        self.recover_operations(found.resources.operations);
        self.recovered = true;
        for id in self.frameworks.keys().cloned().collect::<Vec<_>>() {
            self.complete_framework(&id);
        }
        let strays = found.strays.into_iter().map(|(at, run)| (self.now.past_instant_of(at), run));
        let mut strays: Vec<_> = strays.collect();
        self.recover_standalone(&mut strays, &mut containers);
        self.keep_leftovers(containers);
        self.garbage.extend(strays);
        self.garbage.make_contiguous().sort_by_key(|(at, _)| *at);
        self.effects.push(Effect::Connect);
    }

    /// Adds a framework with its finished runs; returns the unfinished ones.
    fn recover_framework(&mut self, id: &FrameworkId, framework: RecoveredFramework) -> Vec<RecoveredRun> {
        let mut entry = Framework::new(id.clone(), framework.info);
        let mut unfinished: Vec<RecoveredRun> = Vec::new();
        let mut runs = framework.runs;
        runs.sort_by(|a, b| a.touched.cmp(&b.touched).then_with(|| a.run.cmp(&b.run)));
        for run in runs {
            let is_command = run.executor.is_none();
            let is_finished = run.done || (is_command && run.tasks.iter().all(RecoveredTask::is_over));
            if is_finished {
                let executor = completed(&run, &entry.info);
                for task in &executor.completed {
                    self.recently_completed.add(self.now.past_instant_of(run.touched), task.clone());
                }
                entry.completed.push_back(Arc::new(executor));
                self.garbage.push_back((self.now.past_instant_of(run.touched), run.run));
                continue;
            }
            // A command task's id is reused only after its terminal update is acknowledged, so the older run is
            // complete.
            let is_same = |other: &RecoveredRun| {
                is_command && other.executor.is_none() && other.run.task == run.run.task
            };
            if let Some(older) = unfinished.iter().position(is_same) {
                let older = unfinished.remove(older);
                // Otherwise a restart after the later run would report this one's terminal state again.
                self.checkpoint_completion(older.run.clone());
                entry.completed.push_back(Arc::new(completed(&older, &entry.info)));
                self.garbage.push_back((self.now.past_instant_of(older.touched), older.run));
            }
            unfinished.push(run);
        }
        while entry.completed.len() > self.settings.max_completed_executors {
            entry.completed.pop_front();
        }
        self.frameworks.insert(id.clone(), entry);
        unfinished
    }

    /// Resumes an unfinished run: reattaches to its containers, or reports their exits.
    fn recover_run(
        &mut self,
        found: &RecoveredRun,
        containers: &mut BTreeMap<ContainerId, ContainerState>,
        rebooted: bool,
    ) {
        let run = &found.run;
        let container_state = containers.remove(&found.run.container);
        let is_gone = container_state.is_none();
        let is_running = container_state == Some(ContainerState::Running);
        let tasks = self.restore_run(found, container_state);
        // All containers are restored before the first exit is handled, and reattached before any is killed.
        tasks.iter().for_each(|key| self.recover_container(key, containers));
        let live = self.live_tasks(run);
        if found.executor.is_none() && live.is_empty() {
            // Only the last updates of the command task have to be delivered.
            return self.executor_mut(run).into_iter().for_each(|e| e.stage = ExecutorStage::Ended);
        }
        if is_running {
            self.effects.push(Effect::Reattach { run: run.clone() });
        }
        let mut client_containers = self.recover_clients_in(&run.container, containers);
        for (_, (_, launch)) in live.iter().filter(|(_, (_, launch))| *launch != run.container) {
            client_containers.extend(self.recover_clients_in(launch, containers));
        }
        for key in &live {
            let Some(task) = self.task(key) else { continue };
            let nested_container = task.container.as_ref().filter(|container| **container != run.container);
            let is_missing =
                nested_container.map_or(is_gone, |container| !self.containers.contains_key(container));
            if is_missing {
                let draft = not_found(task.state, rebooted);
                self.end_alone(key, draft);
            }
        }
        // A task that has terminated without finishing takes the rest of its group with it.
        for task in found.tasks.iter().filter(|task| !task.group.is_empty()) {
            let key = (run.framework.clone(), (TaskId::from(&task.info.task_id), task.launch.clone()));
            let state = self.task(&key).map_or_else(|| task.state(), |task| task.state);
            if state.is_terminal() && state != TaskState::Finished {
                self.kill_group(&key, &task.group);
            }
        }
        if self.executor(run).is_some_and(|executor| executor.kind.is_default()) {
            live.iter().for_each(|key| self.recall_kill(key));
        }
        for (_, (_, launch)) in live.iter().filter(|(_, (_, launch))| *launch != run.container) {
            if self.has_container_ended(launch) {
                self.settle_container(launch);
            }
        }
        if !is_running {
            self.settle_container(&run.container);
        }
        self.settle_recovered(&client_containers);
        self.finish_executor(run);
    }

    /// Repeats the kill of a task, since the agent may have crashed before sending it. This also marks the task as
    /// killed; otherwise its exit could be attributed to its executor's.
    fn recall_kill(&mut self, key: &TaskKey) {
        if self.task(key).is_some_and(|task| task.state == TaskState::Killing) {
            self.kill(key, None, "a request before the agent was restarted".to_owned());
        }
    }

    /// Adds an unfinished run and its container. Returns the tasks whose last updates are not acknowledged.
    fn restore_run(&mut self, found: &RecoveredRun, container_state: Option<ContainerState>) -> Vec<TaskKey> {
        let Some(framework) = self.frameworks.get(&found.run.framework).map(|f| f.info.clone()) else {
            return Vec::new();
        };
        let mut executor = restore_executor(found);
        let mut unfinished = Vec::new();
        for task in &found.tasks {
            let row = restore(found, task, &framework);
            if task.is_over() {
                let row = Arc::new(row);
                self.recently_completed.add(self.now.past_instant_of(found.touched), row.clone());
                executor.completed.push_back(row);
            } else {
                unfinished.push((row, task));
            }
        }
        let is_custom = executor.kind.is_custom();
        let is_default = executor.kind.is_default();
        let has_sent_updates = !executor.received.is_empty();
        self.add_executor(executor);
        let updates = found.tasks.last().map(|task| &*task.updates).unwrap_or_default();
        if let Some(container) = self.container_mut(&found.run.container) {
            // A running container reports its networks itself, and the host's address may have changed.
            if container_state != Some(ContainerState::Running) {
                container.networks = last_networks(updates);
            }
            container.pid =
                if is_default { None } else { updates.last().and_then(|update| pid_in(&update.status)) };
            container.state = container_state.unwrap_or_else(|| ContainerState::Lost(GONE.to_owned()));
        }
        if is_custom {
            // An executor that never sent an update may still be starting.
            let limit = if has_sent_updates {
                self.settings.executor_reregistration_timeout
            } else {
                self.settings.executor_registration_timeout
            };
            self.set_deadline(&found.run, Some(self.now + limit));
        }
        let mut keys = Vec::new();
        for (row, task) in unfinished {
            let key = (row.run.framework.clone(), (row.run.task.clone(), row.launch.clone()));
            if let Some(stream) = UpdateStream::recovered(&row.run, &task.updates) {
                self.streams.insert(key.clone(), stream);
            }
            self.insert_task(&key.1, row);
            keys.push(key);
        }
        keys
    }

    /// Follows the container of a task again, or removes what is left of it if the task has terminated.
    fn recover_container(&mut self, key: &TaskKey, containers: &mut BTreeMap<ContainerId, ContainerState>) {
        let Some(task) = self.task(key).cloned() else { return };
        let Some(container) = task.container.clone() else { return };
        let found = containers.remove(&container);
        if task.stage == Stage::Ended {
            return self.effects.push(Effect::Destroy { container });
        }
        // A command task shares its executor's container.
        if container == task.run.container {
            return;
        }
        let Some(state) = found else { return };
        self.add_container(&container, Some(&task.run.container), Owner::Task(key.clone()));
        if state == ContainerState::Running {
            self.effects.push(Effect::Reattach { run: task.container_run() });
        }
        if let Some(container) = self.container_mut(&container) {
            container.pid = task.statuses.last().and_then(|status| pid_in(status));
            container.state = state;
        }
    }
}

/// The process id of the container in a status.
fn pid_in(status: &v1::TaskStatus) -> Option<u32> {
    status.container_status.as_ref()?.executor_pid
}

/// The networks in the latest update.
fn last_networks(updates: &[RecoveredUpdate]) -> Vec<v1::NetworkInfo> {
    let latest = updates.iter().rev().find_map(|update| update.status.container_status.as_ref());
    let networks = latest.into_iter().flat_map(|status| &status.network_infos);
    networks.filter(|network| !network.ip_addresses.is_empty()).cloned().collect()
}

const GONE: &str = "The task's container is gone and left no exit record";

/// The last update of a run without a container. A container's record is removed only after the termination of its task
/// is on disk. So without a record and without a reboot, the task never got a container.
fn not_found(state: TaskState, rebooted: bool) -> StatusDraft {
    let restarted = "The agent was restarted before it could start the task";
    let (state, reason, why) = match state {
        _ if rebooted => {
            (TaskState::Failed, Reason::ExecutorTerminated, "The host was rebooted while the task ran")
        }
        TaskState::Staging => (TaskState::Dropped, Reason::AgentRestarted, restarted),
        // After STARTING a scheduler doesn't expect DROPPED.
        TaskState::Starting => (TaskState::Failed, Reason::ContainerLaunchFailed, restarted),
        _ => (TaskState::Failed, Reason::ExecutorTerminated, GONE),
    };
    StatusDraft::agent(state, reason, why)
}

impl RecoveredTask {
    /// Whether the task has terminated, and its last update was acknowledged.
    fn is_over(&self) -> bool {
        self.updates.last().is_some_and(|u| u.acknowledged && state_of(&u.status).is_terminal())
    }

    fn state(&self) -> TaskState {
        self.updates.last().map_or(TaskState::Staging, |update| state_of(&update.status))
    }
}

/// The row of a run that is over.
fn completed(found: &RecoveredRun, framework: &v1::FrameworkInfo) -> Executor {
    let mut executor = restore_executor(found);
    executor.stage = ExecutorStage::Ended;
    let ended = |task| Arc::new(Task { stage: Stage::Ended, ..restore(found, task, framework) });
    executor.completed = found.tasks.iter().map(ended).collect();
    executor
}

fn restore_executor(found: &RecoveredRun) -> Executor {
    let task = found.tasks.first().map(|task| task.info.clone()).unwrap_or_default();
    let kind = found.executor.clone().map_or(ExecutorKind::Command(task), ExecutorKind::of);
    let mut executor = Executor::new(found.run.clone(), kind);
    let updates = || found.tasks.iter().flat_map(|task| &task.updates);
    executor.ran = updates().any(|update| state_of(&update.status) == TaskState::Running);
    (executor.stage, executor.recovered) = (ExecutorStage::Starting, true);
    if executor.kind.is_custom() {
        // The container's size is unknown until the next resize sets it.
        executor.size = Some(Default::default());
        let task_resources =
            found.tasks.iter().filter_map(|task| Resources::from_wire(&task.info.resources).ok());
        for resources in task_resources.chain([executor.own_resources()]) {
            executor.mounted.add(&resources.volumes().cloned().collect());
        }
        // The container may have more GPUs, but terminated tasks aren't counted: they may have used the same ones in turn.
        let live = found
            .tasks
            .iter()
            .filter(|task| !task.updates.iter().any(|update| state_of(&update.status).is_terminal()));
        executor.gpus = executor.own_resources().scalar("gpus") + gpus_of(live.map(|task| &*task.info));
        let earlier = found.tasks.iter().flat_map(|task| &task.earlier);
        earlier.for_each(|uuid| executor.received.insert(uuid));
        let executor_updates = updates().filter(|update| update.status.source() == Source::Executor);
        executor_updates.for_each(|update| executor.received.insert(update.status.uuid()));
    }
    executor
}

/// Rebuilds a task from its checkpoint and its updates.
fn restore(found: &RecoveredRun, task: &RecoveredTask, framework: &v1::FrameworkInfo) -> Task {
    let run = match &found.executor {
        None => found.run.clone(),
        Some(_) => Arc::new(RunId { task: TaskId::from(&task.info.task_id), ..(*found.run).clone() }),
    };
    let is_custom = found.executor.clone().is_some_and(|info| ExecutorKind::of(info).is_custom());
    let container = (!is_custom).then(|| task.launch.clone());
    let new = NewTask { info: task.info.clone(), launch: task.launch.clone() };
    let mut row = new_task(run, new, container, framework);
    for update in &task.updates {
        record_status(&mut row, update.status.clone());
    }
    row.group = task.group.clone();
    row.state = task.state();
    // Validated before it was written.
    row.resources = Resources::from_wire(&task.info.resources).unwrap_or_default();
    row.stage = match row.state {
        state if state.is_terminal() || found.done => Stage::Ended,
        _ if is_custom => Stage::Running,
        _ => Stage::Launching,
    };
    row
}
