//! Finds the tasks that a user's text refers to. Pure.

use anyhow::{anyhow, bail};
use api::{InstanceId, JOB_PREFIX, PathId};
use client::Task;
use command_line::print::visible;

use super::names::fixed_name;

/// Maximum number of tasks that an error about several matches lists.
const MAX_SHOWN: usize = 5;

/// The only task that matches. Several are an error.
pub fn find<'a>(tasks: &'a [Task], target: &str) -> anyhow::Result<&'a Task> {
    match find_all(tasks, target)?[..] {
        [task] => Ok(task),
        ref several => {
            let ids: Vec<String> = several.iter().take(MAX_SHOWN).map(|task| visible(&task.id)).collect();
            let more = if several.len() > MAX_SHOWN { ", …" } else { "" };
            let (count, ids) = (several.len(), ids.join(", "));
            Err(anyhow!(
                "'{target}' matches {count} tasks: {ids}{more}; give one of these ids, or its first characters"
            ))
        }
    }
}

/// Like [`find`], but of several instances of one app it picks a running one: a healthy one if possible, and of those
/// the oldest, which is the least likely to be a failing new version. Also returns whether there was a choice.
pub fn pick<'a>(tasks: &'a [Task], target: &str) -> anyhow::Result<(&'a Task, bool)> {
    let matching = find_all(tasks, target)?;
    let app = app_of(matching[0]);
    let is_one_app = app.is_some() && matching.iter().all(|task| app_of(task) == app);
    let rank = |task: &&&Task| {
        let health = task.statuses.iter().rev().find_map(|status| status.healthy);
        (task.state != "TASK_RUNNING", health == Some(false), health.is_none())
    };
    if is_one_app && let Some(task) = matching.iter().min_by_key(rank) {
        return Ok((task, matching.len() > 1));
    }
    Ok((find(tasks, target)?, false))
}

fn app_of(task: &Task) -> Option<PathId> {
    InstanceId::of_task(&task.id).map(|instance| instance.app)
}

/// All matching tasks, at least one: the task with this id, or else those with this name, or else those whose ids begin
/// with the text. Terminal tasks are left out if others match; if all tasks of a name are terminal, the newest is returned.
pub fn find_all<'a>(all_tasks: &'a [Task], target: &str) -> anyhow::Result<Vec<&'a Task>> {
    if target.trim().is_empty() {
        // Every id begins with an empty text: `tepui kill "$TASK"` would kill the only task that there is.
        bail!("the id of the task is empty");
    }
    if let Some(task) = all_tasks.iter().rev().find(|task| task.id == target) {
        return Ok(vec![task]);
    }
    let active = |tasks: &[&'a Task]| -> Vec<&'a Task> {
        tasks.iter().copied().filter(|task| !task.is_terminal()).collect()
    };
    let named = named(all_tasks, target);
    if let Some(&newest) = named.last() {
        let mut active_tasks = active(&named);
        active_tasks.retain(|task| !is_replaced(task, &named));
        return Ok(if active_tasks.is_empty() { vec![newest] } else { active_tasks });
    }
    let prefix_matches: Vec<&Task> = all_tasks.iter().filter(|task| task.id.starts_with(target)).collect();
    if prefix_matches.is_empty() {
        bail!("no task '{target}'; `tepui task list --all` lists all tasks");
    }
    let active_tasks = active(&prefix_matches);
    Ok(if active_tasks.is_empty() { prefix_matches } else { active_tasks })
}

/// Whether an app's task is on a lost agent, and a newer one of its `siblings` isn't. They end with the newest. The master
/// lists such a task for as long as the agent is away.
pub fn is_replaced(task: &Task, siblings: &[&Task]) -> bool {
    let is_lost = |task: &Task| task.state == "TASK_UNREACHABLE";
    let mut newer = siblings.iter().skip_while(|sibling| sibling.id != task.id);

    is_lost(task) && app_of(task).is_some() && newer.any(|sibling| !is_lost(sibling))
}

