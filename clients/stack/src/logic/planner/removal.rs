//! Decides what `delete` and `--prune` do to each object and its data. No I/O.

use std::collections::{BTreeMap, BTreeSet};

use api::Count;
use api::definition::Definition;
use client::text::visible;
use compose::stack::{Kind, Stack};
use model::project_files::is_project_volume;
use model::replicas::{is_of_app, replica_of};
use model::volumes::VolumeRecord;

use super::agents::AgentState;
use super::plan::sort_jobs;
use super::snapshot::{Key, Snapshot};
use crate::logic::placement::PlacedVolume;

/// Lists the volumes of a workload that its stack must never delete. The files may be gone by then.
const EXTERNAL_LABEL: &str = "tepui.stack.external-volumes";

/// The objects to remove.
pub struct Selection<'a> {
    pub keys: Vec<Key>,
    /// What the files define.
    pub stack: &'a Stack,
    /// Whether the objects in `stack` stay, as with `--prune`.
    pub is_stack_kept: bool,
    /// `--volumes`.
    pub destroys: bool,
}

/// An app or pod to be scaled to 0.
#[derive(Debug)]
pub struct Stop {
    pub key: Key,
    /// Its number of instances before.
    pub count: Count,
}

impl Stop {
    pub fn of(key: &Key, snapshot: &Snapshot) -> Stop {
        Stop { key: key.clone(), count: snapshot.objects[key].count() }
    }
}

#[derive(Debug, Default)]
pub struct Removal {
    /// The volumes of the workloads that stay.
    pub still_mounted: BTreeSet<String>,
    /// In the order of their deletion.
    pub deleted: Vec<Key>,
    /// The ids of an app and of one that it depends on, by the files. A definition may lack an optional dependency.
    pub dependencies: Vec<(String, String)>,
    /// Resident apps and pods, whose deletion would destroy their volumes.
    pub stopped: Vec<Stop>,
    /// Descriptions of the persistent volumes that are destroyed with their apps.
    pub persistent: Vec<String>,
    pub volumes: Vec<PlacedVolume>,
    /// The paths of the named volumes that stay, although nothing mounts them any more.
    pub left: BTreeSet<String>,
    /// What else stays, and why.
    pub remarks: Vec<String>,
}

impl Removal {
    /// Decides for each selected object whether it is deleted, scaled to 0 to keep its persistent volumes, or stays.
    pub fn plan(selection: &Selection<'_>, snapshot: &Snapshot, agents: &[AgentState]) -> Removal {
        let mut removal = Removal::default();
        let mut jobs = BTreeMap::new();
        for key in selection.keys.iter().filter(|key| key.kind != Kind::Network) {
            let deployed = &snapshot.objects[key];
            // `Some` marks a resident app or pod.
            match &deployed.volumes {
                _ if key.kind == Kind::Job => drop(jobs.insert(key.id.as_str(), &deployed.definition)),
                Some(_) if !selection.destroys && deployed.is_stopped() => {}
                Some(_) if !selection.destroys => removal.stopped.push(Stop::of(key, snapshot)),
                volumes => {
                    let volumes = volumes.iter().flatten();
                    removal.persistent.extend(
                        volumes.map(|volume| format!("{} on {}", volume.persistence_id, volume.host)),
                    );
                    removal.deleted.push(key.clone());
                }
            }
        }

        // Children go first: Chronos gives them the schedule of a deleted parent.
        let jobs = sort_jobs(&jobs).0.into_iter().rev().map(|name| Key::new(Kind::Job, name));
        removal.deleted.splice(0..0, jobs);

        let staying = staying(selection, snapshot);
        for key in selection.keys.iter().filter(|key| key.kind == Kind::Network) {
            match staying.iter().find(|(_, workload)| uses_network(workload, &key.id)) {
                Some((user, _)) => removal.remarks.push(format!("{key} stays, because {user} uses it")),
                None => removal.deleted.push(key.clone()),
            }
        }

        removal.add_replica_volumes(selection, &staying, agents);
        removal.add_named_volumes(selection, snapshot, &staying, agents);
        removal
    }

