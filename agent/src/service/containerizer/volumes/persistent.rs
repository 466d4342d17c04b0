//! Persistent volumes of a container.
//!
//! Mesos mounts them in the sandbox on the host, where other volumes can have them as their source. Here no mount is on
//! the host, so such a volume gets the directory of the persistent one as its source.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Component, Path, PathBuf};

use images::host_files::real_path;
use images::open_dir_below;
use model::volumes::marks::{ExpectedMarks, MARKS_LABEL};
use model::volumes::read_label;
use model::{Resource, Resources};
use runtime::{Volume, VolumeSource};
use wire::v1;

use super::super::outcome::{failed, invalid};
use super::super::start::Start;
use super::parse::WantedVolume;
use crate::config::Config;
use crate::logic::{Launch, LaunchFailure, Program};
use crate::service::paths::Paths;
use crate::service::persistent_seal::PersistentSeal;
use crate::service::volume_dirs::VolumeDir;
use crate::service::volume_mark::VolumeMark;

/// A persistent volume that exists.
struct PersistentVolume {
    /// The real path on the host.
    directory: PathBuf,
    /// The volume's `container_path`.
    target: PathBuf,
    read_only: bool,
    /// A shared volume keeps the first owner other than root.
    keeps_owner: bool,
}

/// The persistent volumes that a container can mount.
pub(super) struct PersistentVolumes {
    volumes: Vec<PersistentVolume>,
    /// The volumes of the task's default executor.
    parent_volumes: Vec<PersistentVolume>,
}

/// The volumes of a container, with real paths on the host.
#[derive(Default)]
pub(crate) struct Mounts {
    pub(crate) volumes: Vec<Volume>,
    /// Sources that are chowned to the user of the container's command.
    pub(crate) owned: Vec<PathBuf>,
    /// The files of a project in those sources, with their directories.
    pub(crate) copied: BTreeMap<PathBuf, BTreeSet<PathBuf>>,
    /// Those with a large project directory, whose files are too many to list.
    pub(crate) owned_trees: Vec<PathBuf>,
    /// Sources that the agent manages, unlike host paths.
    pub(crate) managed: Vec<PathBuf>,
    /// The targets of named volumes.
    pub(crate) named: Vec<PathBuf>,
}

/// The resources whose volumes a container mounts: its own, and its default executor's.
pub(super) fn resources_of(launch: &Launch) -> (Resources, Resources) {
    match &launch.program {
        Program::Task(_) | Program::Executor(_) => (launch.resources.clone(), Resources::none()),
        Program::GroupTask { executor, .. } => {
            (launch.resources.clone(), Resources::from_wire(&executor.resources).unwrap_or_default())
        }
        Program::Shared(_) | Program::Client { .. } => Default::default(),
    }
}

impl PersistentVolumes {
    /// Finds the directories of a launch's persistent volumes, and of its default executor's. Blocks.
    pub(super) fn find(
        config: &Config,
        paths: &Paths,
        start: &Start,
        has_image: bool,
    ) -> Result<Self, LaunchFailure> {
        let marks: ExpectedMarks = read_label(start.task.labels.as_ref(), MARKS_LABEL);
        let find_all = |resources: Resources| {
            resources
                .volumes()
                .map(|volume| find(config, paths, volume, &marks))
                .collect::<Result<Vec<_>, _>>()
        };
        let (resources, parent_resources) = resources_of(&start.launch);
        let volumes = find_all(resources)?;
        let parent_volumes = find_all(parent_resources)?;
        if let Some(volume) = volumes.iter().find(|volume| volume.target.is_absolute() && !has_image) {
            return Err(invalid(format!(
                "A persistent volume can't be mounted at {}: without an image its container_path must be relative to \
                 the sandbox",
                volume.target.display()
            )));
        }
        Ok(PersistentVolumes { volumes, parent_volumes })
    }

