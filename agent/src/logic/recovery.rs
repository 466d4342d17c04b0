//! Recovery after a restart: rebuilds the state from checkpoints and running containers.
//!
//! Mesos: only frameworks with checkpointing are recovered; every other container is destroyed. Nothing is started that
//! was not started before. Custom executors have to subscribe again.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::{ContainerId, FrameworkId, Resources, TaskId, TaskState, Timestamp};
use wire::v1;
use wire::v1::task_status::{Reason, Source};

use super::containers::Owner;
use super::effect::{Effect, RunId, RunningTask, Write};
use super::event::{
    ContainerState, Recovered, RecoveredFramework, RecoveredRun, RecoveredTask, RecoveredUpdate,
};
use super::garbage::Garbage;
use super::held_tasks::gpus_of;
use super::identity::Identity;
use super::kept_roots::KeptRoots;
use super::report::{record_status, state_of};
use super::state::{
    AfterCheckpoint, Executor, ExecutorKind, ExecutorStage, Framework, Stage, State, Task, TaskKey,
};
use super::status::StatusDraft;
use super::stored_logs::RunLogs;
use super::tasks::{NewTask, new_task};
use super::updates::UpdateStream;

impl State {
    /// Rebuilds the state from what the earlier process left, and then connects to the master. Exits instead if the saved
    /// resources or identity don't fit the current configuration.
    pub(super) fn recover(&mut self, recovered: Recovered) {
        if self.recovered {
            return;
        }

        self.counts.recovery_errors = recovered.errors;
        self.roots = KeptRoots::recovered(recovered.roots);
        if let Err(why) = self.recover_resources(&recovered.resources.checkpointed, recovered.agent.is_some())
        {
            return self.exit(false, why);
        }

        // Each step below removes the containers that it recovers. Those that remain are leftovers.
        let mut containers = recovered.containers;
        let has_running_containers = containers.values().any(|state| *state == ContainerState::Running);
        let identity = match recovered.id_without_info {
            None => self.take_identity(recovered.agent, recovered.rebooted, has_running_containers),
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
                for (id, framework) in recovered.frameworks {
                    let entry = Framework::new(id, framework.info);
                    for run in &framework.runs {
                        self.queue_recovered_sandbox(&entry, &completed(run, &entry.info), run.touched);
                    }
                }
            }
            Ok(identity) => {
                if let Identity::Changed(info) = identity {
                    self.checkpoint(AfterCheckpoint::Agent, Write::Agent(info));
                }
                for (id, framework) in recovered.frameworks {
                    for run in self.recover_framework(&id, framework) {
                        self.recover_run(&run, &mut containers, recovered.rebooted);
                    }
                }
            }
        }

        self.recover_operations(recovered.resources.operations);
        self.recovered = true;
        for id in self.frameworks.keys().cloned().collect::<Vec<_>>() {
            self.complete_framework(&id);
        }

        let strays = recovered
            .strays
            .into_iter()
            .map(|(modified_at, run)| (self.now.past_instant_of(modified_at), run));
        let mut strays: Vec<_> = strays.collect();
        self.recover_standalone(&mut strays, &mut containers);
        self.keep_leftovers(containers);

        for (finished, run) in strays {
            let logs = RunLogs::without_checkpoint(&run, self.now.wall_of(finished));
            self.garbage.push_back(Garbage { finished, run, logs });
        }
        self.garbage.sort();

