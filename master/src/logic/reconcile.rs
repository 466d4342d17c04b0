//! RECONCILE: sends the current state of tasks to their framework.

use model::{AgentId, FrameworkId, TaskId, TaskState};
use wire::v1;
use wire::v1::task_status::Reason;

use super::endpoints::has_readiness_gate;
use super::state::State;
use super::status::{StatusUpdate, add_last_findings, master_status, task_status, time_info};
use super::tables::{Framework, Task, TaskKey, tasks_of};

const LATEST: &str = "Reconciliation: Latest task state";

/// One update per known task of the framework, those on unreachable agents not included (as in Mesos).
pub(super) fn implicit(state: &mut State, framework: &FrameworkId) {
    let Some(row) = state.frameworks.get(framework) else { return };
    let statuses: Vec<_> =
        tasks_of(&state.tasks, framework).map(|task| known_status(state, row, task)).collect();
    statuses.into_iter().for_each(|status| state.send_status(framework, status));
}

/// Sends one update per requested task, or none when its state is not known yet.
pub(super) fn explicit(state: &mut State, framework: &FrameworkId, tasks: &[(TaskId, Option<AgentId>)]) {
    for (task, agent) in tasks {
        if let Some(status) = current_status(state, framework, task, agent.as_ref()) {
            state.send_status(framework, status);
        }
    }
}

/// Sends the tasks of a returning agent to the frameworks that adopt tasks. They must know them before its first offer.
/// Likewise sends tasks with a readiness gate, whose readiness a new leader assumes until their scheduler reports again.
pub(super) fn announce_tasks(state: &mut State, agent: &AgentId) {
    let statuses = state.tasks.keys_on(agent).into_iter().filter_map(|key| {
        let framework = state.frameworks.get(&key.framework)?;
        let task = state.tasks.get(&key)?;
        let is_gated = task.latest_state == TaskState::Running && has_readiness_gate(&task.info);
        (is_gated || framework.adopts_tasks())
            .then(|| (framework.id.clone(), known_status(state, framework, task)))
    });
    for (framework, status) in statuses.collect::<Vec<_>>() {
        state.send_status(&framework, status);
    }
}

/// Status of a task as this master knows it; none while its agent may still come back.
fn current_status(
    state: &State,
    framework: &FrameworkId,
    task: &TaskId,
    agent: Option<&AgentId>,
) -> Option<v1::TaskStatus> {
    let framework = state.frameworks.get(framework)?;
    let key = TaskKey::new(&framework.id, task.clone());
    if let Some(task) = state.tasks.get(&key) {
        return Some(known_status(state, framework, task));
    }

    let unreachable_task = state.tasks.unreachable().get(&key);
    // The request may name the wrong agent; the row of the task has the right one.
    let agent = unreachable_task.map(|task| &task.agent).or(agent);
    let in_transition = match agent {
        Some(agent) => state.agents.recovered().contains(agent) || state.writes.is_changing(agent),
        None => !state.agents.recovered().is_empty(),
    };
    if in_transition {
        return None;
    }

    let since = unreachable_task
        .and_then(|task| task.unreachable_since)
        .or_else(|| Some(state.agents.unreachable().get(agent?)?.since));
    let (task_state, message) = match agent {
        Some(agent) if state.agents.contains(agent) => match declared_end(framework, task, agent) {
            Some(end) => (end, LATEST),
            None => (TaskState::Gone, "Reconciliation: Task is gone: its agent does not know it"),
        },
        Some(agent) if state.agents.gone().contains_key(agent) => {
            (TaskState::GoneByOperator, "Reconciliation: Task is gone with its agent, by an operator")
        }
        _ if since.is_some() => (TaskState::Unreachable, "Reconciliation: Task is unreachable"),
        _ => (TaskState::Unknown, "Reconciliation: Task is unknown"),
    };

    let update = StatusUpdate::new(task_state, Reason::Reconciliation, message);
    let mut status = master_status(state.now.wall, framework, task, agent, update);
    status.unreachable_time = if task_state == TaskState::Unreachable { since.map(time_info) } else { None };
    Some(status)
}

/// The terminal state that this master itself has declared for a task, for example because the agent was unreachable:
/// the framework may have been disconnected then. A terminal state that the agent reported was acknowledged, and Mesos
/// forgets it.
fn declared_end(framework: &Framework, task: &TaskId, agent: &AgentId) -> Option<TaskState> {
    let row = framework.completed.iter().rev().find(|row| row.id == *task && row.agent == *agent)?;
    // Only statuses from agents have a UUID.
    let is_from_master = row.statuses.last().is_some_and(|status| status.uuid.is_none());
    Some(row.latest_state).filter(|end| is_from_master && !matches!(end, TaskState::Gone | TaskState::Lost))
}

/// Builds a status with the last sent state, and the last known health, check results and container.
fn known_status(state: &State, framework: &Framework, task: &Task) -> v1::TaskStatus {
    let update = StatusUpdate::new(task.sent_state, Reason::Reconciliation, LATEST);
    let mut status = task_status(state.now.wall, framework, task, update);
    super::restore::add_facts(state, framework, task, &mut status);
    add_last_findings(task, &mut status);
    status
}
