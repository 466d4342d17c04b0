//! Finds the terminated instances that Docker would count as runs of the same container, and so keep in its log.

use std::collections::BTreeSet;

use api::labels::DEFINITION_LABEL;
use api::{InstanceId, JOB_PREFIX, Version};
use client::{Marathon, Master, Task, VersionHistory, app_path, decoration, has_label};
use futures_util::future::join_all;
use model::overview::VersionChanges;
use model::replicas::RESTARTS_LABEL;
use stack::MAX_PARALLEL;
use stack::logic::definitions::restarts::is_scaling;
use stack::read::agents::silent_agents;

use super::project::Scope;

/// Maximum number of terminated instances of a service.
const MAX_INSTANCES: usize = 10;

/// The task ids of these earlier instances. Tasks on unresponsive agents, and services without a history, are left out.
pub(super) async fn find(
    marathon: &Marathon,
    master: &Master,
    scope: &Scope,
) -> anyhow::Result<BTreeSet<String>> {
    let mut tasks = master.tasks().await?;
    let silent = decoration(silent_agents(master).await).unwrap_or_default();
    tasks.retain(|task| !silent.contains_key(&task.slave_id));
    let services: Vec<Vec<&Task>> = scope.tasks(&tasks).into_values().collect();
    let mut task_ids = BTreeSet::new();
    for batch in services.chunks(MAX_PARALLEL) {
        let ids = join_all(batch.iter().map(|tasks| of_service(marathon, tasks))).await;
        task_ids.extend(ids.into_iter().flatten().flatten());
    }
    Ok(task_ids)
}

/// The ids of the newest runs of a one-shot service that have the definition of its last run.
fn of_job(runs: &[&Task]) -> Option<Vec<String>> {
    let definition = runs.last()?.labels.iter().find(|label| label.key == DEFINITION_LABEL)?;
    let is_same = |run: &&Task| has_label(&run.labels, (DEFINITION_LABEL, &definition.value));
    let runs = without_failed_starts(&Vec::from_iter(runs.iter().copied().filter(is_same)));
    let ended = runs.iter().rev().filter(|run| run.is_terminal());
    Some(ended.take(MAX_INSTANCES).map(|run| run.id.clone()).collect())
}

/// The ids of a service's newest tasks since its last recreation.
async fn of_service(marathon: &Marathon, tasks: &[&Task]) -> Option<Vec<String>> {
    let last = tasks.last()?;
    if last.name.starts_with(JOB_PREFIX) {
        return of_job(tasks);
    }

    let tasks = &Vec::from_iter(tasks.iter().copied().filter(|task| task.is_terminal()));
    let app = InstanceId::of_task(&tasks.last()?.id)?.app;
    let history: VersionHistory =
        decoration(marathon.get(&format!("{}/versions?embed=changes", app_path(&app))).await)?;
    // In seconds since the epoch, like the timestamps of task statuses.
    let since = last_recreation(&history.changes)?.parse::<Version>().ok()?.millis() as f64 / 1000.0;
    let is_later = |task: &&&Task| task.statuses.iter().all(|status| status.timestamp >= Some(since));
    let tasks = without_failed_starts(tasks);
    Some(tasks.iter().rev().filter(is_later).take(MAX_INSTANCES).map(|task| task.id.clone()).collect())
}

/// A service's tasks without those that ended before they ran, which would hide the last output. All if none has run.
pub(super) fn without_failed_starts<'a>(tasks: &[&'a Task]) -> Vec<&'a Task> {
    let has_run = |task: &Task| task.statuses.iter().any(|status| status.state == "TASK_RUNNING");
    let has_output = tasks.iter().any(|task| has_run(task));
    tasks.iter().copied().filter(|task| !has_output || !task.is_terminal() || has_run(task)).collect()
}

/// The newest version that is more than a restart, stop or start. `versions` begins with the newest.
fn last_recreation(versions: &[VersionChanges]) -> Option<&str> {
    let recreation = versions.iter().find(|version| {
        let is_restart = version.changes.iter().any(|change| change.field.contains(RESTARTS_LABEL));
        version.replaces_instances && !is_restart && !version.changes.iter().all(is_scaling)
    });
    Some(recreation.or(versions.last())?.version.as_str())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_one_shot_service_has_the_output_of_all_runs_since_its_last_change() {
        let run = |id: &str, definition: &str, state: &str| json!({"id": id, "state": state, "labels": [{"key": DEFINITION_LABEL, "value": definition}]});
        let runs: Vec<Task> = client::view(&json!([
            run("old", "1", "TASK_FINISHED"),
            run("first", "2", "TASK_FAILED"),
            run("second", "2", "TASK_FINISHED"),
            run("changed", "3", "TASK_RUNNING"),
            {"id": "scheduled", "state": "TASK_FINISHED"},
        ]));
        let earlier = |count: usize| of_job(&Vec::from_iter(&runs[..count])).unwrap_or_default();

        assert_eq!(earlier(3), ["second", "first"]);
        assert!(earlier(4).is_empty() && earlier(5).is_empty());
    }
}
