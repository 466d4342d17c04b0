//! Numbers the replicas of a service, and selects those that `exec`, `cp` and `port` act on.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, ensure};
use api::labels::UPDATE_ORDER_LABEL;
use clap::{Arg, ArgMatches, value_parser};
use client::Task;
use command_line::print::visible;
use model::replicas::{REPLICA_LABEL, Replica, Slot};

use super::project::Scope;
use crate::task::find::is_replaced;

pub(super) fn index_argument() -> Arg {
    let index =
        Arg::new("index").long("index").value_name("NUMBER").value_parser(value_parser!(u16).range(1..));
    index.help("Number of the replica, as in `tepui compose ps`")
}

fn label<'a>(task: &'a Task, key: &str) -> Option<&'a str> {
    task.labels.iter().find(|label| label.key == key).map(|label| label.value.as_str())
}

pub(super) fn is_stand_in(task: &Task) -> bool {
    label(task, model::endpoints::STAND_IN_LABEL).is_some()
}

/// Marathon's number and the definition's token, for a replica that keeps its root.
fn kept_replica(task: &Task) -> Option<(u32, String)> {
    let replica: Replica = serde_json::from_str(label(task, REPLICA_LABEL)?).ok()?;
    let Slot::Number(number) = replica.key.slot else { return None };
    Some((number, replica.definition?))
}

/// The tasks of a service that have neither terminated nor been replaced on a lost agent, by index.
///
/// Docker: a container keeps its index while another is down, and indexes begin at 1 after an update. Marathon's numbers
/// have gaps after a start-first update, so only the gaps of a definition that still runs are kept.
pub(super) fn replicas<'a>(tasks: &[&'a Task]) -> BTreeMap<usize, &'a Task> {
    let counted = tasks.iter().copied().filter(|task| !is_stand_in(task));
    let (ended, mut active): (Vec<&Task>, Vec<&Task>) =
        counted.partition(|task| task.is_terminal() || is_replaced(task, tasks));
    active.sort_by_cached_key(|task| (kept_replica(task), task.id.clone()));

    let (numbers, definitions): (BTreeSet<u32>, BTreeSet<String>) =
        active.iter().copied().filter_map(kept_replica).unzip();
    let down: BTreeSet<u32> = ended
        .into_iter()
        .filter_map(kept_replica)
        .filter(|(number, definition)| definitions.contains(definition) && !numbers.contains(number))
        .map(|(number, _)| number)
        .collect();

    let gaps_below = |task: &Task| kept_replica(task).map_or(0, |(number, _)| down.range(..number).count());
    active.into_iter().enumerate().map(|(position, task)| (position + 1 + gaps_below(task), task)).collect()
}

/// The index that a terminated task had: the rank of its number among the service's `tasks` with the same definition.
pub(super) fn former_index(task: &Task, tasks: &[&Task]) -> usize {
    let Some((number, definition)) = kept_replica(task) else { return 1 };
    let peers = tasks.iter().copied().filter_map(kept_replica).filter(|(_, other)| *other == definition);
    BTreeSet::from_iter(peers.map(|(number, _)| number)).range(..number).count() + 1
}

/// The replica of `--index`, or else all. There is at least one.
pub(super) fn select_all<'a>(
    scope: &Scope,
    tasks: &'a [Task],
    service: &str,
    matches: &ArgMatches,
) -> anyhow::Result<Vec<&'a Task>> {
    let active = replicas(&scope.tasks(tasks).remove(service).unwrap_or_default());
    let service = visible(service);
    let advice = format!("see `tepui compose -p {} ps -a`", scope.stack);
    ensure!(!active.is_empty(), "the service {service} is not running; {advice}");
    let Some(index) = matches.get_one::<u16>("index") else { return Ok(active.into_values().collect()) };
    let task = active.get(&usize::from(*index));
    Ok(vec![*task.with_context(|| format!("{service}-{index} is not running; {advice}"))?])
}

