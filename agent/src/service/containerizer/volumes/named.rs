//! Named volumes of a container: resolves their paths, claims them, and fills empty ones from the image.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use images::SnapshotError;
use model::docker::Tmpfs;
use model::named_volumes::{NamedVolume, VolumePath, home, named_source};
use model::project_files::{
    COPIED_LABEL, CopiedDirectories, CopiedDirectory, OWNERS_LABEL, Owners, SINGLE_FILE, SOURCE_PREFIX,
};
use model::replicas::replica_of;
use model::secrets::FileMode;
use model::services::STACK_LABEL;
use model::volumes::marks::{ExpectedMarks, MARKS_LABEL};
use model::volumes::{ExpectedVolumes, IDS_LABEL, TERMS_LABEL, read_label};
use model::{Role, error_chain};
use runtime::{Rootfs, Volume, VolumeSource};
use wire::v1::volume::Mode;

use super::super::outcome::failed;
use super::super::start::Start;
use super::{Mounts, parse};
use crate::logic::{LaunchFailure, Program};
use crate::service::named_volumes::{
    Claim, NamedVolumeError, NamedVolumes, ProjectCopy, ProjectFile, ProjectSource,
};
use crate::service::paths::Paths;

/// The named volumes that a container may mount. Both lists have the same order.
#[derive(Default)]
pub(in super::super) struct WantedNamedVolumes {
    pub(super) claims: Vec<Claim>,
    mounts: Vec<NamedMount>,
}

struct NamedMount {
    target: PathBuf,
    read_only: bool,
    /// Whether an empty volume gets the image's files.
    copies: bool,
    is_file: bool,
    subpath: Option<String>,
    tmpfs: Option<Tmpfs>,
}

/// What the volumes need to know about a container's image.
pub(in super::super) struct ImageFacts {
    pub layers: Vec<PathBuf>,
    /// Its VOLUMEs.
    pub declared: Vec<PathBuf>,
    /// Whether the container's first process runs as root.
    pub is_root: bool,
}

/// The layers of a root filesystem that no container has written to, topmost first.
pub(in super::super) fn layers_of(rootfs: &Rootfs) -> Vec<PathBuf> {
    match rootfs {
        Rootfs::Overlay { lower, .. } => lower.clone(),
        Rootfs::Directory(directory) => vec![directory.clone()],
        Rootfs::Host | Rootfs::Empty => Vec::new(),
    }
}

impl WantedNamedVolumes {
    /// Reads a container's named volumes, and refuses those of other paths. Does no I/O.
    pub(in super::super) fn of(start: &Start) -> Result<WantedNamedVolumes, String> {
        let workload = &start.confinement.path;
        let role = start.launch.resources.allocated_role().map_or("*", Role::as_str);
        let home = home(workload.as_str(), role, start.confinement.restrictions().is_some());
        let ids: ExpectedVolumes = read_label(start.task.labels.as_ref(), IDS_LABEL);
        let marks: ExpectedMarks = read_label(start.task.labels.as_ref(), MARKS_LABEL);
        let has_label =
            |key: &str| start.task.labels.iter().flat_map(|list| &list.labels).any(|label| label.key == key);
        // The original Marathon sets no terms label, has no replica numbers, and gives all replicas the first one's volumes.
        let is_unnumbered = has_label(STACK_LABEL) && !has_label(TERMS_LABEL);

        let mut wanted = WantedNamedVolumes::default();
        for message in parse::messages(&start.task)? {
            let Some(source) = named_source(&message) else { continue };
            let refuse = |why| format!("Can't mount a volume at {}: {why}", message.container_path);
            let volume = NamedVolume::from_wire(source).map_err(refuse)?;
            let path = volume.path(workload.as_str(), home).map_err(refuse)?;

            if volume.is_file && volume.subpath.is_some() {
                return Err(format!("The volume {path} is mounted as a single file, which has no subpath"));
            }
            let tmpfs = volume.tmpfs();
            if tmpfs.is_some() && (volume.is_file || volume.subpath.is_some()) {
                return Err(format!("The volume {path} is a tmpfs, which can be mounted only as a whole"));
            }
            // Its memory would outlast the container whose limit it counts against.
            if tmpfs.is_some() && start.confinement.restrictions().is_some() {
                return Err(format!(
                    "Under a workload policy, containers can't share the tmpfs {path}; remove its driver_opts"
                ));
            }
            // Only the master knows which volumes stacks own, and it never sees the containers of API calls.
            let is_api_launched = matches!(start.launch.program, Program::Client { .. });
            if is_api_launched
                && !path.stack_name().is_empty()
                && start.confinement.has_editor_without(path.directory())
            {
                return Err(format!(
                    "A nested container at {workload} can't mount {path}; mount it in the task instead"
                ));
            }

            let expected = ids.get(&path.to_string()).cloned();
            let is_exclusive = is_unnumbered && replica_of(path.relative()).is_some();
            let provisional_for = volume.is_provisional().then(|| workload.to_string());
            wanted.claims.push(Claim {
                expected,
                mark: marks.get(&path.to_string()).copied(),
                is_exclusive,
                provisional_for,
                ..Claim::new(path, volume.creates)
            });
            wanted.mounts.push(NamedMount {
                target: message.container_path.as_str().into(),
                read_only: message.mode() == Mode::Ro,
                copies: volume.copies && volume.subpath.is_none(),
                is_file: volume.is_file,
                subpath: volume.subpath,
                tmpfs,
            });
        }

        Ok(wanted)
    }

