//! Lists the directories that workloads have on this agent, and who can write to them. All calls are blocking.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::{Instant, SystemTime};

use ::api::compose_commands::recreate_command;
use model::named_volumes::VolumePath;
use model::{ContainerId, Resource, Resources};
use runtime::Runtime;
use security::access::{AccessRecord, Path};
use wire::v1;
use wire::v1::volume::Mode;

use super::bounded_team;
use super::walk::{Size, Walker};
use crate::logic::disk_guard::{Purpose, Writer};
use crate::logic::{KeptRoot, RunId, View};
use crate::service::containerizer::{is_mounted_read_only, mounts_data, project_paths};
use crate::service::named_volumes::NamedVolumes;
use crate::service::paths::Paths;
use crate::service::root_dirs::RootDir;
use crate::service::transfers::staging;
use crate::service::trash::Trash;
use crate::service::volume_dirs::VolumeDir;

/// A sandbox, a kept root, a volume, a path of a project, or an entry of the trash.
#[derive(Clone)]
pub(super) struct Item {
    pub(super) directory: PathBuf,
    pub(super) purpose: Purpose,
    /// Who holds it while it has no writer.
    pub(super) holder: String,
    /// The monitored teams that it counts for.
    pub(super) teams: BTreeSet<Path>,
    pub(super) writers: Vec<LiveRun>,
    /// For a sandbox in use, its containers.
    pub(super) containers: Vec<ContainerId>,
    pub(super) finished: Option<Arc<Finished>>,
}

#[derive(Clone)]
pub(super) struct LiveRun {
    pub(super) container: ContainerId,
    pub(super) writer: Writer,
    pub(super) has_data: bool,
    /// The team whose limit applies to it.
    pub(super) team: Option<Path>,
}

/// The sandbox of a finished task, which is measured once.
pub(super) struct Finished {
    pub(super) size: OnceLock<Size>,
    pub(super) since: Instant,
    /// Orders the sandboxes that were finished before the agent started.
    pub(super) modified: Option<SystemTime>,
}

impl Item {
    fn new(directory: PathBuf, purpose: Purpose, holder: String) -> Item {
        Item {
            directory,
            purpose,
            holder,
            teams: BTreeSet::new(),
            writers: Vec::new(),
            containers: Vec::new(),
            finished: None,
        }
    }

    fn named_volume(store: &NamedVolumes, volume: &VolumePath) -> Item {
        let purpose = Purpose::NamedVolume(volume.relative().to_owned());
        Item::new(store.directory(volume), purpose, format!("the volume {volume}"))
    }

    fn kept_root(paths: &Paths, id: &str, root: &KeptRoot) -> Item {
        let purpose = Purpose::KeptRoot(recreate_command(root.path.as_str(), &root.aliases));
        Item::new(RootDir::new(paths, id).upper(), purpose, root.path.to_string())
    }

    fn project_path(path: PathBuf) -> Item {
        let holder = path.display().to_string();
        Item::new(path, Purpose::ProjectPath, holder)
    }

    fn persistent_volume(directory: PathBuf) -> Item {
        let holder = format!("the volume {}", directory.file_name().unwrap_or_default().to_string_lossy());
        Item::new(directory, Purpose::PersistentVolume, holder)
    }
}

/// What a list must include.
pub(super) struct Scope {
    pub(super) teams: BTreeSet<Path>,
    /// Whether also the workloads outside these teams.
    pub(super) is_complete: bool,
    /// Those that no running container may mount any more. Unlike volumes, they are in no list of the agent.
    pub(super) project_paths: Vec<PathBuf>,
}

pub(super) struct Listing {
    pub(super) items: Vec<Item>,
    /// Whether a directory that it lacks is gone.
    pub(super) is_complete: bool,
}

/// The runs that have a sandbox. The agent's state forgets old ones.
#[derive(Default)]
pub(super) struct Runs(BTreeMap<Arc<RunId>, KnownRun>);

struct KnownRun {
    writer: Writer,
    finished: Option<Arc<Finished>>,
}

