//! Executors of frameworks: the resources that they use on agents, their messages, shutdown and end.
//!
//! The executor of a command task has no row here: its resources are those of its task.
//! Custom and default executors have rows, since they use resources of their own.

use std::sync::Arc;

use bytes::Bytes;
use model::{AgentId, CowMap, ExecutorId, FrameworkId, Resources, TaskId};
use wire::link;
use wire::link::from_master::Body;
use wire::v1;
use wire::v1::scheduler::event::Message;

use super::accounting::remove_from;
use super::counters::CounterName;
use super::effect::SchedulerEvent;
use super::event::LinkId;
use super::report::ReportedExecutor;
use super::state::State;
use super::tasks;

/// Key of an executor in the tables.
pub type ExecutorKey = (FrameworkId, AgentId, ExecutorId);

/// An executor of a framework, from its launch until the agent reports its end.
#[derive(Clone, Debug)]
pub struct Executor {
    /// Its description without secrets. The resources are in `resources`.
    pub info: Arc<v1::ExecutorInfo>,
    /// Its own resources without those of its tasks, allocated to their role.
    pub resources: Resources,
    /// Whether its framework has requested its shutdown.
    pub is_shut_down: bool,
    /// The link over which it was launched, until its agent has reported it.
    pub(super) launched_over: Option<LinkId>,
    /// The path of its first task, if this master launched it.
    pub(super) path: Option<security::access::Path>,
}

impl Executor {
    /// Creates the row of a running executor.
    pub(super) fn new(mut info: v1::ExecutorInfo, resources: Resources) -> Executor {
        info.resources = Vec::new();
        // After decoding it is a slice of the received message, and would keep all of that in memory.
        info.data = info.data.map(|data| Bytes::copy_from_slice(&data));
        info.command.iter_mut().for_each(model::secrets::redact_command);
        info.container.iter_mut().for_each(model::secrets::redact_container);
        Executor { info: info.into(), resources, is_shut_down: false, launched_over: None, path: None }
    }
}

/// The executors of a framework in a table, with their agents.
pub fn executors_of<'a>(
    table: &'a CowMap<ExecutorKey, Executor>,
    framework: &'a FrameworkId,
) -> impl Iterator<Item = (&'a ExecutorKey, &'a Arc<Executor>)> {
    // The empty ids sort before all others.
    let from = (framework.clone(), AgentId::from(""), ExecutorId::from(""));
    table.range(from..).take_while(move |(key, _)| key.0 == *framework)
}

/// Ids of a framework's executors on an agent, as its offers list them.
pub fn executor_ids(
    table: &CowMap<ExecutorKey, Executor>,
    framework: &FrameworkId,
    agent: &AgentId,
) -> Vec<ExecutorId> {
    if table.is_empty() {
        return Vec::new();
    }
    let from = (framework.clone(), agent.clone(), ExecutorId::from(""));
    let own = table.range(from..).take_while(|(key, _)| key.0 == *framework && key.1 == *agent);
    own.map(|(key, _)| key.2.clone()).collect()
}

/// Updates the executors of an agent that registers again: those that it doesn't report have ended. An agent that gets
/// no answer repeats its report over the same link, and may have sent it before a launch arrived.
pub(super) fn update_reported(state: &mut State, agent: &AgentId, reported: Vec<ReportedExecutor>) {
    let link = state.agents.get(agent).and_then(|row| row.link);
    let mut ended = state.executors_of_agent.get(agent).cloned().unwrap_or_default();
    for ReportedExecutor { framework, id, info, resources } in reported {
        let key = (framework, agent.clone(), id);
        ended.remove(&key);
        if let Some(row) = state.executors.get_mut(&key) {
            row.launched_over = None;
            continue;
        }
        if state.is_completed(&key.0) {
            // The agent has got a request to shut the framework down.
            continue;
        }
        if state.frameworks.contains(&key.0) {
            state.add_executor(key, Executor::new(info, resources));
        } else {
            tracing::warn!(agent_id = %agent, framework_id = %key.0, executor_id = %key.2, "executor of an unknown framework is shut down");
            send_shutdown(state, &key);
        }
    }
    for key in ended {
        let launched_over = state.executors.get(&key).and_then(|row| row.launched_over);
        if launched_over.is_none() || launched_over != link {
            state.drop_executor(&key);
        }
    }
}

/// Executors on an agent whose shutdown was requested.
fn shut_down_on(state: &State, agent: &AgentId) -> Vec<ExecutorKey> {
    let all = state.executors_of_agent.get(agent).into_iter().flatten();
    let is_shut_down = |key: &&ExecutorKey| state.executors.get(*key).is_some_and(|row| row.is_shut_down);
    all.filter(is_shut_down).cloned().collect()
}

/// Repeats the requested shutdowns to an agent that registered again.
pub(super) fn repeat_shutdowns(state: &mut State, agent: &AgentId) {
    for key in shut_down_on(state, agent) {
        send_shutdown(state, &key);
    }
}

/// Remembers which executors on an agent that becomes unreachable are to be shut down.
pub(super) fn keep_shutdowns(state: &mut State, agent: &AgentId) {
    let requested = shut_down_on(state, agent);
    // Other agents may have been removed since.
    state.unreachable_shutdowns.retain(|key| state.unreachable.contains(&key.1));
    state.unreachable_shutdowns.extend(requested);
}

/// Shuts down the executors of an agent that came back, as far as that was requested before it was unreachable.
pub(super) fn resume_shutdowns(state: &mut State, agent: &AgentId) {
    let requested: Vec<ExecutorKey> =
        state.unreachable_shutdowns.iter().filter(|key| key.1 == *agent).cloned().collect();
    for key in requested {
        state.unreachable_shutdowns.remove(&key);
        if let Some(row) = state.executors.get_mut(&key) {
            row.is_shut_down = true;
        }
    }
    repeat_shutdowns(state, agent);
}

