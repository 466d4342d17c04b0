//! Persistent volumes of a container.
//!
//! Mesos mounts them in the sandbox on the host, where other volumes can have them as their source. Here no mount is on
//! the host, so such a volume gets the directory of the persistent one as its source.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Component, Path, PathBuf};

use images::host_files::real_path;
use images::open_dir_below;
use model::{Resource, Resources};
use runtime::{Volume, VolumeSource};
use wire::v1;

use super::super::{Shared, failed, invalid};
use super::parse::WantedVolume;
use crate::logic::{Launch, LaunchFailure, Program};
use crate::service::volume_dirs::VolumeDir;

/// A persistent volume that exists.
struct PersistentVolume {
    /// Its directory on the host, without links.
    directory: PathBuf,
    /// Its `container_path`.
    target: PathBuf,
    read_only: bool,
    /// Whether it keeps its owner: a shared one belongs to the first user other than root.
    keeps_owner: bool,
}

/// The persistent volumes that a container can mount.
#[derive(Default)]
pub(super) struct PersistentVolumes {
    own: Vec<PersistentVolume>,
    /// Those of the default executor around a task.
    of_parent: Vec<PersistentVolume>,
    /// Directories that are given to the user of the container's command.
    pub(super) owned: Vec<PathBuf>,
    /// All directories that are mounted and that the agent manages, unlike host paths.
    pub(super) managed: Vec<PathBuf>,
}

/// The resources of a container whose volumes it mounts, and those of its default executor.
fn resources_of(launch: &Launch) -> (Resources, Resources) {
    match &launch.program {
        Program::Task(_) | Program::Executor(_) => (launch.resources.clone(), Resources::none()),
        Program::GroupTask { executor, .. } => {
            (launch.resources.clone(), Resources::from_wire(&executor.resources).unwrap_or_default())
        }
        Program::Shared(_) | Program::Client { .. } => Default::default(),
    }
}

/// Whether a container has persistent volumes of its own.
pub(super) fn has_any(launch: &Launch) -> bool {
    launch.resources.volumes().next().is_some()
}

impl PersistentVolumes {
    /// Finds the directories. Blocks.
    pub(super) fn find(shared: &Shared, launch: &Launch, has_image: bool) -> Result<Self, LaunchFailure> {
        let find_all =
            |all: Resources| all.volumes().map(|it| find(shared, it)).collect::<Result<Vec<_>, _>>();
        let (own, of_parent) = resources_of(launch);
        let (own, of_parent) = (find_all(own)?, find_all(of_parent)?);
        if let Some(volume) = own.iter().find(|volume| volume.target.is_absolute() && !has_image) {
            return Err(invalid(format!(
                "A persistent volume can't be mounted at {}: without an image its container_path must be relative to \
                 the sandbox",
                volume.target.display()
            )));
        }
        Ok(PersistentVolumes { own, of_parent, ..PersistentVolumes::default() })
    }

    /// Redirects a volume whose source is in a persistent one; none for other volumes. Blocks.
    pub(super) fn redirect(&mut self, wanted: &WantedVolume) -> Result<Option<Volume>, LaunchFailure> {
        let VolumeSource::Sandbox(path) = &wanted.volume.source else { return Ok(None) };
        // Mesos: the volumes of a task in a group are in the sandbox of its executor, too.
        let of_parent = self.of_parent.iter().filter(|_| wanted.is_in_parent);
        let path = without_dots(path);
        let mut around =
            of_parent.chain(&self.own).filter_map(|it| Some((it, path.strip_prefix(&it.target).ok()?)));
        let Some((persistent, inner)) = around.next() else { return Ok(None) };
        let directory = dir_below(&persistent.directory, inner).map_err(|why| {
            failed(format!("Can't mount '{}' of a persistent volume: {why}", path.display()))
        })?;
        self.managed.push(directory.clone());
        if !persistent.keeps_owner {
            self.owned.push(directory.clone());
        }
        let read_only = wanted.volume.read_only || persistent.read_only;
        Ok(Some(Volume {
            target: wanted.volume.target.clone(),
            source: VolumeSource::Host(directory),
            read_only,
        }))
    }

    /// Adds the mounts of the container's own persistent volumes.
    pub(super) fn add_mounts(&mut self, mounts: &mut Vec<Volume>) {
        for PersistentVolume { directory, target, read_only, keeps_owner } in self.own.drain(..) {
            self.managed.push(directory.clone());
            self.owned.extend((!keeps_owner).then(|| directory.clone()));
            let source = VolumeSource::Host(directory);
            if !mounts.iter().any(|have| have.target == target && have.source == source) {
                mounts.push(Volume { target, source, read_only });
            }
        }
    }
}

fn find(shared: &Shared, volume: &Resource) -> Result<PersistentVolume, LaunchFailure> {
    let roots = [0, shared.config.user_ids.base];
    let directory =
        VolumeDir::of(&shared.paths, volume).and_then(|directory| directory.find()).map_err(|error| {
            let (id, why) = (volume.volume_id().unwrap_or_default(), error.chain());
            failed(format!(
                "The persistent volume '{id}' is missing: {why}. Restore it, or destroy the volume"
            ))
        })?;
    let mount = volume.kind.disk.as_ref().and_then(|disk| disk.volume.as_ref());
    Ok(PersistentVolume {
        target: without_dots(Path::new(mount.map_or("", |mount| &mount.container_path))),
        read_only: mount.is_some_and(|mount| mount.mode() == v1::volume::Mode::Ro),
        keeps_owner: volume.kind.shared
            && fs::metadata(&directory).is_ok_and(|found| !roots.contains(&found.uid())),
        directory,
    })
}

fn without_dots(path: &Path) -> PathBuf {
    path.components().filter(|part| *part != Component::CurDir).collect()
}

/// A directory in a volume, which is created if it is missing. Tasks may have made links there.
fn dir_below(volume: &Path, inner: &Path) -> Result<PathBuf, String> {
    if inner.as_os_str().is_empty() {
        return Ok(volume.to_owned());
    }
    let opened = open_dir_below(volume, inner).map_err(|error| model::error_chain(&error))?;
    let real = real_path(&opened).map_err(|error| error.to_string())?;
    if real == volume.join(inner) { Ok(real) } else { Err("there is a link or .. in the path".to_owned()) }
}
