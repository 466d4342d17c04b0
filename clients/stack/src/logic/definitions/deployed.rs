//! Finds the definitions that the services of a Compose project have in the cluster. No I/O.

use std::collections::BTreeMap;

use api::definition::Definition;
use compose::Project;
use compose::stack::Kind;
use compose::translate::{ids, stack_name};

use crate::logic::planner::snapshot::{Key, Snapshot};

/// Copies of the definitions of [`find`].
pub fn copies(project: &Project, snapshot: &Snapshot) -> BTreeMap<String, Definition> {
    find(project, snapshot).into_iter().map(|(name, definition)| (name, definition.clone())).collect()
}

/// The app or job of each service that the stack has in the cluster.
pub fn find<'a>(project: &Project, snapshot: &'a Snapshot) -> BTreeMap<String, &'a Definition> {
    let stack = stack_name(&project.name);
    let team = stack.split('/').next().unwrap_or_default();
    let find = |service: &String| {
        let [app, job] = ids(&stack, service);
        let keys = [
            Key::new(Kind::App, &app),
            Key::new(Kind::Job, &job),
            Key::new(Kind::Job, &format!("{team}.{job}")),
        ];
        let object = keys
            .iter()
            .filter_map(|key| snapshot.objects.get(key))
            .find(|object| object.owner() == Some(&stack))?;
        Some((service.clone(), &object.definition))
    };
    project.services.keys().filter_map(find).collect()
}
