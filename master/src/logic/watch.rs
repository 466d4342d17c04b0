//! Operator event stream: its subscribers and its events.
//!
//! An event is sent in the same step that changes the state. So a subscriber gets the state at the beginning of its
//! subscription, and then every later change exactly once.

use std::collections::BTreeSet;
use std::sync::Arc;

use model::endpoints::Endpoint;
use model::{AgentId, FrameworkId, TaskId, TaskState};
use routing::claims::ClaimVerdict;
use security::Caller;
use wire::v1;
use wire::v1::task_status::Reason;

use super::effect::Effect;
use super::ids::StreamId;
use super::state::State;
use super::tables::{Agent, Framework, Task, TaskKey};
use super::timers::Timer;

/// Event for operators, with the rows as they were at that moment.
#[derive(Clone, Debug)]
pub enum OperatorEvent {
    /// The subscription has begun. The message shows the current state.
    Subscribed,
    Heartbeat,
    TaskAdded(Arc<Task>),
    /// A task's state or check result changed.
    TaskUpdated {
        framework: FrameworkId,
        state: TaskState,
        /// The status update that reported the change.
        status: Arc<v1::TaskStatus>,
    },
    /// An agent was registered.
    AgentAdded(Arc<Agent>),
    /// An agent has left, or its machine is down.
    AgentRemoved(AgentId),
    /// An agent was marked unreachable or gone. Mesos sends no event for that, so only subscribers that ask for it get an
    /// AGENT_REMOVED.
    AgentLost(AgentId),
    FrameworkAdded(Arc<Framework>),
    /// A framework subscribed again or changed its description.
    FrameworkUpdated(Arc<Framework>),
    FrameworkRemoved(Arc<Framework>),
    /// A registered agent's description changed, such as its address.
    AgentChanged(Arc<Agent>),
    /// A task is new, or its row, endpoint or claims may have changed.
    EndpointChanged(Arc<Task>, Endpoint, Option<ClaimVerdict>),
    /// A task is no longer in the tables.
    EndpointRemoved(FrameworkId, TaskId),
}

impl OperatorEvent {
    /// Whether Mesos lacks this event, and only subscribers that ask for endpoints get it.
    pub fn is_for_endpoints(&self) -> bool {
        matches!(
            self,
            OperatorEvent::AgentChanged(_)
                | OperatorEvent::EndpointChanged(..)
                | OperatorEvent::EndpointRemoved(..)
        )
    }
}

/// Subscribers of the operator event stream.
#[derive(Debug, Default)]
pub(super) struct Subscribers {
    /// Oldest first.
    pub(super) streams: BTreeSet<StreamId>,
    /// Tasks whose endpoints may have changed in this step.
    pub(super) touched_endpoints: BTreeSet<TaskKey>,
}

/// Adds a subscriber. Mesos: beyond the limit the oldest stream is closed.
pub(super) fn subscribe(state: &mut State, stream: StreamId, caller: &Caller) {
    tracing::debug!(stream = stream.0, "{} subscribes to the operator event stream", caller.name);
    state.subscribers.streams.insert(stream);
    while state.subscribers.streams.len() > state.settings.max_operator_subscribers.max(1) {
        let Some(oldest) = state.subscribers.streams.pop_first() else { break };
        state.effects.push(Effect::CloseStream { stream: oldest });
    }
    state.effects.push(Effect::ToOperator { stream, event: OperatorEvent::Subscribed });
    heartbeat(state, stream);
}

/// Sends a heartbeat, unless the stream is closed.
pub(super) fn heartbeat(state: &mut State, stream: StreamId) {
    if state.subscribers.streams.contains(&stream) {
        state.effects.push(Effect::ToOperator { stream, event: OperatorEvent::Heartbeat });
        state.timers.set(state.now + state.settings.heartbeat_interval, Timer::OperatorHeartbeat(stream));
    }
}

/// Whether a status reports a check result. Mesos: these are sent to operators although the state stays the same.
fn is_check(status: &v1::TaskStatus) -> bool {
    matches!(status.reason(), Reason::TaskCheckStatusUpdated | Reason::TaskHealthCheckStatusUpdated)
        && status.reason.is_some()
}

impl State {
    /// Number of subscribers of the operator event stream.
    pub fn operator_subscribers(&self) -> usize {
        self.subscribers.streams.len()
    }

    /// Sends an event to all subscribers, if there are any.
    pub(super) fn publish(&mut self, event: impl FnOnce(&State) -> Option<OperatorEvent>) {
        if !self.subscribers.streams.is_empty()
            && let Some(event) = event(self)
        {
            self.effects.push(Effect::ToOperators(event));
        }
    }

    /// Sends operators TASK_ADDED.
    pub(super) fn publish_added_task(&mut self, key: &TaskKey) {
        self.publish(|state| state.tasks.get(key).cloned().map(OperatorEvent::TaskAdded));
    }

    /// Sends operators TASK_UPDATED for a task that was in `old_state`, if its state or a check result changed.
    pub(super) fn publish_task(
        &mut self,
        framework: &FrameworkId,
        old_state: TaskState,
        new_state: TaskState,
        status: &v1::TaskStatus,
    ) {
        if old_state != new_state || is_check(status) {
            self.publish(|_| {
                let status = Arc::new(status.clone());
                Some(OperatorEvent::TaskUpdated { framework: framework.clone(), state: new_state, status })
            });
        }
    }

    /// Sends operators TASK_UPDATED for a task that has terminated while an earlier status was still on its way. Mesos'
    /// tasks are rarely that fast, so subscribers expect one event for each state, with a status of that state.
    pub(super) fn publish_early_end(
        &mut self,
        framework: &FrameworkId,
        old_state: TaskState,
        end_state: TaskState,
        earlier: &v1::TaskStatus,
        end_reason: Option<&str>,
    ) {
        if self.subscribers.streams.is_empty() {
            return;
        }

        if matches!(old_state, TaskState::Staging | TaskState::Starting) {
            self.publish_task(framework, old_state, earlier.state().into(), earlier);
        }

        let mut status = v1::TaskStatus {
            task_id: earlier.task_id.clone(),
            agent_id: earlier.agent_id.clone(),
            executor_id: earlier.executor_id.clone(),
            container_status: earlier.container_status.clone(),
            message: end_reason.map(str::to_owned),
            timestamp: Some(self.now.wall.as_secs_f64()),
            ..Default::default()
        };
        status.set_state(end_state.into());
        status.set_source(v1::task_status::Source::Master);
        self.publish_task(framework, old_state, end_state, &status);
    }

    /// Sends operators an event with the current row of a framework.
    pub(super) fn publish_framework(&mut self, id: &FrameworkId, event: fn(Arc<Framework>) -> OperatorEvent) {
        self.publish(|state| state.frameworks.get(id).cloned().map(event));
    }
}
