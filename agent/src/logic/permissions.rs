//! Authorization objects for tasks, executors and containers, and the part of a view that a client may see.

use std::collections::BTreeSet;
use std::sync::Arc;

use model::masking::{mask_executor, mask_task_info};
use model::resources::resources_of_operation;
use model::{ContainerId, ExecutorId, FrameworkId, Resource, Role, Timestamp};
use security::access::{
    AccessPolicy, AccessRecord, Acls, Action, Object, Path, Restrictions, Rights, Subject, Violation,
};
use wire::v1;

use super::containers::{Container, Owner, outer_id, root_of};
use super::effect::RunId;
use super::state::{Executor, ExecutorKind, Framework, State, Task};
use super::view::View;

impl Task {
    /// The task as an object of authorization: its user and its path.
    pub(super) fn object(&self, framework: &v1::FrameworkInfo) -> Object {
        let role = self.resources.allocated_role().map_or("*", Role::as_str);
        let path = Path::of_task(self.info.labels.as_ref(), role, framework.principal.as_deref());
        Object::user(model::user::of_task(self.user.as_deref(), &framework.user), path)
    }
}

impl Framework {
    /// An executor's current and completed tasks.
    pub(super) fn tasks_of<'a>(&'a self, executor: &'a Executor) -> impl Iterator<Item = &'a Arc<Task>> {
        executor.tasks.iter().filter_map(|key| self.tasks.get(key)).chain(&executor.completed)
    }

    /// The tasks whose containers the agent has started, so whose images it has pulled, with their paths. Those of deleted
    /// teams are left out.
    pub fn started_tasks(&self, grants: &AccessRecord) -> Vec<(Path, &v1::TaskInfo)> {
        let mut started_tasks = Vec::new();
        for task in
            self.executors.values().chain(&self.completed).flat_map(|executor| self.tasks_of(executor))
        {
            let path = task.object(&self.info).path;
            let has_run = task.statuses.iter().any(|status| status.state() == v1::TaskState::TaskRunning);
            let started = task.statuses.first().and_then(|status| status.timestamp).unwrap_or_default();

            // A custom executor can report any task as running.
            if has_run
                && task.container.is_some()
                && !grants.is_of_deleted_team(&path, Timestamp::from_secs_f64(started))
            {
                started_tasks.push((path, &*task.info));
            }
        }
        started_tasks
    }

    /// The objects of an executor: one for each path of its tasks, since these share its sandbox. If `container`
    /// belongs to one of its tasks, the objects have that task's user.
    pub(super) fn objects_of(&self, executor: &Executor, container: Option<&ContainerId>) -> Vec<Object> {
        let task =
            container.and_then(|id| self.tasks_of(executor).find(|task| task.container.as_ref() == Some(id)));
        let executor_user = executor.kind.command().and_then(|command| command.user.as_deref());
        let user = model::user::of_task(
            task.and_then(|task| task.user.as_deref()).or(executor_user),
            &self.info.user,
        );
        self.paths_of(executor).into_iter().map(|path| Object::user(user, path)).collect()
    }

    /// The paths of an executor's tasks, or `/` if none is known.
    pub(super) fn paths_of(&self, executor: &Executor) -> Vec<Path> {
        let paths: BTreeSet<Path> =
            self.tasks_of(executor).map(|task| task.object(&self.info).path).collect();
        if paths.is_empty() { vec![Path::root()] } else { paths.into_iter().collect() }
    }

    /// A copy of the framework with only the executors and roles that a client may see, and with masks in those that it
    /// may not edit. None if no executor is left, unless the client may view the root path.
    fn visible_to(&self, rights: &Rights, action: Action) -> Option<Framework> {
        let is_shown = |executor: &Executor| {
            self.objects_of(executor, None).iter().all(|object| rights.may(action, object))
        };
        let mut row = self.clone();
        row.executors.retain(|_, executor| is_shown(executor));
        row.completed.retain(|executor| is_shown(executor));
        row.mask(rights);
        let is_granted = |path: Path| rights.may(Action::ViewApp, &Object::at(path));
        let info = Arc::make_mut(&mut row.info);
        let is_role_shown = |role: &str| role == "*" || is_granted(Path::of(role));
        info.roles.retain(|role| is_role_shown(role));
        info.role.take_if(|role| !is_role_shown(role));
        info.offer_filters.retain(|role, _| is_role_shown(role));
        (is_granted(Path::root()) || !row.executors.is_empty() || !row.completed.is_empty()).then_some(row)
    }