/// Whether a task has exactly this id or name.
pub fn is_known(tasks: &[Task], target: &str) -> bool {
    tasks.iter().any(|task| task.id == target) || !named(tasks, target).is_empty()
}

/// The tasks that `target` names: by task name, app path, job name, or the name in `tepui ps`.
fn named<'a>(tasks: &'a [Task], target: &str) -> Vec<&'a Task> {
    let app_task_name = name_of_app(target);
    let app = PathId::new(target);
    let is_named = |task: &&Task| {
        let name = task.name.as_str();
        // The path of the root is empty, like the names that some frameworks give their tasks.
        let is_app = name == app_task_name && !app_task_name.is_empty();
        // The tasks of a pod have the names of its containers.
        let is_app = is_app || app_of(task).is_some_and(|task_app| task_app == app);
        name == target
            || is_app
            || name.strip_prefix(JOB_PREFIX) == Some(target)
            || fixed_name(task).is_some_and(|name| name == target)
    };
    tasks.iter().filter(is_named).collect()
}

/// Marathon: the tasks of `/shop/web` have the name `web.shop`.
fn name_of_app(path: &str) -> String {
    PathId::new(path).segments().rev().collect::<Vec<_>>().join(".")
}

#[cfg(test)]
mod tests {
    use client::{TaskList, view};
    use serde_json::{Value, json};

    use super::*;

    fn found(answer: &Value, wanted: &str) -> String {
        find(&view::<TaskList>(answer).tasks, wanted)
            .map_or_else(|error| error.to_string(), |task| task.id.clone())
    }

    #[test]
    fn tasks_are_found_by_id_prefix() {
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
    fn a_healthy_running_instance_is_picked() {
        let uuid = |last: u8| format!("2c2ab1f{last}-5d4e-4f6b-9a3c-0d9f1e6b7a58");
        let task = |id: String, name: &str, state: &str, healthy: bool| json!({"id": id, "name": name, "state": state, "statuses": [{"healthy": healthy}]});
        let web =
            |last: u8, state, healthy| task(format!("shop_web.{}", uuid(last)), "web.shop", state, healthy);
        let tasks: Vec<Task> = view(&json!([
            web(1, "TASK_KILLING", true),
            web(2, "TASK_RUNNING", false),
            web(3, "TASK_RUNNING", true),
            web(4, "TASK_RUNNING", true),
            task(format!("shop_pod.instance-{}.a", uuid(5)), "a", "TASK_RUNNING", true),
            task(format!("shop_pod.instance-{}.b", uuid(5)), "b", "TASK_RUNNING", true),
        ]));
        let picked = |wanted| pick(&tasks, wanted).ok().map(|(task, _)| fixed_name(task).unwrap());
        assert_eq!(picked("shop/web").unwrap(), "shop_web.2c2ab1f3");
        assert_eq!(picked("/shop/pod").unwrap(), "shop_pod.2c2ab1f5.a");
        assert_eq!(picked("shop_pod.2c2ab1f5.b").unwrap(), "shop_pod.2c2ab1f5.b");
        assert_eq!(picked("shop_"), None, "tasks of two apps");
    }

    #[test]
    fn a_lost_instance_is_found_only_until_it_is_replaced() {
        let id = |last: u8| format!("web.2c2ab1f{last}-5d4e-4f6b-9a3c-0d9f1e6b7a58");
        let task = |last: u8, state: &str| json!({"id": id(last), "name": "web", "state": state});
        let mut tasks = vec![task(1, "TASK_FAILED"), task(2, "TASK_UNREACHABLE")];
        assert_eq!(found(&json!({"tasks": tasks}), "web"), id(2));

        tasks.push(task(3, "TASK_RUNNING"));
        assert_eq!(found(&json!({"tasks": tasks}), "web"), id(3));
        assert_eq!(found(&json!({"tasks": tasks}), &id(2)), id(2));
    }

    #[test]
    fn names_take_precedence_over_id_prefixes() {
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
