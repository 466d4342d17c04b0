//! Snapshots of the state for the HTTP API.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use model::{AgentId, ContainerId, FrameworkId, Resources, Timestamp};
use wire::v1;

use super::containers::{Container, has_ended, root_of, sandbox_of, wire_id, within};
use super::counts::Counts;
use super::effect::{RunId, SandboxName};
use super::executor::{size_of, sum_of_resources};
use super::kept_roots::KeptRoots;
use super::report::container_status;
use super::state::{Executor, ExecutorStage, Framework, Settings, Stage, State, Task};

/// A snapshot of the state for the HTTP API. It shares its rows with the state.
#[derive(Clone, Debug)]
pub struct View {
    pub settings: Arc<Settings>,
    /// All resources, with dynamic reservations and persistent volumes.
    pub total: Arc<Resources>,
    /// Terminal operations whose status is not acknowledged yet.
    pub ended_operations: Arc<Vec<v1::Operation>>,
    /// Operations whose results are not on disk yet.
    pub pending_operations: VecDeque<v1::Operation>,
    /// The agent's id, once registered.
    pub agent: Option<AgentId>,
    pub registered: bool,
    /// The problem that keeps the agent from running new tasks, as a sentence for operators.
    pub problem: Option<String>,
    /// Settings and start of a drain, while the master kills the tasks for it.
    pub drain: Option<(v1::DrainConfig, Timestamp)>,
    /// Frameworks with executors.
    pub frameworks: BTreeMap<FrameworkId, Framework>,
    /// Frameworks without executors, oldest first.
    pub completed_frameworks: VecDeque<Framework>,
    pub containers: BTreeMap<ContainerId, Arc<Container>>,
    pub counts: Counts,
    /// Number of sandboxes that wait for garbage collection.
    pub garbage: usize,
    /// Age at which sandboxes are deleted now.
    pub garbage_age: Duration,
    pub(super) roots: KeptRoots,
}

impl State {
    /// A snapshot of the state for the HTTP API.
    pub fn view(&self) -> View {
        View {
            settings: self.settings.clone(),
            total: self.operations.total.clone(),
            ended_operations: self.operations.ended.clone(),
            pending_operations: self.operations.queue.clone(),
            agent: self.agent.clone(),
            registered: self.registered_link().is_some(),
            problem: self.problem_text(),
            drain: self.drain,
            frameworks: self.frameworks.clone(),
            completed_frameworks: self.completed_frameworks.clone(),
            containers: self.containers.clone(),
            counts: self.counts,
            garbage: self.garbage.len(),
            garbage_age: self.garbage_age(),
            roots: self.roots.clone(),
        }
    }
}

impl View {
    /// Tasks whose terminal update is not acknowledged yet.
    pub fn tasks(&self) -> impl Iterator<Item = &Arc<Task>> {
        self.frameworks.values().flat_map(|framework| framework.tasks.values())
    }

    /// Executors that are not completed, including command executors.
    pub fn executors(&self) -> impl Iterator<Item = &Arc<Executor>> {
        self.frameworks.values().flat_map(|framework| framework.executors.values())
    }

    /// An executor's tasks whose terminal update is not acknowledged yet.
    pub fn tasks_of(&self, executor: &Executor) -> impl Iterator<Item = &Arc<Task>> {
        let framework = self.frameworks.get(&executor.run.framework);
        executor.tasks.iter().filter_map(move |key| framework?.tasks.get(key))
    }

    /// Executors whose containers run.
    pub fn running_executors(&self) -> impl Iterator<Item = &Arc<Executor>> {
        self.executors().filter(move |executor| self.is_running(&executor.run.container))
    }

    /// Runs whose sandboxes are in use, with the resources of their containers. The quota of a sandbox is for all tasks
    /// in it.
    pub fn running_sandboxes(&self) -> impl Iterator<Item = (&Arc<RunId>, Resources)> {
        let executor_sandboxes =
            self.running_executors().map(move |executor| (&executor.run, self.resources_of(executor)));
        let standalone = self.client_containers().filter(|(container, _)| container.parent.is_none());
        let standalone = standalone.filter_map(|(container, _)| {
            let (resources, _) = container.client_size().unwrap_or_default();
            Some((&container.client()?.run, resources))
        });
        executor_sandboxes.chain(standalone)
    }

