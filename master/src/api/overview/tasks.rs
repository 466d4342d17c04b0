//! `/overview/tasks` and `/overview/task`: searchable list of tasks, and the details of one.

use std::cmp::Reverse;
use std::sync::Arc;

use model::overview::{self, ListQuery, TaskDetails, TaskStatus, Tasks};
use model::resources::Amount;
use model::{TaskState, Timestamp};
use wire::query::Query;
use wire::v1;

use super::{Amounts, labels};
use crate::logic::Task;
use crate::view::{ClientView, View};

/// Result of the last health check.
pub fn healthy(task: &Task) -> Option<bool> {
    task.statuses.last()?.healthy
}

/// Whether the task is in a terminal state other than FINISHED and KILLED.
pub fn has_failed(task: &Task) -> bool {
    task.latest_state.is_terminal() && !matches!(task.latest_state, TaskState::Finished | TaskState::Killed)
}

/// Time of a status; zero if it is unknown.
pub fn time_of(status: Option<&Arc<v1::TaskStatus>>) -> Timestamp {
    status.and_then(|status| status.timestamp).map_or(Timestamp::ZERO, Timestamp::from_secs_f64)
}

/// Returns the tasks that match the query, newest first.
pub fn list(view: &ClientView<'_>, query: &Query) -> Tasks {
    let list_query = ListQuery::new(|name| query.get(name));
    let parameter = |name| query.get(name).filter(|text| !text.is_empty());
    let framework = parameter("framework_id");
    let agent = parameter("agent_id");
    let state = parameter("state");

    let mut live_count = 0;
    let mut rows: Vec<&Arc<Task>> = Vec::new();
    for task in view.all_tasks() {
        let is_in_scope = framework.is_none_or(|id| task.framework.as_str() == id)
            && agent.is_none_or(|id| task.agent.as_str() == id);
        let text = || [task.id.as_str(), &task.info.name, task.latest_state.name()].join("\n");
        if !is_in_scope || !list_query.matches(text) {
            continue;
        }

        let has_ended = task.latest_state.is_terminal();
        live_count += usize::from(!has_ended);
        let is_wanted = match state {
            None | Some("live") => !has_ended,
            Some("ended") => has_ended,
            Some("all") => true,
            Some(name) => task.latest_state.name() == name,
        };
        if is_wanted {
            rows.push(task);
        }
    }

    rows.sort_by_key(|task| Reverse(time_of(task.statuses.first())));
    let (offset, shown) = list_query.page(&rows);
    Tasks {
        live: live_count,
        found: rows.len(),
        offset,
        tasks: shown.iter().map(|task| row(view, task)).collect(),
    }
}

/// Builds the row of a task for lists.
pub fn row(view: &View, task: &Task) -> overview::Task {
    let completed = || view.completed_frameworks.iter().rfind(|framework| framework.id == task.framework);
    let framework = view.frameworks.get(&task.framework).or_else(completed);
    let last_status = task.statuses.last();
    let running = task.statuses.iter().find(|status| status.state() == v1::TaskState::TaskRunning);
    overview::Task {
        id: task.id.to_string(),
        name: task.info.name.clone(),
        framework_id: task.framework.to_string(),
        framework: framework.map(|framework| framework.info.name.clone()),
        agent_id: task.agent.to_string(),
        hostname: view.agents.get(&task.agent).map(|agent| agent.facts.info.hostname.clone()),
        state: task.latest_state.name().to_owned(),
        healthy: healthy(task),
        began: time_of(task.statuses.first()).as_secs_f64(),
        running: running.and_then(|status| status.timestamp),
        changed: time_of(last_status).as_secs_f64(),
        reason: last_status.and_then(|last_status| reason(last_status)),
        message: last_status.and_then(|last_status| last_status.message.clone()),
        resources: Amounts::of(&task.resources).as_f64(),
        details: None,
    }
}

/// Builds the details of one task.
pub fn one(view: &ClientView<'_>, query: &Query) -> Option<overview::Task> {
    let id = query.get("task_id")?;
    let framework = query.get("framework_id").filter(|id| !id.is_empty());
    let mut matches = view.all_tasks().filter(|task| {
        task.id.as_str() == id && framework.is_none_or(|framework| task.framework.as_str() == framework)
    });
    let task = matches.next()?;

    let info = &task.info;
    let executor = info.executor_id.as_ref().map(|id| id.value.as_str()).filter(|id| !id.is_empty());
    let container = task.statuses.iter().rev().find_map(|status| status.container_status.as_ref());
    let container_id = container.and_then(|container| container.container_id.as_ref());
    let networks = container.into_iter().flat_map(|container| &container.network_infos);
    let addresses = networks.flat_map(|network| &network.ip_addresses).filter_map(|ip| ip.ip_address.clone());

    let details = TaskDetails {
        role: task.role().map(ToString::to_string),
        executor_id: executor.unwrap_or(id).to_owned(),
        container_id: container_id.map(|id| id.value.clone()),
        ports: Amount::Ranges(task.resources.ports()).to_string(),
        limits: info.limits.iter().map(|(name, limit)| (name.clone(), Some(limit.value))).collect(),
        image: info.container.as_deref().and_then(image).map(str::to_owned),
        user: info.user.clone(),
        addresses: addresses.collect(),
        labels: labels(info.labels.as_ref()),
        statuses: task.statuses.iter().map(|status| history(status)).collect(),
    };
    Some(overview::Task { details: Some(details), ..row(view, task) })
}

/// Name of the container's Docker image, with either containerizer.
fn image(container: &v1::ContainerInfo) -> Option<&str> {
    let image = container.mesos.as_ref().and_then(|mesos| mesos.image.as_ref());
    let image = image.and_then(|image| image.docker.as_ref()).map(|docker| docker.name.as_str());
    image.or_else(|| Some(container.docker.as_ref()?.image.as_str()))
}

/// Name of the status' reason; none if the field is not set.
fn reason(status: &v1::TaskStatus) -> Option<String> {
    status.reason.map(|_| status.reason().as_str_name().to_owned())
}

/// Converts a status into an entry of the task's history.
fn history(status: &v1::TaskStatus) -> TaskStatus {
    TaskStatus {
        state: status.state().as_str_name().to_owned(),
        at: status.timestamp,
        healthy: status.healthy,
        reason: reason(status),
        message: status.message.clone(),
    }
}
