//! The ownership rule: a stack's volumes are only for clients that may edit the stack's path.
//!
//! A volume is for all workloads below its directory, so a client with a narrower grant could mount it. The schedulers
//! apply the rule to the client that submits a definition, and the master to the framework that launches a task.
//!
//! A stack's record is written by its client. So a stack owns only volumes in its own directory, and can't take any from
//! a path above it.

use super::VolumeMap;
use crate::named_volumes::{NamedVolume, VolumePath};
use crate::replicas::replica_of;
use crate::stacks::StackRecord;

/// Error: a client mounts a volume of a stack that it may not edit.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error(
    "the volume {0} belongs to the stack {stack}, so mounting it needs the role edit at {stack}; name a volume below \
     your own path instead",
    stack = .0.directory()
)]
pub struct OwnedVolume(pub VolumePath);

impl VolumePath {
    /// The name of the only stack that can own the volume.
    pub fn stack_name(&self) -> &str {
        &self.directory()[1..]
    }
}

impl StackRecord {
    /// Whether the volume is one of the stack's named or anonymous volumes.
    pub fn owns(&self, volume: &VolumePath) -> bool {
        volume.stack_name() == self.name
            && (self.settings.volumes.contains(&volume.to_string())
                || replica_of(volume.relative()).is_some())
    }
}

impl VolumeMap {
    /// The volumes of a workload for which a client may edit neither the directory nor any workload that has used them. The
    /// client may mount these only if no stack owns them.
    pub fn beyond_reach(
        &self,
        workload: &str,
        role: &str,
        volumes: &[NamedVolume],
        may_edit: &dyn Fn(&str) -> bool,
    ) -> Vec<VolumePath> {
        let home = self.home_of(workload, role);
        let is_in_reach = |path: &VolumePath| {
            let mut users = self.copies(&path.to_string()).iter().flat_map(|copy| &copy.workloads);
            may_edit(path.directory()) || users.any(|user| may_edit(user))
        };
        let paths = volumes.iter().filter_map(|volume| volume.path(workload, home).ok());
        paths.filter(|path| !is_in_reach(path)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::super::{MapContext, VolumeRecord};
    use super::*;

    #[test]
    fn a_narrow_grant_reaches_its_own_volumes_and_those_that_it_shares() {
        let record = |path: &str, user: &str| VolumeRecord {
            path: path.to_owned(),
            workloads: [user.to_owned()].into(),
            ..VolumeRecord::default()
        };
        let records = [record("/shop/data", "/shop/db"), record("/shop/assets", "/shop/preview/old")];
        let map = VolumeMap::of(records, MapContext::default());
        let mut volumes =
            ["data", "assets", "new", "shop/preview/data"].map(|name| NamedVolume::new(name).unwrap());
        // A provisional volume is mounted all the same.
        volumes[0].is_file = true;
        let beyond = |grant: &str| {
            let found =
                map.beyond_reach("/shop/preview/db", "shop", &volumes, &|path| path.starts_with(grant));
            found.iter().map(ToString::to_string).collect::<Vec<_>>()
        };
        assert_eq!(beyond("/shop/preview"), ["/shop/data", "/shop/new"]);
        assert!(beyond("/shop").is_empty());
    }

    #[test]
    fn a_stack_owns_only_volumes_in_its_directory() {
        let mut stack = StackRecord { name: "shop/preview".to_owned(), ..StackRecord::default() };
        stack.settings.volumes = ["/shop/data", "/shop/preview/data"].map(str::to_owned).into();
        let owns = |path: &str| stack.owns(&path.parse().unwrap());
        assert!(owns("/shop/preview/data") && owns("/shop/preview/anon.db_data.2"));
        assert!(!owns("/shop/data") && !owns("/shop/anon.db_data.1") && !owns("/shop/preview/other"));
    }
}
