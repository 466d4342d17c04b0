//! The tree of groups, derived from the paths of apps.

use std::collections::BTreeSet;

use api::PathId;

use crate::logic::state::View;

impl View {
    /// Whether a group exists: it is the root, has a record, or contains a group, an app or a pod.
    pub fn has_group(&self, id: &PathId) -> bool {
        id.is_root()
            || self.groups.contains(id)
            || self.groups.range(id.below()).next().is_some()
            || self.run_specs_below(id).next().is_some()
    }

    /// All groups directly in a group.
    pub fn child_groups(&self, id: &PathId) -> BTreeSet<PathId> {
        let depth = id.segments().count() + 1;
        // Cuts a path off after the segment directly below `id`.
        let child = |path: &PathId| {
            let name: Vec<&str> = path.segments().take(depth).collect();
            PathId::new(&format!("/{}", name.join("/")))
        };
        let apps = self.run_specs_below(id).filter(|(app, ..)| app.segments().count() > depth);
        apps.map(|(app, ..)| child(app))
            .chain(self.groups.range(id.below()).map(|(group, _)| child(group)))
            .collect()
    }
}
