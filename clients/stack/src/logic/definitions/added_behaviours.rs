//! Finds out why a service has a key that its deployed definition doesn't show. No I/O.
//!
//! Either an earlier release ignored the key, and the service stays as it is, or the user has just added it. The stack's
//! record tells which: for the [`ADDITIONS`] with a name, it lists the apps and jobs whose key may have been ignored. A
//! list starts with all that are deployed when the first client that knows the behaviour comes along, and then only shrinks.
//! It is part of [`model::stacks::StackSettings::legacy`], since earlier masters and clients would drop a new field.

use std::collections::{BTreeMap, BTreeSet};

use compose::Project;
use compose::stack::Kind;
use compose::translate::{ADDITIONS, LackingBehaviours, stack_name};

use super::earlier_rules;
use crate::logic::planner::snapshot::Snapshot;

/// The services that ask for behaviours which their deployed definitions don't have.
#[derive(Default)]
pub struct Missing {
    /// Those that an earlier release has deployed with the key.
    pub lacking: LackingBehaviours,
    /// Those that have gained the key since.
    pub edited: BTreeSet<String>,
}

/// Compares the services with their deployed definitions, and updates the record's lists.
pub fn find_missing(
    project: &Project,
    snapshot: &Snapshot,
    record: &mut BTreeMap<String, String>,
) -> Missing {
    let stack = stack_name(&project.name);
    let deployed = earlier_rules::find_deployed(project, snapshot);
    // This includes services that the project doesn't have now, such as those of inactive profiles.
    let all_ids: BTreeSet<&str> = snapshot
        .owned_by(&stack)
        .filter(|key| matches!(key.kind, Kind::App | Kind::Job))
        .map(|key| snapshot.objects[key].definition.id())
        .collect();

    let mut missing = Missing::default();
    for addition in &ADDITIONS {
        // No service has a `/` in its name.
        let key = addition.name.map(|name| format!("/{name}"));
        let mut listed: BTreeSet<&str> = match key.as_ref().and_then(|key| record.get(key)) {
            Some(list) => list.split(',').filter_map(|id| all_ids.get(id).copied()).collect(),
            None => all_ids.clone(),
        };
        for (name, definition) in &deployed {
            if !addition.is_missing(project, &project.services[name], definition) {
                listed.remove(definition.id());
            } else if listed.contains(definition.id()) {
                missing.lacking.entry(name.clone()).or_default().insert(addition.behaviour);
            } else {
                missing.edited.insert(name.clone());
            }
        }
        if let Some(key) = key {
            record.insert(key, Vec::from_iter(listed).join(","));
        }
    }
    missing
}
