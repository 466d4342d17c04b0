//! `/files/logs`: lists the tasks of an app, a job or a stack whose output the client may read here.

use std::cmp::Reverse;

use api::stored_logs::{LogQuery, MAX_TASKS, StoredTask, StoredTasks};
use http::Response;
use security::Caller;
use security::access::{Action, Object};
use serde_json::json;
use serving::jsonp;
use wire::query::Query;

use super::{Api, Body, ErrorResponse, bad_request, blocking, containers};
use crate::logic::SelectedLogs;
use crate::service::Paths;

pub(super) async fn handle(
    api: &Api,
    query: &Query,
    caller: &Caller,
) -> Result<Response<Body>, ErrorResponse> {
    api.need_recovered()?;
    let query = LogQuery::parse(query).map_err(|why| bad_request(why.to_string()))?;
    let mut selected =
        api.context.reader.stored_logs(query.clone()).await.ok_or_else(containers::agent_ending)?;
    let policy = api.policy().now();
    let rights = policy.rights(caller.subject());
    let may_read =
        |object: &Object| rights.may(Action::ViewTask, object) && rights.may(Action::AccessSandbox, object);
    selected.runs.retain(|logs| logs.objects(&policy.grants).iter().all(may_read));
    let paths = api.context.paths.clone();
    let json = blocking(move || json!(list(&selected, &query, &paths)).to_string()).await?;
    Ok(jsonp::response(None, json.into_bytes()))
}

/// The newest tasks that the query selects. Blocks.
fn list(selected: &SelectedLogs, query: &LogQuery, paths: &Paths) -> StoredTasks {
    let mut tasks = Vec::new();
    for logs in &selected.runs {
        // The disk limits of teams delete sandboxes that are still in the garbage collection queue.
        let is_removed = !paths.sandbox(&logs.run).exists();
        let matching = logs.tasks.iter().filter(|log| query.matches(&log.task));
        tasks.extend(matching.map(|log| StoredTask { is_removed, ..log.task.clone() }));
    }
    tasks.sort_by_key(|task| Reverse(task.latest_output()));
    let omitted = tasks.len().saturating_sub(MAX_TASKS);
    tasks.truncate(MAX_TASKS);
    StoredTasks { tasks, omitted, kept_since: selected.kept_since }
}
