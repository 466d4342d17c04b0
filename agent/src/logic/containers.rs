//! The tree of containers. Executors and standalone containers are roots; tasks of a group and containers launched
//! through the API are nested.
//!
//! A container is closed when it has exited and all containers within it are closed. Only then is the exit of its
//! executor or task reported. `clients` has what is special about the containers of API calls.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use model::{ContainerId, FrameworkId, TaskState};
use runtime::CheckResults;
use wire::v1;

use super::clients::{self, ClientContainer};
use super::effect::{Effect, RunId, SandboxName};
use super::event::{ContainerExit, ContainerState};
use super::state::{ExecutorKind, ExecutorStage, Framework, Stage, State, TaskKey};
use super::status::StatusDraft;

/// A container, or a command in one.
#[derive(Clone, Debug)]
pub struct Container {
    pub id: ContainerId,
    pub parent: Option<ContainerId>,
    /// The containers in it.
    pub(super) children: BTreeSet<ContainerId>,
    pub(super) owner: Owner,
    /// Process id of its first process on the host, once its command runs.
    pub pid: Option<u32>,
    /// The container's interfaces, unless it uses the host's network.
    pub networks: Vec<v1::NetworkInfo>,
    /// Whether its command was started.
    pub has_started: bool,
    /// Set when it is killed for exceeding its disk quota: a message with its usage.
    pub(super) over_quota: Option<String>,
    /// The grace period of that kill.
    pub(super) eviction_grace: Option<Duration>,
    /// Latest results of its checks.
    pub(super) checked: Option<CheckResults>,
    /// Whether and how it has exited.
    pub state: ContainerState,
    /// Whether the container and all its descendants have exited.
    pub(super) is_closed: bool,
}

#[derive(Clone, Debug)]
pub(super) enum Owner {
    /// A run of an executor.
    Executor(Arc<RunId>),
    /// A task of a default executor.
    Task(TaskKey),
    /// An API call.
    Client(Arc<ClientContainer>),
    /// An exec session: only a command, which shares everything with the parent container. Nothing waits for it to
    /// exit.
    Session,
}

impl Container {
    pub fn has_ended(&self) -> bool {
        self.state != ContainerState::Running
    }

    /// Whether its command runs.
    pub fn is_running(&self) -> bool {
        self.has_started && !self.has_ended()
    }

    pub(super) fn is_session(&self) -> bool {
        matches!(self.owner, Owner::Session)
    }

    /// Whether it belongs to an API call, and not to a task or executor.
    pub fn is_of_client(&self) -> bool {
        matches!(self.owner, Owner::Client(_) | Owner::Session)
    }

    /// The exit status of its command, if known.
    pub fn exit(&self) -> Option<ContainerExit> {
        match &self.state {
            ContainerState::Exited(exit) => Some(*exit),
            ContainerState::Failed(failure) if self.is_of_client() => Some(clients::exit_of(failure)),
            _ => None,
        }
    }
}

/// The id of a container in another one. Mesos: `parent.child`, which is why neither may have a dot in it.
#[must_use]
pub fn nested_id(parent: &ContainerId, id: &str) -> ContainerId {
    ContainerId::new(format!("{parent}.{id}"))
}

/// The parent in a flattened id. Only API containers have such ids.
pub(super) fn outer_id(id: &ContainerId) -> Option<ContainerId> {
    id.as_str().rsplit_once('.').map(|(parent, _)| ContainerId::new(parent))
}

/// Converts a container's id to Mesos' nested form.
pub(super) fn wire_id(
    containers: &BTreeMap<ContainerId, Arc<Container>>,
    id: &ContainerId,
) -> v1::ContainerId {
    // An API container's id includes its parent's. For a task of a group, only its record names the parent.
    let (parent, value) = match id.as_str().rsplit_once('.') {
        Some((parent, value)) => (Some(ContainerId::new(parent)), value),
        None => (containers.get(id).and_then(|container| container.parent.clone()), id.as_str()),
    };
    let parent = parent.map(|parent| Box::new(wire_id(containers, &parent)));
    v1::ContainerId { value: value.to_owned(), parent }
}

/// The outermost ancestor of `container`, or `container` itself if it has no parent.
pub(super) fn root_of<'a>(
    containers: &'a BTreeMap<ContainerId, Arc<Container>>,
    container: &'a Container,
) -> &'a Container {
    let mut root = container;
    while let Some(parent) = root.parent.as_ref().and_then(|parent| containers.get(parent)) {
        root = parent;
    }
    root
}

