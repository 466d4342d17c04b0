//! The workloads of the cluster, by path: for warnings about new policies.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, IsTerminal as _};

use api::labels::STACK_FORMAT_LABEL;
use client::Master;
use command_line::print::{self, visible};
use model::TaskState;
use model::networks::wanted;
use security::access::{AccessRecord, Path};
use wire::v1;
use wire::v1::master::response::{GetState, get_frameworks};

/// Maximum number of things that a message names.
const MAX_NAMED: usize = 10;

pub struct Workloads(GetState);

/// A task that hasn't finished.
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
        let infos = self.frameworks().map(|framework| &framework.framework_info);
        let principals: BTreeMap<&str, &str> = infos
            .filter_map(|info| Some((info.id.as_ref()?.value.as_str(), info.principal.as_deref()?)))
            .collect();
        let tasks = self
            .0
            .get_tasks
            .iter()
            .flat_map(|response| response.tasks.iter().chain(&response.unreachable_tasks));
        tasks.filter(|task| !TaskState::from(task.state()).is_terminal()).map(move |task| {
            let role = role_of(task);
            let principal = principals.get(task.framework_id.value.as_str()).copied();
            PlacedTask { task, role, path: Path::of_task(task.labels.as_ref(), role, principal) }
        })
    }

    /// Whether the master remembers finished tasks at a path.
    pub fn has_finished_tasks(&self, path: &Path) -> bool {
        let mut finished = self.0.get_tasks.iter().flat_map(|response| &response.completed_tasks);
        finished.any(|task| path.covers(&Path::of_task(task.labels.as_ref(), role_of(task), None)))
    }

    /// Warns about tasks that started before a policy, and that it would refuse under the new `grants`.
    /// Returns whether the `old_grants` allow one of them.
    pub fn warn_about_violations(
        &self,
        old_grants: &AccessRecord,
        grants: &AccessRecord,
        path: &Path,
    ) -> bool {
        let Some(warning) = self.violation_warning(grants, path) else { return false };
        print::note(warning);
        for (advice, paths) in self.beyond_defaults(grants, path) {
            let paths = Vec::from_iter(paths.iter().map(ToString::to_string));
            print::note(format_args!("warning: {}: {}", named(&paths), visible(&advice)));
        }
        self.has_new_violation(old_grants, grants, path)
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

    fn violation_warning(&self, grants: &AccessRecord, path: &Path) -> Option<String> {
        let mut refused = Vec::new();
        for placed in self.tasks() {
            if let Some(why) = self.refusal(grants, path, &placed) {
                refused.push(format!("{} ({why})", placed.task.task_id.value));
            }
        }
        (!refused.is_empty()).then(|| {
            format!(
                "warning: these tasks keep running with their rights, but the policy of {path} would refuse to start them \
                 again: {}",
                named(&refused)
            )
        })
    }

    fn has_new_violation(&self, old_grants: &AccessRecord, grants: &AccessRecord, path: &Path) -> bool {
        self.tasks().any(|placed| {
            self.refusal(grants, path, &placed).is_some() && self.refusal(old_grants, path, &placed).is_none()
        })
    }

    /// The first reason for which the policy at `path` would refuse a task: a network of the policy that the task may not
    /// join, a rule that a task within `path` breaks, or a role within `path` that a task from outside uses.
    fn refusal(&self, grants: &AccessRecord, path: &Path, placed: &PlacedTask<'_>) -> Option<String> {
        let policy_networks =
            grants.policies.get(path).map(|policy| policy.networks.as_slice()).unwrap_or_default();
        let executor = self.executor_of(placed.task);
        let container = executor.map_or(placed.task.container.as_deref(), |info| info.container.as_ref());
        for interface in wanted(container) {
            let name = &interface.network;
            if policy_networks.contains(name) && grants.check_network(&placed.path, name).is_err() {
                return Some(format!("network {name}"));
            }
        }
        if path.covers(&placed.path) {
            return violation(grants, placed, executor);
        }
        if path.covers(&Path::of(placed.role)) {
            return Some(format!("role {}", placed.role));
        }
        None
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
        ..v1::TaskInfo::default()
    };
    match restrictions.check_task(&task).and_then(|()| restrictions.check_memory(executor, &[task])) {
        Err(violation) => Some(format!("rule {}", violation.rule)),
        Ok(()) => restrictions.check_role(placed.role).err().map(|wrong| format!("role {}", wrong.role)),
    }
}

/// Asks at a terminal whether to make a change after which workloads can't restart. A script gets only the warnings.
pub fn confirm_violations() -> anyhow::Result<()> {
    let consequence = "After a crash or a reboot, they stay down until you do as these warnings say.";
    crate::volume::confirm(consequence, !io::stdin().is_terminal())
}

/// The first few of some names, for a message.
pub fn named(names: &[String]) -> String {
    let first = visible(&names[..names.len().min(MAX_NAMED)].join(", "));
    match names.len().saturating_sub(MAX_NAMED) {
        0 => first,
        more => format!("{first} and {more} more"),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn grants(policies: &Value) -> AccessRecord {
        serde_json::from_value(json!({"version": 1, "grants": [], "policies": policies})).unwrap()
    }

    #[test]
    fn running_task_is_reported_under_a_policy_and_is_new_only_once() {
        let task = json!({
            "name": "web", "task_id": {"value": "web.1"}, "framework_id": {"value": "f"}, "agent_id": {"value": "a"},
            "state": "TASK_RUNNING", "labels": {"labels": [{"key": security::access::PATH_LABEL, "value": "/shop/web"}]},
        });
        let state = json!({"get_tasks": {"tasks": [task]}}).to_string();
        let workloads = Workloads(wire::json::from_slice(state.as_bytes()).unwrap());
        let shop = Path::of("/shop");
        let open = grants(&json!({}));
        let restricted = grants(&json!({"/shop": {}, "/bank": {}}));

        assert!(workloads.violation_warning(&restricted, &shop).unwrap().ends_with("web.1 (rule no-image)"));
        assert_eq!(workloads.violation_warning(&open, &shop), None);
        assert_eq!(workloads.violation_warning(&restricted, &Path::of("/bank")), None);
        let [(advice, paths)] =
            Vec::from_iter(workloads.beyond_defaults(&restricted, &shop)).try_into().unwrap();
        assert!(advice.contains("--unrestricted") && paths == [Path::of("/shop/web")].into(), "{advice}");
        assert!(workloads.has_new_violation(&open, &restricted, &shop));
        assert!(!workloads.has_new_violation(&restricted, &restricted, &shop));
    }
}
