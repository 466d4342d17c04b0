//! Finds the tasks that a user's text refers to. Pure.

use anyhow::{anyhow, bail};
use marathon::logic::PathId;

use crate::api::Task;
use crate::print::visible;

/// Maximum number of tasks that an error about several matches lists.
const MAX_SHOWN: usize = 5;
const JOB_PREFIX: &str = "ChronosTask:";

/// The only task that matches. Several are an error.
pub fn find<'a>(all: &'a [Task], wanted: &str) -> anyhow::Result<&'a Task> {
    match find_all(all, wanted)?[..] {
        [task] => Ok(task),
        ref several => {
            let ids: Vec<String> = several.iter().take(MAX_SHOWN).map(|task| visible(&task.id)).collect();
            let more = if several.len() > MAX_SHOWN { ", …" } else { "" };
            let (count, ids) = (several.len(), ids.join(", "));
            Err(anyhow!(
                "'{wanted}' matches {count} tasks: {ids}{more}; give one of these ids, or its first characters"
            ))
        }
    }
}

/// All matching tasks, at least one: the task with this id, or else those with this name, or else those whose ids begin
/// with the text. Terminal tasks are left out if others match; if all tasks of a name are terminal, the newest is returned.
pub fn find_all<'a>(all: &'a [Task], wanted: &str) -> anyhow::Result<Vec<&'a Task>> {
    if wanted.trim().is_empty() {
        // Every id begins with an empty text: `tepui kill "$TASK"` would kill the only task that there is.
        bail!("the id of the task is empty");
    }
    if let Some(task) = all.iter().rev().find(|task| task.id == wanted) {
        return Ok(vec![task]);
    }
    let path = name_of_app(wanted);
    let is_named = |task: &&Task| {
        let name = task.name.as_str();
        // The path of the root is empty, like the names that some frameworks give their tasks.
        let is_app = name == path && !path.is_empty();
        name == wanted || is_app || name.strip_prefix(JOB_PREFIX) == Some(wanted)
    };
    let active = |tasks: &[&'a Task]| -> Vec<&'a Task> {
        tasks.iter().copied().filter(|task| !task.is_terminal()).collect()
    };
    let named: Vec<&Task> = all.iter().filter(is_named).collect();
    if let Some(&newest) = named.last() {
        return Ok(Some(active(&named)).filter(|tasks| !tasks.is_empty()).unwrap_or_else(|| vec![newest]));
    }
    let near: Vec<&Task> = all.iter().filter(|task| task.id.starts_with(wanted)).collect();
    if near.is_empty() {
        bail!("no task '{wanted}'; `tepui task list --all` lists all tasks");
    }
    Ok(Some(active(&near)).filter(|tasks| !tasks.is_empty()).unwrap_or(near))
}

/// Marathon: the tasks of `/shop/web` have the name `web.shop`.
fn name_of_app(path: &str) -> String {
    PathId::new(path).segments().rev().collect::<Vec<_>>().join(".")
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::api::{TaskList, view};

    fn found(answer: &Value, wanted: &str) -> String {
        find(&view::<TaskList>(answer).tasks, wanted)
            .map_or_else(|error| error.to_string(), |task| task.id.clone())
    }

    #[test]
    fn tasks_are_found_by_the_beginning_of_their_id() {
        let answer = json!({"tasks": [{"id": "web-1"}, {"id": "web-12"}, {"id": "db"}]});
        assert_eq!([found(&answer, "d"), found(&answer, "web-1")], ["db", "web-1"]);
        assert!(found(&answer, "web").contains("matches 2 tasks: web-1, web-12; "));
        let answer = json!({"tasks": [
            {"id": "web-1", "state": "TASK_FINISHED"}, {"id": "web-2", "state": "TASK_RUNNING"},
            {"id": "web-3", "state": "TASK_KILLED"},
        ]});
        assert_eq!(found(&answer, "web"), "web-2");
        assert!(found(&answer, "x").contains("no task 'x'"));
        for root in ["/", ".", ".."] {
            assert!(found(&json!({"tasks": [{"id": "db", "name": ""}]}), root).contains("no task"), "{root}");
        }
        for nothing in ["", " "] {
            assert!(found(&json!({"tasks": [{"id": "web-1"}]}), nothing).contains("empty"));
        }
    }

    #[test]
    fn names_come_before_the_beginnings_of_ids() {
        let task = |id: &str, name: &str, state: &str| json!({"id": id, "name": name, "state": state});
        let answer = json!({"tasks": [
            task("web-1", "web", "TASK_FINISHED"),
            task("web-2", "web", "TASK_FAILED"),
            task("website-1", "website", "TASK_RUNNING"),
            task("x.1", "db.shop", "TASK_RUNNING"),
            task("shop_api.1", "api.shop", "TASK_RUNNING"),
            task("shop_api.2", "api.shop", "TASK_RUNNING"),
            task("shop_api.3", "api.shop", "TASK_KILLED"),
            task("ct:1:0:backup:", "ChronosTask:backup", "TASK_RUNNING"),
        ]});
        for (wanted, id) in [
            ("web", "web-2"),
            ("webs", "website-1"),
            ("db.shop", "x.1"),
            ("shop/db", "x.1"),
            ("/shop/db", "x.1"),
            ("backup", "ct:1:0:backup:"),
        ] {
            assert_eq!(found(&answer, wanted), id, "{wanted}");
        }
        for several in ["api.shop", "shop/api", "/shop/api", "shop_api"] {
            assert!(
                found(&answer, several).contains("matches 2 tasks: shop_api.1, shop_api.2; "),
                "{several}"
            );
            assert_eq!(find_all(&view::<TaskList>(&answer).tasks, several).unwrap().len(), 2);
        }
    }
}