    /// Adds the mount of a volume whose source is in a persistent one. Returns false for other volumes. Blocks.
    pub(super) fn redirect(&self, wanted: &WantedVolume, mounts: &mut Mounts) -> Result<bool, LaunchFailure> {
        let VolumeSource::Sandbox(path) = &wanted.volume.source else { return Ok(false) };
        // Mesos: the volumes of a task in a group are in the sandbox of its executor, too.
        let parent_volumes = if wanted.is_in_parent { self.parent_volumes.as_slice() } else { &[] };
        let path = without_dots(path);
        let mut candidates = parent_volumes.iter().chain(&self.volumes);
        let enclosing = candidates.find_map(|volume| Some((volume, path.strip_prefix(&volume.target).ok()?)));
        let Some((persistent, subpath)) = enclosing else { return Ok(false) };
        let directory = dir_below(&persistent.directory, subpath).map_err(|why| {
            failed(format!("Can't mount '{}' of a persistent volume: {why}", path.display()))
        })?;
        mounts.managed.push(directory.clone());
        if !persistent.keeps_owner {
            mounts.owned.push(directory.clone());
        }
        let target = wanted.volume.target.clone();
        let read_only = wanted.volume.read_only || persistent.read_only;
        mounts.volumes.push(Volume { target, source: VolumeSource::Host(directory), read_only });
        Ok(true)
    }

    /// Adds the mounts of the container's own persistent volumes.
    pub(super) fn add_own(self, mounts: &mut Mounts) {
        for PersistentVolume { directory, target, read_only, keeps_owner } in self.volumes {
            mounts.managed.push(directory.clone());
            if !keeps_owner {
                mounts.owned.push(directory.clone());
            }
            let source = VolumeSource::Host(directory);
            if !mounts.volumes.iter().any(|mounted| mounted.target == target && mounted.source == source) {
                mounts.volumes.push(Volume { target, source, read_only });
            }
        }
    }
}

/// Finds the directory of one persistent volume. Fails if it is missing, reverted, or sealed by a move.
fn find(
    config: &Config,
    paths: &Paths,
    volume: &Resource,
    marks: &ExpectedMarks,
) -> Result<PersistentVolume, LaunchFailure> {
    // Root's uid on the host, and the one that it has from a user namespace.
    let root_uids = [0, config.user_ids.base];
    let id = volume.volume_id().unwrap_or_default();
    if PersistentSeal::of(paths, volume.reserved_for().as_str(), id).is_set() {
        return Err(failed(format!(
            "The persistent volume '{id}' is being moved, or was replaced. Repeat an interrupted `tepui volume move`, \
             or find the copy with your data in `tepui volume list`, and run `tepui volume restore ID APP`"
        )));
    }
    let directory = VolumeDir::of(paths, volume).and_then(|directory| directory.find()).map_err(|error| {
        let why = error.chain();
        failed(format!("The persistent volume '{id}' is missing: {why}. Check that its disk is mounted"))
    })?;
    if let Ok(mark) = VolumeMark::persistent(paths, volume) {
        mark.check(marks.get(id).copied()).map_err(|reverted| failed(reverted.to_string()))?;
    }

    let mount = volume.kind.disk.as_ref().and_then(|disk| disk.volume.as_ref());
    Ok(PersistentVolume {
        target: without_dots(Path::new(mount.map_or("", |mount| &mount.container_path))),
        read_only: mount.is_some_and(|mount| mount.mode() == v1::volume::Mode::Ro),
        keeps_owner: volume.kind.shared
            && fs::metadata(&directory).is_ok_and(|metadata| !root_uids.contains(&metadata.uid())),
        directory,
    })
}

fn without_dots(path: &Path) -> PathBuf {
    path.components().filter(|part| *part != Component::CurDir).collect()
}

/// A directory in a volume, which is created if it is missing. Refuses symlinks, which tasks may have planted there.
fn dir_below(volume: &Path, subpath: &Path) -> Result<PathBuf, String> {
    if subpath.as_os_str().is_empty() {
        return Ok(volume.to_owned());
    }
    let opened = open_dir_below(volume, subpath).map_err(|error| model::error_chain(&error))?;
    let real = real_path(&opened).map_err(|error| error.to_string())?;
    if real == volume.join(subpath) { Ok(real) } else { Err("the path contains a symlink or ..".to_owned()) }
}
