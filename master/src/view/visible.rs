//! The part of a view that a client may see. Pages are made from this part, so they need no checks of their own.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::masking::{mask_executor, mask_task};
use model::{CowMap, FrameworkId, Resource, Resources, Role};
use security::access::{Action, Object, Path, Rights};
use wire::v1;

use super::View;
use crate::logic::{Agent, Executor, ExecutorKey, Framework, Task, TaskKey};

/// The actions that decide about the rows of a view.
const LISTS: &[Action] = &[Action::ViewFramework, Action::ViewTask, Action::ViewExecutor, Action::ViewRole];

/// Decides which rows a client sees.
#[derive(Clone, Copy, Debug)]
pub struct Visibility<'a>(pub &'a Rights);

impl Visibility<'_> {
    /// Whether the client sees all frameworks, tasks, executors and roles.
    pub fn is_complete(self) -> bool {
        self.0.may_all(LISTS)
    }

    /// Whether the client sees everything, and nothing is masked for it.
    pub fn is_unrestricted(self) -> bool {
        self.is_complete() && self.0.may_all(&[Action::EditApp])
    }

    /// Whether the client gets a task without masks.
    pub fn may_edit(self, framework: &Framework, task: &Task) -> bool {
        self.0.may(Action::EditApp, &Object::at(task.object(&framework.info).path))
    }

    /// A copy of a task with masks, if the client needs any.
    fn masked_task(self, framework: &Framework, task: &Task) -> Option<Task> {
        let has_texts = task.info.health_check.is_some() || task.info.container.is_some();
        if !has_texts || self.may_edit(framework, task) {
            return None;
        }
        let mut masked = task.clone();
        mask_task(Arc::make_mut(&mut masked.info));
        Some(masked)
    }

    /// A framework with masks in its terminal tasks.
    fn masked_framework(self, framework: &Arc<Framework>) -> Arc<Framework> {
        let mut row = Framework::clone(framework);
        for task in &mut row.completed {
            if let Some(masked) = self.masked_task(framework, task) {
                *task = Arc::new(masked);
            }
        }
        Arc::new(row)
    }

    /// Whether an action is allowed for a role. The role `*` belongs to no path: any grant shows it.
    pub fn role(self, action: Action, role: &str) -> bool {
        self.is_role_granted(role) && self.0.acls_allow(action, Some(role))
    }

    /// Whether the client's grants cover a role. Unlike [`Self::role`], this ignores the ACL file.
    fn is_role_granted(self, role: &str) -> bool {
        self.0.may(if role == "*" { Action::ViewCluster } else { Action::ViewApp }, &Object::role(role))
    }

    /// Mesos: a resource is shown if all roles of its reservations and its allocation are.
    fn roles<'r>(self, mut roles: impl Iterator<Item = &'r str>) -> bool {
        roles.all(|role| self.role(Action::ViewRole, role))
    }

    pub fn resource(self, resource: &Resource) -> bool {
        let reserved = resource.kind.reservations.iter().map(|reservation| &reservation.role);
        self.roles(reserved.chain(&resource.kind.allocated_to).map(Role::as_str))
    }

    /// Whether the client sees a resource in its protobuf form: all roles that it names must be visible.
    pub fn wire_resource(self, resource: &v1::Resource) -> bool {
        let reserved = resource.reservations.iter().map(|reservation| reservation.role());
        let legacy_role = resource.role.as_deref().filter(|role| *role != "*");
        self.roles(
            reserved.chain(legacy_role).chain(resource.allocation_info.as_ref().map(|info| info.role())),
        )
    }

    fn resources(self, resources: &Resources) -> Resources {
        resources.filter(|resource| self.resource(resource))
    }

    /// Whether the ACL file shows a framework. Mesos: otherwise its tasks and executors are hidden, too.
    fn is_listed(self, framework: &Framework) -> bool {
        self.0.acls_allow(
            Action::ViewFramework,
            Object::user(&framework.info.user, Path::root()).name.as_deref(),
        )
    }

    /// Whether a framework is shown even if none of its tasks is.
    pub fn framework(self, framework: &Framework) -> bool {
        self.is_listed(framework)
            && framework.paths().any(|path| self.0.may(Action::ViewApp, &Object::at(path)))
    }

    /// Whether the client sees a task.
    pub fn task(self, framework: &Framework, task: &Task) -> bool {
        self.is_listed(framework) && self.0.may(Action::ViewTask, &task.object(&framework.info))
    }

    /// Whether the client sees an executor. `paths` are the paths of the executor's tasks.
    fn executor(self, framework: &Framework, executor: &Executor, paths: Option<&BTreeSet<Path>>) -> bool {
        let info = &framework.info;
        let user = executor.info.command.as_ref().and_then(|command| command.user.as_deref());
        let user = model::user::of_task(user, &info.user);
        let may_view_at = |path: Path| self.0.may(Action::ViewExecutor, &Object::user(user, path));
        // An executor without tasks has no known path, so it needs a grant on the root.
        self.is_listed(framework)
            && paths.map_or_else(
                || may_view_at(Path::root()),
                |task_paths| task_paths.iter().cloned().all(may_view_at),
            )
    }

    /// A framework without the roles and terminal tasks of other paths.
    pub fn framework_row(self, framework: &Framework) -> Framework {
        let mut row = framework.clone();
        row.completed.retain(|task| self.task(framework, task));
        row.roles.retain(|role| self.is_role_granted(role.as_str()));
        if row.roles.len() != framework.roles.len() {
            row.suppressed.retain(|role| self.is_role_granted(role.as_str()));
            // Offer constraints are keyed by role, so they could name a hidden one.
            row.constraints = None;
            let info = Arc::make_mut(&mut row.info);
            info.roles.retain(|role| self.is_role_granted(role));
            info.role.take_if(|role| !self.is_role_granted(role));
            info.offer_filters.retain(|role, _| self.is_role_granted(role));
        }
        row
    }

    /// An agent without the resources of hidden roles, and the holds of hidden apps.
    pub fn agent_row(self, agent: &Arc<Agent>) -> Arc<Agent> {
        let mut parts = agent.used.values().chain(agent.offers.values()).chain([&agent.total]);
        if agent.holds.is_empty() && parts.all(|part| part.iter().all(|resource| self.resource(resource))) {
            return agent.clone();
        }
        let mut row = (**agent).clone();
        row.holds.retain(|id, held| {
            self.0.may(Action::ViewApp, &Object::at(Path::of(&id.key.app)))
                && held.iter().all(|resource| self.resource(resource))
        });
        for part in row.used.values_mut().chain(row.offers.values_mut()).chain([&mut row.total]) {
            *part = self.resources(part);
        }
        Arc::make_mut(&mut row.facts).info.resources.retain(|resource| self.wire_resource(resource));
        Arc::new(row)
    }
}

