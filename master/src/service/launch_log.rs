//! Logs launches when they are sent, because a master that has lost its leadership drops them before.

use model::Resources;
use wire::link::from_master::Body;
use wire::v1;

/// Logs each task that a message launches.
pub fn log(epoch: u64, message: &Body) {
    let (framework, tasks) = match message {
        Body::RunTask(launch) => (&launch.framework, launch.task.as_slice()),
        Body::RunTasks(launch) => (&launch.framework, &*launch.tasks),
        _ => return,
    };
    let framework = framework.as_ref().and_then(|framework| framework.id.as_ref());
    tasks.iter().for_each(|task| log_task(epoch, framework.map_or("", |id| &id.value), task));
}

fn log_task(epoch: u64, framework_id: &str, task: &v1::TaskInfo) {
    let task_id = task.task_id.value.as_str();
    let agent_id = task.agent_id.value.as_str();
    let executor_id = task.executor.as_ref().map(|executor| executor.executor_id.value.as_str());
    let resources = Resources::from_wire(&task.resources).unwrap_or_default();
    tracing::info!(%framework_id, %task_id, %agent_id, executor_id, epoch, %resources, "task launched");
}