    /// Masks the tasks and executors that a client may not edit.
    fn mask(&mut self, rights: &Rights) {
        if rights.may_all(&[Action::EditApp]) {
            return;
        }
        let original = self.clone();
        let may_edit = |path: Path| rights.may(Action::EditApp, &Object::at(path));
        let mask_task = |task: &mut Arc<Task>| {
            if !may_edit(task.object(&original.info).path) {
                mask_task_info(Arc::make_mut(&mut Arc::make_mut(task).info));
            }
        };

        self.tasks.values_mut().for_each(mask_task);
        for executor in self.executors.values_mut().chain(&mut self.completed) {
            if original.paths_of(executor).into_iter().all(may_edit) {
                continue;
            }
            let executor = Arc::make_mut(executor);
            executor.completed.iter_mut().for_each(mask_task);
            match &mut executor.kind {
                ExecutorKind::Command(task) => mask_task_info(Arc::make_mut(task)),
                ExecutorKind::Custom(info) | ExecutorKind::Default(info) => {
                    mask_executor(Arc::make_mut(info));
                }
            }
        }
    }

    /// Removes the tasks that a client may not see.
    fn hide_tasks(&mut self, rights: &Rights) {
        let is_shown = |task: &Task| rights.may(Action::ViewTask, &task.object(&self.info));
        self.tasks.retain(|_, task| is_shown(task));
        for executor in self.executors.values_mut().chain(&mut self.completed) {
            Arc::make_mut(executor).completed.retain(|task| is_shown(task));
        }
    }
}

/// A deleted team's sandboxes pass to the cluster, not to a later team with the same name. `objects` are those of a run
/// that `started` at this time.
pub(super) fn disown_deleted_teams(objects: &mut [Object], started: Timestamp, grants: &AccessRecord) {
    for object in objects {
        if grants.is_of_deleted_team(&object.path, started) {
            object.path = Path::root();
        }
    }
}

#[derive(Debug)]
pub enum ContainerOwner {
    /// An executor, with its objects.
    Executor(Vec<Object>),
    /// An API call, outside of any executor.
    Standalone,
    Unknown,
}

/// The workload that a process belongs to if it is started in a container.
#[derive(Debug)]
pub struct Workload {
    pub paths: Vec<Path>,
    pub framework: Arc<v1::FrameworkInfo>,
    /// Whether the container is a default executor's, whose user no launch has checked.
    pub is_default_executor: bool,
}

impl View {
    /// The executor whose own container this is; none for a nested or standalone container.
    pub(crate) fn executor_of(&self, container: &Container) -> Option<&Executor> {
        let Owner::Executor(run) = &container.owner else { return None };
        self.frameworks.get(&run.framework)?.executors.get(&run.key()).map(|executor| &**executor)
    }

    /// The task that describes a container; for an executor, one with only its `ContainerInfo`.
    pub(crate) fn description_of(&self, container: &Container) -> Option<Arc<v1::TaskInfo>> {
        match &container.owner {
            Owner::Task((framework, key)) => {
                Some(self.frameworks.get(framework)?.tasks.get(key)?.info.clone())
            }
            Owner::Client(client) => client.task.clone(),
            Owner::Executor(_) | Owner::Session => Some(match &self.executor_of(container)?.kind {
                ExecutorKind::Command(task) => task.clone(),
                kind => Arc::new(v1::TaskInfo { container: kind.container().cloned(), ..Default::default() }),
            }),
        }
    }

    /// The workload of a running container; none if it is standalone, or within a standalone one.
    pub fn workload_of(&self, id: &ContainerId) -> Option<Workload> {
        let root = root_of(&self.containers, self.containers.get(id)?);
        let executor = self.executor_of(root)?;
        let framework = self.frameworks.get(&executor.run.framework)?;
        Some(Workload {
            paths: framework.paths_of(executor),
            framework: framework.info.clone(),
            is_default_executor: root.id == *id && executor.kind.is_default(),
        })
    }

