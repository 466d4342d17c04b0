//! Keeps a removal away from the named volumes of other stacks, which may be down and so mount nothing.
//!
//! A Compose project lists its volumes in its record. Native definitions declare none, so outside of a stack's own directory
//! the workloads that have mounted a volume decide. In doubt it stays.

use std::collections::BTreeSet;

use compose::stack::Stack;
use model::named_volumes::VolumePath;
use model::replicas::replica_of;
use model::stacks::StackRecord;
use model::volumes::VolumeMap;

use crate::logic::planner::facts::{Facts, Step};
use crate::logic::planner::removal::Removal;
use crate::logic::planner::snapshot::Snapshot;

/// What tells the volumes of one stack from those of others.
struct Owners<'a> {
    stack: &'a Stack,
    snapshot: &'a Snapshot,
    stack_records: &'a [StackRecord],
    volumes: VolumeMap,
}

/// Takes the volumes of other stacks out of a removal, and notes why they stay.
pub fn spare_foreign(facts: &Facts, removal: &mut Removal, stack: &Stack) -> Step<()> {
    if !removal.volumes.is_empty() || !removal.left.is_empty() {
        let stack_records = facts.stack_records()?;
        Owners { stack, snapshot: &facts.snapshot, stack_records, volumes: facts.records.to_map() }
            .spare(removal);
    }
    Ok(())
}

impl Owners<'_> {
    fn spare(&self, removal: &mut Removal) {
        let destroyed: BTreeSet<String> = removal.volumes.iter().map(|volume| volume.path.clone()).collect();
        let paths: Vec<String> = destroyed.union(&removal.left).cloned().collect();
        for path in &paths {
            let Ok(volume) = path.parse::<VolumePath>() else { continue };
            // An anonymous volume goes with its service.
            if replica_of(path).is_some() || self.is_recorded_owner(&volume) {
                continue;
            }
            if let Some(owner) = self.find_other_stack(path) {
                removal.spare(path, &format!("it belongs to the stack {owner}"));
            } else if let Some(user) = self.find_other_user(&volume) {
                let why = format!(
                    "{user} has mounted it, and is not in this stack; if nothing needs it, `tepui volume delete {path}` \
                     removes it"
                );
                removal.spare(path, &why);
            }
        }
    }

    fn is_recorded_owner(&self, volume: &VolumePath) -> bool {
        self.stack_records.iter().any(|record| record.name == self.stack.name && record.owns(volume))
    }

    /// Another stack that declares the volume. The records are sorted by name, so the outermost one comes first.
    fn find_other_stack(&self, path: &str) -> Option<&str> {
        let mut others = self.stack_records.iter().filter(|record| record.name != self.stack.name);
        others.find(|record| record.settings.volumes.contains(path)).map(|record| record.name.as_str())
    }

    /// An app or job of another stack, or of none, that has mounted a volume outside of this stack's directory.
    fn find_other_user(&self, volume: &VolumePath) -> Option<&String> {
        let name = &self.stack.name;
        if volume.stack_name() == name {
            return None;
        }
        let deployed = self.snapshot.owned_by(name).map(|key| &self.snapshot.objects[key].definition);
        let definitions = deployed.chain(self.stack.objects.iter().map(|object| &object.definition));
        let members: BTreeSet<String> = definitions.map(|definition| definition.path().to_string()).collect();
        let directory = format!("/{name}");
        let is_member = |user: &String| {
            members.contains(user) || user.rsplit_once('/').is_some_and(|(parent, _)| parent == directory)
        };
        let mut users = self.volumes.copies(&volume.to_string()).iter().flat_map(|copy| &copy.workloads);
        // Tasks of `tepui run` have the path of the volume's directory.
        users.find(|user| !is_member(user) && user.as_str() != volume.directory())
    }
}

#[cfg(test)]
mod tests {
    use model::volumes::{MapContext, VolumeRecord};
    use serde_json::json;

    use super::*;
    use crate::fixtures::{agent, snapshot, stack};
    use crate::logic::placement::PlacedVolume;

    /// The remark about a volume that the stack `shop` would destroy; `None` if it does. `declarers` are stacks.
    fn remark(path: &str, users: &[&str], declarers: &[&str]) -> Option<String> {
        let declare = |name: &&str| {
            let mut record = StackRecord { name: (*name).to_owned(), ..StackRecord::default() };
            record.settings.volumes.insert(path.to_owned());
            record
        };
        let workloads = users.iter().map(|user| (*user).to_owned()).collect();
        let record = VolumeRecord { path: path.to_owned(), workloads, ..VolumeRecord::default() };
        let owners = Owners {
            stack: &stack(json!([])),
            snapshot: &snapshot(json!([{"id": "/blog/reader"}])),
            stack_records: &declarers.iter().map(declare).collect::<Vec<_>>(),
            volumes: VolumeMap::of([record], MapContext::default()),
        };
        let volumes = vec![PlacedVolume::new(path, &agent("a1", 64, &[]))];
        let mut removal = Removal { volumes, ..Removal::default() };
        owners.spare(&mut removal);
        assert_eq!(removal.volumes.len() + removal.remarks.len(), 1, "{removal:?}");
        removal.remarks.pop()
    }

    #[test]
    fn volumes_of_other_stacks_stay() {
        let declared = Some("volume /blog/data stays, because it belongs to the stack blog".to_owned());
        assert_eq!(remark("/blog/data", &["/blog/reader"], &["blog"]), declared);
        assert_eq!(remark("/blog/data", &[], &["blog", "shop"]), declared);
        for (path, user) in [("/blog/data", "/blog/db"), ("/data", "/db")] {
            let remark = remark(path, &["/blog/reader", user], &[]).unwrap();
            assert!(remark.contains(&format!("because {user} has mounted it")), "{remark}");
        }
    }

    #[test]
    fn volumes_of_the_stack_itself_go() {
        assert_eq!(remark("/shop/data", &["/shop/eu/reader"], &["shop", "shop/eu"]), None);
        assert_eq!(remark("/shop/data", &["/shop/eu/reader"], &[]), None);
        assert_eq!(remark("/blog/cache", &["/blog", "/blog/reader"], &[]), None);
        assert_eq!(remark("/cache", &["/", "/shop/renamed"], &[]), None);
    }
}
