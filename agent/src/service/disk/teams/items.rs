//! Finds and measures what a team has on this agent's disk. All calls are blocking.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use model::ContainerId;
use runtime::Runtime;
use security::access::Path;

use super::super::measure::{MeasureError, measure_with_inodes};
use super::budget::{Item, SCARCE, TOLERANCE};
use super::deleted::measure_deleted;
use crate::logic::{RunId, View};
use crate::service::named_volumes::NamedVolumes;
use crate::service::paths::Paths;
use crate::service::root_dirs::RootDir;
use crate::service::transfers::staging;
use crate::service::trash::Trash;
use crate::service::volume_dirs::VolumeDir;

/// Time for which a small sandbox outlives its task in any case, so that clients can read the last output.
const READ_TIME: Duration = Duration::from_secs(60);

/// The directory of each volume, with the containers that can write to it.
type VolumeWriters = BTreeMap<PathBuf, Vec<ContainerId>>;

/// The sandboxes of a team.
#[derive(Default)]
pub(super) struct Sandboxes(BTreeMap<Arc<RunId>, Option<Finished>>);

/// The sandbox of a finished task, which is measured once.
struct Finished {
    bytes: u64,
    since: Instant,
    /// Orders the sandboxes that were finished before the agent started.
    modified: Option<SystemTime>,
}

impl Sandboxes {
    pub(super) fn add(&mut self, run: Arc<RunId>) {
        self.0.entry(run).or_default();
    }

    /// Whether any sandbox has not been seen finished by a measurement yet.
    pub(super) fn has_running(&self) -> bool {
        self.0.values().any(Option::is_none)
    }

    /// Measures the team's sandboxes, volumes, kept roots and trash. Finished sandboxes are listed oldest first.
    pub(super) fn measure_team(
        &mut self,
        team: &Path,
        view: &View,
        paths: &Paths,
        runtime: &Runtime,
    ) -> Vec<Item> {
        self.0.retain(|run, _| view.is_live(&run.container) || paths.sandbox(run).exists());

        let store = NamedVolumes::new(paths);
        let now = Instant::now();
        let mut items = Vec::new();
        let mut finished_items = Vec::new();
        let mut volumes = VolumeWriters::new();
        for (run, finished) in &mut self.0 {
            let directory = paths.sandbox(run);
            if view.is_live(&run.container) {
                let bytes = measure_running(run, &directory, view, paths, runtime);
                items.push(Item {
                    directory,
                    bytes,
                    writers: vec![run.container.clone()],
                    is_garbage: false,
                });
                for container in view.within(&run.container) {
                    for volume in store.claimed_by(&container.id) {
                        volumes.entry(store.directory(&volume)).or_default().push(run.container.clone());
                    }
                }
            } else {
                let Finished { bytes, since, modified } = *finished.get_or_insert_with(|| Finished {
                    bytes: size(&directory),
                    since: now,
                    modified: directory.metadata().and_then(|metadata| metadata.modified()).ok(),
                });
                let is_garbage = bytes > TOLERANCE || since.elapsed() > READ_TIME;
                let finished_at = (since, modified);
                finished_items
                    .push((finished_at, Item { directory, bytes, writers: Vec::new(), is_garbage }));
            }
        }

        finished_items.sort_by_key(|(finished_at, _)| *finished_at);
        items.extend(finished_items.into_iter().map(|(_, item)| item));

        let named_volumes = store.all().unwrap_or_default();
        for volume in named_volumes.iter().filter(|volume| belongs_to(team, volume.role())) {
            volumes.entry(store.directory(volume)).or_default();
        }
        add_persistent_volumes(&mut volumes, team, view, paths);
        for (id, root) in view.kept_roots().filter(|(_, root)| team.covers(&root.path)) {
            let writers = root.container.iter().filter(|container| view.is_live(container));
            volumes.insert(RootDir::new(paths, id).upper(), writers.cloned().collect());
        }
        for directory in staging::of_team(paths, team) {
            volumes.insert(directory, Vec::new());
        }

        let trash = Trash::new(paths).list().into_iter().filter(|entry| belongs_to(team, &entry.role));
        for (directory, writers) in volumes.into_iter().chain(trash.map(|entry| (entry.path, Vec::new()))) {
            items.push(Item { bytes: size(&directory), directory, writers, is_garbage: false });
        }
        items
    }
}

fn belongs_to(team: &Path, role: &str) -> bool {
    team.covers(&Path::of(role))
}

/// The bytes of a running executor: its sandbox, its containers' writable layers, and deleted files that are still open.
fn measure_running(
    run: &RunId,
    sandbox: &std::path::Path,
    view: &View,
    paths: &Paths,
    runtime: &Runtime,
) -> u64 {
    let mut bytes = size(sandbox);
    let mut processes = BTreeSet::new();
    for container in view.within(&run.container) {
        if let Ok(id) = runtime::ContainerId::new(container.id.as_str()) {
            processes.extend(runtime.processes(&id).unwrap_or_default());
        }
        bytes += paths.writable_layers(&container.id).map(|layer| size(&layer)).sum::<u64>();
    }
    bytes + measure_deleted(processes, sandbox)
}

/// Adds the team's persistent volumes, with the containers that use them.
fn add_persistent_volumes(volumes: &mut VolumeWriters, team: &Path, view: &View, paths: &Paths) {
    let in_use = view.running_sandboxes().map(|(run, resources)| (Some(run.container.clone()), resources));
    // The agent's total adds the persistent volumes that no container uses now.
    for (writer, resources) in in_use.chain([(None, view.total.as_ref().clone())]) {
        for volume in resources.volumes() {
            // A MOUNT disk belongs to its volume alone.
            if !volume.is_on_mount_disk()
                && belongs_to(team, volume.reserved_for().as_str())
                && let Ok(directory) = VolumeDir::of(paths, volume)
            {
                volumes.entry(directory.path).or_default().extend(writer.clone());
            }
        }
    }
}

/// The size of a directory in bytes. One that is too deep to measure counts as [`SCARCE`], and an unreadable one as 0.
fn size(directory: &std::path::Path) -> u64 {
    match measure_with_inodes(directory) {
        Ok(bytes) => bytes,
        // Nesting must not hide files.
        Err(MeasureError::TooDeep | MeasureError::TooMany) => SCARCE,
        Err(MeasureError::Gone | MeasureError::Io(_)) => 0,
    }
}
