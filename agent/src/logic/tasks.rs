//! Accepts tasks from the master, queues them for their executors, and derives their terminal states.

use std::sync::Arc;

use model::{ContainerId, ExecutorId, FrameworkId, Resources, TaskId, TaskState};
use wire::v1::task_status::Reason;
use wire::{link, v1};

use super::checks;
use super::containers::Container;
use super::effect::{RunId, Write};
use super::event::{ContainerExit, ContainerState, ExitStatus, KillCause, LaunchFailureKind};
use super::held_tasks::{gpus_of, unmounted_volume};
use super::limits;
use super::state::{
    AfterCheckpoint, Delivery, Executor, ExecutorKind, ExecutorStage, LaunchId, LaunchKey, Stage, State,
    Task, TaskKey,
};
use super::status::{self, StatusDraft};

/// A task from the master, with the id of its launch.
pub(super) struct NewTask {
    pub(super) info: Arc<v1::TaskInfo>,
    pub(super) launch: LaunchId,
}

impl State {
    /// Launches a command task. It is the only task of an executor with the task's id.
    pub(super) fn run_task(&mut self, message: link::RunTask) {
        let Some(agent) = self.agent.clone() else { return };
        let (Some(info), Some(task)) = (message.framework, message.task) else { return };
        let Some(framework) = info.id.as_ref().map(FrameworkId::from) else { return };

        let id = TaskId::from(&task.task_id);
        let key = self.launch_of(framework.as_str(), id.as_str(), &message.launch_id);
        if self.knows_task(&key) {
            self.warn(format!("Ignoring task '{id}': it was launched already"));
            return;
        }
        if let Some(why) = self.refusal(&framework) {
            return self.drop_task(&key, why);
        }

        // A container never has an empty id.
        let launch = if message.launch_id.is_empty() {
            self.new_container_id()
        } else {
            LaunchId::new(message.launch_id)
        };

        self.add_framework(&framework, &Arc::new(info));
        // Mesos: executor id = task id for command tasks.
        let executor = ExecutorId::new(id.as_str());
        let run = Arc::new(RunId { agent, framework, executor, task: id, container: launch.clone() });
        let task = Arc::new(task);
        self.add_executor(Executor::new(run.clone(), ExecutorKind::Command(task.clone())));
        self.add_tasks(&run, vec![NewTask { info: task, launch }], false);
    }

    /// Gives one task or a group to an executor of its framework, which is started first if it doesn't run.
    pub(super) fn run_tasks(&mut self, message: link::RunTasks) {
        let Some(agent) = self.agent.clone() else { return };
        let (Some(info), Some(executor)) = (message.framework, message.executor) else { return };
        let Some(framework) = info.id.as_ref().map(FrameworkId::from) else { return };

        let launches = message.launch_ids.into_iter().map(LaunchId::new);
        let tasks = message.tasks.into_iter().map(Arc::new).zip(launches);
        let mut tasks: Vec<NewTask> = tasks.map(|(info, launch)| NewTask { info, launch }).collect();
        // The message may be a repeated one.
        tasks.retain(|task| !self.knows_task(&(framework.clone(), key_of(task))));
        if tasks.is_empty() {
            return;
        }

        let id = ExecutorId::from(&executor.executor_id);
        let current = self.current_run(&framework, &id).map(|current| current.run.clone());
        let refusal = self
            .refusal(&framework)
            .or_else(|| self.executor_refusal(&framework, &id, &tasks, message.new_executor));
        if let Some(why) = refusal {
            for task in &tasks {
                self.drop_task(&(framework.clone(), key_of(task)), why.clone());
            }
            // The executor is never started, so the master has to free its resources.
            if message.new_executor && current.is_none() {
                self.send_executor_end(&framework, &id, None);
            }
            return;
        }

        self.add_framework(&framework, &Arc::new(info));
        let run = match current {
            Some(run) => run,
            None => {
                let task = TaskId::new(id.as_str());
                let container = self.new_container_id();
                let run = Arc::new(RunId { agent, framework, executor: id, task, container });
                self.add_executor(Executor::new(run.clone(), ExecutorKind::of(Arc::new(executor))));
                run
            }
        };
        self.add_tasks(&run, tasks, message.group);
    }

