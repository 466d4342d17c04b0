//! Containers launched through the API, standalone or nested. Each has its own sandbox.
//!
//! They are not checkpointed, and schedulers get no updates about them. A restarted agent recovers them from their exit
//! records alone, so WAIT still returns their exit status.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::{ContainerId, Instant, Resources};
use security::Caller;
use security::access::Path;
use wire::v1;

use super::containers::{Container, Owner, outer_id, root_of, sandbox_of};
use super::effect::{Effect, Launch, Program, RunId};
use super::event::{ContainerExit, ContainerState, ExitStatus, KillCause, LaunchFailure, LaunchFailureKind};
use super::garbage::Garbage;
use super::kills::DEFAULT_GRACE;
use super::state::{ContainerSize, Executor, Framework, State};

/// Maximum number of exited API containers whose records are kept. Mesos: keeps all of them while their parent lives.
const MAX_ENDED: usize = 1000;

/// The user of standalone containers: the agent's own.
const OWN_USER: &str = "root";

/// The additional state of a container launched through the API.
#[derive(Clone, Debug)]
pub(super) struct ClientContainer {
    /// Names its sandbox.
    pub(super) run: Arc<RunId>,
    /// The container described as a task; unknown after an agent restart.
    pub(super) task: Option<Arc<v1::TaskInfo>>,
}

/// A container that an API call launches.
#[derive(Clone, Debug)]
pub struct ClientLaunch {
    /// Includes the parent's id; see [`nested_id`](super::nested_id).
    pub container: ContainerId,
    /// The command, image, resources and limits, described as a task.
    pub task: Arc<v1::TaskInfo>,
    pub caller: Caller,
}

/// Why a container of an API call is not launched.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ClientLaunchError {
    /// A container with this id is still running. Mesos: 202.
    Exists,
    /// The parent container doesn't run. Mesos: 400.
    NoParent,
}

impl Container {
    pub(super) fn client(&self) -> Option<&ClientContainer> {
        if let Owner::Client(client) = &self.owner { Some(client) } else { None }
    }

    /// Resources and limits of an API container; none if it has none, or after an agent restart.
    pub fn client_size(&self) -> Option<ContainerSize> {
        let task = self.client()?.task.as_ref().filter(|task| !task.resources.is_empty())?;
        Some((Resources::from_wire(&task.resources).unwrap_or_default(), task.limits.clone()))
    }
}

impl State {
    /// Checks that an API call may launch a container: its id is unused or that of a closed API container, and its parent runs.
    pub fn check_client_launch(&self, id: &ContainerId) -> Result<(), ClientLaunchError> {
        if self.containers.get(id).is_some_and(|container| !container.is_of_client() || !container.is_closed)
        {
            return Err(ClientLaunchError::Exists);
        }
        let is_running = |parent: &ContainerId| {
            let container = self.containers.get(parent);
            container.is_some_and(|container| !container.has_ended() && !container.is_session())
        };
        if outer_id(id).is_some_and(|parent| !is_running(&parent)) {
            return Err(ClientLaunchError::NoParent);
        }
        Ok(())
    }

    /// Launches a container for an API call. Ignored if [`State::check_client_launch`] fails.
    pub(super) fn launch_client_container(&mut self, launch: ClientLaunch) {
        let ClientLaunch { container: id, task, caller } = launch;
        if self.check_client_launch(&id).is_err() {
            return;
        }

        // The id of a container that has exited can be used again.
        self.forget_container(&id);
        self.take_from_garbage(&id);

        let parent = outer_id(&id);
        let run = Arc::new(RunId::of_client(id.clone()));
        let parent_sandbox = parent.as_ref().and_then(|parent| sandbox_of(&self.containers, parent));
        let enclosing = self.executor_around(parent.as_ref());
        let launch = Launch {
            run: run.clone(),
            framework: Arc::new(framework_of(enclosing, caller)),
            paths: enclosing
                .map_or_else(|| vec![Path::root()], |(executor, framework)| framework.paths_of(executor)),
            program: Program::Client { parent: parent_sandbox, task: task.clone() },
            // Validated with the call.
            resources: Resources::from_wire(&task.resources).unwrap_or_default(),
            grace: DEFAULT_GRACE,
            epoch: 0,
            joined_network: None,
        };

        let owner = Owner::Client(Arc::new(ClientContainer { run, task: Some(task) }));
        self.add_container(&id, parent.as_ref(), owner);
        self.effects.push(Effect::Launch(Box::new(launch)));
    }