    pub(in super::super) fn writable_directories(&self, paths: &Paths) -> Vec<PathBuf> {
        let writable = self.claims.iter().zip(&self.mounts).filter(|(_, mount)| !mount.read_only);
        writable.map(|(claim, _)| NamedVolumes::new(paths).directory(&claim.path)).collect()
    }

    pub(in super::super) fn is_empty(&self) -> bool {
        self.claims.is_empty()
    }

    /// Claims the volumes, fills empty ones from the image, copies the files of a Compose project into them, and adds them
    /// to a container's mounts. Blocks.
    pub(in super::super) fn add_to(
        self,
        mut mounts: Mounts,
        paths: &Paths,
        start: &Start,
        image: &ImageFacts,
    ) -> Result<Mounts, LaunchFailure> {
        let mut wanted = self.claims.iter().zip(&self.mounts);
        // The master checks a volume's agent and owner only for the mounts of tasks.
        if let Some((claim, _)) =
            wanted.find(|(claim, mount)| mount.subpath.is_some() && claim.expected.is_none())
        {
            return Err(failed(format!(
                "Can't mount a subpath of the volume {}, which the master has not confirmed for this container; mount it \
                 in a task, not in an executor or a nested container",
                claim.path
            )));
        }
        let setup = Setup { wanted: &self, store: NamedVolumes::new(paths), start, image };
        setup.add_all(&mut mounts).map_err(|error| failure(&error))?;
        Ok(mounts)
    }
}

/// Prepares the named volumes of one container.
struct Setup<'a> {
    wanted: &'a WantedNamedVolumes,
    store: NamedVolumes,
    start: &'a Start,
    image: &'a ImageFacts,
}

