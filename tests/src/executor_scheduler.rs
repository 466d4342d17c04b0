//! Simulates schedulers that launch executors: programs of their own, and default ones for groups of tasks.

use master::logic::{SchedulerAction, executors_of};
use model::{AgentId, ExecutorId};
use wire::v1;
use wire::v1::executor_info::Type;
use wire::v1::offer::Operation;

use crate::messages::{launch, launch_group};
use crate::script_launch::executor_info;
use crate::world::World;

/// What each executor needs for itself.
const RESOURCES: &str = "cpus:0.1;mem:32;disk:10";

impl World {
    /// Launches a command task, or a task or a group in a new or running executor.
    pub(crate) fn random_launch(&mut self, index: usize, agent: &AgentId) -> Operation {
        let (kind, number) = (self.random.below(10), self.random.below(2));
        let framework = self.schedulers[index].id.clone().expect("it has offers");
        let executor = if kind < 7 {
            executor_info(&framework, &format!("x{number}/{RESOURCES}"), Type::Custom, &[])
        } else {
            executor_info(&framework, &format!("d{number}/{RESOURCES}"), Type::Default, &[])
        };
        match kind {
            0..3 => launch(vec![self.new_task(index, agent)]),
            3..6 => {
                let task = self.new_task(index, agent);
                launch(vec![v1::TaskInfo { command: None, executor: Some(executor), ..task }])
            }
            _ => {
                let count = self.random.below(3) + 1;
                launch_group(executor, (0..count).map(|_| self.new_task(index, agent)).collect())
            }
        }
    }

    /// The executors of a scheduler, as the leading master lists them.
    fn listed_executors(&self, index: usize) -> Vec<(AgentId, ExecutorId)> {
        let (Some(master), Some(framework)) = (self.leader(), &self.schedulers[index].id) else {
            return Vec::new();
        };
        let executors = executors_of(&master.state.executors, framework);
        executors.map(|(key, _)| (key.agent.clone(), key.id.clone())).collect()
    }

    /// Sends a message to a random executor, or shuts it down.
    pub(crate) fn call_executor(&mut self, index: usize) {
        let mut executors = self.listed_executors(index);
        if executors.is_empty() {
            return;
        }
        let (agent, executor) = executors.swap_remove(self.pick(executors.len()));
        let action = if self.percent(80) {
            let data = self.random.next_u64().to_string().into_bytes();
            SchedulerAction::Message { agent, executor, data }
        } else {
            SchedulerAction::Shutdown { agent, executor }
        };
        self.call(index, action, Vec::new());
    }

    /// Ends all executors of a scheduler, and reconciles its tasks: one whose id is used again may seem to have ended.
    pub(crate) fn end_executors(&mut self, index: usize) {
        for (agent, executor) in self.listed_executors(index) {
            self.call(index, SchedulerAction::Shutdown { agent, executor }, Vec::new());
        }
        self.call(index, SchedulerAction::Reconcile { tasks: Vec::new() }, Vec::new());
    }
}
