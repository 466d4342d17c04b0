//! Deactivated agents, and the phases of their drain.
//!
//! The master kills the tasks of a draining agent itself, so that agents of all versions can be drained.

use std::sync::Arc;
use std::time::Duration;

use model::{AgentId, TaskState};
use wire::v1::executor_info::Type as ExecutorType;
use wire::v1::task_status::Reason;
use wire::{link, v1};

use super::{MaintenanceChange, inverse_offers};
use crate::logic::call_error::CallError;
use crate::logic::state::State;
use crate::logic::tables::{
    Deactivation, Drain, DrainPhase, ExecutorKey, Framework, Task, TaskKey, operations_on,
};
use crate::logic::{agent_removal, offers, replicas, tasks};

/// Label of frameworks that move their tasks away from an agent when they get an inverse offer for it.
pub use api::labels::MOVES_TASKS_LABEL;

/// Grace period that agents give a task without a kill policy. Mesos: 3 s.
const DEFAULT_GRACE: Duration = Duration::from_secs(3);

impl Drain {
    /// The grace period for a task, if it isn't left to the task and its agent.
    fn grace_of(&self, state: &State, task: &Task) -> Option<Duration> {
        let to_duration =
            |period: v1::DurationInfo| Duration::from_nanos(period.nanoseconds.try_into().unwrap_or(0));
        let requested = task.kill.as_ref().and_then(|kill| kill.grace);
        let Some(max_grace) = self.config.max_grace_period.map(to_duration) else { return requested };
        let policy_grace =
            task.info.kill_policy.as_ref().and_then(|policy| policy.grace_period).map(to_duration);
        let executor =
            task.info.executor_id.as_ref().map(|id| ExecutorKey::new(&task.framework, &task.agent, id));
        let executor = executor.and_then(|key| state.executors.get(&key));
        // The default of a custom executor is unknown. Mesos: it gets the maximum then.
        let is_custom = executor.is_some_and(|executor| executor.info.r#type() != ExecutorType::Default);
        let default = (!is_custom).then_some(DEFAULT_GRACE);
        Some(requested.or(policy_grace).or(default).map_or(max_grace, |grace| grace.min(max_grace)))
    }
}

impl Framework {
    fn moves_tasks(&self) -> bool {
        let mut labels = self.info.labels.iter().flat_map(|labels| &labels.labels);
        labels.any(|label| label.key == MOVES_TASKS_LABEL && label.value() == "true")
    }
}

pub(super) fn drain_of(state: &State, agent: &AgentId) -> Option<Drain> {
    state.maintenance.deactivated.get(agent)?.drain
}

/// The drain of an agent, once it kills tasks.
pub(super) fn killing_drain_of(state: &State, agent: &AgentId) -> Option<Drain> {
    drain_of(state, agent).filter(|drain| drain.phase != DrainPhase::Moving)
}

pub(super) fn is_moving(state: &State, agent: &AgentId) -> bool {
    drain_of(state, agent).is_some_and(|drain| drain.phase == DrainPhase::Moving)
}

/// The registry change that deactivates an agent, with this drain if any.
fn change(agent: AgentId, drain: Option<Drain>) -> MaintenanceChange {
    MaintenanceChange::Agent(agent, Some(Arc::new(Deactivation { drain })))
}

fn invalid(why: impl Into<String>) -> Result<MaintenanceChange, CallError> {
    Err(CallError::Invalid(why.into()))
}

/// Validates DRAIN_AGENT. Mesos: another call for the same agent replaces the settings.
pub(super) fn plan_drain(
    state: &State,
    caller: &str,
    agent: AgentId,
    config: v1::DrainConfig,
    moves_first: bool,
) -> Result<MaintenanceChange, CallError> {
    if !state.agents.is_member(&agent) {
        return invalid("Unknown agent");
    }
    let machine = state.agents.get(&agent).and_then(|row| state.machine_of(&row.facts));
    if !moves_first && let Some(machine) = machine {
        let hostname = machine.id.hostname();
        let ip = machine.id.ip();
        return invalid(format!(
            "Agent {agent} is part of a maintenance schedule under Machine {hostname} ({ip})"
        ));
    }
    if state.writes.is_marking_gone(&agent) {
        return Err(CallError::Conflict("Agent is currently being marked gone".to_owned()));
    }

    let has_killed = state.is_draining(&agent);
    let phase = if moves_first && !has_killed { DrainPhase::Moving } else { DrainPhase::Draining };
    tracing::info!(agent_id = %agent, mark_gone = config.mark_gone(), "drain of agent requested by {caller}");
    Ok(change(agent, Some(Drain { phase, config, since: state.now.wall })))
}

/// Validates DEACTIVATE_AGENT. A drain goes on.
pub(super) fn plan_deactivation(
    state: &State,
    caller: &str,
    agent: AgentId,
) -> Result<MaintenanceChange, CallError> {
    if !state.agents.is_member(&agent) {
        return invalid("Unknown agent");
    }
    tracing::info!(agent_id = %agent, "agent deactivated by {caller}");
    let drain = drain_of(state, &agent);
    Ok(change(agent, drain))
}

/// Validates REACTIVATE_AGENT. It cancels a drain that has not killed tasks yet.
pub(super) fn plan_reactivation(
    state: &State,
    caller: &str,
    agent: AgentId,
) -> Result<MaintenanceChange, CallError> {
    if !state.maintenance.deactivated.contains(&agent) {
        return invalid("Agent is not deactivated");
    }
    if drain_of(state, &agent).is_some_and(|drain| drain.phase == DrainPhase::Draining) {
        return invalid("Agent is still in the DRAINING state");
    }
    tracing::info!(agent_id = %agent, "agent reactivated by {caller}");
    Ok(MaintenanceChange::Agent(agent, None))
}

/// Applies a change that the registry has stored.
pub(super) fn set_deactivation(state: &mut State, agent: &AgentId, deactivation: Option<Arc<Deactivation>>) {
    let deactivation = if state.agents.is_member(agent) { deactivation } else { None };
    let old_drain = drain_of(state, agent);
    match &deactivation {
        Some(deactivation) => {
            state.maintenance.deactivated.insert_arc(agent.clone(), deactivation.clone());
        }
        None => drop(state.maintenance.deactivated.remove(agent)),
    }

    offers::rescind_of_agent(state, agent);
    if !state.agents.contains(agent) {
        return;
    }

    state.agents.update(agent, |row| row.deactivation = deactivation);
    let drain = drain_of(state, agent);
    // Inverse offers stay only if an earlier drain goes on in the Moving phase.
    if !is_moving(state, agent) || old_drain.is_none() {
        inverse_offers::withdraw(state, agent);
    }
    if drain != old_drain {
        report_to_agent(state, agent);
        kill_tasks(state, agent, |_| true);
    }
    if is_moving(state, agent) {
        inverse_offers::send(state, [agent]);
    }

    state.maintenance.queue.changed.insert(agent.clone());
    state.changed_agents.insert(agent.clone());
    state.allocator.request_round();
}

/// Sends an agent the settings of its drain in the Draining phase. At any other time the message has none.
pub(super) fn report_to_agent(state: &mut State, agent: &AgentId) {
    let config =
        drain_of(state, agent).filter(|drain| drain.phase == DrainPhase::Draining).map(|drain| drain.config);
    if state.agents.get(agent).is_some_and(|row| row.facts.has_capability("AGENT_DRAINING")) {
        state.send_to_agent(agent, link::Drain { config });
    }
}

/// Kills the live tasks of an agent that `is_wanted` selects, if its drain is past the Moving phase.
fn kill_tasks(state: &mut State, agent: &AgentId, is_wanted: impl Fn(&Task) -> bool) {
    let Some(drain) = killing_drain_of(state, agent) else { return };
    for key in state.tasks.keys_on(agent) {
        let task = state.tasks.get(&key).filter(|task| !task.latest_state.is_terminal() && is_wanted(task));
        if let Some(grace) = task.map(|task| drain.grace_of(state, task)) {
            tasks::request_kill(state, &key, grace);
        }
    }
}

/// Kills tasks that a draining agent has reported anew, and queues the next phase when this one is over. Returns whether
/// the drain goes on.
pub(super) fn review(state: &mut State, agent: &AgentId) -> bool {
    kill_tasks(state, agent, |task| task.kill.is_none());
    if is_phase_over(state, agent) {
        state.maintenance.queue.advancing.insert(agent.clone());
    }
    drain_of(state, agent).is_some_and(|drain| drain.phase != DrainPhase::Drained)
}

/// Whether the tasks and replicas are gone that this phase waits for. An agent that is disconnected may have more than the
/// master knows.
fn is_phase_over(state: &State, agent: &AgentId) -> bool {
    let Some(drain) = drain_of(state, agent) else { return false };
    if !state.agents.is_connected(agent) || state.writes.is_changing(agent) {
        return false;
    }
    let mut tasks = state.tasks.on(agent);
    let is_to_move = |task: &Arc<Task>| {
        !task.latest_state.is_terminal()
            && state.frameworks.get(&task.framework).is_some_and(|row| row.moves_tasks())
    };
    let has_stale_tasks = || state.tasks.stale_on(agent).any(|(_, resources)| !resources.is_empty());
    match drain.phase {
        DrainPhase::Moving => !tasks.any(is_to_move) && replicas::staying_on(state, agent).next().is_none(),
        DrainPhase::Draining => {
            // Mesos: operations count until their status is acknowledged, as tasks do.
            let has_operations = operations_on(&state.operations, agent).next().is_some();
            tasks.next().is_none() && !has_stale_tasks() && !has_operations
        }
        DrainPhase::Drained => false,
    }
}

/// Returns the change that begins the next phase of a drain, or marks the agent gone after the last one.
pub(super) fn advance(state: &mut State, agent: &AgentId) -> Option<MaintenanceChange> {
    let drain = drain_of(state, agent)?;
    if !is_phase_over(state, agent) {
        return None;
    }
    let phase = match drain.phase {
        DrainPhase::Moving => {
            tracing::info!(agent_id = %agent, "frameworks have moved their tasks away; killing the others");
            DrainPhase::Draining
        }
        _ if drain.config.mark_gone() => {
            tracing::info!(agent_id = %agent, "agent drained; marking it gone");
            agent_removal::persist_gone(state, agent, None);
            return None;
        }
        _ => {
            tracing::info!(agent_id = %agent, "agent drained");
            DrainPhase::Drained
        }
    };
    Some(change(agent.clone(), Some(Drain { phase, ..drain })))
}

/// Marks the status of a task that is killed on a draining agent, and returns the task's latest state. Mesos: the reason
/// is AGENT_DRAINING. If the agent is to be marked gone, frameworks with PARTITION_AWARE get GONE_BY_OPERATOR.
pub(in crate::logic) fn mark_drained_status(
    state: &State,
    agent: &AgentId,
    key: &TaskKey,
    status: &mut v1::TaskStatus,
    latest_state: TaskState,
) -> TaskState {
    let Some(drain) = killing_drain_of(state, agent) else {
        return latest_state;
    };

    let reported = TaskState::from(status.state());
    if matches!(reported, TaskState::Killing | TaskState::Killed) {
        status.set_reason(Reason::AgentDraining);
    }

    // Whether KILLED becomes GONE_BY_OPERATOR. A terminated task keeps its state, even if the drain or its settings are newer.
    let is_gone = match state.tasks.get(key).map(|task| task.latest_state) {
        Some(stored_state) if stored_state.is_terminal() => stored_state == TaskState::GoneByOperator,
        Some(_) => {
            drain.config.mark_gone()
                && state.frameworks.get(&key.framework).is_some_and(|row| row.partition_aware())
        }
        None => false,
    };

    if is_gone && reported == TaskState::Killed {
        status.set_state(TaskState::GoneByOperator.into());
    }
    if is_gone && latest_state == TaskState::Killed { TaskState::GoneByOperator } else { latest_state }
}