    /// Adds the anonymous volumes of the deleted services. They go to the trash even without `--volumes`.
    fn add_replica_volumes(
        &mut self,
        selection: &Selection<'_>,
        staying: &BTreeMap<Key, &Definition>,
        agents: &[AgentState],
    ) {
        let group = format!("/{}", selection.stack.name);
        let mounted: BTreeSet<String> =
            staying.values().flat_map(|workload| workload.named_volumes()).collect();
        let is_removed = |path: &&String| {
            // An earlier `delete` may have been interrupted, or have missed an agent.
            let is_leftover = !selection.is_stack_kept
                && replica_of(path).is_some()
                && path.rsplit_once('/').is_some_and(|(parent, _)| parent == group)
                && !staying.keys().any(|key| is_of_app(path, &key.id));
            (is_leftover || self.deleted.iter().any(|key| is_of_app(path, &key.id)))
                && !mounted.contains(*path)
        };
        for state in agents {
            let removed_paths = state.volumes.iter().flatten().filter(is_removed);
            self.volumes.extend(removed_paths.map(|path| PlacedVolume::new(path, state)));
        }
        self.still_mounted = mounted;
    }

    /// Names the anonymous volumes that can't go to the trash. A new service of that name would wait for them.
    pub fn note_unreachable<'a>(&mut self, records: impl Iterator<Item = &'a VolumeRecord>) {
        for record in records {
            let VolumeRecord { id, path, host, agent_id, .. } = record;
            if self.deleted.iter().any(|key| is_of_app(path, &key.id))
                && !self.volumes.iter().any(|volume| volume.path == *path && volume.agent_id == *agent_id)
            {
                self.remarks.push(if record.is_lost() {
                    format!("{}; {}", record.loss(), record.loss_remedy(None))
                } else if self.still_mounted.contains(path) {
                    format!("volume {path} stays, since another service mounts it")
                } else {
                    format!("volume {path} stays on {host}; delete the stack again when that is back, or run `tepui volume forget {id}`")
                });
            }
        }
    }

    /// With `--volumes`, adds the named volumes that aren't external, and that no remaining workload mounts. Otherwise notes
    /// that they stay.
    fn add_named_volumes(
        &mut self,
        selection: &Selection<'_>,
        snapshot: &Snapshot,
        staying: &BTreeMap<Key, &Definition>,
        agents: &[AgentState],
    ) {
        let removed = selection.keys.iter().map(|key| &snapshot.objects[key].definition);
        let defined = selection.stack.objects.iter().map(|object| &object.definition);
        let mut paths: BTreeSet<String> =
            removed.clone().flat_map(|workload| snapshot.data_of(workload)).collect();
        if !selection.is_stack_kept {
            // The files still name the volumes of a stack that was deleted before.
            paths.extend(defined.clone().flat_map(|workload| snapshot.data_of(workload)));
        }

        let external: BTreeSet<&str> = removed
            .chain(defined)
            .flat_map(|workload| workload.label(EXTERNAL_LABEL).unwrap_or_default().split(','))
            .collect();
        let mounted: BTreeMap<String, &Key> = staying
            .iter()
            .flat_map(|(key, workload)| workload.named_volumes().into_iter().map(move |path| (path, key)))
            .collect();

        paths.retain(|path| replica_of(path).is_none());
        let mut spared = BTreeSet::new();
        for path in &paths {
            let why = match mounted.get(path) {
                _ if external.contains(path.as_str()) => "it is external".to_owned(),
                Some(user) => format!("{user} mounts it"),
                None => continue,
            };
            if selection.destroys {
                self.spare(path, &why);
            }
            spared.insert(path.clone());
        }

        let paths = &paths - &spared;
        if !selection.destroys {
            if !self.deleted.is_empty() {
                self.left = paths;
            }
            return;
        }

        // Nothing tells whether a volume without a definition was the stack's own, or external.
        let directory = format!("/{}", selection.stack.name);
        let is_leftover = |path: &&String| {
            let is_inside = path.rsplit_once('/').is_some_and(|(parent, _)| parent == directory);
            let is_known = paths.contains(*path) || spared.contains(*path) || mounted.contains_key(*path);
            is_inside && replica_of(path).is_none() && !is_known
        };
        self.left = agents
            .iter()
            .flat_map(|state| state.volumes.iter().flatten())
            .filter(is_leftover)
            .cloned()
            .collect();

        if paths.is_empty() {
            return;
        }
        for state in agents {
            let agent_paths = paths.iter().filter(|path| state.has_volume(path));
            self.volumes.extend(agent_paths.map(|path| PlacedVolume::new(path, state)));
            if state.volumes.is_none() {
                self.remarks
                    .push(format!("volumes on {} stay, because it is unreachable", state.agent.hostname));
            }
        }
    }

    /// Also destroys these copies of a volume.
    pub fn add_volume(&mut self, path: &str, copies: impl Iterator<Item = PlacedVolume>) {
        self.left.remove(path);
        self.volumes.retain(|volume| volume.path != path);
        self.volumes.extend(copies);
    }

    /// Keeps all copies of a volume, and notes why.
    pub fn spare(&mut self, path: &str, why: &str) {
        self.volumes.retain(|volume| volume.path != path);
        self.left.remove(path);
        self.remarks.push(format!("volume {path} stays, because {why}"));
    }

    /// Docker never removes a project's directories, and here their volumes have the only copy of what was written.
    pub fn keep_project_directories(&mut self) {
        for PlacedVolume { path, .. } in self.volumes.extract_if(.., |volume| is_project_volume(&volume.path))
        {
            self.remarks.push(format!(
                "volume {path} stays, because it has files of the project; `tepui volume delete {path}` removes it"
            ));
        }
    }

    pub fn is_empty(&self) -> bool {
        self.deleted.is_empty() && self.stopped.is_empty() && self.volumes.is_empty()
    }

    /// The number of volumes whose removal needs a confirmation.
    pub fn destroyed_count(&self) -> usize {
        self.persistent.len()
            + self.volumes.iter().filter(|volume| replica_of(&volume.path).is_none()).count()
    }

    /// A line for each change.
    pub fn describe(&self) -> String {
        let stopped =
            self.stopped.iter().map(|stop| format!("~ {}: scaled to 0, to keep its volumes", stop.key));
        let lines = (self.deleted.iter().map(|key| format!("- {key}")))
            .chain(stopped)
            .chain(self.persistent.iter().map(|volume| format!("- volume {volume}")))
            .chain(self.volumes.iter().map(|volume| format!("- volume {} on {}", volume.path, volume.host)));
        lines.map(|line| visible(&line) + "\n").collect()
    }
}

