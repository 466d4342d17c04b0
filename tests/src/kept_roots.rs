//! Simulates the kept roots on a host's disk. A root has at most one container, and a deleted one never returns.

use std::collections::{BTreeMap, BTreeSet};

use agent::logic::{KeptRoot, Launch};

use crate::host::{Container, Host};
use crate::world::World;

#[derive(Clone, Debug, Default)]
pub struct KeptRoots {
    pub present: BTreeMap<String, KeptRoot>,
    deleted: BTreeSet<String>,
}

impl Host {
    fn is_root_used(&self, id: &str) -> bool {
        let user = self.roots.present.get(id).and_then(|root| self.containers.get(root.container.as_ref()?));
        user.is_some_and(Container::is_live)
    }
}

impl World {
    pub(crate) fn mount_root(&mut self, index: usize, launch: &Launch) {
        let Some(id) = launch.kept_root() else { return };
        let host = &mut self.agents[index].host;
        if host.is_root_used(id) {
            return self.report_violation(format!("the root {id} gets a second container"));
        }
        if host.roots.deleted.contains(id) {
            return self.report_violation(format!("the root {id} returns after its deletion"));
        }

        let root = KeptRoot {
            path: launch.paths[0].clone(),
            container: Some(launch.run.container.clone()),
            aliases: String::new(),
        };
        host.roots.present.insert(id.to_owned(), root);
    }

    pub(crate) fn delete_root(&mut self, index: usize, id: String) {
        self.note(|| format!("host {index} deletes the root {id}"));
        let host = &mut self.agents[index].host;
        if host.is_root_used(&id) {
            return self.report_violation(format!("the root {id} is deleted under its container"));
        }

        host.roots.present.remove(&id);
        host.roots.deleted.insert(id);
    }
}
