//! Waits for the next output of tasks, for the script that follows a log.

use std::time::Duration;

use axum::response::{IntoResponse, Response};
use futures_util::future::select_ok;
use model::log_search::RESPONSE_TIMEOUT;
use model::overview::Task;
use model::sandbox::{Waited, wait_query};
use serde_json::json;
use tokio::time::{Instant, sleep_until};

use super::app_log::MAX_TASKS;
use super::{files, link};
use crate::frame::headers;
use crate::session::PageRequest;

/// The least time that a wait without news takes, since an agent may be unable to wait.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The request to the master that waits for a task's output.
pub fn task_path(task: &Task, sizes: [Option<u64>; 2]) -> String {
    files::sandbox_path(task, "wait", "") + &wait_query(sizes)
}

/// The address that waits for any of these [requests](task_path).
pub fn address(paths: &[String]) -> String {
    link("/ui/log-wait", &Vec::from_iter(paths.iter().map(|path| ("task", path.as_str()))))
}

/// Whether a parameter is such a request. A link must not make the user's browser ask for anything else.
fn is_task_path(path: &str) -> bool {
    let agent = path.strip_prefix("/agent/").and_then(|rest| rest.split_once("/files/wait?"));
    agent.is_some_and(|(agent, _)| !agent.contains(['/', '?', '#']))
}

/// Returns whether there is new output.
pub async fn for_output(request: &PageRequest, path: &str) -> bool {
    let next_poll = Instant::now() + POLL_INTERVAL;
    let waited = request.master().get_within(path, RESPONSE_TIMEOUT).await;
    let changed = waited.is_ok_and(|Waited { changed }| changed);
    if !changed {
        sleep_until(next_poll).await;
    }
    changed
}

pub async fn any(request: PageRequest) -> Response {
    let paths = request.query.all("task").filter(|path| is_task_path(path)).take(MAX_TASKS);
    let request = &request;
    let waits = Vec::from_iter(
        paths.map(|path| Box::pin(async move { for_output(request, path).await.then_some(()).ok_or(()) })),
    );

    let changed = !waits.is_empty() && select_ok(waits).await.is_ok();
    (headers(wire::media::JSON), json!(Waited { changed }).to_string()).into_response()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_waits_are_forwarded() {
        let task = Task { id: "web.1".to_owned(), agent_id: "M/S0".to_owned(), ..Task::default() };
        assert!(is_task_path(&task_path(&task, [Some(3), None])));
        for other in ["/flags", "/agent/a/logging/toggle?level=3&/files/wait?", "/agent/a?/files/wait?"] {
            assert!(!is_task_path(other), "{other}");
        }
    }
}
