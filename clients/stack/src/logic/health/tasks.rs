//! Finds the tasks of an instance, whose output a command shows.

use api::InstanceId;
use client::{App, Instance};
use model::overview::EndedInstance;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TaskLocation {
    pub task: String,
    pub executor: String,
    pub agent: String,
    /// The hostname of the agent.
    pub host: String,
}

pub fn location(task: &str, agent: &str, host: &str) -> TaskLocation {
    let executor = executor_of(task);
    TaskLocation { task: task.to_owned(), executor, agent: agent.to_owned(), host: host.to_owned() }
}

pub fn locations(ended: &EndedInstance) -> Vec<TaskLocation> {
    ended.tasks.iter().map(|task| location(task, &ended.agent_id, &ended.host)).collect()
}

/// The tasks of an instance that have started: a pod's instance has several.
pub fn started(instance: &Instance) -> impl Iterator<Item = TaskLocation> {
    let has_started = !instance.started_at.is_empty();
    let started = instance.tasks().iter().filter(move |task| has_started || task.is_running());
    started.map(move |task| location(&task.id, &instance.slave_id, &instance.host))
}

pub fn last_failed(app: &App) -> Option<TaskLocation> {
    let failure = app.last_task_failure.as_ref().filter(|failure| !failure.is_pull())?;
    Some(location(&failure.task_id, &failure.slave_id, &failure.host))
}

/// The executor of a task. Mesos: the executor of a command task has the task's id.
pub fn executor_of(task: &str) -> String {
    match InstanceId::read_task_id(task) {
        Some((instance, Some(_))) => instance.executor_id(),
        _ => task.to_owned(),
    }
}
#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn containers_of_a_pod_share_an_executor() {
        let uuid = "2c2ab1f6-5d4e-4f6b-9a3c-0d9f1e6b7a58";
        let command = format!("shop_web.{uuid}");
        assert_eq!(executor_of(&command), command);
        assert_eq!(executor_of(&format!("shop_web.instance-{uuid}.a")), format!("instance-shop_web.{uuid}"));
    }
}
