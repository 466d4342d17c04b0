//! The tasks of an instance: one for an app, and one per container for a pod. All other modules treat an instance as a
//! unit, in the state of its most significant task.

use api::InstanceId;
use model::{TaskId, TaskState};

use super::spec::{PodContainer, Spec};
use super::state::{Instance, InstanceState};

/// Precedence of task states for an instance with several tasks: it is running only when all its tasks are, and
/// terminates with the last one. A failure then outranks the kills that it causes.
const PRECEDENCE: [TaskState; 14] = [
    TaskState::Unreachable,
    TaskState::Staging,
    TaskState::Starting,
    TaskState::Killing,
    TaskState::Running,
    TaskState::Error,
    TaskState::Failed,
    TaskState::Gone,
    TaskState::GoneByOperator,
    TaskState::Dropped,
    TaskState::Lost,
    TaskState::Unknown,
    TaskState::Killed,
    TaskState::Finished,
];

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct InstanceTask {
    /// Its state as last reported.
    pub state: TaskState,
    /// The session with the master in which the last status arrived. In a later session the state may be out of date.
    pub(super) confirmed_session: u64,
}

impl InstanceTask {
    /// The tasks of an instance that was launched or read from its record.
    pub(super) fn all(record: &Instance, spec: &Spec, session: u64) -> Vec<InstanceTask> {
        let has_finished = |container: &PodContainer| record.finished.contains(&container.name);
        let open_state = if record.loss.is_some() { TaskState::Unreachable } else { TaskState::Staging };
        let state = |container: Option<&PodContainer>| {
            if container.is_some_and(has_finished) { TaskState::Finished } else { open_state }
        };
        spec.tasks()
            .map(|container| InstanceTask { state: state(container), confirmed_session: session })
            .collect()
    }

    /// Whether it is known to have terminated.
    pub(super) fn has_ended(self) -> bool {
        self.state.is_terminal() || self.state == TaskState::Unknown
    }
}

impl Spec {
    /// The index of a task, by the name of its container; `None` names the task of an app.
    pub(super) fn task_index(&self, container: Option<&str>) -> Option<usize> {
        self.tasks().position(|task| task.map(|task| task.name.as_str()) == container)
    }
}

impl InstanceState {
    /// The state of the instance: the task state with the highest precedence.
    pub fn state(&self) -> TaskState {
        let rank = |state: &TaskState| PRECEDENCE.iter().position(|ranked| ranked == state);
        self.tasks.iter().map(|task| task.state).min_by_key(rank).unwrap_or(TaskState::Staging)
    }

    /// Whether the state of each open task was reported in this session with the master.
    pub(super) fn is_confirmed(&self, session: u64) -> bool {
        self.tasks.iter().all(|task| task.has_ended() || task.confirmed_session == session)
    }

    /// Whether a task terminated unsuccessfully. Mesos: the other tasks of its group are killed.
    pub(super) fn has_lost_task(&self) -> bool {
        self.tasks.iter().any(|task| task.has_ended() && task.state != TaskState::Finished)
    }

    /// The ids of its tasks that haven't terminated, each with its container if the instance is a pod's.
    pub(super) fn open_tasks(
        &self,
        id: &InstanceId,
    ) -> impl Iterator<Item = (TaskId, Option<&PodContainer>)> {
        let open = self.spec.tasks().zip(&self.tasks).filter(|(_, task)| !task.has_ended());
        open.map(move |(container, _)| {
            (id.task_id_of(container.map(|container| container.name.as_str())), container)
        })
    }

    /// The name of a task's container; `None` for the task of an app.
    pub(super) fn container_of(&self, task: usize) -> Option<&str> {
        self.spec.tasks().nth(task).flatten().map(|container| container.name.as_str())
    }

    /// The host ports of a task, with 0 where it has none.
    pub fn ports_of(&self, task: usize) -> &[u16] {
        match &self.spec.pod {
            None => &self.record.ports,
            Some(pod) => self.record.ports.get(pod.endpoints_of(task)).unwrap_or_default(),
        }
    }
}