/// The definitions that exist after the removal.
fn staying<'a>(selection: &Selection<'a>, snapshot: &'a Snapshot) -> BTreeMap<Key, &'a Definition> {
    let removed: BTreeSet<&Key> = selection.keys.iter().collect();
    let remaining = snapshot.objects.iter().filter(|(key, _)| !removed.contains(key));
    let mut staying: BTreeMap<Key, &Definition> =
        remaining.map(|(key, deployed)| (key.clone(), &deployed.definition)).collect();
    if selection.is_stack_kept {
        staying.extend(selection.stack.objects.iter().map(|object| (Key::of(object), &object.definition)));
    }
    staying
}

fn uses_network(workload: &Definition, name: &str) -> bool {
    workload.networks().iter().any(|network| network.name.as_str() == name)
}

/// Records the external volumes of a Compose project on the workloads that mount them.
pub fn label_external_volumes(stack: &mut Stack) {
    for set in &stack.placement_sets {
        for member in &set.members {
            let definition = &mut stack.objects[*member].definition;
            let mut external_paths = definition.named_volumes();
            external_paths
                .retain(|path| set.volumes.iter().any(|volume| volume.external && volume.path == *path));
            if !external_paths.is_empty() {
                definition.set_label(EXTERNAL_LABEL, &external_paths.join(","));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use model::overview::VolumeRow;
    use model::volumes::Presence;
    use serde_json::{Value, json};

    use super::*;
    use crate::fixtures::{agent, snapshot, stack};

    fn mounts(names: &[&str]) -> Value {
        json!({"volumes": names.iter().map(|name| json!({"external": {"name": name}})).collect::<Vec<_>>()})
    }

    /// Removes all objects of the stack that aren't in `kept`.
    fn plan(kept: Value, destroys: bool) -> Removal {
        let labels = json!({"tepui.stack": "shop", EXTERNAL_LABEL: "/shop/extern"});
        let mut snapshot = snapshot(json!([
            {"id": "/shop/db", "instances": 2},
            {"id": "/shop/web", "container": mounts(&["files", "shop/shared", "extern"]), "labels": labels},
            {"id": "/shop/other", "container": mounts(&["shared"]), "labels": {}},
            {"name": "a"}, {"name": "b", "parents": ["a"]},
            {"name": "blue", "subnet": "10.0.0.0/24"},
        ]));
        let volume =
            VolumeRow { persistence_id: "p1".to_owned(), host: "a1".to_owned(), ..VolumeRow::default() };
        snapshot.objects.get_mut(&Key::new(Kind::App, "/shop/db")).unwrap().volumes = Some(vec![volume]);
        let keys = snapshot.owned_by("shop").cloned().collect();
        let selection = Selection { keys, stack: &stack(kept), is_stack_kept: true, destroys };
        let agents = [agent("a1", 64, &["/shop/files", "/shop/shared", "/shop/extern", "/shop/unrelated"])];
        Removal::plan(&selection, &snapshot, &agents)
    }

    fn removed(kept: Value, destroys: bool) -> Vec<String> {
        plan(kept, destroys).describe().lines().map(str::to_owned).collect()
    }

    #[test]
    fn each_volume_that_stays_is_named_with_the_reason() {
        let removal = plan(json!([]), true);
        let remarks = [
            "volume /shop/extern stays, because it is external",
            "volume /shop/shared stays, because app /shop/other mounts it",
        ];
        assert_eq!(removal.remarks, remarks);
        assert_eq!(Vec::from_iter(removal.left), ["/shop/unrelated"]);
        assert_eq!(Vec::from_iter(plan(json!([]), false).left), ["/shop/files"]);
    }

    #[test]
    fn a_borrowed_volume_is_not_taken_for_one_on_a_dead_host() {
        let snapshot = snapshot(json!([
            {"id": "/shop/data", "container": mounts(&["shop/anon.data_lent.1", "shop/anon.data_far.1"])},
            {"id": "/shop/web", "container": mounts(&["shop/anon.data_lent.1"])},
        ]));
        let keys = vec![Key::new(Kind::App, "/shop/data")];
        let selection = Selection { keys, stack: &stack(json!([])), is_stack_kept: true, destroys: false };
        let records =
            [("/shop/anon.data_lent.1", "a1"), ("/shop/anon.data_far.1", "dead")].map(|(path, host)| {
                VolumeRecord {
                    path: path.to_owned(),
                    agent_id: host.to_owned(),
                    host: host.to_owned(),
                    state: Presence::Present,
                    ..VolumeRecord::default()
                }
            });

        let mut removal = Removal::plan(&selection, &snapshot, &[agent("a1", 64, &[&records[0].path])]);
        removal.note_unreachable(records.iter());

        assert!(removal.volumes.is_empty(), "{removal:?}");
        let [lent, far] = &removal.remarks[..] else { panic!("{removal:?}") };
        assert_eq!(lent, "volume /shop/anon.data_lent.1 stays, since another service mounts it");
        assert!(far.starts_with("volume /shop/anon.data_far.1 stays on dead;"), "{far}");
    }

    #[test]
    fn data_is_kept_by_default() {
        let stopped = "~ app /shop/db: scaled to 0, to keep its volumes";
        assert_eq!(
            removed(json!([]), false),
            ["- job b", "- job a", "- app /shop/web", "- network blue", stopped]
        );
    }

    #[test]
    fn only_the_stacks_unused_volumes_are_destroyed() {
        let lines = removed(json!([]), true);
        assert_eq!(lines[2], "- app /shop/db");
        assert_eq!(lines[5..], ["- volume p1 on a1", "- volume /shop/files on a1"]);
        let user =
            json!([{"id": "/shop/new", "container": mounts(&["files"]), "networks": [{"name": "blue"}]}]);
        assert_eq!(removed(user, true)[3..], ["- app /shop/web", "- volume p1 on a1"]);
    }
}