impl Setup<'_> {
    fn claimed_mounts(&self) -> impl Iterator<Item = (&Claim, &NamedMount)> {
        self.wanted.claims.iter().zip(&self.wanted.mounts)
    }

    fn add_all(&self, mounts: &mut Mounts) -> Result<(), NamedVolumeError> {
        self.store.claim(self.start.container(), &self.wanted.claims)?;
        // All content comes first: a subpath may name a file that another mount brings, and creating it would keep the
        // volume from being filled.
        let mut directories = Vec::new();
        for (claim, mount) in self.claimed_mounts() {
            directories.push(self.fill(&claim.path, mount, mounts)?);
        }
        for ((claim, mount), data) in self.claimed_mounts().zip(directories) {
            self.add_mount(&claim.path, mount, &data, mounts)?;
        }
        Ok(())
    }

    /// Gives a volume the files that come with this mount, and returns the real path of its data.
    fn fill(
        &self,
        path: &VolumePath,
        mount: &NamedMount,
        mounts: &mut Mounts,
    ) -> Result<PathBuf, NamedVolumeError> {
        let Setup { store, start, image, .. } = self;
        if let Some(tmpfs) = &mount.tmpfs {
            return store.open_tmpfs(path, tmpfs);
        }

        let target = &mount.target;
        let copied: CopiedDirectories = read_label(start.task.labels.as_ref(), COPIED_LABEL);
        let mut owners: Owners = read_label(start.task.labels.as_ref(), OWNERS_LABEL);
        if let Some(subpath) = &mount.subpath {
            // Other paths below the mount point belong to other mounts, and would name directories beside the subpath.
            owners.retain(|owned, _| Path::new(owned).starts_with(target.join(subpath)));
        }

        let copy = |source, about| {
            store.copy_project(path, ProjectCopy { source, about, keeps_owners: image.is_root })
        };

        let data;
        if let Some(layers) = take_project_image(mounts, target) {
            data = store.open(path, |into| extract_project(&layers, into))?;
            let except = self.covered_paths(path, mount);
            let only = mount.subpath.clone();
            copy(
                ProjectSource::Image(layers),
                CopiedDirectory { except, only, ..CopiedDirectory::default() },
            )?;
            mounts.owned_trees.push(data.clone());
        } else {
            // A relative target is in the sandbox.
            let copies = mount.copies && target.is_absolute();
            let seed = |into: &Path| {
                if copies { images::extract_directory(&image.layers, target, into) } else { Ok(false) }
            };
            data = store.open(path, seed)?;

            if let Some((copied_at, about)) = target.to_str().and_then(|target| copied.get_key_value(target))
            {
                let files = take_files(mounts, start, copied_at, about, &owners);
                let paths_with_ancestors =
                    files.keys().chain(&about.empty).flat_map(|path| Path::new(path).ancestors());
                let copied_paths =
                    paths_with_ancestors.filter(|path| !path.as_os_str().is_empty()).map(Path::to_owned);
                mounts.copied.entry(data.clone()).or_default().extend(copied_paths);
                copy(ProjectSource::Files(files), about.clone())?;
            } else {
                store.fill_if_empty(path, seed)?;
            }
        }

        store.set_directories(path, target, &owners, image.is_root)?;
        Ok(data)
    }

    /// The paths in a volume that other mounts hide below this one, and that get no files of the project.
    fn covered_paths(&self, path: &VolumePath, mount: &NamedMount) -> BTreeSet<String> {
        let is_part_of_volume = |target: &Path| {
            self.claimed_mounts().any(|(claim, other)| {
                claim.path == *path && other.subpath.is_some() && other.target == target
            })
        };
        let top = Path::new(mount.subpath.as_deref().unwrap_or_default());
        let volumes = self.start.task.container.iter().flat_map(|container| &container.volumes);
        volumes
            .map(|volume| Path::new(&volume.container_path))
            .filter(|target| !is_part_of_volume(target))
            .filter_map(|target| target.strip_prefix(&mount.target).ok())
            .filter(|inner| !inner.as_os_str().is_empty())
            .map(|inner| top.join(inner).to_string_lossy().into_owned())
            .collect()
    }

    /// Adds the mount of a filled volume, or of its subpath.
    fn add_mount(
        &self,
        path: &VolumePath,
        mount: &NamedMount,
        data: &Path,
        mounts: &mut Mounts,
    ) -> Result<(), NamedVolumeError> {
        let source = match &mount.subpath {
            Some(subpath) => {
                self.store.provide_subpath(path, subpath)?;
                narrow_ownership(mounts, data, subpath);
                data.join(subpath)
            }
            None if mount.is_file => data.join(SINGLE_FILE),
            None => data.to_owned(),
        };

        if !mount.read_only && mount.tmpfs.is_none() {
            let top = Path::new(mount.subpath.as_deref().unwrap_or_default());
            // Creates the image's VOLUME directories that lie inside this volume.
            for inner in self.image.declared.iter().filter_map(|path| path.strip_prefix(&mount.target).ok()) {
                if self.store.add_directory(path, &top.join(inner))? {
                    mounts.copied.entry(source.clone()).or_default().insert(inner.to_owned());
                }
            }
        }

        mounts.managed.push(source.clone());
        // A tmpfs has the owner that its options name.
        if mount.tmpfs.is_none() {
            mounts.owned.push(source.clone());
        }
        mounts.named.push(mount.target.clone());
        mounts.volumes.push(Volume {
            target: mount.target.clone(),
            source: VolumeSource::Host(source),
            read_only: mount.read_only,
        });
        Ok(())
    }
}

