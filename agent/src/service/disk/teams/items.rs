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
use crate::service::transfers::staging;
use crate::service::trash::Trash;
use crate::service::volume_dirs::VolumeDir;

/// Time for which a small sandbox outlives its task in any case, so that clients can read the last output.
const READ_TIME: Duration = Duration::from_secs(60);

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

    /// Measures the team's sandboxes, volumes and trash. Finished sandboxes are listed oldest first.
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
        // The directory of each volume, with the containers that can write to it.
        let mut volumes: BTreeMap<PathBuf, Vec<ContainerId>> = BTreeMap::new();
        for (run, finished) in &mut self.0 {
            let directory = paths.sandbox(run);
            if !view.is_live(&run.container) {
                let Finished { bytes, since, modified } = *finished.get_or_insert_with(|| Finished {
                    bytes: size(&directory),
                    since: now,
                    modified: directory.metadata().and_then(|metadata| metadata.modified()).ok(),
                });
                let is_garbage = bytes > TOLERANCE || since.elapsed() > READ_TIME;
                finished_items
                    .push(((since, modified), Item { directory, bytes, writers: Vec::new(), is_garbage }));
                continue;
            }
            let mut bytes = size(&directory);
            let mut processes = BTreeSet::new();
            for container in view.within(&run.container) {
                if let Ok(id) = runtime::ContainerId::new(container.id.as_str()) {
                    processes.extend(runtime.processes(&id).unwrap_or_default());
                }
                bytes += paths.writable_layers(&container.id).map(|layer| size(&layer)).sum::<u64>();
                for volume in store.claimed_by(&container.id) {
                    volumes.entry(store.directory(&volume)).or_default().push(run.container.clone());
                }
            }
            bytes += measure_deleted(processes, &directory);
            items.push(Item { directory, bytes, writers: vec![run.container.clone()], is_garbage: false });
        }
        finished_items.sort_by_key(|(finished, _)| *finished);
        items.extend(finished_items.into_iter().map(|(_, item)| item));
        let belongs_to_team = |role: &str| team.covers(&Path::of(role));
        for volume in store.all().unwrap_or_default().iter().filter(|volume| belongs_to_team(volume.role())) {
            volumes.entry(store.directory(volume)).or_default();
        }
        let in_use =
            view.running_sandboxes().map(|(run, resources)| (Some(run.container.clone()), resources));
        // The agent's total adds the persistent volumes that no container uses now.
        for (writer, resources) in in_use.chain([(None, view.total.as_ref().clone())]) {
            // A MOUNT disk belongs to its volume alone.
            let team_volumes = resources.volumes().filter(|volume| {
                !volume.is_on_mount_disk() && belongs_to_team(volume.reserved_for().as_str())
            });
            for directory in team_volumes.filter_map(|volume| VolumeDir::of(paths, volume).ok()) {
                volumes.entry(directory.path).or_default().extend(writer.clone());
            }
        }
        volumes.extend(staging::of_team(paths, team).into_iter().map(|directory| (directory, Vec::new())));
        let trash = Trash::new(paths).list().into_iter().filter(|entry| belongs_to_team(&entry.role));
        for (directory, writers) in volumes.into_iter().chain(trash.map(|entry| (entry.path, Vec::new()))) {
            items.push(Item { bytes: size(&directory), directory, writers, is_garbage: false });
        }
        items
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