fn filtered<K: Ord + Clone, V>(map: &CowMap<K, V>, keep: impl Fn(&K, &V) -> bool) -> CowMap<K, V> {
    map.iter().filter(|(key, row)| keep(key, row)).map(|(key, row)| (key.clone(), row.clone())).collect()
}

impl View {
    /// The part of the view that a client may see, with masks in what it may not edit; none if that changes nothing.
    pub fn visible_to(&self, rights: &Rights) -> Option<View> {
        let visible = Visibility(rights);
        if visible.is_unrestricted() {
            return None;
        }
        let mut view = if visible.is_complete() { self.clone() } else { self.visible_rows(visible) };
        if !rights.may_all(&[Action::EditApp]) {
            self.mask_rows(&mut view, visible);
        }
        Some(view)
    }

    /// Masks the tasks and executors in `view` that the client may not edit.
    fn mask_rows(&self, view: &mut View, visible: Visibility<'_>) {
        for tasks in [&mut view.tasks, &mut view.unreachable_tasks] {
            for (key, task) in tasks.clone().iter() {
                if let Some(masked) =
                    self.frameworks.get(&key.framework).and_then(|row| visible.masked_task(row, task))
                {
                    tasks.insert(key.clone(), masked);
                }
            }
        }
        view.frameworks =
            view.frameworks.values().map(|row| (row.id.clone(), visible.masked_framework(row))).collect();
        view.completed_frameworks =
            view.completed_frameworks.iter().map(|row| visible.masked_framework(row)).collect();

        let task_paths = self.executor_paths();
        let may_edit = |path: &Path| visible.0.may(Action::EditApp, &Object::at(path.clone()));
        for (key, executor) in view.executors.clone().iter() {
            if !task_paths.get(key).is_some_and(|paths| paths.iter().all(may_edit)) {
                let mut masked = Executor::clone(executor);
                mask_executor(Arc::make_mut(&mut masked.info));
                view.executors.insert(key.clone(), masked);
            }
        }
    }

