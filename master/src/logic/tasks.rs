//! Running tasks: status updates from agents, and acknowledgements and kills from frameworks.

use std::time::Duration;

use bytes::Bytes;
use model::services::label;
use model::{AgentId, Resources, TaskState};
use security::access::PATH_LABEL;
use wire::link;
use wire::v1;

use super::counters::CounterName;
use super::effect::SchedulerEvent;
use super::ids::{LinkId, launch_field};
use super::state::State;
use super::status::record_status;
use super::tables::{KillRequest, LaunchKey, Task, TaskKey};
use super::{endpoints, maintenance, reconcile, reregistration};

/// A status update from an agent. `Event::TaskUpdate` describes the fields.
pub(super) struct AgentUpdate {
    pub(super) launch: LaunchKey,
    pub(super) status: v1::TaskStatus,
    pub(super) latest_state: TaskState,
    pub(super) end_reason: Option<String>,
}

/// Handles a status update from an agent, which may be a repeated one.
pub(super) fn on_status_update(state: &mut State, link: LinkId, mut update: AgentUpdate) {
    state.counters.increment(CounterName::StatusUpdate);
    let Some(agent) = state.agents.on_link(link).cloned() else {
        return state.counters.increment(CounterName::InvalidStatusUpdates);
    };
    if state.tasks.is_stale(&agent, &update.launch) {
        return on_stale_update(state, &agent, &update);
    }
    let key = &update.launch.task;
    if !state.frameworks.contains(&key.framework) {
        tracing::warn!(framework_id = %key.framework, task_id = %key.id, "update of an unknown framework ignored");
        return state.counters.increment(CounterName::InvalidStatusUpdates);
    }

    // None if the task id is unknown, and false if it belongs to another launch.
    let launch_match = state.tasks.get(key).map(|task| task.is_launch(&agent, update.launch.id));
    state.counters.increment(if launch_match == Some(true) {
        CounterName::ValidStatusUpdates
    } else {
        CounterName::InvalidStatusUpdates
    });

    update.latest_state =
        maintenance::mark_drained_status(state, &agent, key, &mut update.status, update.latest_state);
    let reported = TaskState::from(update.status.state());
    match launch_match {
        Some(true) => {
            let is_logged = state.tasks.get(key).is_some_and(|task| task.is_end_logged);
            // If the framework is disconnected, the terminal update comes late or never. The reason is known now.
            let has_reason = update.latest_state.is_terminal() && update.end_reason.is_some();
            if !is_logged && (has_reason || reported.is_terminal()) {
                let reason = update.end_reason.as_deref().unwrap_or(update.status.message());
                state.log_end(key, &agent, update.latest_state, reason);
            }
            record_update(state, &update);
        }
        // The task id belongs to another launch now. The framework would attribute this status to that launch.
        Some(false) => return acknowledge_for_framework(state, &agent, &update),
        None if reregistration::is_over(state, &agent, &update.launch, reported) => {
            return acknowledge_for_framework(state, &agent, &update);
        }
        None => {
            tracing::debug!(framework_id = %key.framework, task_id = %key.id, "forwarded an update for an unknown task");
        }
    }

    let Some(framework) = state.frameworks.get(&key.framework) else { return };
    // The agent may not know the framework's current capabilities yet.
    update.status.set_state(reported.seen_by(framework.partition_aware()).into());
    let latest_state = update.latest_state.seen_by(framework.partition_aware());
    state.send_to_framework(
        &key.framework,
        SchedulerEvent::Update(Box::new(update.status), Some(latest_state)),
    );
}

/// Stores an update in its task's row.
fn record_update(state: &mut State, update: &AgentUpdate) {
    let key = &update.launch.task;
    let status = &update.status;
    let reported = TaskState::from(status.state());
    let Some(task) = state.tasks.get(key) else { return };
    let old_state = task.latest_state;
    let is_first_terminal = !task.sent_state.is_terminal() && reported.is_terminal();

    state.set_latest_state(key, update.latest_state);
    state.tasks.update(key, |task| {
        task.sent_state = reported;
        task.unacknowledged = status.uuid.as_ref().map(|uuid| uuid.to_vec());
        record_status(task, status);
    });
    state.touch_endpoint(key);

    // A status without a UUID needs no acknowledgement.
    let is_complete = reported.is_terminal() && status.uuid.is_none();
    if is_complete {
        state.set_latest_state(key, reported);
    }

    let new_state = state.tasks.get(key).map_or(old_state, |task| task.latest_state);
    // The agent knows that the task has terminated, but this status is an earlier one.
    if new_state != old_state && new_state.is_terminal() && !reported.is_terminal() {
        state.publish_early_end(&key.framework, old_state, new_state, status, update.end_reason.as_deref());
    } else {
        state.publish_task(&key.framework, old_state, new_state, status);
    }

    if is_first_terminal {
        state.counters.status(&key.framework, status);
    }
    if is_complete && let Some(task) = state.drop_task(key) {
        state.complete(task);
    }
}

