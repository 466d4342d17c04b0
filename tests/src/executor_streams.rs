//! Simulates the connections between custom executors and their agent.
//!
//! Calls and events arrive in order. What is under way is lost when the agent's process ends, or when the event stream
//! breaks, of which the agent may learn late.

use std::time::Duration;

use agent::logic::{ConnectionId, Event};
use model::ContainerId;
use wire::v1;

use crate::custom_executor::{Behaviour, ExecutorEvent};
use crate::faults::Fault;
use crate::world::{SimEvent, World};

impl World {
    /// Subscribes an executor after at most a second.
    pub(crate) fn subscribe_executor_soon(&mut self, index: usize, id: &ContainerId) {
        let pause = self.within(1);
        self.after(pause, SimEvent::Executor(index, id.clone(), ExecutorEvent::Subscribes));
    }

    pub(crate) fn subscribe_executor(&mut self, index: usize, id: &ContainerId) {
        let node = &mut self.agents[index];
        let is_down = node.state.is_none();
        let process = node.host.processes.get_mut(id).filter(|process| process.connection.is_none());
        let Some(process) = process else { return };
        if is_down {
            return self.subscribe_executor_soon(index, id);
        }
        self.last_connection += 1;
        let connection = ConnectionId(self.last_connection);
        process.connection = Some(connection);
        let event = Event::ExecutorSubscribed {
            connection,
            framework: process.run.framework.clone(),
            executor: process.run.executor.clone(),
            unacknowledged: Box::new(process.unacknowledged()),
        };
        self.call_agent(index, id, event);
    }

    /// Breaks the event stream of an executor. Each end notices that by itself.
    pub(crate) fn break_executor_stream(&mut self, index: usize, id: &ContainerId) {
        if !self.chaotic {
            return;
        }
        let number = self.agents[index].process;
        let Some(process) = self.agents[index].host.processes.get_mut(id) else { return };
        if let Some(connection) = process.connection.take() {
            self.faults.add(Fault::ExecutorStreamBroken);
            let lost = Box::new(Event::ExecutorDisconnected { connection });
            let pause = self.within(5);
            self.after(pause, SimEvent::ExecutorCall(index, number, id.clone(), lost));
            self.subscribe_executor_soon(index, id);
        }
        let pause = self.within(200);
        self.after(pause, SimEvent::Executor(index, id.clone(), ExecutorEvent::StreamBreaks));
    }

    /// The agent's process has ended, and all event streams with it.
    pub(crate) fn disconnect_executors(&mut self, index: usize) {
        let mut lost = Vec::new();
        for (id, process) in &mut self.agents[index].host.processes {
            if process.connection.take().is_some() && process.behaviour != Behaviour::Forgets {
                lost.push(id.clone());
            }
        }
        lost.iter().for_each(|id| self.subscribe_executor_soon(index, id));
    }

    /// Sends a call to the agent's present process. Without one it is lost.
    fn call_agent(&mut self, index: usize, id: &ContainerId, event: Event) {
        let arrival = self.now + executor_delay(self);
        let node = &mut self.agents[index];
        if node.state.is_none() {
            return;
        }
        let number = node.process;
        let Some(process) = node.host.processes.get_mut(id) else { return };
        process.last_call = process.last_call.max(arrival);
        let when = process.last_call;
        self.at(when, SimEvent::ExecutorCall(index, number, id.clone(), Box::new(event)));
    }

    /// Handles a call of an executor as the agent's service does.
    pub(crate) fn executor_call_arrives(
        &mut self,
        (index, process): (usize, u64),
        id: &ContainerId,
        event: Event,
    ) {
        let node = &self.agents[index];
        if node.process != process {
            return;
        }
        let Some(state) = &node.state else { return };
        let is_accepted = match &event {
            Event::ExecutorSubscribed { framework, executor, .. } => {
                state.check_executor_call(framework, executor, Some(id), true).is_ok()
            }
            Event::ExecutorUpdate { framework, executor, .. } => {
                state.check_executor_call(framework, executor, Some(id), false).is_ok()
            }
            _ => true,
        };
        if is_accepted {
            return self.step_agent(index, event);
        }
        if let Event::ExecutorSubscribed { connection, .. } = event {
            self.send_to_executor(index, connection, ExecutorEvent::StreamEnds(connection));
        }
    }

    /// Sends something over an executor's event stream, unless that is broken.
    pub(crate) fn send_to_executor(&mut self, index: usize, connection: ConnectionId, event: ExecutorEvent) {
        let arrival = self.now + executor_delay(self);
        let mut processes = self.agents[index].host.processes.iter_mut();
        let found = processes.find(|(_, process)| process.connection == Some(connection));
        let Some((id, process)) = found else { return };
        process.last_event = process.last_event.max(arrival);
        let (when, id) = (process.last_event, id.clone());
        self.at(when, SimEvent::Executor(index, id, event));
    }

    /// Sends a status update of an executor's task.
    pub(crate) fn send_executor_update(&mut self, index: usize, id: &ContainerId, status: v1::TaskStatus) {
        let Some(process) = self.agents[index].host.processes.get(id) else { return };
        let (framework, executor) = (process.run.framework.clone(), process.run.executor.clone());
        self.call_agent(index, id, Event::ExecutorUpdate { framework, executor, status: Box::new(status) });
    }
}

/// Executors and agents are on the same host.
fn executor_delay(world: &mut World) -> Duration {
    Duration::from_micros(world.random.below(20_000))
}
