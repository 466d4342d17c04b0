//! `/tasks`: all tasks, sorted and divided into pages.

use std::cmp::Ordering;
use std::sync::Arc;

use serving::legacy_json::Object;
use wire::query::Query;

use crate::logic::Task;
use crate::view::ClientView;

/// Mesos: default of `limit`.
const DEFAULT_LIMIT: usize = 100;

pub fn write(o: &mut Object<'_>, view: &ClientView<'_>, query: &Query) {
    let framework_id = query.get("framework_id");
    let task_id = query.get("task_id");
    // Mesos has no such parameter. Finished tasks are most of the response in a cluster that runs jobs.
    let is_live_only = query.get("state") == Some("live");
    let wanted = |task: &&Arc<Task>| {
        framework_id.is_none_or(|wanted| task.framework.as_str() == wanted)
            && task_id.is_none_or(|wanted| task.id.as_str() == wanted)
            && !(is_live_only && task.latest_state.is_terminal())
    };
    let first_status = |task: &Task| task.statuses.first().and_then(|status| status.timestamp);
    let mut tasks: Vec<_> = view.all_tasks().filter(wanted).map(|task| (first_status(task), task)).collect();
    let ascending = query.get("order") == Some("asc");
    tasks.sort_by(|(a, _), (b, _)| if ascending { by_age(*a, *b) } else { by_age(*b, *a) });
    let limit = match query.get("limit") {
        // Clients use -1 to request all tasks.
        Some("-1") => usize::MAX,
        Some(text) => text.parse().unwrap_or(DEFAULT_LIMIT),
        None => DEFAULT_LIMIT,
    };
    let offset = query.get("offset").and_then(|text| text.parse().ok()).unwrap_or(0);
    let page = tasks.into_iter().skip(offset).take(limit);
    o.objects("tasks", page, |o, (_, row)| task(o, row));
}

/// Compares tasks by the time of their first status. Tasks without a status come first, so last in descending order.
fn by_age(a: Option<f64>, b: Option<f64>) -> Ordering {
    match (a, b) {
        (Some(a), Some(b)) => a.total_cmp(&b),
        (a, b) => a.is_some().cmp(&b.is_some()),
    }
}

pub fn task(o: &mut Object<'_>, task: &Task) {
    let ids = (&task.id, &task.framework, &task.agent);
    o.task(ids, task.latest_state, &task.resources, &task.statuses, &task.info);
}
