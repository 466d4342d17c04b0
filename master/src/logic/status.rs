//! Status updates that the master creates itself. They have source MASTER and no UUID, so schedulers don't acknowledge
//! them.

use model::{AgentId, FrameworkId, TaskId, TaskState, Timestamp};
use wire::v1;
use wire::v1::task_status::{Reason, Source};

use super::effect::{Effect, SchedulerEvent};
use super::state::State;
use super::tables::{Framework, Task};

/// Maximum number of statuses per task. Only a task that keeps alternating between two states has so many.
const MAX_STATUSES: usize = 64;

/// The content of a status that the master creates.
#[derive(Clone, Debug)]
pub(super) struct StatusUpdate {
    pub(super) state: TaskState,
    pub(super) reason: Reason,
    pub(super) message: String,
}

impl StatusUpdate {
    pub(super) fn new(state: TaskState, reason: Reason, message: impl Into<String>) -> StatusUpdate {
        StatusUpdate { state, reason, message: message.into() }
    }
}

/// Builds a status, with a state that the framework knows.
pub(super) fn master_status(
    now: Timestamp,
    framework: &Framework,
    task: &TaskId,
    agent: Option<&AgentId>,
    update: StatusUpdate,
) -> v1::TaskStatus {
    let mut status = v1::TaskStatus {
        task_id: task.into(),
        agent_id: agent.map(Into::into),
        message: Some(update.message),
        timestamp: Some(now.as_secs_f64()),
        ..Default::default()
    };
    status.set_state(update.state.seen_by(framework.partition_aware()).into());
    status.set_source(Source::Master);
    status.set_reason(update.reason);
    status
}

/// Builds a status of a known task. Mesos: with the id of its executor, unless it is a command task.
pub(super) fn task_status(
    now: Timestamp,
    framework: &Framework,
    task: &Task,
    update: StatusUpdate,
) -> v1::TaskStatus {
    let executor_id = task.info.executor_id.clone();
    v1::TaskStatus { executor_id, ..master_status(now, framework, &task.id, Some(&task.agent), update) }
}

/// Copies the health, check results and container of a task's newest status.
pub(super) fn add_last_findings(task: &Task, status: &mut v1::TaskStatus) {
    let Some(last) = task.statuses.last() else { return };
    status.healthy = last.healthy;
    status.check_status.clone_from(&last.check_status);
    status.container_status.clone_from(&last.container_status);
    status.executor_id = status.executor_id.take().or_else(|| last.executor_id.clone());
}

pub fn time_info(at: Timestamp) -> v1::TimeInfo {
    v1::TimeInfo { nanoseconds: at.micros().saturating_mul(1000) }
}

/// Stores a status in a task's row. Of successive ones with the same state, only the last is kept.
pub(super) fn record_status(task: &mut Task, status: &v1::TaskStatus) {
    let kept = v1::TaskStatus { data: None, ..status.clone() };
    match task.statuses.last_mut() {
        Some(last) if last.state == kept.state => *last = kept.into(),
        _ => task.statuses.push(kept.into()),
    }
    if task.statuses.len() > MAX_STATUSES {
        task.statuses.remove(0);
    }
}

impl State {
    /// Sends an event to a framework, if it is connected.
    pub(super) fn send_to_framework(&mut self, framework: &FrameworkId, event: SchedulerEvent) {
        if let Some(stream) = self.frameworks.stream_of(framework) {
            self.effects.push(Effect::ToFramework { stream, event });
        }
    }

    /// Sends a status to a framework, if it is connected.
    pub(super) fn send_status(&mut self, framework: &FrameworkId, status: v1::TaskStatus) {
        self.send_to_framework(framework, SchedulerEvent::Update(Box::new(status), None));
    }

    /// Gives a task, already removed from the tables, a new state: stores it in the task and sends it to the framework.
    pub(super) fn update_task_state(&mut self, task: &mut Task, update: StatusUpdate) {
        let Some(framework) = self.frameworks.get(&task.framework) else { return };
        let state = update.state;
        let mut status = task_status(self.now.wall, framework, task, update);
        status.unreachable_time =
            if state == TaskState::Unreachable { task.unreachable_since.map(time_info) } else { None };
        let old_state = task.latest_state;
        let was_terminal_sent = task.sent_state.is_terminal();
        task.latest_state = state.seen_by(framework.partition_aware());
        task.sent_state = task.latest_state;
        task.unacknowledged = None;
        record_status(task, &status);
        self.publish_task(&task.framework, old_state, task.latest_state, &status);
        self.send_status(&task.framework, status.clone());
        if !was_terminal_sent {
            self.counters.status(&task.framework, &status);
            if !task.is_end_logged {
                self.log_end(&task.key(), &task.agent, state, status.message());
            }
        }
    }
}