impl Runs {
    pub(super) fn add(&mut self, path: Path, run: &Arc<RunId>) {
        self.0
            .entry(run.clone())
            .or_insert_with(|| KnownRun { writer: Writer::new(path, run), finished: None });
    }

    pub(super) fn list(
        &mut self,
        scope: &Scope,
        view: &View,
        paths: &Paths,
        grants: &AccessRecord,
    ) -> Listing {
        if scope.is_complete {
            for (path, run) in all_runs(view) {
                self.add(path, &run);
            }
        }

        let named_volumes = NamedVolumes::new(paths).all();
        let mut items = list_stored(named_volumes.as_deref().unwrap_or_default(), &scope.teams, view, paths);
        let mounts = Mounts::new(view, paths);
        let now = Instant::now();

        self.0.retain(|run, KnownRun { writer, finished }| {
            let team = bounded_team(&writer.path, grants.restrictions_at(&writer.path))
                .filter(|team| scope.teams.contains(team));
            if team.is_none() && !scope.is_complete {
                return true;
            }

            if view.is_live(&run.container) {
                *finished = None;
                let has_data = mounts.has_data(run);
                let live =
                    LiveRun { container: run.container.clone(), writer: writer.clone(), has_data, team };
                for item in mounts.writable_items(run, &writer.name) {
                    let item = items.entry(item.directory.clone()).or_insert(item);
                    // A team's limit covers only the agent's own directories.
                    if item.purpose != Purpose::ProjectPath {
                        item.teams.extend(live.team.clone());
                    }
                    item.writers.push(live.clone());
                }
                return true;
            }

            let mut item = Item::new(paths.sandbox(run), Purpose::Sandbox, writer.name.clone());
            let modified = match item.directory.metadata() {
                Ok(metadata) => metadata.modified().ok(),
                Err(error) => return error.kind() != io::ErrorKind::NotFound,
            };
            finished
                .get_or_insert_with(|| Arc::new(Finished { size: OnceLock::new(), since: now, modified }));
            item.finished.clone_from(finished);
            item.teams.extend(team);
            items.insert(item.directory.clone(), item);
            true
        });

        for path in &scope.project_paths {
            items.entry(path.clone()).or_insert_with(|| Item::project_path(path.clone()));
        }

        Listing {
            items: items.into_values().collect(),
            is_complete: scope.is_complete && named_volumes.is_ok(),
        }
    }
}

/// The runs of executors and of standalone containers, with their paths.
pub(super) fn all_runs(view: &View) -> impl Iterator<Item = (Path, Arc<RunId>)> {
    let standalone = view.running_sandboxes().filter(|(run, _)| run.is_of_client());
    view.runs_by_path().chain(standalone.map(|(run, _)| (Path::root(), run.clone())))
}

/// Everything but sandboxes, by directory and without writers.
fn list_stored(
    named_volumes: &[VolumePath],
    teams: &BTreeSet<Path>,
    view: &View,
    paths: &Paths,
) -> BTreeMap<PathBuf, Item> {
    let mut items = BTreeMap::new();
    let mut add = |owner: &Path, mut item: Item| {
        item.teams.extend(teams.get(&owner.top_level()).cloned());
        items.insert(item.directory.clone(), item);
    };

    let store = NamedVolumes::new(paths);
    for volume in named_volumes {
        add(&Path::of(volume.role()), Item::named_volume(&store, volume));
    }
    for volume in view.total.volumes().filter(|volume| !volume.is_on_mount_disk()) {
        if let Ok(directory) = VolumeDir::of(paths, volume) {
            add(&Path::of(volume.reserved_for().as_str()), Item::persistent_volume(directory.path));
        }
    }
    for (id, root) in view.kept_roots() {
        add(&root.path, Item::kept_root(paths, id, root));
    }
    for team in teams {
        for directory in staging::of_team(paths, team) {
            add(team, Item::new(directory, Purpose::Storage, "a volume in transit".to_owned()));
        }
    }
    for entry in Trash::new(paths).list() {
        add(&Path::of(&entry.role), Item::new(entry.path, Purpose::Storage, "the trash".to_owned()));
    }
    items
}

