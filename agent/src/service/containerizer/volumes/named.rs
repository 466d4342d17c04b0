//! Named volumes of a container: resolves their paths, claims them, and seeds new ones from the image.

use std::path::PathBuf;

use model::named_volumes::{NamedVolume, home, named_source};
use model::volumes::{ExpectedVolumes, IDS_LABEL, read_label};
use model::{Role, error_chain};
use runtime::{Rootfs, Volume, VolumeSource};
use wire::v1::volume::Mode;

use super::super::outcome::failed;
use super::super::start::Start;
use super::{Mounts, parse};
use crate::logic::LaunchFailure;
use crate::service::named_volumes::{Claim, NamedVolumeError, NamedVolumes};
use crate::service::paths::Paths;

/// The named volumes that a container may mount. Both lists have the same order.
#[derive(Default)]
pub(in super::super) struct WantedNamedVolumes {
    claims: Vec<Claim>,
    mounts: Vec<NamedMount>,
}

struct NamedMount {
    target: PathBuf,
    read_only: bool,
    /// Whether the first use copies the image's files.
    copies: bool,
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
        let mut wanted = WantedNamedVolumes::default();
        for message in parse::messages(&start.task)? {
            let Some(source) = named_source(&message) else { continue };
            let refuse = |why| format!("Can't mount a volume at {}: {why}", message.container_path);
            let volume = NamedVolume::from_wire(source).map_err(refuse)?;
            let path = volume.path(workload.as_str(), home).map_err(refuse)?;
            let expected = ids.get(&path.to_string()).cloned();
            wanted.claims.push(Claim { path, creates: volume.creates, expected });
            wanted.mounts.push(NamedMount {
                target: message.container_path.as_str().into(),
                read_only: message.mode() == Mode::Ro,
                copies: volume.copies,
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

    /// Adds the volumes to a container's mounts. `layers` are those of its image, if it has one. Blocks.
    pub(in super::super) fn add_to(
        self,
        mut mounts: Mounts,
        paths: &Paths,
        start: &Start,
        layers: &[PathBuf],
    ) -> Result<Mounts, LaunchFailure> {
        let store = NamedVolumes::new(paths);
        store.claim(start.container(), &self.claims).map_err(|error| failure(&error))?;
        for (claim, NamedMount { target, read_only, copies }) in self.claims.iter().zip(self.mounts) {
            let seed = |into: &std::path::Path| {
                // A relative target is in the sandbox.
                Ok(copies && target.is_absolute() && images::extract_directory(layers, &target, into)?)
            };
            let directory = store.open(&claim.path, seed).map_err(|error| failure(&error))?;
            mounts.managed.push(directory.clone());
            mounts.owned.push(directory.clone());
            mounts.volumes.push(Volume { target, source: VolumeSource::Host(directory), read_only });
        }
        Ok(mounts)
    }
}

fn failure(error: &NamedVolumeError) -> LaunchFailure {
    failed(match error {
        NamedVolumeError::Missing(_) => format!(
            "{error}, and the task has the volume option create=false; run it on the agent that `tepui volume list` \
             shows, or use `tepui volume create`"
        ),
        NamedVolumeError::Disk(_) => format!("Failed to prepare a named volume: {}", error_chain(error)),
        _ => error_chain(error),
    })
}
