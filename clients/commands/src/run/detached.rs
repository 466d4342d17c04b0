//! Tasks of `tepui run --detach`. Their framework stays registered without a scheduler until it is torn down. A label
//! marks task and framework; if the user detached with Ctrl-P Ctrl-Q, only the framework has it.

use client::Task;
use model::TaskState;

/// Key and value of the label. On a framework, it shows that the framework has no scheduler on purpose.
pub use api::labels::DETACHED_RUN as LABEL;

/// Other running tasks with the same name.
pub fn namesakes<'a>(tasks: &'a [Task], name: &str, id: &str) -> Vec<&'a Task> {
    let is_other = |task: &&Task| task.name == name && task.id != id;
    tasks.iter().filter(is_other).filter(|task| task.state == TaskState::Running.name()).collect()
}

#[cfg(test)]
mod tests {
    use client::{TaskList, has_label, view};
    use serde_json::json;

    use super::*;

    #[test]
    fn only_running_tasks_cause_name_conflicts() {
        let task = |id: &str, name: &str, state: &str| json!({"id": id, "name": name, "state": state});
        let answer = json!({"tasks": [
            task("a", "web", "TASK_RUNNING"), task("b", "web", "TASK_FINISHED"), task("c", "web", "TASK_RUNNING"),
            task("d", "db", "TASK_RUNNING"),
        ]});
        let TaskList { tasks } = view(&answer);
        assert!(matches!(namesakes(&tasks, "web", "c")[..], [task] if task.id == "a"));
        assert!(namesakes(&tasks, "db", "d").is_empty());
    }

    #[test]
    fn detached_tasks_are_identified_by_their_label() {
        let (key, label_value) = LABEL;
        let is_detached = |task| has_label(&view::<Task>(&task).labels, LABEL);
        let labels = |value: &str| json!({"labels": [{"key": "x"}, {"key": key, "value": value}]});
        assert!(is_detached(labels(label_value)));
        assert!(!is_detached(labels("no")) && !is_detached(json!({})));
    }
}
