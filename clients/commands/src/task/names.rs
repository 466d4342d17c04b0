//! The names of tasks in tables, which all commands for tasks accept. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use api::{InstanceId, JOB_PREFIX};
use client::Task;

/// The name of an app's or a job's task, which doesn't depend on what else runs: `shop_web.2c2ab1f6` for an instance,
/// followed by the container in a pod, and the id for a run of a job. `None` for other tasks.
pub(super) fn fixed_name(task: &Task) -> Option<String> {
    let Some((instance, container)) = InstanceId::read_task_id(&task.id) else {
        return task.name.starts_with(JOB_PREFIX).then(|| task.id.clone());
    };
    let container = container.map(|name| format!(".{name}")).unwrap_or_default();
    Some(format!("{}.{:.8}{container}", instance.app.flat(), instance.uuid.to_string()))
}

/// A name for each task. Where several would have the same, they get the beginnings of their ids.
pub(super) fn names(tasks: &[&Task]) -> Vec<String> {
    let preferred: Vec<String> =
        tasks.iter().map(|task| fixed_name(task).unwrap_or_else(|| task.name.clone())).collect();
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    preferred.iter().for_each(|name| *counts.entry(name).or_default() += 1);
    let ids: BTreeSet<&str> = tasks.iter().map(|task| task.id.as_str()).collect();
    let unique = |(task, name): (&&Task, &String)| {
        if name.is_empty() || counts[name.as_str()] > 1 {
            short(&task.id, &ids).to_owned()
        } else {
            name.clone()
        }
    };
    tasks.iter().zip(&preferred).map(unique).collect()
}

/// The shortest unique beginning of an id, up to the end of a word.
fn short<'a>(id: &'a str, ids: &BTreeSet<&str>) -> &'a str {
    // In sorted order, the two neighbours of an id share the longest prefixes with it.
    let before = ids.range::<str, _>((Bound::Unbounded, Bound::Excluded(id))).next_back();
    let after = ids.range::<str, _>((Bound::Excluded(id), Bound::Unbounded)).next();
    let common_prefix_length =
        |other: &&str| id.char_indices().zip(other.chars()).take_while(|((_, a), b)| a == b).count();
    let length = before.into_iter().chain(after).map(common_prefix_length).max().unwrap_or(0);
    // `index` counts characters, like `length`. The inner index of `char_indices` counts bytes.
    let is_end = |(index, (_, c)): &(usize, (usize, char))| *index > length && !c.is_alphanumeric();
    id.char_indices().enumerate().find(is_end).map_or(id, |(_, (end, _))| &id[..end])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn instance_and_run_names_are_consistent_across_lists() {
        let uuid = |first: &str| format!("{first}-5d4e-4f6b-9a3c-0d9f1e6b7a58");
        let task = |id: String, name: &str| Task { id, name: name.to_owned(), ..Task::default() };
        let tasks = [
            task(format!("shop_web.{}", uuid("2c2ab1f6")), "web.shop"),
            task(format!("shop_web.{}", uuid("7d2ab1f6")), "web.shop"),
            task(format!("clock.instance-{}.server", uuid("2c2ab1f6")), "server"),
            task("ct:1:0:backup:".to_owned(), "ChronosTask:backup"),
        ];
        let together = names(&tasks.each_ref());
        assert_eq!(
            together,
            ["shop_web.2c2ab1f6", "shop_web.7d2ab1f6", "clock.2c2ab1f6.server", "ct:1:0:backup:"]
        );
        assert_eq!(tasks.iter().flat_map(|task| names(&[task])).collect::<Vec<_>>(), together);
    }

    #[test]
    fn id_prefix_is_accepted() {
        let of = |id: &'static str, others: &[&'static str]| {
            short(id, &others.iter().copied().chain([id]).collect())
        };
        assert_eq!(of("web-k3f9", &["web-k3zz", "db-1"]), "web-k3f9");
        assert_eq!(of("a.12-34", &["a.13-34"]), "a.12");
        assert_eq!(of("a.12-34", &["a.12-35"]), "a.12-34");
        assert_eq!(of("a", &["ab"]), "a");
        assert_eq!(of("ü.1-2", &["ü.3-4"]), "ü.1");
    }
}