/// The replica of `--index`, or else the default one.
pub(super) fn select_one<'a>(
    scope: &Scope,
    tasks: &'a [Task],
    service: &str,
    matches: &ArgMatches,
) -> anyhow::Result<&'a Task> {
    let selected = select_all(scope, tasks, service, matches)?;
    Ok(first_running(&selected, tasks).unwrap_or(selected[0]))
}

/// Docker: the running replica with the lowest index. After a start-first update, those of an earlier definition may still
/// be draining, and are skipped. `tasks` ends with the newest.
fn first_running<'a>(selected: &[&'a Task], tasks: &[Task]) -> Option<&'a Task> {
    let running: Vec<&Task> = selected.iter().copied().filter(|task| task.state == "TASK_RUNNING").collect();
    let newest = tasks
        .iter()
        .rev()
        .find_map(|task| running.iter().copied().find(|candidate| candidate.id == task.id))?;
    if label(newest, UPDATE_ORDER_LABEL) == Some("stop-first") {
        return running.first().copied();
    }

    // Without kept roots, restarts are start-first too, and nothing marks the instances that they replace.
    let Some((_, current)) = kept_replica(newest) else { return Some(newest) };
    running.into_iter().find(|task| kept_replica(task).is_some_and(|(_, definition)| definition == current))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn task(number: u32, definition: &str, state: &str) -> Task {
        let replica = json!({"key": {"app": "/web", "slot": {"number": number}}, "definition": definition});
        let labels = json!([
            {"key": REPLICA_LABEL, "value": replica.to_string()},
        ]);
        client::view(&json!({"id": format!("{number}{definition}"), "state": state, "labels": labels}))
    }

    #[test]
    fn a_replica_that_is_down_leaves_a_gap_and_a_replaced_one_does_not() {
        for (number, definition, expected) in [
            (1, "new", [2, 3]),
            (3, "new", [1, 3]),
            (2, "new", [1, 2]),
            (5, "new", [1, 2]),
            (1, "old", [1, 2]),
        ] {
            let ended = task(number, definition, "TASK_FAILED");
            let [low, high] = [2, 4].map(|number| task(number, "new", "TASK_RUNNING"));
            let indexed = replicas(&[&ended, &ended, &high, &low]);
            assert_eq!(expected.map(|index| indexed[&index].id.as_str()), ["2new", "4new"], "{}", ended.id);
        }
    }

    #[test]
    fn a_terminated_task_keeps_its_index() {
        let tasks = [(4, "old"), (6, "old"), (5, "old"), (2, "new"), (1, "new"), (2, "new")];
        let tasks = tasks.map(|(number, definition)| task(number, definition, "TASK_KILLED"));
        assert_eq!(tasks.each_ref().map(|task| former_index(task, &tasks.each_ref())), [1, 3, 2, 2, 1, 2]);
    }

    #[test]
    fn a_replacement_takes_the_index_of_a_lost_replica() {
        let id = |last: u8| format!("web.2c2ab1f{last}-5d4e-4f6b-9a3c-0d9f1e6b7a58");
        let lost = Task { id: id(1), ..task(1, "new", "TASK_UNREACHABLE") };
        let replacement = Task { id: id(2), ..task(1, "new", "TASK_RUNNING") };

        let indexed = replicas(&[&lost, &replacement]);
        assert_eq!((indexed.len(), &indexed[&1].id), (1, &id(2)));
    }

    #[test]
    fn the_default_is_the_first_running_replica_of_the_newest_definition() {
        for (definition, state, expected) in [
            ("new", "TASK_RUNNING", "1new"),
            ("new", "TASK_STAGING", "2new"),
            ("old", "TASK_RUNNING", "2new"),
        ] {
            let tasks =
                [task(1, definition, state), task(2, "new", "TASK_RUNNING"), task(3, "new", "TASK_RUNNING")];
            assert_eq!(first_running(&tasks.each_ref(), &tasks).unwrap().id, expected);
        }
    }
}
