//! Running tasks: status updates from agents, and acknowledgements and kills from frameworks.

use std::time::Duration;

use bytes::Bytes;
use model::{AgentId, FrameworkId, Resources, Role, TaskId, TaskState};
use wire::link;
use wire::v1;

use super::counters::CounterName;
use super::event::LinkId;
use super::launch_id::{LaunchId, LaunchKey, launch_field};
use super::state::{KillRequest, State, Task, TaskKey};
use super::status::record_status;
use super::{endpoints, maintenance, reconcile, reregistration};

impl Task {
    /// The role that the task's resources are allocated to.
    pub fn role(&self) -> Option<&Role> {
        self.resources.allocated_role()
    }

    /// Whether this is the launch with an id. If one of the two is unknown, because the agent's version doesn't support
    /// launch ids, each launch of the task counts as this one.
    pub(super) fn is_launch(&self, launch: Option<LaunchId>) -> bool {
        self.launch.is_none() || launch.is_none() || self.launch == launch
    }
}

/// Handles a status update from an agent, which may be a repeated one. The last argument is the newest state that the
/// agent knows and, if the task has ended, the reason for the log.
pub(super) fn on_status_update(
    state: &mut State,
    link: LinkId,
    launch: &LaunchKey,
    mut status: v1::TaskStatus,
    (latest_state, end_reason): (TaskState, Option<&str>),
) {
    state.counters.increment(CounterName::StatusUpdate);
    let Some(agent) = state.links.get(&link).cloned() else {
        return state.counters.increment(CounterName::InvalidStatusUpdates);
    };
    let (key, launch_id) = (&launch.0, launch.1);
    if state.is_stale_task(&agent, launch) {
        return on_stale_update(state, &agent, launch, &status, latest_state);
    }
    if !state.frameworks.contains(&key.0) {
        tracing::warn!(framework_id = %key.0, task_id = %key.1, "update of an unknown framework ignored");
        return state.counters.increment(CounterName::InvalidStatusUpdates);
    }
    let known = state.tasks.get(key).map(|task| task.agent == agent && task.is_launch(launch_id));
    state.counters.increment(if known == Some(true) {
        CounterName::ValidStatusUpdates
    } else {
        CounterName::InvalidStatusUpdates
    });
    let latest_state = maintenance::mark_drained_status(state, (&agent, key), &mut status, latest_state);
    let reported = TaskState::from(status.state());
    match known {
        Some(true) => {
            let before = state.tasks.get(key).is_some_and(|task| task.is_end_logged);
            // If the framework is disconnected, the status with the end comes late or never. The reason is known now.
            let ended = latest_state.is_terminal() && end_reason.is_some();
            if !before && (ended || reported.is_terminal()) {
                let reason = end_reason.unwrap_or(status.message());
                state.log_end(key, &agent, (latest_state, reason));
            }
            record_update(state, key, &status, (latest_state, end_reason));
        }
        // The task id belongs to another launch now. The framework would mistake this status for one of that.
        Some(false) => return acknowledge_for_framework(state, &agent, launch, &status),
        None if reregistration::is_over(state, &agent, launch, reported) => {
            return acknowledge_for_framework(state, &agent, launch, &status);
        }
        None => {
            tracing::debug!(framework_id = %key.0, task_id = %key.1, "update of an unknown task passed on");
        }
    }
    let Some(framework) = state.frameworks.get(&key.0) else { return };
    // The agent may not know the framework's current capabilities yet.
    status.set_state(reported.seen_by(framework.partition_aware()).into());
    state.send_status(&key.0, status);
}

/// Stores an update in its task's row.
fn record_update(
    state: &mut State,
    key: &TaskKey,
    status: &v1::TaskStatus,
    (latest_state, end_reason): (TaskState, Option<&str>),
) {
    let Some(before) = state.tasks.get(key).map(|task| task.latest_state) else { return };
    update_latest_state(state, key, latest_state);
    let Some(task) = state.tasks.get_mut(key) else { return };
    let ends = !task.sent_state.is_terminal() && TaskState::from(status.state()).is_terminal();
    task.sent_state = status.state().into();
    task.unacknowledged = status.uuid.as_ref().map(|uuid| uuid.to_vec());
    record_status(task, status);
    let over = task.sent_state.is_terminal() && task.unacknowledged.is_none();
    state.touch_endpoint(key);
    if over {
        update_latest_state(state, key, status.state().into());
    }
    let now = state.tasks.get(key).map_or(before, |task| task.latest_state);
    if now != before && now.is_terminal() && !TaskState::from(status.state()).is_terminal() {
        state.publish_early_end(&key.0, (before, now), status, end_reason);
    } else {
        state.publish_task(&key.0, (before, now), status);
    }
    if ends {
        state.counters.status(&key.0, status);
    }
    if over {
        complete_task(state, key);
    }
}

/// Stores the newest state of a task, and frees its resources if it has ended. A terminal state never changes.
pub(super) fn update_latest_state(state: &mut State, key: &TaskKey, latest_state: TaskState) {
    let Some(task) = state.tasks.get(key) else { return };
    if task.latest_state != latest_state && !task.latest_state.is_terminal() {
        state.free_task(key, latest_state);
    }
}