    /// The executor that a container belongs to, with its framework.
    fn executor_around(&self, container: Option<&ContainerId>) -> Option<(&Executor, &Framework)> {
        let Owner::Executor(run) = &root_of(&self.containers, self.containers.get(container?)?).owner else {
            return None;
        };
        Some((self.executor(run)?, self.frameworks.get(&run.framework)?))
    }

    /// The result of a launch that a client waits for; none while it is in progress.
    pub fn started(&self, id: &ContainerId) -> Option<Result<(), LaunchFailure>> {
        let Some(container) = self.containers.get(id).or_else(|| self.forgotten.get(id)) else {
            let message = "The container was removed during its launch".to_owned();
            return Some(Err(LaunchFailure { kind: LaunchFailureKind::Failed, message }));
        };
        match &container.state {
            ContainerState::Running => container.has_started.then_some(Ok(())),
            ContainerState::Exited(_) => Some(Ok(())),
            // Mesos executes the command only after it has answered, so a missing program doesn't fail the launch.
            ContainerState::Failed(LaunchFailure { kind: LaunchFailureKind::Program, .. }) => Some(Ok(())),
            ContainerState::Failed(failure) => Some(Err(failure.clone())),
            ContainerState::Lost(why) => {
                Some(Err(LaunchFailure { kind: LaunchFailureKind::Failed, message: why.clone() }))
            }
        }
    }

    /// Records an exec session, unless its id is taken or its parent is unknown. If it has just exited, its exit event follows.
    pub(super) fn session_started(&mut self, id: &ContainerId, pid: u32) {
        let is_id_free =
            self.containers.get(id).is_none_or(|existing| existing.is_of_client() && existing.is_closed);
        let Some(parent) = outer_id(id).filter(|parent| is_id_free && self.containers.contains_key(parent))
        else {
            return;
        };
        self.forget_container(id);
        self.add_container(id, Some(&parent), Owner::Session);
        if let Some(session) = self.container_mut(id) {
            (session.pid, session.has_started) = (Some(pid), true);
        }
    }

    /// Releases an API container in which nothing runs anymore, and queues its sandbox for garbage collection.
    pub(super) fn client_container_closed(&mut self, container: &Container, client: &ClientContainer) {
        self.effects.push(Effect::Release { container: container.id.clone() });
        self.garbage.push_back(Garbage { finished: self.now.instant, run: client.run.clone(), logs: None });
        self.remember_end(&container.id);
    }

    /// Keeps the record of a container that has exited, and forgets the oldest one if there are too many.
    pub(super) fn remember_end(&mut self, id: &ContainerId) {
        self.ended_clients.push_back(id.clone());
        if self.ended_clients.len() <= MAX_ENDED {
            return;
        }
        let Some(oldest) = self.ended_clients.pop_front() else { return };
        // The id may have been reused since, by a container that still runs or that has a later entry in the queue.
        let has_ended = self
            .containers
            .get(&oldest)
            .is_some_and(|container| container.is_of_client() && container.is_closed);
        if has_ended && !self.ended_clients.contains(&oldest) {
            self.forget_container(&oldest);
        }
    }

    /// Removes the records of the API containers directly within `container` that `is_forgotten` selects.
    pub(super) fn forget_clients_in(
        &mut self,
        container: &Container,
        is_forgotten: impl Fn(&Container) -> bool,
    ) {
        for child in &container.children {
            if self.containers.get(child).is_some_and(|child| child.is_of_client() && is_forgotten(child)) {
                self.forget_container(child);
            }
        }
    }

    /// Removes the record and the sandbox of an exited API container.
    pub(super) fn remove_container(&mut self, id: &ContainerId) {
        if self.containers.get(id).is_some_and(|container| !container.is_of_client() || !container.is_closed)
        {
            return;
        }
        self.forget_container(id);
        if self.take_from_garbage(id) {
            self.effects.push(Effect::DeleteSandbox { container: id.clone() });
        }
    }

    /// Removes an API container's sandbox from the garbage collection queue; false if it isn't queued.
    fn take_from_garbage(&mut self, id: &ContainerId) -> bool {
        let length_before = self.garbage.len();
        self.garbage.retain(|Garbage { run, .. }| !run.is_of_client() || run.container != *id);
        self.garbage.len() < length_before
    }