/// A container and all within it, parents first.
pub(super) fn within<'a>(
    containers: &'a BTreeMap<ContainerId, Arc<Container>>,
    id: &ContainerId,
) -> Vec<&'a Arc<Container>> {
    let mut subtree: Vec<&Arc<Container>> = containers.get(id).into_iter().collect();
    let mut index = 0;
    while let Some(parent) = subtree.get(index).copied() {
        subtree.extend(parent.children.iter().filter_map(|child| containers.get(child)));
        index += 1;
    }
    subtree
}

/// The sandbox of a container; none for an exec session.
pub(super) fn sandbox_of(
    containers: &BTreeMap<ContainerId, Arc<Container>>,
    id: &ContainerId,
) -> Option<SandboxName> {
    let container = containers.get(id)?;
    match &container.owner {
        Owner::Executor(run) => Some(SandboxName::of_run(run.clone())),
        Owner::Task(_) => {
            let executor = sandbox_of(containers, container.parent.as_ref()?)?;
            Some(SandboxName { task: Some(id.clone()), ..executor })
        }
        Owner::Client(client) => Some(SandboxName::of_run(client.run.clone())),
        Owner::Session => None,
    }
}

/// Whether a container is closed, or its task or executor has exited before its start; none for an unknown container.
pub(super) fn has_ended(
    containers: &BTreeMap<ContainerId, Arc<Container>>,
    frameworks: &BTreeMap<FrameworkId, Framework>,
    id: &ContainerId,
) -> Option<bool> {
    let container = containers.get(id)?;
    Some(match &container.owner {
        Owner::Task((framework, key)) => frameworks.get(framework)?.tasks.get(key)?.stage == Stage::Ended,
        Owner::Executor(run) => {
            let executor = frameworks.get(&run.framework)?.executors.get(&run.key())?;
            executor.stage == ExecutorStage::Ended
        }
        Owner::Client(_) | Owner::Session => container.is_closed,
    })
}

/// Whether and how a container exited.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Ending {
    Unknown,
    /// The container is running or starting.
    Pending,
    /// The container has exited, with this status if known.
    Ended(Option<ContainerExit>),
}

impl State {
    /// Adds the record of a container that has not started yet, and links it to its parent.
    pub(super) fn add_container(&mut self, id: &ContainerId, parent: Option<&ContainerId>, owner: Owner) {
        let container = Container {
            id: id.clone(),
            parent: parent.cloned(),
            children: BTreeSet::new(),
            owner,
            pid: None,
            networks: Vec::new(),
            has_started: false,
            over_quota: None,
            eviction_grace: None,
            checked: None,
            state: ContainerState::Running,
            is_closed: false,
        };
        self.containers.insert(id.clone(), Arc::new(container));
        if let Some(parent) = parent
            && let Some(parent) = self.container_mut(parent)
        {
            parent.children.insert(id.clone());
        }
    }

    /// Removes the records of a container and of the API containers nested in it.
    pub(super) fn forget_container(&mut self, id: &ContainerId) {
        let Some(container) = self.containers.remove(id) else { return };
        if let Some(parent) = &container.parent
            && let Some(parent) = self.container_mut(parent)
        {
            parent.children.remove(id);
        }
        self.forget_clients_in(&container, |_| true);
        if let Owner::Client(_) = container.owner {
            self.effects.push(Effect::Destroy { container: id.clone() });
        }
        self.forgotten.insert(id.clone(), container);
    }

    pub(super) fn container_mut(&mut self, id: &ContainerId) -> Option<&mut Container> {
        self.containers.get_mut(id).map(Arc::make_mut)
    }

    /// Whether a container has exited, as far as is known.
    pub(super) fn has_container_ended(&self, id: &ContainerId) -> bool {
        self.containers.get(id).is_some_and(|container| container.has_ended())
    }

    /// The task whose command is the first process of a container.
    pub(super) fn task_in(&self, id: &ContainerId) -> Option<TaskKey> {
        match &self.containers.get(id)?.owner {
            Owner::Task(key) => Some(key.clone()),
            Owner::Executor(run) => {
                let executor = self.executor(run)?;
                let ExecutorKind::Command(_) = executor.kind else { return None };
                Some((run.framework.clone(), executor.tasks.first()?.clone()))
            }
            Owner::Client(_) | Owner::Session => None,
        }
    }

    /// Whether and how a container exited.
    pub fn ending(&self, id: &ContainerId) -> Ending {
        match has_ended(&self.containers, &self.frameworks, id) {
            None => Ending::Unknown,
            Some(false) => Ending::Pending,
            Some(true) => Ending::Ended(self.containers.get(id).and_then(|container| container.exit())),
        }
    }