    /// Whether the agent has a task, or unacknowledged updates for it.
    fn knows_task(&self, key: &TaskKey) -> bool {
        self.task(key).is_some() || self.streams.contains_key(key)
    }

    fn new_container_id(&mut self) -> ContainerId {
        ContainerId::new(model::random::uuid_text(&self.random.uuid()))
    }

    /// Why new tasks of a framework are refused, if they are.
    fn refusal(&self, framework: &FrameworkId) -> Option<String> {
        let terminating = self.is_terminating(framework);
        match &self.shutdown {
            Some(shutdown) => Some(format!("The agent is shutting down: {}", shutdown.why)),
            None => terminating.then(|| format!("The framework {framework} is being shut down on the agent")),
        }
    }

    /// Why an executor can't take new tasks, if it can't. `is_new` says whether the master expects it to be started.
    fn executor_refusal(
        &self,
        framework: &FrameworkId,
        id: &ExecutorId,
        tasks: &[NewTask],
        is_new: bool,
    ) -> Option<String> {
        // The first two messages are the same as in Mesos.
        match self.current_run(framework, id) {
            None if is_new => None,
            None => Some("No executor is expected to launch and there is none running".to_owned()),
            Some(running) if running.stage == ExecutorStage::Ending => {
                Some("Executor terminating".to_owned())
            }
            Some(running) => {
                let unmounted = tasks.iter().find_map(|task| unmounted_volume(running, &task.info));
                let gpus = gpus_of(tasks.iter().map(|task| &*task.info));
                unmounted.or_else(|| self.missing_gpus(running, gpus))
            }
        }
    }

    /// Reports a refused task as dropped, without adding it to the state.
    fn drop_task(&mut self, key: &TaskKey, why: String) {
        let draft = StatusDraft::agent(TaskState::Dropped, Reason::ExecutorTerminated, why);
        self.report_unknown_task(key, draft);
    }

    /// Appends tasks to the queue of their executor, and writes them to disk if their framework has checkpointing.
    /// If any of them is invalid or unauthorized, all of them get TASK_ERROR with the first error.
    fn add_tasks(&mut self, run: &Arc<RunId>, tasks: Vec<NewTask>, is_group: bool) {
        let Some(framework) = self.frameworks.get(&run.framework).map(|f| f.info.clone()) else { return };
        let keys: Vec<LaunchKey> = tasks.iter().map(key_of).collect();
        let group: Arc<[LaunchKey]> = if is_group { keys.as_slice().into() } else { Arc::default() };
        let has_containers = self.executor(run).is_some_and(|executor| !executor.kind.is_custom());

        let mut first_error = None;
        for (incoming, key) in tasks.into_iter().zip(&keys) {
            let (task_id, _) = key;
            // A command task has the id of its executor, and shares its run.
            let run = if run.task == *task_id {
                run.clone()
            } else {
                Arc::new(RunId { task: task_id.clone(), ..(**run).clone() })
            };

            let container = has_containers.then(|| incoming.launch.clone());
            let mut task = new_task(run, incoming, container, &framework);
            task.group = group.clone();
            task.epoch = self.epoch;

            if let Err(why) = validate(&mut task) {
                let reason = if is_group { Reason::TaskGroupInvalid } else { Reason::TaskInvalid };
                first_error.get_or_insert((reason, why));
            }
            if let Err(why) = self.check_launch(&framework, &task) {
                let reason = if is_group { Reason::TaskGroupUnauthorized } else { Reason::TaskUnauthorized };
                first_error.get_or_insert((reason, why));
            }

            self.insert_task(key, task);
        }

        let admitted = match first_error {
            Some((reason, why)) => Err((TaskState::Error, reason, why)),
            None => {
                self.claim_root(run).map_err(|why| (TaskState::Failed, Reason::ContainerLaunchFailed, why))
            }
        };
        if let Err((state, reason, why)) = admitted {
            for key in keys {
                let draft = StatusDraft::agent(state, reason, why.as_str());
                self.report_status_unsaved(&(run.framework.clone(), key), draft);
            }
            return self.advance(run);
        }

        if let Some(executor) = self.executor_mut(run) {
            executor.queue.push_back(Delivery::Tasks(keys.clone()));
        }
        for key in keys {
            let key = (run.framework.clone(), key);
            self.hold_for_operations(&key);
            self.save_task(run, &key, framework.clone());
        }
        self.advance(run);
    }