    /// A client has received a container's exit status. Mesos: a standalone container's status can be read only once.
    pub(super) fn exit_reported(&mut self, id: &ContainerId) {
        let is_standalone = |container: &Container| container.parent.is_none() && container.is_of_client();
        if self.containers.get(id).is_some_and(|container| container.is_closed && is_standalone(container)) {
            self.forget_container(id);
        }
    }

    /// Restores the standalone containers of an earlier process, which are found by their sandboxes. Then removes the
    /// sandboxes of all known API containers from `sandboxes`.
    pub(super) fn recover_standalone(
        &mut self,
        sandboxes: &mut Vec<(Instant, Arc<RunId>)>,
        found_containers: &mut BTreeMap<ContainerId, ContainerState>,
    ) {
        let client_sandboxes = sandboxes.iter().filter(|(_, run)| run.is_of_client());
        let standalone =
            client_sandboxes.map(|(_, run)| run.container.clone()).filter(|id| outer_id(id).is_none());
        for id in standalone.collect::<Vec<_>>() {
            let Some(state) = found_containers.remove(&id) else { continue };
            self.recover_client_container(&id, state);
            let nested = self.recover_clients_in(&id, found_containers);
            self.settle_recovered(&nested);
            self.settle_recovered(&[id]);
        }
        sandboxes.retain(|(_, run)| !run.is_of_client() || !self.containers.contains_key(&run.container));
    }

    /// Restores all containers that API calls have launched in `ancestor` before a restart. Returns them, each after its
    /// parent.
    pub(super) fn recover_clients_in(
        &mut self,
        ancestor: &ContainerId,
        found_containers: &mut BTreeMap<ContainerId, ContainerState>,
    ) -> Vec<ContainerId> {
        // Ids with this prefix are adjacent in the sorted map, and each parent precedes its children.
        let prefix = format!("{ancestor}.");
        let nested = found_containers.range(ContainerId::new(prefix.as_str())..).map(|(id, _)| id.clone());
        let mut nested: Vec<ContainerId> = nested.take_while(|id| id.as_str().starts_with(&prefix)).collect();
        nested.retain(|id| {
            let has_parent = outer_id(id).is_some_and(|parent| self.containers.contains_key(&parent));
            if !has_parent {
                return false;
            }
            let Some(state) = found_containers.remove(id) else { return false };
            self.recover_client_container(id, state);
            true
        });
        nested
    }

    /// Restores the record of an API container, and reattaches to it if it still runs. Its task description is lost.
    fn recover_client_container(&mut self, id: &ContainerId, state: ContainerState) {
        let run = Arc::new(RunId::of_client(id.clone()));
        if state == ContainerState::Running {
            self.effects.push(Effect::Reattach { run: run.clone(), task: None });
        }
        let owner = Owner::Client(Arc::new(ClientContainer { run, task: None }));
        self.add_container(id, outer_id(id).as_ref(), owner);
        if let Some(container) = self.container_mut(id) {
            (container.has_started, container.state) = (true, state);
        }
    }

    /// Handles the exits that happened while the agent was down. All containers must be restored first.
    pub(super) fn settle_recovered(&mut self, containers: &[ContainerId]) {
        // Parents precede their children in the list, so this settles children first.
        for id in containers.iter().rev() {
            if self.has_container_ended(id) {
                self.settle_container(id);
            }
        }
    }
}

/// The framework of the enclosing executor, with the executor's user. Mesos: nested containers default to that user,
/// and standalone ones to the agent's. For a standalone container the caller stands in for the framework.
fn framework_of(enclosing: Option<(&Executor, &Framework)>, caller: Caller) -> v1::FrameworkInfo {
    let Some((executor, framework)) = enclosing else {
        return v1::FrameworkInfo {
            user: OWN_USER.to_owned(),
            principal: caller.principal,
            ..Default::default()
        };
    };
    let executor_user = executor.kind.command().and_then(|command| command.user.as_deref());
    let user = model::user::of_task(executor_user, &framework.info.user).to_owned();
    v1::FrameworkInfo { user, ..(*framework.info).clone() }
}

/// The exit status of an API container that failed to start. Mesos: as if its command had exited.
pub(super) fn exit_of(failure: &LaunchFailure) -> ContainerExit {
    let (status, killed) = match failure.kind {
        LaunchFailureKind::Killed => (ExitStatus::Signal(9), Some(KillCause::Requested)),
        _ => (ExitStatus::Code(1), None),
    };
    ContainerExit { status, shortage: None, killed }
}