    /// Like [`State::ending`], for a client that has waited: the record may have been removed in the last step.
    pub fn awaited_ending(&self, id: &ContainerId) -> Ending {
        match self.ending(id) {
            Ending::Unknown => Ending::Ended(self.forgotten.get(id).and_then(|container| container.exit())),
            ending => ending,
        }
    }

    pub(super) fn container_connected(&mut self, id: &ContainerId, networks: Vec<v1::NetworkInfo>) {
        if let Some(container) = self.container_mut(id) {
            container.networks = networks;
        }
    }

    /// Reports TASK_STARTING for the container's task, if that is still staging.
    pub(super) fn container_prepared(&mut self, id: &ContainerId) {
        let Some(key) = self.task_in(id) else { return };
        if self.task(&key).is_some_and(|t| t.stage == Stage::Launching && t.state == TaskState::Staging) {
            self.report_status(&key, StatusDraft::executor(TaskState::Starting));
        }
    }

    /// Records that a container's command runs, and reports TASK_RUNNING for its task, if it has one.
    pub(super) fn container_started(&mut self, id: &ContainerId, pid: u32) {
        // `ContainerPrepared` may have been skipped, as after a reattach, and TASK_STARTING comes first.
        self.container_prepared(id);
        let Some(container) = self.container_mut(id).filter(|container| !container.has_ended()) else {
            return;
        };
        (container.pid, container.has_started) = (Some(pid), true);
        if let Owner::Executor(run) = container.owner.clone() {
            self.executor_started(&run);
            self.report_changed_address(&run);
        }
        let Some(key) = self.task_in(id) else { return };
        let Some(task) = self.task_mut(&key).filter(|task| task.stage != Stage::Ended) else { return };
        task.stage = Stage::Running;
        let was_killed = task.kill.is_some();
        if matches!(task.state, TaskState::Staging | TaskState::Starting) {
            self.report_status(&key, StatusDraft::executor(TaskState::Running));
        }
        // The kill was requested during the launch.
        if was_killed {
            self.report_killing(&key);
        }
    }

    /// The first process of a container has exited, or could not be started.
    pub(super) fn container_ended(&mut self, id: &ContainerId, state: ContainerState) {
        if let Some(container) = self.container_mut(id).filter(|container| !container.has_ended()) {
            container.state = state;
            self.settle_container(id);
        }
    }

    /// Handles a container's exit: kills its children, and closes it if none are left.
    pub(super) fn settle_container(&mut self, id: &ContainerId) {
        let Some(container) = self.containers.get(id).cloned() else { return };
        self.kill_children(&container);
        self.close_container(id);
    }

    /// Kills the children of an exited container.
    fn kill_children(&mut self, container: &Container) {
        let children = container.children.iter().filter_map(|child| self.containers.get(child));
        let running = children.filter(|child| !child.has_ended() && !child.is_session());
        let running: Vec<ContainerId> = running.map(|child| child.id.clone()).collect();
        if let Owner::Executor(run) = &container.owner
            && !running.is_empty()
            && let Some(executor) = self.executor_mut(run)
        {
            // The executor accepts no more tasks.
            (executor.stage, executor.deadline) = (ExecutorStage::Ending, None);
        }
        let kill = |container| Effect::Kill { container, grace: Duration::ZERO };
        self.effects.extend(running.into_iter().map(kill));
    }

    /// Closes an exited container once all its children but sessions are closed, and terminates its task or executor.
    /// Then tries to close its parent, which may have waited for it.
    fn close_container(&mut self, id: &ContainerId) {
        let is_open = |child: &ContainerId| {
            self.containers.get(child).is_some_and(|child| !child.is_closed && !child.is_session())
        };
        let Some(container) = self.containers.get(id) else { return };
        let can_close =
            container.has_ended() && !container.is_closed && !container.children.iter().any(is_open);
        if !can_close {
            return;
        }

        let container = container.clone();
        if let Some(container) = self.container_mut(id) {
            container.is_closed = true;
        }

        match &container.owner {
            Owner::Executor(run) => {
                // Mesos: once an executor has exited, its nested API containers are unknown.
                self.forget_clients_in(&container, |child| !child.is_session());
                self.close_executor(run);
            }
            Owner::Task(key) => self.task_exited(key, &container),
            Owner::Client(client) => self.client_container_closed(&container, client),
            Owner::Session => self.remember_end(id),
        }

        if let Some(parent) = &container.parent {
            self.close_container(parent);
        }
    }
}