/// Lets the container's user have the project's files below a subpath, as in a mount of the whole volume.
fn narrow_ownership(mounts: &mut Mounts, data: &Path, subpath: &str) {
    let files = mounts.copied.get(data).into_iter().flatten();
    let inner_files: Vec<PathBuf> = files
        .filter_map(|file| file.strip_prefix(subpath).ok())
        .filter(|file| !file.as_os_str().is_empty())
        .map(Path::to_owned)
        .collect();
    mounts.copied.entry(data.join(subpath)).or_default().extend(inner_files);
    if mounts.owned_trees.iter().any(|tree| tree == data) {
        mounts.owned_trees.push(data.join(subpath));
    }
}

/// Copies the image of a large project directory into a new volume. Returns whether it copied.
fn extract_project(layers: &[PathBuf], into: &Path) -> Result<bool, SnapshotError> {
    let permissions = into.metadata().map(|about| about.permissions());
    let is_copied = images::extract_directory(layers, Path::new("/"), into)?;
    // The top directory of a stored layer is private.
    if let Err(error) = permissions.and_then(|mode| std::fs::set_permissions(into, mode)) {
        tracing::warn!("failed to set the mode of a new volume: {error}");
    }
    Ok(is_copied)
}

/// Removes the image with the files for the volume at `target` from the mounts, and returns its layers.
fn take_project_image(mounts: &mut Mounts, target: &Path) -> Option<Vec<PathBuf>> {
    let staged_target = Path::new(SOURCE_PREFIX).join(target.strip_prefix("/").ok()?);
    let index = mounts.volumes.iter().position(|volume| volume.target == staged_target)?;
    let (VolumeSource::Image(files) | VolumeSource::ImageFile(files, _)) = &mounts.volumes[index].source
    else {
        return None;
    };
    let layers = layers_of(files);
    mounts.volumes.remove(index);
    Some(layers)
}

/// Removes the secret files that are copied into the volume at `target` from the mounts, and returns them.
fn take_files(
    mounts: &mut Mounts,
    start: &Start,
    target: &str,
    copied_directory: &CopiedDirectory,
    owners: &Owners,
) -> BTreeMap<String, ProjectFile> {
    let modes: BTreeMap<PathBuf, u32> =
        FileMode::of_task(&start.task).map(|(path, mode)| (path.into(), mode)).collect();
    let mut files = BTreeMap::new();
    mounts.volumes.retain(|volume| {
        let VolumeSource::Secret(secret) = &volume.source else { return true };
        let Some(path) = copied_directory.path_of(target, &volume.target) else { return true };
        let mode = modes.get(&volume.target).copied().unwrap_or_default();
        let owner = volume.target.to_str().and_then(|target| owners.get(target)).copied();
        files.insert(path.to_owned(), ProjectFile { content: secret.content().to_vec(), mode, owner });
        false
    });
    files
}

fn failure(error: &NamedVolumeError) -> LaunchFailure {
    failed(match error {
        NamedVolumeError::Missing(_) => format!(
            "{error}, and the task has the volume option create=false; run it on the agent that `tepui volume list` \
             shows, or use `tepui volume create`"
        ),
        NamedVolumeError::InUse(path) => format!(
            "Another replica uses the volume {path}, and this Marathon doesn't give each its own; use tepui's"
        ),
        NamedVolumeError::Disk(_) => format!("Failed to prepare a named volume: {}", error_chain(error)),
        _ => error_chain(error),
    })
}