    /// The runs of all executors, including completed ones, with the paths of their tasks.
    pub fn runs_by_path(&self) -> impl Iterator<Item = (Path, Arc<RunId>)> {
        self.frameworks.values().chain(&self.completed_frameworks).flat_map(|framework| {
            framework.executors.values().chain(&framework.completed).flat_map(move |executor| {
                framework.paths_of(executor).into_iter().map(move |path| (path, executor.run.clone()))
            })
        })
    }

    /// The paths of the tasks in all current runs of an executor; empty if it is unknown.
    pub fn paths_of_executor(&self, framework: &FrameworkId, id: &ExecutorId) -> Vec<Path> {
        let Some(framework) = self.frameworks.get(framework) else { return Vec::new() };
        let runs = framework.executors.values().filter(|executor| executor.run.executor == *id);
        runs.flat_map(|executor| framework.paths_of(executor)).collect()
    }

    /// The number of running containers that API calls have launched within the root container of this one.
    pub fn nested_count(&self, id: &ContainerId) -> usize {
        let Some(root) = self.containers.get(id).map(|container| root_of(&self.containers, container)) else {
            return 0;
        };
        let running =
            self.containers.values().filter(|container| container.client().is_some() && !container.is_closed);
        running.filter(|container| root_of(&self.containers, container).id == root.id).count()
    }

    /// Checks a running container and its ancestors against a policy, which may be newer than they are.
    pub fn check_running(&self, id: &ContainerId, restrictions: Restrictions<'_>) -> Result<(), Violation> {
        let Some(container) = self.containers.get(id) else { return Ok(()) };
        let task = match &container.owner {
            Owner::Task((framework, key)) => {
                self.frameworks.get(framework).and_then(|row| row.tasks.get(key)).map(|task| &task.info)
            }
            Owner::Client(client) => client.task.as_ref(),
            Owner::Executor(_) | Owner::Session => None,
        };
        // The outer `None` means that there is no task description to check; the inner one, that it has no `ContainerInfo`.
        let info = task.map(|task| task.container.as_ref());
        if let Some(parent) = &container.parent {
            info.map_or(Ok(()), |info| restrictions.check_nested(info, None))?;
            return self.check_running(parent, restrictions);
        }
        match self.executor_of(container).map(|executor| &executor.kind) {
            Some(ExecutorKind::Default(executor)) => restrictions.check_group(executor, &[]),
            Some(kind) => restrictions.check_container(kind.container(), None),
            None => info.map_or(Ok(()), |info| restrictions.check_container(info, None)),
        }
    }

    /// The owner of a container, which may have exited. An unknown container has its parent's owner.
    pub fn owner_of(&self, container: &ContainerId, grants: &AccessRecord) -> ContainerOwner {
        // For `a.b.c` the chain is `a.b.c`, `a.b`, `a`.
        let id_chain: Vec<ContainerId> = std::iter::successors(Some(container.clone()), outer_id).collect();
        let innermost_known = id_chain.iter().find_map(|id| self.containers.get(id));
        // A top-level API container is standalone. If no executor's root is known, the top of the id stands in for it.
        let root = match innermost_known.map(|innermost_known| root_of(&self.containers, innermost_known)) {
            Some(root) if root.is_of_client() && outer_id(&root.id).is_none() => {
                return ContainerOwner::Standalone;
            }
            Some(root) if !root.is_of_client() => &root.id,
            _ => id_chain.last().unwrap_or(container),
        };

        for framework in self.frameworks.values().chain(&self.completed_frameworks) {
            let is_owner = |executor: &&Arc<Executor>| {
                executor.run.container == *root
                    || framework.tasks_of(executor).any(|task| task.container.as_ref() == Some(root))
            };
            if let Some(executor) = framework.executors.values().chain(&framework.completed).find(is_owner) {
                let mut objects = framework.objects_of(executor, id_chain.last());
                let statuses = framework.tasks_of(executor).flat_map(|task| &task.statuses);
                let started =
                    statuses.filter_map(|status| status.timestamp).map(Timestamp::from_secs_f64).min();
                if let Some(started) = started {
                    disown_deleted_teams(&mut objects, started, grants);
                }
                return ContainerOwner::Executor(objects);
            }
        }

        ContainerOwner::Unknown
    }

