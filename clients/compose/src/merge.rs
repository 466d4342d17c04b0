//! Merges files, and services that extend others. Both sides are in the long syntax.

use std::collections::BTreeMap;

use crate::node::Tag;
use crate::project::RESOURCES;
use crate::{Node, Problem, Value};

/// Lists that are one value: they are replaced as a whole, and their items may repeat.
fn is_command(key: &str) -> bool {
    matches!(key, "command" | "entrypoint" | "test")
}

/// Merges `overlay` into `base`, the value of `key`. `!reset` and `!override` tags are kept, because a service's tags apply
/// both to the service that it extends and to earlier files.
pub(crate) fn merge(key: &str, base: &mut Node, overlay: Node) {
    // With another logging driver, the old driver's options are replaced instead of merged.
    let has_other_driver = key == "logging"
        && base.get("options").is_some()
        && base.get("driver").zip(overlay.get("driver")).is_some_and(|(old, new)| old != new);
    if overlay.tag != Tag::Merge || has_other_driver {
        *base = overlay;
        return;
    }
    match (&mut base.value, overlay.value) {
        (Value::Map(entries), Value::Map(additions)) => {
            for (key, node) in additions {
                match entries.get_mut(&key) {
                    Some(existing) => merge(&key, existing, node),
                    None => drop(entries.insert(key, node)),
                }
            }
        }
        (Value::List(pools), Value::List(additions)) if key == "config" => replace_pools(pools, additions),
        (Value::List(items), Value::List(additions)) if !is_command(key) => items.extend(additions),
        (Value::Map(_), Value::Null) => {}
        (_, value) => *base = Node::new(&overlay.at, value),
    }
}

/// Compose: only the later `ipam.config` counts. A subnet that both lists have keeps its other keys.
fn replace_pools(pools: &mut Vec<Node>, additions: Vec<Node>) {
    let earlier = std::mem::take(pools);
    for addition in additions {
        let same_subnet = earlier.iter().find(|pool| pool.get("subnet") == addition.get("subnet"));
        let mut pool = same_subnet.cloned().unwrap_or_default();
        merge("", &mut pool, addition);
        pools.push(pool);
    }
}

/// Adds an included project to those that the same file has included before. Returns an error for each name that both
/// define differently, whose first definition stays. `entry` is the item of `include`.
pub(crate) fn add_included(earlier: &mut Node, mut included: Node, entry: &Node) -> Vec<Problem> {
    let mut conflicts = Vec::new();
    for section in RESOURCES.into_iter().chain(["services"]) {
        let Some(Node { value: Value::Map(definitions), .. }) = included.entry_mut(section) else { continue };
        definitions.retain(|name, second| {
            let Some(first) = earlier.get(section).and_then(|known| known.entry(name)) else { return true };
            // One project may only declare a resource that the other describes.
            let is_compatible = section != "services"
                && first.entries().all(|(key, value)| second.get(key).is_none_or(|other| other == value));
            if !is_compatible && *first != *second {
                conflicts
                    .push(entry.at.problem(format!("{section}.{name}: {}", explain_conflict(first, second))));
            }
            is_compatible
        });
    }

    merge("", earlier, included);
    conflicts
}

fn explain_conflict(first: &Node, second: &Node) -> String {
    if first.at == second.at {
        return format!("{} is included twice, with other variables or overrides; include it once", first.at);
    }
    format!(
        "{} and {} define it differently; rename one, or merge the files by listing both in one path",
        first.at, second.at
    )
}

/// Finishes merging: removes what was reset, and lets later items of a list replace earlier ones of the same identity.
pub(crate) fn settle(key: &str, node: &mut Node) {
    match &mut node.value {
        Value::Map(entries) => {
            entries.retain(|_, entry| entry.tag != Tag::Reset);
            entries.iter_mut().for_each(|(key, entry)| settle(key, entry));
        }
        Value::List(items) => {
            // The index of each identity in the new list. A duplicate takes the place of the first item.
            let mut positions = BTreeMap::new();
            for mut item in std::mem::take(items).into_iter().filter(|item| item.tag != Tag::Reset) {
                settle("", &mut item);
                match identity(key, &item).map(|identity| *positions.entry(identity).or_insert(items.len())) {
                    Some(position) if position < items.len() => items[position] = item,
                    _ => items.push(item),
                }
            }
        }
        _ => {}
    }
}

/// What makes two items of the list at `key` duplicates of each other; `None` if the item never replaces another.
fn identity(key: &str, item: &Node) -> Option<String> {
    let field = |name: &str| item.get(name).and_then(Node::scalar);
    match key {
        _ if is_command(key) => None,
        "ports" => {
            let address = item.text("host_ip").unwrap_or("0.0.0.0");
            let published = field("published").unwrap_or_default();
            Some(format!("{address} {published} {} {}", field("target")?, field("protocol")?))
        }
        "volumes" | "devices" | "secrets" | "configs" => {
            field("target").or_else(|| Some(format!("/{}", field("source")?)))
        }
        "env_file" => field("path"),
        "config" => field("subnet"),
        "tmpfs" => item.as_str()?.split(':').next().map(str::to_owned),
        _ => item.scalar(),
    }
}
