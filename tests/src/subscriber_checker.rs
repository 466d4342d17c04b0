//! Checks the events for a subscribed operator. The state at the subscription and all events since must agree with the
//! master's state after each step: no event is missing or repeated.

use std::collections::{BTreeMap, BTreeSet};

use master::logic::{OperatorEvent, State, TaskKey};
use model::{AgentId, FrameworkId, TaskState};

#[derive(Debug, Default)]
pub struct SubscriberChecker {
    subscribed: bool,
    agents: BTreeSet<AgentId>,
    frameworks: BTreeSet<FrameworkId>,
    /// Tasks of frameworks that are not completed, including terminal tasks.
    tasks: BTreeMap<TaskKey, TaskState>,
}

impl SubscriberChecker {
    /// Applies an event. Fails if it contradicts earlier ones.
    pub fn apply(&mut self, event: &OperatorEvent, state: &State) -> Result<(), String> {
        let new = |is: bool| if is { Ok(()) } else { Err("it is there already".to_owned()) };
        let known = |is: bool| if is { Ok(()) } else { Err("it was never reported".to_owned()) };
        match event {
            OperatorEvent::Subscribed => {
                self.read_state(state);
                Ok(())
            }
            OperatorEvent::Heartbeat
            | OperatorEvent::AgentChanged(_)
            | OperatorEvent::EndpointChanged(..)
            | OperatorEvent::EndpointRemoved(..) => Ok(()),
            OperatorEvent::TaskAdded(task) => {
                let key = task.key();
                // Ids of terminal tasks may be reused, and a lost agent may return after it was forgotten.
                let may_be_again = |state: TaskState| state.is_terminal() || state == TaskState::Unreachable;
                new(self.tasks.insert(key, task.latest_state).is_none_or(may_be_again))
            }
            OperatorEvent::TaskUpdated { framework, state, status } => {
                let key = TaskKey::new(framework, &status.task_id);
                known(self.tasks.insert(key, *state).is_some())
            }
            OperatorEvent::AgentAdded(agent) => new(self.agents.insert(agent.facts.id.clone())),
            OperatorEvent::AgentRemoved(agent) | OperatorEvent::AgentLost(agent) => {
                known(self.agents.remove(agent))
            }
            OperatorEvent::FrameworkAdded(row) => new(self.frameworks.insert(row.id.clone())),
            OperatorEvent::FrameworkUpdated(row) => known(self.frameworks.contains(&row.id)),
            OperatorEvent::FrameworkRemoved(row) => {
                self.tasks.retain(|key, _| key.framework != row.id);
                known(self.frameworks.remove(&row.id))
            }
        }
    }

    fn read_state(&mut self, state: &State) {
        self.subscribed = true;
        self.agents = state.agents.keys().cloned().collect();
        self.frameworks = state.frameworks.keys().cloned().collect();
        let live = state.tasks.iter().chain(state.tasks.unreachable().iter());
        let ended = state.frameworks.values().flat_map(|framework| &framework.completed);
        let ended = ended.map(|task| (task.key(), task.latest_state));
        self.tasks = ended.chain(live.map(|(key, task)| (key.clone(), task.latest_state))).collect();
    }

    /// Compares with the master's state. The error names the first difference.
    pub fn check_state(&self, state: &State) -> Result<(), String> {
        if !self.subscribed {
            return Ok(());
        }
        if !self.agents.iter().eq(state.agents.keys()) {
            return Err(format!("agents {:?}", self.agents));
        }
        if !self.frameworks.iter().eq(state.frameworks.keys()) {
            return Err(format!("frameworks {:?}", self.frameworks));
        }
        for (key, task) in state.tasks.iter().chain(state.tasks.unreachable().iter()) {
            if self.tasks.get(key) != Some(&task.latest_state) {
                return Err(format!(
                    "task {key:?} is {:?}, reported was {:?}",
                    task.latest_state,
                    self.tasks.get(key)
                ));
            }
        }
        Ok(())
    }
}
