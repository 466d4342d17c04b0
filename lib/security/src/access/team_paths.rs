//! The top-level paths that belong to teams.

use std::collections::BTreeSet;

use super::{AccessRecord, Path, Role};

impl AccessRecord {
    /// The top-level paths that have a team, a workload policy, or a grant to edit that has an effect. All
    /// other paths are in the hands of those who may edit the whole cluster.
    pub fn team_paths(&self) -> BTreeSet<Path> {
        let is_closed = !self.is_open();
        let granted = self.rows.iter().filter(|row| is_closed && row.role >= Role::Edit).map(|row| &row.path);
        let paths = granted.chain(self.policies.keys()).filter(|path| !path.is_root()).map(Path::top_level);
        paths.chain(self.team_records.keys().map(|name| Path::of(name))).collect()
    }
}