    /// Starts the checkpoint write of a new task. Without checkpointing, the task is queued at once.
    fn save_task(&mut self, run: &RunId, key: &TaskKey, framework: Arc<v1::FrameworkInfo>) {
        let executor = self.executor(run).and_then(|executor| executor.kind.info().cloned());
        let Some(task) = self.task_mut(key) else { return };
        if !framework.checkpoint() {
            task.stage = Stage::Queued;
            return;
        }
        let write = Write::Task {
            run: task.run.clone(),
            framework,
            executor,
            task: task.info.clone(),
            launch: task.launch.clone(),
            group: task.group.clone(),
        };
        self.checkpoint(AfterCheckpoint::Task(key.clone()), write);
    }

    /// Queues a task once its checkpoint is written, or terminates it if the write failed or it was killed meanwhile.
    pub(super) fn task_checkpointed(&mut self, key: &TaskKey, outcome: Result<(), String>) {
        let Some(task) = self.task_mut(key).filter(|task| task.stage == Stage::Saving) else { return };
        let run = task.run.clone();
        let group = task.group.clone();
        match outcome {
            Ok(()) => {
                task.stage = Stage::Queued;
                if task.kill.is_some() {
                    let draft = killed_before_delivery(task);
                    self.end(key, draft);
                }
            }
            Err(why) => {
                let message = format!("The agent could not write the task's checkpoint: {why}");
                let draft = StatusDraft::agent(TaskState::Failed, Reason::ContainerLaunchFailed, message);
                self.report_status_unsaved(key, draft);
                self.kill_group(key, &group);
            }
        }
        self.advance(&run);
    }

    /// Terminates a task whose own container has exited.
    pub(super) fn task_exited(&mut self, key: &TaskKey, container: &Container) {
        let Some(draft) = self.draft_of_exit(key, container) else { return };
        if let ContainerState::Failed(_) = container.state
            && draft.state != TaskState::Killed
        {
            self.counts.launch_errors += 1;
        }
        self.end(key, draft);
    }

    /// The last update of a task whose own container has exited.
    fn draft_of_exit(&self, key: &TaskKey, container: &Container) -> Option<StatusDraft> {
        let task = self.task(key)?;
        let was_killed = task.kill.is_some();
        let exit = match &container.state {
            ContainerState::Running => return None,
            ContainerState::Failed(failure) if was_killed || failure.kind == LaunchFailureKind::Killed => {
                return Some(killed_during_launch());
            }
            ContainerState::Failed(failure) => return Some(status::of_failure(failure)),
            ContainerState::Lost(why) => {
                let state = if was_killed { TaskState::Killed } else { TaskState::Failed };
                return Some(StatusDraft::agent(state, Reason::ExecutorTerminated, why.as_str()));
            }
            ContainerState::Exited(exit) => *exit,
        };

        match exit.killed {
            Some(KillCause::DiskQuota) => {
                return Some(limits::of_disk(container.over_quota.clone(), &task.resources));
            }
            Some(KillCause::Unhealthy) => return Some(checks::of_unhealthy(task, exit)),
            _ => {}
        }

        // The default executor exited first, and nobody had asked to kill the task.
        if let Some(executor) = container.parent.as_ref().and_then(|id| self.containers.get(id))
            && executor.has_ended()
            && !was_killed
            && matches!(exit.killed, None | Some(KillCause::Requested))
        {
            return Some(match exit.status {
                ExitStatus::Signal(_) => {
                    let (resources, _) = self.needed_size(&task.run).unwrap_or_default();
                    status::of_executor_end(&executor.state, executor.over_quota.clone(), &resources)
                }
                ExitStatus::Code(_) => {
                    status::of_exit(ContainerExit { killed: None, ..exit }, &task.info, &task.resources)
                }
            });
        }

        // Mesos: a command that exits by itself after the kill was requested counts as killed.
        let killed = exit.killed.or(was_killed.then_some(KillCause::Requested));
        let mut draft = status::of_exit(ContainerExit { killed, ..exit }, &task.info, &task.resources);
        if let Some(owner) = self.departed_owner(task)
            && let Some(message) = &mut draft.message
            && draft.state == TaskState::Killed
        {
            *message = format!("{message}: it stops with {owner}, whose network it uses");
        }
        Some(draft)
    }