/// Handles the end of an executor. Its agent reports the ends of its tasks itself.
pub(super) fn on_ended(
    state: &mut State,
    link: LinkId,
    (framework, id): (FrameworkId, ExecutorId),
    status: Option<i32>,
) {
    state.counters.increment(CounterName::ExitedExecutor);
    let Some(agent) = state.links.get(&link).cloned() else { return };
    let key = (framework, agent, id);
    if state.drop_executor(&key).is_none() {
        tracing::debug!(framework_id = %key.0, agent_id = %key.1, executor_id = %key.2, "end of an unknown executor ignored");
        return;
    }
    state.log_executor_end(&key, status);
    let (framework, agent, id) = key;
    // An executor that never ran is no failure: its tasks have a status that explains it.
    if let Some(status) = status {
        let event = SchedulerEvent::Failure { agent, executor: Some((id, status)) };
        state.send_to_framework(&framework, event);
    }
}

/// Sends data of an executor to its framework. Mesos: it is lost if the framework is not connected.
pub(super) fn on_message(
    state: &mut State,
    link: LinkId,
    (framework, id): (&FrameworkId, &ExecutorId),
    data: Bytes,
) {
    state.counters.increment(CounterName::ExecutorToFramework);
    let agent = state.links.get(&link).cloned();
    let is_connected = state.frameworks.get(framework).is_some_and(|row| row.stream.is_some());
    let Some(agent) = agent.filter(|_| is_connected) else {
        tracing::debug!(framework_id = %framework, executor_id = %id, "message of an executor dropped: its framework is not connected");
        return state.counters.increment(CounterName::InvalidExecutorToFramework);
    };
    state.counters.increment(CounterName::ValidExecutorToFramework);
    let message = Message { agent_id: (&agent).into(), executor_id: id.into(), data };
    state.send_to_framework(framework, SchedulerEvent::Message(Box::new(message)));
}

/// Executes MESSAGE: sends data of a framework to an executor. Mesos: it is lost if the agent is not connected. Command
/// tasks have no executor that reads messages.
pub(super) fn message(
    state: &mut State,
    framework: &FrameworkId,
    (agent, id): (&AgentId, &ExecutorId),
    data: Vec<u8>,
) {
    let Some(row) = state.agents.get(agent).filter(|row| row.link.is_some()) else {
        tracing::warn!(agent_id = %agent, "MESSAGE for an executor on an agent that is not connected; dropped");
        return state.counters.increment(CounterName::InvalidFrameworkToExecutor);
    };
    let runs_executors = row.facts.runs_executors;
    state.counters.increment(CounterName::ValidFrameworkToExecutor);
    if runs_executors {
        let (framework_id, executor_id) = (framework.to_string(), id.to_string());
        let message = link::ExecutorMessage { framework_id, executor_id, data: data.into() };
        state.send_to_agent(agent, Body::ExecutorMessage(message));
    }
}

/// Executes SHUTDOWN. The executor of a command task has the task's id, so this kills the task.
pub(super) fn shut_down(state: &mut State, framework: &FrameworkId, agent: &AgentId, id: &ExecutorId) {
    let key = (framework.clone(), agent.clone(), id.clone());
    if let Some(row) = state.executors.get_mut(&key) {
        row.is_shut_down = true;
        return send_shutdown(state, &key);
    }
    let task = (framework.clone(), TaskId::from(id.as_str()));
    let is_command = state.tasks.get(&task).is_some_and(|row| {
        row.agent == *agent && row.info.executor_id.is_none() && !row.latest_state.is_terminal()
    });
    if is_command {
        tasks::request_kill(state, &task, None);
    } else {
        tracing::warn!(framework_id = %framework, executor_id = %id, "SHUTDOWN of an unknown executor ignored");
    }
}

fn send_shutdown(state: &mut State, (framework, agent, id): &ExecutorKey) {
    let (framework_id, executor_id) = (framework.to_string(), id.to_string());
    state.send_to_agent(agent, Body::ShutdownExecutor(link::ShutdownExecutor { framework_id, executor_id }));
}

impl State {
    /// Adds an executor, whose resources count as used.
    pub(super) fn add_executor(&mut self, key: ExecutorKey, executor: Executor) {
        self.use_resources(&key.1, &key.0, &executor.resources);
        self.executors_of_agent.entry(key.1.clone()).or_default().insert(key.clone());
        self.update_virtual_ports_on(&key.1);
        self.executors.insert(key, executor);
    }

    /// Removes an executor and frees its resources.
    pub(super) fn drop_executor(&mut self, key: &ExecutorKey) -> Option<Arc<Executor>> {
        let executor = self.executors.remove(key)?;
        remove_from(&mut self.executors_of_agent, &key.1, key);
        self.update_virtual_ports_on(&key.1);
        self.give_back(&key.1, &key.0, &executor.resources);
        Some(executor)
    }

    /// Removes all executors of an agent that was removed.
    pub(super) fn drop_executors_on(&mut self, agent: &AgentId) {
        for key in self.executors_of_agent.get(agent).cloned().unwrap_or_default() {
            self.drop_executor(&key);
        }
    }

    /// Removes all executors of a framework that was removed. Mesos: their resources are free before they have ended.
    pub(super) fn drop_executors_of(&mut self, framework: &FrameworkId) {
        let keys: Vec<_> = executors_of(&self.executors, framework).map(|(key, _)| key.clone()).collect();
        keys.iter().for_each(|key| drop(self.drop_executor(key)));
    }
}