    /// Whether the first process of a container runs.
    fn is_running(&self, container: &ContainerId) -> bool {
        self.containers.get(container).is_some_and(|container| container.is_running())
    }

    /// Whether a container runs, or will.
    pub fn is_live(&self, container: &ContainerId) -> bool {
        has_ended(&self.containers, &self.frameworks, container) == Some(false)
    }

    /// The running containers of an executor: its own, then its tasks'.
    pub fn containers_of(&self, executor: &Executor) -> impl Iterator<Item = &Arc<Container>> {
        let nested = executor.tasks.iter().filter_map(move |(_, launch)| self.containers.get(launch));
        // A command task's launch id names the executor's own container, which must not be listed twice.
        let nested = nested.filter(|container| container.parent.is_some());
        let executor_container = self.containers.get(&executor.run.container);
        executor_container.into_iter().chain(nested).filter(|container| container.is_running())
    }

    /// Resources of an executor and its non-terminal tasks. Mesos: a command executor has its task's resources, even
    /// after the task has terminated.
    pub fn resources_of(&self, executor: &Executor) -> Resources {
        let tasks = self.tasks_of(executor);
        if executor.kind.info().is_none() {
            let task = tasks.chain(&executor.completed).next();
            return task.map(|task| task.resources.clone()).unwrap_or_default();
        }
        sum_of_resources(executor, tasks.filter(|task| task.stage != Stage::Ended).map(|task| &**task))
    }

    /// Limits of an executor's container above its resources, by resource.
    pub fn limits_of(&self, executor: &Executor) -> BTreeMap<String, v1::value::Scalar> {
        let live = self.tasks_of(executor).filter(|task| task.stage != Stage::Ended);
        size_of(executor, &live.map(|task| &**task).collect::<Vec<_>>()).1
    }

    /// Resources that are in use.
    pub fn used_resources(&self) -> Resources {
        let mut used = Resources::none();
        let running = self.executors().filter(|executor| executor.stage != ExecutorStage::Ended);
        running.for_each(|executor| used.add(&self.resources_of(executor)));
        used
    }

    /// Converts a container's id to Mesos' nested form.
    pub fn wire_id(&self, container: &ContainerId) -> v1::ContainerId {
        wire_id(&self.containers, container)
    }

    /// The container that an id in a call names. Calls name the container of a group's task as `executor.task`,
    /// while the state knows it as `task` alone.
    pub fn resolve(&self, id: &ContainerId) -> ContainerId {
        let Some((parent, rest)) = id.as_str().split_once('.') else { return id.clone() };
        let child = rest.split('.').next().unwrap_or(rest);
        let actual_parent = self.containers.get(child).and_then(|row| row.parent.as_ref());
        if actual_parent.is_some_and(|actual_parent| actual_parent.as_str() == parent) {
            ContainerId::new(rest)
        } else {
            id.clone()
        }
    }

    /// Whether a container's main command is a task.
    pub fn is_task(&self, container: &ContainerId) -> bool {
        self.tasks().any(|task| task.container.as_ref() == Some(container))
    }

    /// The sandbox of a container; none for an exec session.
    pub fn sandbox_of(&self, container: &ContainerId) -> Option<SandboxName> {
        sandbox_of(&self.containers, container)
    }

    /// A container and all within it, parents first.
    pub fn within(&self, container: &ContainerId) -> Vec<&Arc<Container>> {
        within(&self.containers, container)
    }

    /// Running API containers, each with whether its root is a standalone container.
    pub fn client_containers(&self) -> impl Iterator<Item = (&Arc<Container>, bool)> {
        let running = self.containers.values().filter(|row| row.is_of_client() && row.is_running());
        running.map(move |container| (container, root_of(&self.containers, container).is_of_client()))
    }

    pub fn container_status(&self, container: &ContainerId) -> Option<v1::ContainerStatus> {
        let row = self.containers.get(container)?;
        Some(container_status(row, &self.containers, &self.frameworks, &self.settings.host_ip))
    }
}
