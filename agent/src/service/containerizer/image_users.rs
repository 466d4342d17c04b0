//! Records which workloads and teams use the stored images, so that eviction takes the least needed ones first.
//!
//! An agent isn't told that an app was stopped or deleted. It assumes that each app and job still needs the images with
//! which it last started here. The record is only a hint: without it, images are evicted in order of their last use.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use locking::lock;
use model::Resource;
use model::named_volumes::VolumePath;
use model::volumes::{ExpectedVolumes, IDS_LABEL, WATCH_LABEL, read_label};
use security::access::Path;
use serde::{Deserialize, Serialize};
use wire::v1;

use crate::service::named_volumes::NamedVolumes;
use crate::service::paths::Paths;
use crate::service::volume_dirs::VolumeDir;

const FILE_NAME: &str = "image_users.json";
/// Maximum number of workloads. Beyond it, the one that has been unchanged for longest and has no volume is dropped.
const MAX_WORKLOADS: usize = 1000;
/// Maximum number of images with a known owner.
const MAX_OWNED_IMAGES: usize = 4000;

/// Whether a framework is Marathon or Chronos. Both watch all volumes (`*`); `tepui run` watches only its own.
pub(super) fn runs_apps(framework: &v1::FrameworkInfo) -> bool {
    let mut labels = framework.labels.iter().flat_map(|labels| &labels.labels);
    labels.any(|label| label.key == WATCH_LABEL && label.value() == "*")
}

/// The images of the apps and jobs that have a volume on the agent with these directories. Blocks.
pub fn images_of_residents(paths: &Paths) -> Vec<String> {
    ImageUsers::load(paths).images_of_residents()
}

/// A container of an app, a pod or a job.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct Workload {
    /// Its path and its task's name.
    name: String,
    /// Canonical names.
    images: Vec<String>,
    /// The directories of its volumes.
    volumes: Vec<PathBuf>,
}

impl Workload {
    /// `None` for a one-off task, and for the task of a third-party framework.
    pub(super) fn of_task(
        framework: &v1::FrameworkInfo,
        task: &v1::TaskInfo,
        images: Vec<String>,
        paths: &Paths,
    ) -> Option<Workload> {
        if images.is_empty() || !runs_apps(framework) {
            return None;
        }

        let named_volumes: ExpectedVolumes = read_label(task.labels.as_ref(), IDS_LABEL);
        let named_volumes = named_volumes.keys().filter_map(|path| path.parse::<VolumePath>().ok());
        let mut volumes: Vec<PathBuf> =
            named_volumes.map(|path| NamedVolumes::new(paths).directory(&path)).collect();

        let resources =
            task.resources.iter().chain(task.executor.iter().flat_map(|executor| &executor.resources));
        for resource in resources.filter_map(|resource| Resource::from_wire(resource).ok()) {
            if resource.volume_id().is_some() {
                volumes.extend(VolumeDir::of(paths, &resource).map(|directory| directory.path));
            }
        }

        let name = format!("{} {}", Path::of_task(task.labels.as_ref(), "*", None), task.name);
        Some(Workload { name, images, volumes })
    }
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Record {
    /// In order of their last change.
    workloads: Vec<Workload>,
    /// The team that has used each image; `/` if it is not a single team.
    owners: BTreeMap<String, String>,
}

pub(super) struct ImageUsers {
    record: Mutex<Record>,
    /// Locked during a write, so that an older record can't replace a newer one.
    file: Mutex<PathBuf>,
}

impl ImageUsers {
    pub(super) fn load(paths: &Paths) -> Arc<ImageUsers> {
        let file = paths.provisioner_root().join(FILE_NAME);
        let stored = std::fs::read(&file).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok());
        Arc::new(ImageUsers { record: Mutex::new(stored.unwrap_or_default()), file: Mutex::new(file) })
    }

    /// Records the start of a workload, which no longer needs its earlier images.
    pub(super) fn note_workload(self: &Arc<Self>, workload: Workload) {
        let workloads = &mut lock(&self.record).workloads;
        if workloads.contains(&workload) {
            return;
        }
        workloads.retain(|recorded| recorded.name != workload.name);
        if workloads.len() >= MAX_WORKLOADS {
            let oldest = workloads.iter().position(|recorded| recorded.volumes.is_empty());
            workloads.remove(oldest.unwrap_or(0));
        }
        workloads.push(workload);
        self.save();
    }

