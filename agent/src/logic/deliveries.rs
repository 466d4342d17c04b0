//! Delivers tasks and scheduler messages to executors, in order; a task only after it is checkpointed. An executor's
//! container is started for its first tasks, and resized before it gets further ones.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::TaskState;
use wire::v1;
use wire::v1::executor::event::{self, Type as EventType};

use super::containers::Owner;
use super::effect::{Effect, Launch, Program, RunId};
use super::executor::size_of;
use super::kills::grace_of;
use super::state::{
    ContainerSize, Delivery, Executor, ExecutorKind, ExecutorStage, LaunchKey, Stage, State, Task, TaskKey,
};
use super::status::StatusDraft;

impl State {
    /// Takes the next step for an executor: starts its container, or gives it what its queue holds, as far as possible.
    pub(super) fn advance(&mut self, run: &RunId) {
        match self.executor(run).map(|executor| executor.stage) {
            Some(ExecutorStage::Saving) => self.launch_executor(run),
            Some(ExecutorStage::Running) => self.deliver(run),
            _ => {}
        }
    }

    /// Starts the container once the first tasks are on disk. If all of them have terminated, the executor is closed.
    fn launch_executor(&mut self, run: &RunId) {
        let delivery = self.next_delivery(run);
        let Some(executor) = self.executor_mut(run) else { return };
        let is_command = executor.kind.is_command();
        let is_custom = executor.kind.is_custom();
        let Some(delivery) = delivery else {
            if executor.queue.is_empty() {
                self.close_executor(run);
            }
            return;
        };

        executor.stage = ExecutorStage::Starting;
        // A command task starts with its container. For other executors the delivery stays queued until they run.
        let launch = match delivery {
            Delivery::Tasks(tasks) if is_command => self.launch_of_command(run, &tasks),
            delivery => {
                executor.queue.push_front(delivery);
                self.launch_of_executor(run)
            }
        };
        self.effects.extend(launch.map(|launch| Effect::Launch(Box::new(launch))));

        if is_custom {
            let deadline = self.now + self.settings.executor_registration_timeout;
            self.set_deadline(run, Some(deadline));
        }
    }

    /// Builds the launch of a command task, the first of `tasks`, and marks the task as launching.
    fn launch_of_command(&mut self, run: &RunId, tasks: &[LaunchKey]) -> Option<Launch> {
        let joined_network =
            self.network_for(self.frameworks.get(&run.framework)?.tasks.get(tasks.first()?)?);
        let framework = self.frameworks.get_mut(&run.framework)?;
        let task = Arc::make_mut(framework.tasks.get_mut(tasks.first()?)?);
        task.stage = Stage::Launching;
        Some(Launch {
            run: task.run.clone(),
            framework: framework.info.clone(),
            paths: vec![task.object(&framework.info).path],
            program: Program::Task(task.info.clone()),
            resources: task.resources.clone(),
            grace: grace_of(&task.info, &self.settings),
            epoch: task.epoch,
            joined_network,
        })
    }

    /// Builds the launch of a custom or default executor, and records the resources that its container starts with.
    fn launch_of_executor(&mut self, run: &RunId) -> Option<Launch> {
        let epoch = self.epoch;
        let grace = self.settings.shutdown_grace;
        let framework = self.frameworks.get(&run.framework)?.info.clone();
        let paths = self.frameworks.get(&run.framework)?.paths_of(self.executor(run)?);
        let (resources, _) = self.needed_size(run)?;
        let executor = self.executor_mut(run)?;
        // Limits above these resources are set with the first task.
        executor.size = Some((resources.clone(), BTreeMap::new()));
        if executor.kind.is_custom() {
            executor.mounted = resources.volumes().cloned().collect();
            executor.gpus = resources.scalar("gpus");
        }
        let program = match &executor.kind {
            ExecutorKind::Command(_) => return None,
            ExecutorKind::Custom(info) => Program::Executor(info.clone()),
            ExecutorKind::Default(info) => Program::Shared(info.clone()),
        };
        let grace = executor.shutdown_grace(grace);
        Some(Launch {
            run: executor.run.clone(),
            framework,
            paths,
            program,
            resources,
            grace,
            epoch,
            joined_network: None,
        })
    }

    /// Pops the front of an executor's queue if it can be delivered. Terminated tasks are left out. Other tasks wait
    /// for the disk, for their resources, and until the containers of an earlier process are gone.
    fn next_delivery(&mut self, run: &RunId) -> Option<Delivery> {
        let is_held = self.has_leftovers() || self.holds_tasks_of(run);
        let framework = self.frameworks.get_mut(&run.framework)?;
        let executor = Arc::make_mut(framework.executors.get_mut(&run.key())?);

        let stage = |key: &LaunchKey| framework.tasks.get(key).map_or(Stage::Ended, |task| task.stage);
        let must_wait = |key: &LaunchKey| match stage(key) {
            Stage::Ended => false,
            stage => is_held || stage == Stage::Saving,
        };

        loop {
            if let Delivery::Tasks(tasks) = executor.queue.front()?
                && tasks.iter().any(must_wait)
            {
                return None;
            }

            match executor.queue.pop_front()? {
                Delivery::Tasks(mut tasks) => {
                    tasks.retain(|key| stage(key) != Stage::Ended);
                    if !tasks.is_empty() {
                        return Some(Delivery::Tasks(tasks));
                    }
                }
                message => return Some(message),
            }
        }
    }