    /// The view with the frameworks, executors and tasks that a client may see; none if it may edit all of them.
    pub fn visible_to(&self, rights: &Rights) -> Option<View> {
        if rights.may_all(&[Action::ViewFramework, Action::ViewExecutor, Action::ViewTask, Action::ViewRole])
        {
            return self.with_masks(rights);
        }
        let mut view = self.with_frameworks(|framework| {
            let user = Object::user(&framework.info.user, Path::root()).name;
            let mut row = framework.visible_to(rights, Action::ViewExecutor)?;
            row.hide_tasks(rights);
            rights.acls_allow(Action::ViewFramework, user.as_deref()).then_some(row)
        });
        view.hide_roles(rights);
        Some(view)
    }

    /// Removes the resources and operations of the roles that a client may not see.
    fn hide_roles(&mut self, rights: &Rights) {
        let is_shown = |role: &str| role == "*" || rights.may(Action::ViewRole, &Object::role(role));
        let shows_resource = |resource: &Resource| {
            resource.kind.reservations.iter().all(|reservation| is_shown(reservation.role.as_str()))
        };
        let shows_message = |resource: &v1::Resource| {
            resource.reservations.iter().all(|reservation| is_shown(reservation.role()))
                && resource.allocation_info.as_ref().is_none_or(|allocation| is_shown(allocation.role()))
                && is_shown(resource.role())
        };
        let shows_operation = |operation: &v1::Operation| {
            let mut info = operation.info.clone();
            resources_of_operation(&mut info)
                .is_some_and(|resources| resources.into_iter().all(|resource| shows_message(resource)))
        };
        self.total = self.total.filter(shows_resource).into();
        let settings = Arc::make_mut(&mut self.settings);
        settings.total = settings.total.filter(shows_resource);
        settings.info.resources.retain(shows_message);
        Arc::make_mut(&mut self.ended_operations).retain(shows_operation);
        self.pending_operations.retain(shows_operation);
    }

    /// The view with the containers that a client may see; none if it may edit all of them.
    pub fn containers_visible_to(&self, rights: &Rights) -> Option<View> {
        if rights.may_all(&[Action::ViewContainer, Action::ViewStandalone]) {
            return self.with_masks(rights);
        }
        let mut view = self.with_frameworks(|framework| framework.visible_to(rights, Action::ViewContainer));
        let visible_roots: BTreeSet<ContainerId> =
            view.executors().map(|executor| executor.run.container.clone()).collect();
        let sees_standalone = rights.may(Action::ViewStandalone, &Object::cluster());
        view.containers.retain(|_, container| match root_of(&self.containers, container) {
            root if root.is_of_client() => sees_standalone,
            root => visible_roots.contains(&root.id),
        });
        Some(view)
    }

    /// The whole view with masks in what a client may not edit; none if it may edit everything.
    fn with_masks(&self, rights: &Rights) -> Option<View> {
        if rights.may_all(&[Action::EditApp]) {
            return None;
        }
        Some(self.with_frameworks(|framework| {
            let mut row = framework.clone();
            row.mask(rights);
            Some(row)
        }))
    }

    /// A copy of the view in which `filter` has replaced or removed each current and completed framework.
    fn with_frameworks(&self, filter: impl Fn(&Framework) -> Option<Framework>) -> View {
        let frameworks =
            self.frameworks.values().filter_map(&filter).map(|row| (row.id.clone(), row)).collect();
        let completed_frameworks = self.completed_frameworks.iter().filter_map(&filter).collect();
        View { frameworks, completed_frameworks, ..self.clone() }
    }
}

impl State {
    /// Sets the agent's own ACL file, which launches must pass as well.
    pub fn with_acls(self, acls: Option<Arc<Acls>>) -> State {
        State { acls, ..self }
    }

    /// Checks a launch by the agent's ACL file. The master has checked the grants.
    pub(super) fn check_launch(&self, framework: &v1::FrameworkInfo, task: &Task) -> Result<(), String> {
        let Some(acls) = self.acls.clone() else { return Ok(()) };
        let subject = Subject { claimed: framework.principal.clone(), ..Subject::default() };
        let policy = AccessPolicy { acls: Some(acls), ..AccessPolicy::default() };
        let allowed = policy.require(&subject, Action::RunTask, &task.object(framework));
        allowed.map_err(|denied| format!("Task is not authorized to launch on this agent. {denied}"))
    }
}