    /// Whether a workload with this name is recorded, whatever its images.
    pub(super) fn has_workload(&self, workload: &Workload) -> bool {
        lock(&self.record).workloads.iter().any(|recorded| recorded.name == workload.name)
    }

    /// Records that a team, or someone outside of teams, has used an image.
    pub(super) fn note_owner(self: &Arc<Self>, image: String, team: Option<&Path>) {
        let owners = &mut lock(&self.record).owners;
        // The owner `/` means that the image is not a single team's: a second user, or one outside of teams, makes it so.
        let user = team.map_or("/", Path::as_str);
        let owner = match owners.get(&image) {
            Some(recorded) if recorded == user || recorded == "/" => return,
            Some(_) => "/",
            None => user,
        };
        // Images that an operator has removed leave their entries behind.
        if owners.len() >= MAX_OWNED_IMAGES {
            owners.clear();
        }
        owners.insert(image, owner.to_owned());
        self.save();
    }

    /// Forgets images that have left the store, and the workloads that used no others.
    pub(super) fn forget(self: &Arc<Self>, images: &[String]) {
        let mut record = lock(&self.record);
        record.owners.retain(|image, _| !images.contains(image));
        record.workloads.retain(|workload| !workload.images.iter().all(|image| images.contains(image)));
        self.save();
    }

    /// The images with which apps and jobs last started.
    pub(super) fn images_of_workloads(&self) -> Vec<String> {
        lock(&self.record).workloads.iter().flat_map(|workload| workload.images.clone()).collect()
    }

    /// The images of the workloads that can run nowhere else, because their volumes are here. Blocks.
    pub(super) fn images_of_residents(&self) -> Vec<String> {
        let mut workloads = lock(&self.record).workloads.clone();
        workloads.retain(|workload| workload.volumes.iter().any(|directory| directory.exists()));
        workloads.into_iter().flat_map(|workload| workload.images).collect()
    }

    /// The images that only this team has used.
    pub(super) fn images_of_team(&self, team: &Path) -> Vec<String> {
        let record = lock(&self.record);
        let owned = record.owners.iter().filter(|(_, owner)| *owner == team.as_str());
        owned.map(|(image, _)| image.clone()).collect()
    }

    /// Writes the record in the background, so that no launch waits for it.
    fn save(self: &Arc<Self>) {
        let users = self.clone();
        drop(background::spawn_blocking(move || {
            let file = lock(&users.file);
            let json = serde_json::to_vec(&*lock(&users.record)).expect("all keys are strings");
            if let Err(error) = atomic_file::write(&file, json) {
                tracing::debug!("failed to write {}: {error}", file.display());
            }
        }));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn images_belong_to_their_latest_workloads_and_to_their_only_team() {
        let dir = tempfile::tempdir().unwrap();
        let users = ImageUsers::load(&Paths::new(dir.path()));
        let volume = dir.path().join("volume");
        for (name, image, volumes) in
            [("web", "web:1", vec![]), ("db", "db:1", vec![volume.clone()]), ("web", "web:2", vec![])]
        {
            users.note_workload(Workload { name: name.to_owned(), images: vec![image.to_owned()], volumes });
        }
        assert_eq!(users.images_of_workloads(), ["db:1", "web:2"]);
        assert!(users.images_of_residents().is_empty());
        std::fs::create_dir(volume).unwrap();
        assert_eq!(users.images_of_residents(), ["db:1"]);

        let shop = Path::of("/shop");
        for image in ["web:1", "web:2", "base", "tool"] {
            users.note_owner(image.to_owned(), Some(&shop));
        }
        users.note_owner("base".to_owned(), Some(&Path::of("/blog")));
        users.note_owner("base".to_owned(), Some(&shop));
        users.note_owner("tool".to_owned(), None);
        assert_eq!(users.images_of_team(&shop), ["web:1", "web:2"]);

        users.forget(&["web:2".to_owned()]);
        assert_eq!(users.images_of_workloads(), ["db:1"]);
        assert_eq!(users.images_of_team(&shop), ["web:1"]);
    }
}
