//! Applies a team's disk limit to the start of a container.

use super::limits::rlimits;
use super::start::Start;
use super::volumes::WantedNamedVolumes;
use crate::logic::{LaunchFailure, LaunchFailureKind, Program};
use crate::service::disk::{DISK_REMEDY, TeamDisks, bounded_team};
use crate::service::paths::Paths;
use crate::service::root_dirs::RootDir;
use crate::service::volume_dirs::VolumeDir;

/// Starts monitoring the container's sandbox. Beyond the limit, a container that can write to the offending volume
/// or kept root is refused: it would add data at each restart, before it is stopped.
pub(super) fn admit(disks: &TeamDisks, paths: &Paths, start: &Start) -> Result<(), LaunchFailure> {
    let Some(team) = bounded_team(&start.confinement.path, start.confinement.restrictions()) else {
        return Ok(());
    };
    let named_directories = WantedNamedVolumes::of(start).unwrap_or_default().writable_directories(paths);
    let persistent = start.launch.resources.volumes().filter(|volume| !volume.is_on_mount_disk());
    let volumes = persistent
        .filter_map(|volume| Some(VolumeDir::of(paths, volume).ok()?.path))
        .chain(named_directories);
    let root = start.launch.kept_root().map(|id| RootDir::new(paths, id).upper());

    if let Some(excess) = disks.excess(&team, volumes).or_else(|| disks.root_excess(&team, &root?))
        && can_grow_files(start)
    {
        let message = format!("{excess}; {DISK_REMEDY}");
        return Err(LaunchFailure { kind: LaunchFailureKind::DiskLimit, message });
    }
    if matches!(start.launch.program, Program::Task(_) | Program::Executor(_) | Program::Shared(_)) {
        disks.track(team, Some(start.launch.run.clone()));
    }
    Ok(())
}

/// Whether a container may write data at all: a hard `RLIMIT_FSIZE` of 0 prevents that.
fn can_grow_files(start: &Start) -> bool {
    let limits = rlimits(&start.task).unwrap_or_default();
    !limits.iter().any(|limit| limit.name == "RLIMIT_FSIZE" && limit.hard == 0)
}