    /// Reports tasks that the master expects here and that never arrived.
    pub(super) fn reconcile(&mut self, message: &link::ReconcileTasks) {
        for (index, task) in message.task_ids.iter().enumerate() {
            // With an empty launch id, `launch_of` searches by task id.
            let launch = message.launch_ids.get(index).map_or("", String::as_str);
            let key = self.launch_of(&message.framework_id, task, launch);
            if !self.knows_task(&key) {
                let why = "The agent does not know the task";
                let draft = StatusDraft::agent(TaskState::Dropped, Reason::Reconciliation, why);
                self.report_unknown_task(&key, draft);
            }
        }
    }
}

fn key_of(task: &NewTask) -> LaunchKey {
    (TaskId::from(&task.info.task_id), task.launch.clone())
}

/// A task that is not on disk yet.
pub(super) fn new_task(
    run: Arc<RunId>,
    NewTask { info, launch }: NewTask,
    container: Option<ContainerId>,
    framework: &v1::FrameworkInfo,
) -> Task {
    let user = info.command.as_ref().and_then(|c| c.user.as_deref());
    Task {
        user: Some(model::user::of_task(user, &framework.user).to_owned()),
        run,
        launch,
        group: Arc::default(),
        container,
        epoch: 0,
        resources: Resources::none(),
        stage: Stage::Saving,
        state: TaskState::Staging,
        kill: None,
        statuses: Vec::new(),
        info,
    }
}

/// Validates a task as far as the agent can, and sets its resources.
fn validate(task: &mut Task) -> Result<(), String> {
    let run = &task.run;
    let ids = [run.framework.as_str(), run.task.as_str(), run.executor.as_str()];
    for (id_kind, id) in ["framework", "task", "executor"].into_iter().zip(ids) {
        model::ids::check(id).map_err(|error| format!("Invalid {id_kind} id: {error}"))?;
        if !model::file_names::fits(id) {
            return Err(format!(
                "The {id_kind} id is too long: as a file name it may have 255 bytes, and each %, / or \\ in it takes three"
            ));
        }
    }
    // Only a command task shares its executor's container.
    let is_command = task.container.as_ref() == Some(&run.container);
    if is_command && (task.info.executor.is_some() || task.info.command.is_none()) {
        // Same message as in Mesos.
        let why = "Task should have at least one (but not both) of CommandInfo or ExecutorInfo present";
        return Err(why.to_owned());
    }
    task.resources = Resources::from_wire(&task.info.resources).map_err(|error| error.to_string())?;
    limits::check(&task.info, &task.resources)
}

/// The termination of a task whose container was killed before its command was started.
fn killed_during_launch() -> StatusDraft {
    let why = "The task was killed before its command was started";
    StatusDraft::agent(TaskState::Killed, Reason::TaskKilledDuringLaunch, why)
}

/// The termination of a task that was killed before its executor got it.
pub(super) fn killed_before_delivery(task: &Task) -> StatusDraft {
    let why = match (&task.container, &*task.group) {
        (Some(_), []) => return killed_during_launch(),
        // Same messages as in Mesos.
        (None, []) => "Killed before delivery to the executor",
        _ => "A task within the task group was killed before delivery to the executor",
    };
    StatusDraft::agent(TaskState::Killed, Reason::TaskKilledDuringLaunch, why)
}
