//! Reports the results of a task's health check and of its other check.
//!
//! Mesos: each result is an update with the task's present state and its own reason, and repeats the last result of the
//! other check.

use std::sync::Arc;

use model::{ContainerId, TaskState};
use runtime::{CheckResults, Finding, Health};
use wire::v1;
use wire::v1::check_info::Type;
use wire::v1::check_status_info::{Command, Http, Tcp};
use wire::v1::task_status::Reason;

use super::event::ContainerExit;
use super::state::{Stage, State, Task, TaskKey};
use super::status::{StatusDraft, describe};
use super::updates::UpdateStream;

impl State {
    /// Handles new results of a container's checks.
    pub(super) fn container_checked(&mut self, container: &ContainerId, results: CheckResults) {
        let Some(key) = self.task_in(container) else { return };
        let Some(container) = self.container_mut(container) else { return };
        container.checked = Some(results);
        self.queue_check_results(&key);
    }

    /// Sends the latest results of a task's checks, unless they were sent. Unacknowledged results don't pile up: while
    /// many updates are queued, new results wait, and only the latest is sent afterwards.
    pub(super) fn queue_check_results(&mut self, key: &TaskKey) {
        let has_backlog = self.streams.get(key).is_some_and(UpdateStream::is_long);
        // Mesos: no more check results for a task that is being killed.
        let is_running = |task: &&Arc<Task>| {
            task.stage == Stage::Running && task.state == TaskState::Running && task.kill.is_none()
        };
        let Some(task) = self.task(key).filter(is_running) else { return };
        let container = task.container.as_ref().and_then(|container| self.containers.get(container));
        let results = container.and_then(|container| container.checked.clone());
        // A result that kills the task doesn't wait for the queue.
        let Some(results) = results.filter(|results| !has_backlog || results.kills()) else { return };
        if let Some(draft) = of_health(task, &results) {
            self.report_status(key, draft);
        }
        if let Some(draft) = self.task(key).and_then(|task| of_check(task, results.finding)) {
            self.report_status(key, draft);
        }
        if let Some(draft) = self.task(key).and_then(|task| super::hooks::of_post_start(task, &results)) {
            self.report_status(key, draft);
        }
        if results.kills() {
            self.report_killing(key);
        }
    }
}

/// The update for a task's health, if it has changed. Mesos: each failure counts as a change.
fn of_health(task: &Task, results: &CheckResults) -> Option<StatusDraft> {
    let last_status = task.statuses.last()?;
    let (healthy, message) = match results.health.as_ref()? {
        Health::Healthy => (true, None),
        Health::Unhealthy { failures: 1, why, .. } => {
            (false, Some(format!("The health check failed: {why}")))
        }
        Health::Unhealthy { failures, why, .. } => {
            (false, Some(format!("The health check failed {failures} times in a row: {why}")))
        }
    };
    let is_reported = last_status.healthy == Some(healthy) && (healthy || last_status.message == message);
    (!is_reported).then(|| StatusDraft {
        healthy: Some(healthy),
        message,
        reason: Some(Reason::TaskHealthCheckStatusUpdated),
        check_status: last_status.check_status,
        ..StatusDraft::executor(TaskState::Running)
    })
}

/// The update for a task's general check (`TaskInfo.check`, not the health check), if its result has changed.
fn of_check(task: &Task, finding: Option<Finding>) -> Option<StatusDraft> {
    let last_status = task.statuses.last()?;
    let check_status = Some(status_info(task.info.check.as_ref()?, finding));
    (last_status.check_status != check_status).then(|| StatusDraft {
        check_status,
        reason: Some(Reason::TaskCheckStatusUpdated),
        healthy: last_status.healthy,
        message: last_status.message.clone(),
        ..StatusDraft::executor(TaskState::Running)
    })
}

/// A check's result as a message. Mesos: without a result it only has the check's type.
pub(super) fn status_info(check: &v1::CheckInfo, finding: Option<Finding>) -> v1::CheckStatusInfo {
    let mut exit_code = None;
    let mut status_code = None;
    let mut succeeded = None;
    match finding {
        Some(Finding::ExitCode(code)) => exit_code = Some(code),
        Some(Finding::HttpStatus(status)) => status_code = Some(status.into()),
        Some(Finding::Connected(connected)) => succeeded = Some(connected),
        None => {}
    }
    let kind = check.r#type();
    v1::CheckStatusInfo {
        r#type: check.r#type,
        command: (kind == Type::Command).then_some(Command { exit_code }),
        http: (kind == Type::Http).then_some(Http { status_code }),
        tcp: (kind == Type::Tcp).then_some(Tcp { succeeded }),
    }
}

/// The last update of a task that was killed because it was unhealthy: KILLED and unhealthy, as in Mesos. The reason is
/// taken from an earlier update, which is missing if the agent was down then.
pub(super) fn of_unhealthy(task: &Task, exit: ContainerExit) -> StatusDraft {
    let unhealthy = task.statuses.iter().rev().find(|status| status.healthy == Some(false));
    let why = unhealthy.and_then(|status| status.message.as_deref());
    let why = why.unwrap_or("The health check failed too often");
    StatusDraft {
        healthy: Some(false),
        message: Some(format!("{}. {why}", describe(exit.status))),
        ..StatusDraft::executor(TaskState::Killed)
    }
}
