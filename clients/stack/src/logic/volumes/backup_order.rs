//! The order in which the volumes of a stack are backed up if they can't share a pause.
//!
//! An application stores a file before the row that names it. So a database that is backed up first has no row without a file.

use std::collections::{BTreeMap, BTreeSet};

use compose::stack::{Kind, Stack};

/// The volumes of dependencies come first. Jobs count as links between apps, but their own mounts don't: an init service
/// may mount any volume.
pub fn of(stack: &Stack, volumes: &BTreeSet<String>) -> Vec<String> {
    let mut depths: BTreeMap<String, BTreeSet<usize>> = BTreeMap::new();
    for app in stack.objects.iter().filter(|object| matches!(object.kind, Kind::App | Kind::Pod)) {
        let depth = stack.prerequisites(&app.id).len();
        for path in app.definition.named_volumes() {
            depths.entry(path).or_default().insert(depth);
        }
    }

    // A sidecar may mount the database's volume, and a proxy the uploads.
    let rank = |path: &String| depths.get(path).and_then(|depths| Some(depths.first()? + depths.last()?));
    let mut order = Vec::from_iter(volumes.iter().cloned());
    order.sort_by_cached_key(|path| rank(path).unwrap_or(usize::MAX));
    order
}