        self.effects.push(Effect::Connect);
    }

    /// Queues the sandbox of a finished run for garbage collection. `touched` is the time of its last checkpoint.
    fn queue_recovered_sandbox(&mut self, framework: &Framework, executor: &Executor, touched: Timestamp) {
        // A task without a terminal update may have written until now.
        let logs = framework.logs_of(executor, Some(self.now.wall));
        self.garbage.push_back(Garbage {
            finished: self.now.past_instant_of(touched),
            run: executor.run.clone(),
            logs,
        });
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
                self.queue_recovered_sandbox(&entry, &executor, run.touched);
                entry.completed.push_back(Arc::new(executor));
                continue;
            }

            // A command task's id is reused only after its terminal update is acknowledged, so the older run is
            // complete.
            let has_same_task_id = |other: &RecoveredRun| {
                is_command && other.executor.is_none() && other.run.task == run.run.task
            };
            if let Some(older) = unfinished.iter().position(has_same_task_id) {
                let older = unfinished.remove(older);
                // Otherwise a restart after the later run would report this one's terminal state again.
                self.checkpoint_completion(older.run.clone());
                let executor = completed(&older, &entry.info);
                self.queue_recovered_sandbox(&entry, &executor, older.touched);
                entry.completed.push_back(Arc::new(executor));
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
        saved_run: &RecoveredRun,
        containers: &mut BTreeMap<ContainerId, ContainerState>,
        rebooted: bool,
    ) {
        let run = &saved_run.run;
        let container_state = containers.remove(&saved_run.run.container);
        let is_gone = container_state.is_none();
        let is_running = container_state == Some(ContainerState::Running);
        let tasks = self.restore_run(saved_run, container_state);

        // All containers are restored before the first exit is handled, and reattached before any is killed.
        for key in &tasks {
            self.recover_container(key, containers);
        }

        let live_tasks = self.live_tasks(run);
        if saved_run.executor.is_none() && live_tasks.is_empty() {
            // Only the last updates of the command task have to be delivered.
            if let Some(executor) = self.executor_mut(run) {
                executor.stage = ExecutorStage::Ended;
            }
            return;
        }

        if is_running {
            let task = live_tasks.first().and_then(|key| self.task_running_in(key, &run.container));
            self.effects.push(Effect::Reattach { run: run.clone(), task });
        }

        // A group task's container has its launch id, and may hold API containers as well.
        let launches = live_tasks.iter().map(|(_, (_, launch))| launch);
        let task_containers: Vec<&ContainerId> =
            launches.filter(|launch| **launch != run.container).collect();
        let mut client_containers = self.recover_clients_in(&run.container, containers);
        for container in &task_containers {
            client_containers.extend(self.recover_clients_in(container, containers));
        }

        for key in &live_tasks {
            self.end_if_container_missing(key, is_gone, rebooted);
        }
        self.kill_failed_groups(saved_run);

        // Repeat pending kills first, then handle the exits: of the tasks' containers, the executor's, and API containers.
        if self.executor(run).is_some_and(|executor| executor.kind.is_default()) {
            for key in &live_tasks {
                self.recall_kill(key);
            }
        }
        for container in task_containers {
            if self.has_container_ended(container) {
                self.settle_container(container);
            }
        }
        if !is_running {
            self.settle_container(&run.container);
        }
        self.settle_recovered(&client_containers);
        self.finish_executor(run);
    }

    /// Terminates a task whose container was not found: its own if it has one, or else its executor's.
    fn end_if_container_missing(&mut self, key: &TaskKey, is_executor_gone: bool, rebooted: bool) {
        let Some(task) = self.task(key) else { return };
        let is_missing = match &task.container {
            Some(container) if *container != task.run.container => !self.containers.contains_key(container),
            _ => is_executor_gone,
        };
        if is_missing {
            let draft = not_found(task.state, rebooted);
            self.end_alone(key, draft);
        }
    }

    /// Kills the rest of each group in which a task has terminated without finishing.
    fn kill_failed_groups(&mut self, saved_run: &RecoveredRun) {
        for task in saved_run.tasks.iter().filter(|task| !task.group.is_empty()) {
            let key =
                (saved_run.run.framework.clone(), (TaskId::from(&task.info.task_id), task.launch.clone()));
            let state = self.task(&key).map_or_else(|| task.state(), |task| task.state);
            if state.is_terminal() && state != TaskState::Finished {
                self.kill_group(&key, &task.group);
            }
        }
    }

    /// Repeats the kill of a task, since the agent may have crashed before sending it. This also marks the task as
    /// killed; otherwise its exit could be attributed to its executor's.
    fn recall_kill(&mut self, key: &TaskKey) {
        if self.task(key).is_some_and(|task| task.state == TaskState::Killing) {
            self.kill(key, None, "a request before the agent was restarted".to_owned());
        }
    }

    /// Adds an unfinished run and its container. Returns the tasks whose last updates are not acknowledged.
    fn restore_run(
        &mut self,
        saved_run: &RecoveredRun,
        container_state: Option<ContainerState>,
    ) -> Vec<TaskKey> {
        let Some(framework) = self.frameworks.get(&saved_run.run.framework).map(|f| f.info.clone()) else {
            return Vec::new();
        };

        let mut executor = restore_executor(saved_run);
        let mut unfinished = Vec::new();
        for task in &saved_run.tasks {
            let restored_task = restore(saved_run, task, &framework);
            if task.is_over() {
                let restored_task = Arc::new(restored_task);
                self.recently_completed
                    .add(self.now.past_instant_of(saved_run.touched), restored_task.clone());
                executor.completed.push_back(restored_task);
            } else {
                unfinished.push((restored_task, task));
            }
        }

        let is_custom = executor.kind.is_custom();
        let is_default = executor.kind.is_default();
        let has_sent_updates = !executor.received.is_empty();
        self.add_executor(executor);
        self.restore_executor_container(saved_run, container_state, is_default);

        if is_custom {
            // An executor that never sent an update may still be starting.
            let timeout = if has_sent_updates {
                self.settings.executor_reregistration_timeout
            } else {
                self.settings.executor_registration_timeout
            };
            self.set_deadline(&saved_run.run, Some(self.now + timeout));
        }

        let mut keys = Vec::new();
        for (restored_task, task) in unfinished {
            let launch = (restored_task.run.task.clone(), restored_task.launch.clone());
            let key = (restored_task.run.framework.clone(), launch.clone());
            if let Some(stream) = UpdateStream::recovered(&restored_task.run, &task.updates) {
                self.streams.insert(key.clone(), stream);
            }
            self.insert_task(&launch, restored_task);
            keys.push(key);
        }
        keys
    }

    /// Sets the state of an executor's container, and its networks and pid from the updates of the last task.
    fn restore_executor_container(
        &mut self,
        saved_run: &RecoveredRun,
        found_state: Option<ContainerState>,
        is_default_executor: bool,
    ) {
        let Some(container) = self.container_mut(&saved_run.run.container) else { return };
        let updates = saved_run.tasks.last().map(|task| &*task.updates).unwrap_or_default();
        // A running container reports its networks itself, and the host's address may have changed.
        if found_state != Some(ContainerState::Running) {
            container.networks = last_networks(updates);
        }
        container.pid =
            if is_default_executor { None } else { updates.last().and_then(|update| pid_in(&update.status)) };
        container.state = found_state.unwrap_or_else(|| ContainerState::Lost(GONE.to_owned()));
    }

    /// `None` if the container is that of the task's default or custom executor.
    fn task_running_in(&self, key: &TaskKey, container: &ContainerId) -> Option<RunningTask> {
        let task = self.task(key).filter(|task| task.container.as_ref() == Some(container))?;
        Some(RunningTask {
            info: task.info.clone(),
            resources: task.resources.clone(),
            is_in_group: *container != task.run.container,
        })
    }

    /// Follows the container of a task again, or removes what is left of it if the task has terminated.
    fn recover_container(&mut self, key: &TaskKey, containers: &mut BTreeMap<ContainerId, ContainerState>) {
        let Some(task) = self.task(key).cloned() else { return };
        let Some(container) = task.container.clone() else { return };
        let found_state = containers.remove(&container);
        if task.stage == Stage::Ended {
            return self.effects.push(Effect::Destroy { container });
        }
        // A command task shares its executor's container.
        if container == task.run.container {
            return;
        }
        let Some(state) = found_state else { return };
        self.add_container(&container, Some(&task.run.container), Owner::Task(key.clone()));
        if state == ContainerState::Running {
            let running = self.task_running_in(key, &container);
            self.effects.push(Effect::Reattach { run: task.container_run(), task: running });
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

/// The networks with addresses in the latest update that has a container status.
fn last_networks(updates: &[RecoveredUpdate]) -> Vec<v1::NetworkInfo> {
    let latest = updates.iter().rev().find_map(|update| update.status.container_status.as_ref());
    let networks = latest.into_iter().flat_map(|status| &status.network_infos);
    networks.filter(|network| !network.ip_addresses.is_empty()).cloned().collect()
}

const GONE: &str = "The task's container is gone and left no exit record";

/// The last update of a task without a container. A container's record is removed only after the termination of its task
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

/// Rebuilds the executor of a finished run, with all its tasks as completed.
fn completed(saved_run: &RecoveredRun, framework: &v1::FrameworkInfo) -> Executor {
    let mut executor = restore_executor(saved_run);
    executor.stage = ExecutorStage::Ended;
    let ended = |task| Arc::new(Task { stage: Stage::Ended, ..restore(saved_run, task, framework) });
    executor.completed = saved_run.tasks.iter().map(ended).collect();
    executor
}

/// Rebuilds an executor without its tasks, in the stage `Starting`.
fn restore_executor(saved_run: &RecoveredRun) -> Executor {
    let kind = match &saved_run.executor {
        Some(info) => ExecutorKind::of(info.clone()),
        None => {
            ExecutorKind::Command(saved_run.tasks.first().map(|task| task.info.clone()).unwrap_or_default())
        }
    };
    let mut executor = Executor::new(saved_run.run.clone(), kind);
    let mut updates = saved_run.tasks.iter().flat_map(|task| &task.updates);
    executor.ran = updates.any(|update| state_of(&update.status) == TaskState::Running);
    executor.stage = ExecutorStage::Starting;
    executor.recovered = true;
    if executor.kind.is_custom() {
        restore_resources(&mut executor, &saved_run.tasks);
        restore_received_updates(&mut executor, &saved_run.tasks);
    }
    executor
}

/// Restores the volumes and GPUs in the container of a custom executor.
fn restore_resources(executor: &mut Executor, tasks: &[RecoveredTask]) {
    // The container's size is unknown until the next resize sets it.
    executor.size = Some(Default::default());
    let task_resources = tasks.iter().filter_map(|task| Resources::from_wire(&task.info.resources).ok());
    for resources in task_resources.chain([executor.own_resources()]) {
        executor.mounted.add(&resources.volumes().cloned().collect());
    }
    // The container may have more GPUs, but terminated tasks aren't counted: they may have used the same ones in turn.
    let has_terminated =
        |task: &RecoveredTask| task.updates.iter().any(|update| state_of(&update.status).is_terminal());
    let live_tasks = tasks.iter().filter(|task| !has_terminated(task));
    executor.gpus = executor.own_resources().scalar("gpus") + gpus_of(live_tasks.map(|task| &*task.info));
}

/// Restores the uuids of the updates that a custom executor has sent, those for earlier launches first.
fn restore_received_updates(executor: &mut Executor, tasks: &[RecoveredTask]) {
    for uuid in tasks.iter().flat_map(|task| &task.earlier) {
        executor.received.insert(uuid);
    }
    for update in tasks.iter().flat_map(|task| &task.updates) {
        if update.status.source() == Source::Executor {
            executor.received.insert(update.status.uuid());
        }
    }
}

/// Rebuilds a task from its checkpoint and its updates.
fn restore(saved_run: &RecoveredRun, task: &RecoveredTask, framework: &v1::FrameworkInfo) -> Task {
    let run = match &saved_run.executor {
        None => saved_run.run.clone(),
        Some(_) => Arc::new(RunId { task: TaskId::from(&task.info.task_id), ..(*saved_run.run).clone() }),
    };
    let is_custom = saved_run.executor.clone().is_some_and(|info| ExecutorKind::of(info).is_custom());
    let container = (!is_custom).then(|| task.launch.clone());
    let new_launch = NewTask { info: task.info.clone(), launch: task.launch.clone() };
    let mut restored = new_task(run, new_launch, container, framework);
    for update in &task.updates {
        record_status(&mut restored, update.status.clone());
    }
    restored.group = task.group.clone();
    restored.state = task.state();
    // Validated before it was written.
    restored.resources = Resources::from_wire(&task.info.resources).unwrap_or_default();
    restored.stage = match restored.state {
        state if state.is_terminal() || saved_run.done => Stage::Ended,
        _ if is_custom => Stage::Running,
        _ => Stage::Launching,
    };
    restored
}
