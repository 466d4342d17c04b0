//! Kept roots: the writable layers that replicas keep from one task to the next.
//!
//! The master names a task's root in a label. This module decides who may use a root, and when it is deleted: once the
//! master has released it, or like a sandbox if the master has no record of it. A master that sends no list deletes nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::replicas::{ROOT_LABEL, is_root_id};
use model::services::{ALIASES_LABEL, label};
use model::{ContainerId, Instant};
use runtime::IdRange;
use security::access::Path;
use serde::{Deserialize, Serialize};
use wire::{link, v1};

use super::containers::Ending;
use super::effect::{Effect, Launch, Program, RunId};
use super::state::{ExecutorKind, State};
use super::view::View;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct KeptRoot {
    /// The workload that owns it; `/` if its stamp is missing or unreadable.
    pub path: Path,
    /// The container that uses it, or has used it last.
    pub container: Option<ContainerId>,
    /// The further names of its service, for messages; empty until the first launch since the agent's start.
    pub aliases: String,
}

/// What a root was created for. It is stored beside the files, so a new field needs a default.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RootStamp {
    pub path: Path,
    /// When a team with that top-level path was last deleted; 0 if never.
    pub team_deleted_at: i64,
    /// The digest of the image's manifest.
    pub image: String,
    /// The container's user namespace, whose host ids own the files.
    pub users: Option<IdRange>,
}

/// What a launch does with an existing root.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RootVerdict {
    Reuse,
    /// The files don't fit any more, for this reason.
    Replace(&'static str),
    /// The files are another workload's, so the launch may neither read nor replace them.
    Refuse,
}

impl RootStamp {
    /// Compares a root's stamp with the one that a launch would write.
    pub fn judge(&self, wanted: &RootStamp) -> RootVerdict {
        if self.path != wanted.path {
            RootVerdict::Refuse
        } else if self.team_deleted_at < wanted.team_deleted_at {
            // An earlier time comes from a restored backup, and doesn't mean another team.
            RootVerdict::Replace("its team was deleted")
        } else if self.image != wanted.image {
            RootVerdict::Replace("its image has changed")
        } else if self.users != wanted.users {
            RootVerdict::Replace("its user namespace has changed")
        } else {
            RootVerdict::Reuse
        }
    }
}

#[derive(Clone, Copy, Debug)]
enum Disposal {
    Released,
    /// The master has no record, as after a restore. It may get one again.
    Unrecorded {
        idle_since: Option<Instant>,
    },
}

/// The agent's roots, by their ids.
#[derive(Clone, Debug, Default)]
pub(super) struct KeptRoots {
    all: Arc<BTreeMap<String, KeptRoot>>,
    unwanted: BTreeMap<String, Disposal>,
}

impl KeptRoots {
    pub(super) fn recovered(all: BTreeMap<String, KeptRoot>) -> KeptRoots {
        KeptRoots { all: Arc::new(all), unwanted: BTreeMap::new() }
    }

    /// Applies the master's list.
    pub(super) fn update(&mut self, list: &link::KeptRoots) {
        let recorded: BTreeSet<&String> = list.recorded.iter().collect();
        let released: BTreeSet<&String> = list.released.iter().collect();

        for id in self.all.keys() {
            if recorded.contains(id) {
                self.unwanted.remove(id);
            } else if released.contains(id) {
                self.unwanted.insert(id.clone(), Disposal::Released);
            } else {
                self.unwanted.entry(id.clone()).or_insert(Disposal::Unrecorded { idle_since: None });
            }
        }
    }
}

fn root_id(task: &v1::TaskInfo) -> Option<&str> {
    label(task.labels.as_ref(), ROOT_LABEL).filter(|id| is_root_id(id))
}

impl Launch {
    /// The id of the container's kept root. Only a command task has one.
    pub fn kept_root(&self) -> Option<&str> {
        let Program::Task(task) = &self.program else { return None };
        root_id(task)
    }
}

impl View {
    /// The roots that are in use, or wait for their replica's next task, with their ids.
    pub fn kept_roots(&self) -> impl Iterator<Item = (&String, &KeptRoot)> {
        self.roots.all.iter().filter(|(id, root)| {
            !self.roots.unwanted.contains_key(*id)
                || root.container.as_ref().is_some_and(|container| self.is_live(container))
        })
    }
}

impl State {
    /// Gives a new command task the root that it names, if any. Returns the reason if it can't have it.
    pub(super) fn claim_root(&mut self, run: &RunId) -> Result<(), String> {
        let Some((id, wanted)) = self.wanted_root(run) else { return Ok(()) };

        if let Some(root) = self.roots.all.get(&id) {
            if !root.path.is_root() && root.path != wanted.path {
                return Err(format!("The kept root {id} belongs to another workload"));
            }
            if let Some(user) = &root.container
                && *user != run.container
                && self.ending(user) == Ending::Pending
            {
                return Err(format!("The kept root {id} is still used by the container {user}"));
            }
        }

        self.roots.unwanted.remove(&id);
        Arc::make_mut(&mut self.roots.all).insert(id, wanted);
        Ok(())
    }

    /// The root that a command task names, with its id.
    fn wanted_root(&self, run: &RunId) -> Option<(String, KeptRoot)> {
        let executor = self.executor(run)?;
        let ExecutorKind::Command(task) = &executor.kind else { return None };
        let id = root_id(task)?.to_owned();
        let path = self.frameworks.get(&run.framework)?.paths_of(executor).pop()?;
        let aliases = label(task.labels.as_ref(), ALIASES_LABEL).unwrap_or_default().to_owned();
        Some((id, KeptRoot { path, container: Some(run.container.clone()), aliases }))
    }

    /// Deletes the unused roots that are released or have expired.
    pub(super) fn collect_roots(&mut self) {
        let max_age = self.garbage_age();
        let KeptRoots { all, unwanted } = &mut self.roots;

        unwanted.retain(|id, disposal| {
            let user = all.get(id).and_then(|root| root.container.as_ref());
            let is_used = user.is_some_and(|user| {
                self.containers.contains_key(user)
                    || self.leftovers.as_ref().is_some_and(|leftovers| leftovers.containers.contains(user))
            });
            if is_used {
                return true;
            }
            if let Disposal::Unrecorded { idle_since } = disposal
                && self.now.instant < *idle_since.get_or_insert(self.now.instant) + max_age
            {
                return true;
            }

            Arc::make_mut(all).remove(id);
            self.effects.push(Effect::DeleteRoot { root: id.clone() });
            false
        });
    }

    /// When the next root without a record expires.
    pub(super) fn roots_due(&self) -> Option<Instant> {
        let idle_times = self.roots.unwanted.values().filter_map(|disposal| match disposal {
            Disposal::Unrecorded { idle_since } => *idle_since,
            Disposal::Released => None,
        });
        Some(idle_times.min()? + self.garbage_age())
    }
}