    /// A copy without the rows that a client may not see.
    fn visible_rows(&self, visible: Visibility<'_>) -> View {
        let mut view = self.clone();
        let is_shown = |key: &TaskKey, task: &Task| {
            self.frameworks.get(&key.framework).is_some_and(|framework| visible.task(framework, task))
        };
        view.tasks = filtered(&self.tasks, is_shown);
        view.unreachable_tasks = filtered(&self.unreachable_tasks, is_shown);
        self.hide_frameworks(&mut view, visible);
        self.hide_executors(&mut view, visible);

        view.offers = filtered(&self.offers, |_, offer| {
            view.frameworks.contains(&offer.framework)
                && visible.role(Action::ViewRole, offer.role.as_str())
                && offer.resources.iter().all(|resource| visible.resource(resource))
        });
        view.operations = filtered(&self.operations, |_, row| {
            let mut info = row.message.info.clone();
            let resources = model::resources::resources_of_operation(&mut info).unwrap_or_default();
            resources.into_iter().all(|resource| visible.wire_resource(resource))
        });

        view.agents = self.agents.iter().map(|(id, row)| (id.clone(), visible.agent_row(row))).collect();
        let recovered = self.recovered.iter().map(|(id, info)| {
            let mut info = (**info).clone();
            info.resources.retain(|resource| visible.wire_resource(resource));
            (id.clone(), Arc::new(info))
        });
        view.recovered = recovered.collect();

        view.virtual_ports = filtered(&self.virtual_ports, |_, port| {
            port.has_only(|task| view.tasks.contains(task) || view.unreachable_tasks.contains(task))
        });
        // A VIP is shown if one of its ports is.
        let vip_names: BTreeSet<_> = view.virtual_ports.keys().map(|port| port.name.clone()).collect();
        Arc::make_mut(&mut view.virtual_addresses).retain(|name, _| vip_names.contains(name));

        view.refusals.retain(|role, _| visible.role(Action::ViewRole, role.as_str()));
        view
    }

    /// Keeps the frameworks that are shown themselves, or that have a task in `view`.
    fn hide_frameworks(&self, view: &mut View, visible: Visibility<'_>) {
        let with_tasks: BTreeSet<&FrameworkId> =
            view.tasks.keys().chain(view.unreachable_tasks.keys()).map(|key| &key.framework).collect();
        let visible_row = |framework: &Arc<Framework>| {
            let row = visible.framework_row(framework);
            let has_tasks = with_tasks.contains(&row.id) || !row.completed.is_empty();
            (has_tasks || visible.framework(framework)).then(|| Arc::new(row))
        };
        view.frameworks =
            self.frameworks.values().filter_map(visible_row).map(|row| (row.id.clone(), row)).collect();
        view.completed_frameworks = self.completed_frameworks.iter().filter_map(visible_row).collect();
    }

    /// The paths of the tasks of each executor that has any.
    fn executor_paths(&self) -> BTreeMap<ExecutorKey, BTreeSet<Path>> {
        let mut task_paths: BTreeMap<_, BTreeSet<Path>> = BTreeMap::new();
        for task in self.tasks.values() {
            if let (Some(executor), Some(row)) =
                (&task.info.executor_id, self.frameworks.get(&task.framework))
            {
                let key = ExecutorKey::new(&task.framework, &task.agent, executor);
                task_paths.entry(key).or_default().insert(task.object(&row.info).path);
            }
        }
        task_paths
    }

    /// Fills `view.executors` with the visible ones. The paths of all tasks of an executor decide, also of hidden tasks.
    fn hide_executors(&self, view: &mut View, visible: Visibility<'_>) {
        let task_paths = self.executor_paths();
        view.executors = filtered(&self.executors, |key, executor| {
            self.frameworks
                .get(&key.framework)
                .is_some_and(|row| visible.executor(row, executor, task_paths.get(key)))
        });
    }
}