    /// Delivers queued tasks and messages in order, until one has to wait. A custom executor must be connected.
    pub(super) fn deliver(&mut self, run: &RunId) {
        let is_ready = |executor: &Arc<Executor>| !executor.kind.is_custom() || executor.connection.is_some();
        while self.executor(run).is_some_and(is_ready) {
            match self.next_delivery(run) {
                None => return,
                Some(Delivery::Tasks(tasks)) => self.deliver_tasks(run, &tasks),
                Some(Delivery::Message(data)) => {
                    let message = Some(event::Message { data });
                    let event = v1::executor::Event { message, ..executor_event(EventType::Message) };
                    self.send_to_executor(run, event);
                }
            }
        }
    }

    /// Sends tasks to a custom executor after resizing its container, or starts their containers in a default executor.
    fn deliver_tasks(&mut self, run: &RunId, tasks: &[LaunchKey]) {
        self.resize(run);
        let Some(executor) = self.executor(run).cloned() else { return };
        let tasks = tasks.iter().map(|key| (run.framework.clone(), key.clone()));
        match &executor.kind {
            // The task was launched with the container.
            ExecutorKind::Command(_) => {}
            ExecutorKind::Custom(info) => {
                let delivered: Vec<Arc<Task>> = tasks.filter_map(|key| self.mark_delivered(&key)).collect();
                self.send_to_executor(run, launch_event(&delivered, info));
            }
            ExecutorKind::Default(info) => {
                tasks.for_each(|key| self.launch_within(&executor.run, info, &key));
            }
        }
    }

    /// Marks a task of a custom executor as running, and returns it.
    fn mark_delivered(&mut self, key: &TaskKey) -> Option<Arc<Task>> {
        self.task_mut(key)?.stage = Stage::Running;
        self.task(key).cloned()
    }

    /// Starts a task's container, nested in the default executor's.
    fn launch_within(&mut self, parent: &Arc<RunId>, executor: &Arc<v1::ExecutorInfo>, key: &TaskKey) {
        let Some(framework) = self.frameworks.get(&key.0).map(|f| f.info.clone()) else { return };
        let Some(grace) = self.task(key).map(|task| grace_of(&task.info, &self.settings)) else { return };
        let Some(task) = self.task_mut(key) else { return };
        task.stage = Stage::Launching;
        let program = Program::GroupTask {
            parent: parent.clone(),
            executor: executor.clone(),
            task: task.info.clone(),
        };
        let launch = Launch {
            run: task.container_run(),
            paths: vec![task.object(&framework).path],
            framework,
            program,
            resources: task.resources.clone(),
            grace,
            epoch: task.epoch,
            joined_network: None,
        };
        // The task's launch id is also the id of its container.
        self.add_container(&key.1.1, Some(&parent.container), Owner::Task(key.clone()));
        self.effects.push(Effect::Launch(Box::new(launch)));
        self.report_status(key, StatusDraft::executor(TaskState::Starting));
    }

    /// The resources and limits that an executor's container needs for its tasks.
    pub(super) fn needed_size(&self, run: &RunId) -> Option<ContainerSize> {
        let executor = self.executor(run)?;
        let tasks = self.frameworks.get(&run.framework).map(|framework| &framework.tasks)?;
        let live_tasks = executor.tasks.iter().filter_map(|key| tasks.get(key)).map(|task| &**task);
        let live_tasks: Vec<&Task> = live_tasks.filter(|task| task.stage != Stage::Ended).collect();
        Some(size_of(executor, &live_tasks))
    }

    /// Resizes the container of a launched custom executor, if its live tasks need another size than it has.
    pub(super) fn resize(&mut self, run: &RunId) {
        let has_size = |executor: &Arc<Executor>| executor.kind.is_custom() && executor.size.is_some();
        if !self.executor(run).is_some_and(has_size) {
            return;
        }
        let Some(size) = self.needed_size(run) else { return };
        let Some(executor) = self.executor_mut(run).filter(|e| e.size.as_ref() != Some(&size)) else {
            return;
        };
        executor.size = Some(size.clone());
        let (resources, limits) = size;
        self.effects.push(Effect::Resize { container: run.container.clone(), resources, limits });
    }

    /// Sends an event to a custom executor. It is lost if its stream is broken.
    pub(super) fn send_to_executor(&mut self, run: &RunId, event: v1::executor::Event) {
        if let Some(connection) = self.executor(run).and_then(|executor| executor.connection) {
            self.effects.push(Effect::ToExecutor { connection, event: Box::new(event) });
        }
    }
}

impl Task {
    /// The executor's run id, with the task's own container.
    pub(super) fn container_run(&self) -> Arc<RunId> {
        match &self.container {
            Some(container) if *container != self.run.container => {
                Arc::new(RunId { container: container.clone(), ..(*self.run).clone() })
            }
            _ => self.run.clone(),
        }
    }
}

/// An event without content.
pub(super) fn executor_event(kind: EventType) -> v1::executor::Event {
    v1::executor::Event { r#type: Some(kind.into()), ..Default::default() }
}

/// LAUNCH with one task, or LAUNCH_GROUP. Mesos: each task names its executor.
fn launch_event(tasks: &[Arc<Task>], executor: &v1::ExecutorInfo) -> v1::executor::Event {
    let is_group = tasks.iter().any(|task| !task.group.is_empty());
    let with_executor = |task: &Arc<Task>| {
        let mut info = (*task.info).clone();
        info.executor.get_or_insert_with(|| executor.clone());
        info
    };
    let mut tasks: Vec<v1::TaskInfo> = tasks.iter().map(with_executor).collect();
    if is_group {
        let task_group = v1::TaskGroupInfo { tasks };
        let launch_group = Some(event::LaunchGroup { task_group });
        return v1::executor::Event { launch_group, ..executor_event(EventType::LaunchGroup) };
    }
    let launch = tasks.pop().map(|task| event::Launch { task });
    v1::executor::Event { launch, ..executor_event(EventType::Launch) }
}
