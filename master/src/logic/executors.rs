//! Executors of frameworks: their messages, shutdown and exit.

use bytes::Bytes;
use model::{AgentId, ExecutorId, FrameworkId};
use wire::link;
use wire::link::from_master::Body;
use wire::v1::scheduler::event::Message;

use super::counters::CounterName;
use super::effect::SchedulerEvent;
use super::ids::LinkId;
use super::report::ReportedExecutor;
use super::state::State;
use super::tables::{Executor, ExecutorKey, TaskKey};
use super::tasks;

/// Updates the executors of an agent that registers again: those that it doesn't report have exited. An agent that gets
/// no answer repeats its report over the same link, and may have sent it before a launch arrived.
pub(super) fn update_reported(state: &mut State, agent: &AgentId, reported: Vec<ReportedExecutor>) {
    let link = state.agents.link_of(agent);
    let mut unreported = state.executors.keys_on(agent);
    for ReportedExecutor { framework, id, info, resources } in reported {
        let key = ExecutorKey { framework, agent: agent.clone(), id };
        unreported.remove(&key);
        // A known executor is now confirmed by its agent, so the link of its launch no longer matters.
        if state.executors.update(&key, |row| row.launched_over = None) {
            continue;
        }
        if state.frameworks.is_completed(&key.framework) {
            // The agent has already been told to shut the framework down.
            continue;
        }

        if state.frameworks.contains(&key.framework) {
            state.add_executor(key, Executor::new(info, resources));
        } else {
            tracing::warn!(agent_id = %agent, framework_id = %key.framework, executor_id = %key.id, "executor of an unknown framework is shut down");
            send_shutdown(state, &key);
        }
    }

    for key in unreported {
        let launched_over = state.executors.get(&key).and_then(|row| row.launched_over);
        // An executor that was launched over the current link may be newer than the report.
        if launched_over.is_none() || launched_over != link {
            state.drop_executor(&key);
        }
    }
}

/// Repeats the requested shutdowns to an agent that registered again.
pub(super) fn repeat_shutdowns(state: &mut State, agent: &AgentId) {
    for key in state.executors.shut_down_on(agent) {
        send_shutdown(state, &key);
    }
}

/// Handles the exit of an executor. Its agent sends the terminal updates of its tasks separately.
pub(super) fn on_ended(
    state: &mut State,
    link: LinkId,
    framework: &FrameworkId,
    id: ExecutorId,
    status: Option<i32>,
) {
    state.counters.increment(CounterName::ExitedExecutor);
    let Some(agent) = state.agents.on_link(link).cloned() else { return };
    let key = ExecutorKey::new(framework, &agent, id);
    if !state.drop_executor(&key) {
        tracing::debug!(framework_id = %key.framework, agent_id = %key.agent, executor_id = %key.id, "exit of an unknown executor ignored");
        return;
    }
    state.log_executor_end(&key, status);
    // An executor that never ran, or whose agent is leaving, causes no FAILURE event: its tasks' statuses explain it.
    if let Some(status) = status {
        let event = SchedulerEvent::Failure { agent, executor: Some((key.id, status)) };
        state.send_to_framework(framework, event);
    }
}

/// Sends data of an executor to its framework. Mesos: it is lost if the framework is not connected.
pub(super) fn on_message(
    state: &mut State,
    link: LinkId,
    framework: &FrameworkId,
    id: &ExecutorId,
    data: Bytes,
) {
    state.counters.increment(CounterName::ExecutorToFramework);
    let is_connected = state.frameworks.stream_of(framework).is_some();
    let agent = if is_connected { state.agents.on_link(link).cloned() } else { None };
    let Some(agent) = agent else {
        tracing::debug!(framework_id = %framework, executor_id = %id, "message of an executor dropped: its framework is not connected");
        return state.counters.increment(CounterName::InvalidExecutorToFramework);
    };
    state.counters.increment(CounterName::ValidExecutorToFramework);
    let message = Message { agent_id: (&agent).into(), executor_id: id.into(), data };
    state.send_to_framework(framework, SchedulerEvent::Message(Box::new(message)));
}

/// Executes MESSAGE: sends data of a framework to an executor. Mesos: it is lost if the agent is not connected. Command
/// tasks have no executor that reads messages.
pub(super) fn message(state: &mut State, key: &ExecutorKey, data: Vec<u8>) {
    let agent = &key.agent;
    if !state.agents.is_connected(agent) {
        tracing::warn!(agent_id = %agent, "MESSAGE for an executor on an agent that is not connected; dropped");
        return state.counters.increment(CounterName::InvalidFrameworkToExecutor);
    }

    state.counters.increment(CounterName::ValidFrameworkToExecutor);
    let message = link::ExecutorMessage {
        framework_id: key.framework.to_string(),
        executor_id: key.id.to_string(),
        data: data.into(),
    };
    state.send_to_agent(agent, Body::ExecutorMessage(message));
}

/// Executes SHUTDOWN. The executor of a command task has the task's id, so this kills the task.
pub(super) fn shut_down(state: &mut State, key: &ExecutorKey) {
    if state.executors.update(key, |row| row.is_shut_down = true) {
        return send_shutdown(state, key);
    }
    let task = TaskKey::new(&key.framework, key.id.as_str());
    let is_command = state.tasks.get(&task).is_some_and(|row| {
        row.agent == key.agent && row.info.executor_id.is_none() && !row.latest_state.is_terminal()
    });
    if is_command {
        tasks::request_kill(state, &task, None);
    } else {
        tracing::warn!(framework_id = %key.framework, executor_id = %key.id, "SHUTDOWN of an unknown executor ignored");
    }
}

fn send_shutdown(state: &mut State, key: &ExecutorKey) {
    let message =
        link::ShutdownExecutor { framework_id: key.framework.to_string(), executor_id: key.id.to_string() };
    state.send_to_agent(&key.agent, Body::ShutdownExecutor(message));
}
