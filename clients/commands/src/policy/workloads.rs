//! The workloads of the cluster, by path: to judge a change of policies.

use std::collections::{BTreeMap, BTreeSet};

use api::labels::STACK_FORMAT_LABEL;
use client::Master;
use command_line::print::visible;
use model::TaskState;
use model::networks::wanted;
use security::access::{AccessRecord, Path};
use wire::v1;
use wire::v1::master::response::{GetState, get_frameworks};

/// Maximum number of things that a message names.
const MAX_NAMED: usize = 10;

pub struct Workloads(pub(super) GetState);

/// A task with its role and path.
pub struct PlacedTask<'a> {
    pub task: &'a v1::Task,
    pub role: &'a str,
    pub path: Path,
}

impl Workloads {
    pub async fn fetch(master: &Master) -> anyhow::Result<Workloads> {
        Ok(master.state().await.map(Workloads)?)
    }

    pub fn frameworks(&self) -> impl Iterator<Item = &get_frameworks::Framework> {
        self.0.get_frameworks.iter().flat_map(|response| &response.frameworks)
    }

    /// The tasks that haven't finished, including unreachable ones.
    pub fn tasks(&self) -> impl Iterator<Item = PlacedTask<'_>> {
        let tasks = self
            .0
            .get_tasks
            .iter()
            .flat_map(|response| response.tasks.iter().chain(&response.unreachable_tasks));
        tasks.filter(|task| !TaskState::from(task.state()).is_terminal()).map(|task| self.place(task))
    }

    /// The finished tasks that the master remembers.
    pub fn finished_tasks(&self) -> impl Iterator<Item = PlacedTask<'_>> {
        self.0.get_tasks.iter().flat_map(|response| &response.completed_tasks).map(|task| self.place(task))
    }

    fn place<'a>(&self, task: &'a v1::Task) -> PlacedTask<'a> {
        let mut infos = self.frameworks().map(|framework| &framework.framework_info);
        let info = infos.find(|info| info.id.as_ref() == Some(&task.framework_id));
        let role = role_of(task);
        let path = Path::of_task(task.labels.as_ref(), role, info.and_then(|info| info.principal.as_deref()));
        PlacedTask { task, role, path }
    }

    /// The running workloads at `path` for which the policy's defaults aren't enough, by their remedy.
    pub fn beyond_defaults(&self, grants: &AccessRecord, path: &Path) -> BTreeMap<String, BTreeSet<Path>> {
        let mut by_advice = BTreeMap::<String, BTreeSet<Path>>::new();
        for placed in self.tasks().filter(|placed| path.covers(&placed.path)) {
            let Some(restrictions) = grants.restrictions_at(&placed.path) else { continue };
            let task = v1::TaskInfo {
                container: placed.task.container.as_deref().cloned(),
                ..v1::TaskInfo::default()
            };
            let mut labels = placed.task.labels.iter().flat_map(|labels| &labels.labels);
            let is_compose = labels.any(|label| label.key == STACK_FORMAT_LABEL);
            if let Some(advice) =
                restrictions.advise_beyond_defaults(&task, self.executor_of(placed.task), is_compose)
            {
                by_advice.entry(advice).or_default().insert(placed.path);
            }
        }
        by_advice
    }

    /// The first reason for which the master would refuse to launch a task again: a network or a role of another path's
    /// policy, or a rule of its own.
    pub fn refusal(&self, grants: &AccessRecord, placed: &PlacedTask<'_>) -> Option<String> {
        let executor = self.executor_of(placed.task);
        let container = executor.map_or(placed.task.container.as_deref(), |info| info.container.as_ref());
        for interface in wanted(container) {
            if grants.check_network(&placed.path, &interface.network).is_err() {
                return Some(format!("network {}", interface.network));
            }
        }

        let role_owner = grants.restrictions_at(&Path::of(placed.role));
        if placed.role != "*" && role_owner.is_some_and(|owner| !owner.path.covers(&placed.path)) {
            return Some(format!("role {}", placed.role));
        }
        violation(grants, placed, executor)
    }

    fn executor_of(&self, task: &v1::Task) -> Option<&v1::ExecutorInfo> {
        let id = task.executor_id.as_ref()?;
        let listed = self.0.get_executors.iter().flat_map(|listed| &listed.executors);
        let mut on_agent = listed
            .filter(|executor| executor.agent_id == task.agent_id)
            .map(|executor| &executor.executor_info);
        on_agent
            .find(|info| info.executor_id == *id && info.framework_id.as_ref() == Some(&task.framework_id))
    }
}

/// The role that the task's resources are allocated to, or `*`.
fn role_of(task: &v1::Task) -> &str {
    task.resources
        .iter()
        .find_map(|resource| resource.allocation_info.as_ref()?.role.as_deref())
        .unwrap_or("*")
}

/// The first rule that a task breaks, as far as the master's state shows it.
fn violation(
    grants: &AccessRecord,
    placed: &PlacedTask<'_>,
    executor: Option<&v1::ExecutorInfo>,
) -> Option<String> {
    let restrictions = grants.restrictions_at(&placed.path)?;
    let container = placed.task.container.as_deref().cloned();
    let task = v1::TaskInfo {
        container,
        executor: executor.cloned(),
        resources: placed.task.resources.clone(),
        limits: placed.task.limits.clone(),
        discovery: placed.task.discovery.as_deref().cloned(),
        ..v1::TaskInfo::default()
    };
    match restrictions.check_task(&task).and_then(|()| restrictions.check_memory(executor, &[task])) {
        Err(violation) => Some(format!("rule {}", violation.rule)),
        Ok(()) => restrictions.check_role(placed.role).err().map(|wrong| format!("role {}", wrong.role)),
    }
}

/// The first few of some names, for a message.
pub fn named(names: &[String]) -> String {
    visible(&compose::first_few(names, MAX_NAMED))
}