/// Finds what running containers have mounted.
struct Mounts<'a> {
    view: &'a View,
    paths: &'a Paths,
    /// The kept roots with their ids, by container.
    roots: BTreeMap<&'a ContainerId, (&'a String, &'a KeptRoot)>,
}

impl<'a> Mounts<'a> {
    fn new(view: &'a View, paths: &'a Paths) -> Mounts<'a> {
        let roots =
            view.kept_roots().filter_map(|(id, root)| Some((root.container.as_ref()?, (id, root)))).collect();
        Mounts { view, paths, roots }
    }

    fn has_data(&self, run: &RunId) -> bool {
        let containers = self.view.within(&run.container);
        let executor = containers.first().and_then(|container| self.view.executor_of(container));
        let resources = executor.map_or_else(Resources::none, |executor| self.view.resources_of(executor));
        containers
            .iter()
            .any(|container| has_data(&self.view.description_of(container).unwrap_or_default(), &resources))
    }

    /// What a run can write to, each once.
    fn writable_items(&self, run: &RunId, holder: &str) -> Vec<Item> {
        let Mounts { view, paths, .. } = *self;
        let store = NamedVolumes::new(paths);
        let mut sandbox = Item::new(paths.sandbox(run), Purpose::Sandbox, holder.to_owned());
        let mut volumes = BTreeSet::new();
        let mut in_place = BTreeSet::new();
        for container in view.within(&run.container) {
            let mut claimed = store.claimed_by(&container.id);
            if let Some(task) = view.description_of(container) {
                claimed.retain(|volume| !is_mounted_read_only(&task, volume));
                in_place.extend(project_paths(&task));
            }
            volumes.extend(claimed);
            sandbox.containers.push(container.id.clone());
        }

        let mut items = vec![sandbox];
        items.extend(volumes.iter().map(|volume| Item::named_volume(&store, volume)));
        items.extend(in_place.into_iter().map(Item::project_path));
        if let Some((id, root)) = self.roots.get(&run.container) {
            items.push(Item::kept_root(paths, id, root));
        }
        if let Some(executor) = view.containers.get(&run.container).and_then(|row| view.executor_of(row)) {
            let directories = writable_persistent_volumes(&view.resources_of(executor), paths);
            items.extend(directories.into_iter().map(Item::persistent_volume));
        }
        items
    }
}

/// Whether a container can write to a volume or a host path. The guard never stops or refuses its workload.
pub(crate) fn has_data(task: &v1::TaskInfo, resources: &Resources) -> bool {
    mounts_data(task) || resources.volumes().any(is_writable)
}

fn is_writable(volume: &Resource) -> bool {
    let mount = volume.kind.disk.as_ref().and_then(|disk| disk.volume.as_ref());
    mount.is_none_or(|mount| mount.mode() != Mode::Ro)
}

/// Leaves out MOUNT disks, each of which belongs to its volume alone.
pub(crate) fn writable_persistent_volumes(resources: &Resources, paths: &Paths) -> BTreeSet<PathBuf> {
    let writable = resources.volumes().filter(|volume| !volume.is_on_mount_disk() && is_writable(volume));
    writable.filter_map(|volume| Some(VolumeDir::of(paths, volume).ok()?.path)).collect()
}

/// The bytes of a running executor's sandbox, writable layers, deleted files, kept root and writable volumes.
pub(crate) fn measure_run(run: &RunId, view: &View, paths: &Paths, runtime: &Runtime) -> u64 {
    let walker = Walker { paths, runtime, devices: None };
    let mut items = Mounts::new(view, paths).writable_items(run, "");
    // These may be on any file system, and of any size.
    items.retain(|item| item.purpose != Purpose::ProjectPath);
    let sizes = items.iter().filter_map(|item| walker.measure(item));
    sizes.flat_map(|size| size.by_device.into_values()).map(|content| content.bytes).sum()
}
