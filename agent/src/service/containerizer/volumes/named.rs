//! Named volumes of a container: resolves their paths, claims them, and seeds new ones from the image.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use model::named_volumes::{NamedVolume, home, named_source};
use model::project_files::{
    COPIED_LABEL, CopiedDirectories, CopiedDirectory, OWNERS_LABEL, Owners, SINGLE_FILE, SOURCE_PREFIX,
};
use model::replicas::replica_of;
use model::secrets::FileMode;
use model::services::STACK_LABEL;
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
    /// Whether the first use copies the image's files.
    copies: bool,
    is_file: bool,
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
        let has_label =
            |key: &str| start.task.labels.iter().flat_map(|list| &list.labels).any(|label| label.key == key);
        // A Marathon that sets no terms label predates replica numbers, and gives all replicas the first one's volumes.
        let is_unnumbered = has_label(STACK_LABEL) && !has_label(TERMS_LABEL);
        let mut wanted = WantedNamedVolumes::default();
        for message in parse::messages(&start.task)? {
            let Some(source) = named_source(&message) else { continue };
            let refuse = |why| format!("Can't mount a volume at {}: {why}", message.container_path);
            let volume = NamedVolume::from_wire(source).map_err(refuse)?;
            let path = volume.path(workload.as_str(), home).map_err(refuse)?;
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
                is_exclusive,
                provisional_for,
                ..Claim::new(path, volume.creates)
            });
            wanted.mounts.push(NamedMount {
                target: message.container_path.as_str().into(),
                read_only: message.mode() == Mode::Ro,
                copies: volume.copies,
                is_file: volume.is_file,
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

    /// Claims the volumes, seeds new ones from the image, copies the files of a Compose project into them, and adds them
    /// to a container's mounts. Blocks.
    pub(in super::super) fn add_to(
        self,
        mut mounts: Mounts,
        paths: &Paths,
        start: &Start,
        image: &ImageFacts,
    ) -> Result<Mounts, LaunchFailure> {
        let ImageFacts { layers, declared, is_root } = image;
        let store = NamedVolumes::new(paths);
        store.claim(start.container(), &self.claims).map_err(|error| failure(&error))?;
        let copied: CopiedDirectories = read_label(start.task.labels.as_ref(), COPIED_LABEL);
        let owners: Owners = read_label(start.task.labels.as_ref(), OWNERS_LABEL);
        for (claim, NamedMount { target, read_only, copies, is_file }) in self.claims.iter().zip(self.mounts)
        {
            let project = take_project_image(&mut mounts, &target);
            // Fills a new volume from the project's image, or else from the container's. Returns whether it copied.
            let seed = |into: &Path| {
                if let Some(project) = &project {
                    let permissions = into.metadata().map(|about| about.permissions());
                    let is_copied = images::extract_directory(project, Path::new("/"), into)?;
                    // The top directory of a stored layer is private.
                    if let Err(error) = permissions.and_then(|mode| std::fs::set_permissions(into, mode)) {
                        tracing::warn!(volume = %claim.path, "failed to set the volume's mode: {error}");
                    }
                    return Ok(is_copied);
                }
                // A relative target is in the sandbox.
                Ok(copies && target.is_absolute() && images::extract_directory(layers, &target, into)?)
            };
            let directory = store.open(&claim.path, seed).map_err(|error| failure(&error))?;
            let copy = |source, about| {
                store
                    .copy_project(&claim.path, ProjectCopy { source, about, keeps_owners: *is_root })
                    .map_err(|error| failure(&error))
            };
            if let Some(layers) = project {
                // Paths at which other volumes are mounted inside this one are not copied.
                let all_volumes = start.task.container.iter().flat_map(|container| &container.volumes);
                let nested_targets = all_volumes.filter_map(|volume| {
                    Path::new(&volume.container_path).strip_prefix(&target).ok()?.to_str()
                });
                let except = nested_targets.filter(|path| !path.is_empty()).map(str::to_owned).collect();
                copy(ProjectSource::Image(layers), CopiedDirectory { except, ..CopiedDirectory::default() })?;
                mounts.owned_trees.push(directory.clone());
            } else if let Some((copied_at, about)) =
                target.to_str().and_then(|target| copied.get_key_value(target))
            {
                let files = take_files(&mut mounts, start, copied_at, about, &owners);
                let paths_with_ancestors =
                    files.keys().chain(&about.empty).flat_map(|path| Path::new(path).ancestors());
                let copied_paths =
                    paths_with_ancestors.filter(|path| !path.as_os_str().is_empty()).map(Path::to_owned);
                mounts.copied.entry(directory.clone()).or_default().extend(copied_paths);
                copy(ProjectSource::Files(files), about.clone())?;
            }
            store
                .set_directories(&claim.path, &target, &owners, *is_root)
                .map_err(|error| failure(&error))?;
            let directory = if is_file { directory.join(SINGLE_FILE) } else { directory };
            if !read_only {
                // Creates the image's VOLUME directories that lie inside this volume.
                for inner in declared.iter().filter_map(|path| path.strip_prefix(&target).ok()) {
                    if store.add_directory(&claim.path, inner).map_err(|error| failure(&error))? {
                        mounts.copied.entry(directory.clone()).or_default().insert(inner.to_owned());
                    }
                }
            }
            mounts.managed.push(directory.clone());
            mounts.owned.push(directory.clone());
            mounts.named.push(target.clone());
            mounts.volumes.push(Volume { target, source: VolumeSource::Host(directory), read_only });
        }
        Ok(mounts)
    }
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
            "Another replica uses the volume {path}, and Marathon's leader is too old to give each its own; upgrade all \
             servers"
        ),
        NamedVolumeError::Disk(_) => format!("Failed to prepare a named volume: {}", error_chain(error)),
        _ => error_chain(error),
    })
}