/// Handles an update of a stale task, which no framework may see.
fn on_stale_update(state: &mut State, agent: &AgentId, update: &AgentUpdate) {
    acknowledge_for_framework(state, agent, update);
    if TaskState::from(update.status.state()).is_terminal() {
        state.drop_stale_task(agent, &update.launch);
    } else if update.latest_state.is_terminal() {
        // The task has exited, so its resources are free. It stays stale until its terminal update arrives.
        state.add_stale_task(agent, update.launch.clone(), Resources::none());
    }
}

/// Acknowledges an update in the framework's place, which doesn't get to see it.
fn acknowledge_for_framework(state: &mut State, agent: &AgentId, update: &AgentUpdate) {
    if let Some(uuid) = update.status.uuid.clone() {
        send_acknowledgement(state, agent, &update.launch, uuid);
    }
}

fn send_acknowledgement(state: &mut State, agent: &AgentId, launch: &LaunchKey, uuid: Bytes) {
    let message = link::Acknowledge {
        framework_id: launch.task.framework.to_string(),
        task_id: launch.task.id.to_string(),
        uuid,
        launch_id: launch_field(launch.id),
    };
    state.send_to_agent(agent, message);
}

/// Forwards a framework's acknowledgement to the agent. Mesos: dropped when the agent is unknown or disconnected, which
/// sends the update again later.
pub(super) fn acknowledge(state: &mut State, key: TaskKey, agent: &AgentId, uuid: Vec<u8>) {
    if !state.agents.is_connected(agent) {
        return state.counters.increment(CounterName::InvalidAcknowledgements);
    }

    let task = state.tasks.get(&key);
    let awaiting = task.filter(|task| task.agent == *agent && task.unacknowledged.as_ref() == Some(&uuid));
    let Some(task) = awaiting else {
        state.counters.increment(CounterName::InvalidAcknowledgements);
        // An acknowledgement that isn't the expected one has no launch id: the agent finds the update by its UUID.
        return send_acknowledgement(state, agent, &LaunchKey { task: key, id: None }, uuid.into());
    };
    let is_terminal = task.sent_state.is_terminal();
    let launch_id = task.launch;

    state.counters.increment(CounterName::ValidAcknowledgements);
    if !is_terminal {
        state.tasks.update(&key, |task| task.unacknowledged = None);
    } else if let Some(task) = state.drop_task(&key) {
        state.complete(Task { is_end_acknowledged: true, ..task });
    }

    send_acknowledgement(state, agent, &LaunchKey { task: key, id: launch_id }, uuid.into());
}

/// Handles a framework's request to kill a task.
pub(super) fn kill(state: &mut State, key: TaskKey, agent: Option<AgentId>, grace: Option<Duration>) {
    let Some(row) = state.tasks.get(&key) else {
        endpoints::withhold_unreachable(state, &key);
        // Mesos drops the request. That for an app or a job is kept, so that it reaches the agent ahead of the launch of
        // another workload on the same data.
        let unreachable = state.tasks.unreachable().get(&key);
        if unreachable.is_some_and(|task| label(task.info.labels.as_ref(), PATH_LABEL).is_some()) {
            state.tasks.kill_on_return(&key, KillRequest { grace });
        }
        // Mesos: responds as to RECONCILE of this task.
        return reconcile::explicit(state, &key.framework, &[(key.id, agent)]);
    };
    if agent.is_some_and(|agent| agent != row.agent) {
        tracing::warn!(framework_id = %key.framework, task_id = %key.id, "ignored a KILL whose agent id does not match the task's");
        return;
    }
    if !row.latest_state.is_terminal() {
        request_kill(state, &key, grace);
    }
}

/// Sends a kill request for a live task, and stores it: if the agent is disconnected or the link breaks, the agent gets
/// the request when it registers again.
pub(super) fn request_kill(state: &mut State, key: &TaskKey, grace: Option<Duration>) {
    state.tasks.update(key, |task| task.kill = Some(Box::new(KillRequest { grace })));
    let Some(task) = state.tasks.get(key).cloned() else { return };
    state.touch_endpoint(key);
    state.log_kill(key, &task.agent);
    send_kill(state, &task.agent, &task.launch_key(), grace);
}

/// Repeats the requested kills to an agent that registered again. Tasks that have terminated are skipped: the agent may
/// have forgotten them, and would send their terminal updates again.
pub(super) fn repeat_kills(state: &mut State, agent: &AgentId) {
    for key in state.tasks.keys_on(agent) {
        let live = state.tasks.get(&key).filter(|task| !task.latest_state.is_terminal());
        let kill = live.and_then(|task| Some((task.kill.as_ref()?.grace, task.launch_key())));
        if let Some((grace, launch)) = kill {
            send_kill(state, agent, &launch, grace);
        }
    }
}

pub(super) fn send_kill(state: &mut State, agent: &AgentId, launch: &LaunchKey, grace: Option<Duration>) {
    let message = link::KillTask {
        framework_id: launch.task.framework.to_string(),
        task_id: launch.task.id.to_string(),
        grace_period_seconds: grace.map(|grace| grace.as_secs_f64()),
        launch_id: launch_field(launch.id),
    };
    state.send_to_agent(agent, message);
}
