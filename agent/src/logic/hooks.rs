//! Reports the results of a task's `post_start` and `pre_stop` hooks, as labels of its statuses.
//!
//! A task is RUNNING while its `post_start` hooks run, because they may need its name and its networks.

use model::TaskState;
use model::docker::{HookKind, PRE_STOP_FAILURE_LABEL, PostStart};
use model::services::label;
use runtime::CheckResults;
use wire::v1;

use super::state::Task;
use super::status::StatusDraft;

/// The label for a status with this state, if there is anything to report.
pub(super) fn status_label(
    task: &v1::TaskInfo,
    state: TaskState,
    results: &CheckResults,
) -> Option<v1::Label> {
    let (key, value) = match state {
        TaskState::Running => (PostStart::LABEL, post_start(task, results)?.to_label()),
        state if state.is_terminal() => (PRE_STOP_FAILURE_LABEL, results.pre_stop_failure.clone()?),
        _ => return None,
    };
    Some(v1::Label { key: key.to_owned(), value: Some(value) })
}

/// The update for the end of the `post_start` hooks, unless it was sent. It repeats the results of the checks.
pub(super) fn of_post_start(task: &Task, results: &CheckResults) -> Option<StatusDraft> {
    let last_status = task.statuses.last()?;
    let reported = label(last_status.labels.as_ref(), PostStart::LABEL).and_then(PostStart::from_label);
    (reported != post_start(&task.info, results)).then(|| StatusDraft {
        healthy: last_status.healthy,
        message: last_status.message.clone(),
        check_status: last_status.check_status,
        ..StatusDraft::executor(TaskState::Running)
    })
}

fn post_start(task: &v1::TaskInfo, results: &CheckResults) -> Option<PostStart> {
    if let Some(result) = &results.post_start {
        return result.clone().err().map(PostStart::Failed);
    }
    let parameters = &task.container.as_ref()?.docker.as_ref()?.parameters;
    let is_hook =
        |parameter: &v1::Parameter| HookKind::of_parameter(&parameter.key) == Some(HookKind::PostStart);
    parameters.iter().any(is_hook).then_some(PostStart::Running)
}