fn complete_task(state: &mut State, key: &TaskKey) {
    if let Some(task) = state.drop_task(key) {
        state.complete(task);
    }
}

/// Handles an update of a stale task, which no framework may see.
fn on_stale_update(
    state: &mut State,
    agent: &AgentId,
    launch: &LaunchKey,
    status: &v1::TaskStatus,
    latest_state: TaskState,
) {
    acknowledge_for_framework(state, agent, launch, status);
    if TaskState::from(status.state()).is_terminal() {
        state.drop_stale_task(agent, launch);
    } else if latest_state.is_terminal() {
        state.add_stale_task(agent, launch.clone(), Resources::none());
    }
}

fn acknowledge_for_framework(
    state: &mut State,
    agent: &AgentId,
    launch: &LaunchKey,
    status: &v1::TaskStatus,
) {
    if let Some(uuid) = status.uuid.clone() {
        send_acknowledgement(state, agent, (&launch.0, launch.1), uuid);
    }
}

fn send_acknowledgement(
    state: &mut State,
    agent: &AgentId,
    ((framework, task), launch): (&TaskKey, Option<LaunchId>),
    uuid: Bytes,
) {
    let (framework_id, task_id) = (framework.to_string(), task.to_string());
    let message = link::Acknowledge { framework_id, task_id, uuid, launch_id: launch_field(launch) };
    state.send_to_agent(agent, message);
}

/// Forwards a framework's acknowledgement to the agent. Mesos: dropped when the agent is unknown or disconnected, which
/// sends the update again later.
pub(super) fn acknowledge(
    state: &mut State,
    framework: &FrameworkId,
    agent: &AgentId,
    task: TaskId,
    uuid: Vec<u8>,
) {
    if state.agents.get(agent).is_none_or(|row| row.link.is_none()) {
        return state.counters.increment(CounterName::InvalidAcknowledgements);
    }
    let key = (framework.clone(), task);
    let current = state
        .tasks
        .get(&key)
        .filter(|task| task.agent == *agent && task.unacknowledged.as_ref() == Some(&uuid))
        .map(|task| (task.sent_state.is_terminal(), task.launch));
    state.counters.increment(match current {
        Some(_) => CounterName::ValidAcknowledgements,
        None => CounterName::InvalidAcknowledgements,
    });
    if let Some((ends, _)) = current
        && let Some(task) = state.tasks.get_mut(&key)
    {
        if ends {
            task.is_end_acknowledged = true;
            complete_task(state, &key);
        } else {
            task.unacknowledged = None;
        }
    }
    // An acknowledgement that isn't the expected one has no launch id: the agent finds the update by its UUID.
    let launch = current.and_then(|(_, launch)| launch);
    send_acknowledgement(state, agent, (&key, launch), uuid.into());
}

/// Handles a framework's request to kill a task.
pub(super) fn kill(
    state: &mut State,
    framework: &FrameworkId,
    (task, agent): (TaskId, Option<AgentId>),
    grace: Option<Duration>,
) {
    let key = (framework.clone(), task);
    let Some(row) = state.tasks.get(&key) else {
        endpoints::withhold_unreachable(state, &key);
        // Mesos: responds as to RECONCILE of this task.
        return reconcile::explicit(state, framework, &[(key.1, agent)]);
    };
    if agent.is_some_and(|agent| agent != row.agent) {
        tracing::warn!(framework_id = %key.0, task_id = %key.1, "KILL names another agent than the task's; ignored");
        return;
    }
    if !row.latest_state.is_terminal() {
        request_kill(state, &key, grace);
    }
}

/// Sends a kill request for a live task, and stores it: if the agent is disconnected or the link breaks, the agent gets
/// the request when it registers again.
pub(super) fn request_kill(state: &mut State, key: &TaskKey, grace: Option<Duration>) {
    let Some(row) = state.tasks.get_mut(key) else { return };
    row.kill = Some(Box::new(KillRequest { grace }));
    let (agent, launch) = (row.agent.clone(), row.launch);
    state.touch_endpoint(key);
    state.log_kill(key, &agent);
    send_kill(state, &agent, (key, launch), grace);
}

/// Repeats the requested kills to an agent that registered again. Tasks that have ended are skipped: the agent may have
/// forgotten them, and would report their end again.
pub(super) fn repeat_kills(state: &mut State, agent: &AgentId) {
    for key in state.tasks_on(agent) {
        let live = state.tasks.get(&key).filter(|task| !task.latest_state.is_terminal());
        let kill = live.and_then(|task| Some((task.kill.as_ref()?.grace, task.launch)));
        if let Some((grace, launch)) = kill {
            send_kill(state, agent, (&key, launch), grace);
        }
    }
}

/// Sends a kill request to an agent.
pub(super) fn send_kill(
    state: &mut State,
    agent: &AgentId,
    ((framework, task), launch): (&TaskKey, Option<LaunchId>),
    grace: Option<Duration>,
) {
    let message = link::KillTask {
        framework_id: framework.to_string(),
        task_id: task.to_string(),
        grace_period_seconds: grace.map(|grace| grace.as_secs_f64()),
        launch_id: launch_field(launch),
    };
    state.send_to_agent(agent, message);
}
