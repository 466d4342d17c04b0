//! Applies a team's disk limit to the start of a container.

use super::limits::rlimits;
use super::outcome::failed;
use super::start::Start;
use super::volumes::WantedNamedVolumes;
use crate::logic::{LaunchFailure, Program};
use crate::service::disk::{DISK_REMEDY, TeamDisks, bounded_team};

/// Has the container's sandbox monitored. Beyond the limit, a container that can write to a volume is refused: it would
/// add data at each restart, before it is stopped.
pub(super) fn admit(disks: &TeamDisks, start: &Start) -> Result<(), LaunchFailure> {
    let Some(team) = bounded_team(&start.confinement.path, start.confinement.restrictions()) else {
        return Ok(());
    };
    if let Some(excess) = disks.excess(&team).filter(|_| can_grow_volumes(start)) {
        return Err(failed(format!("{excess}; {DISK_REMEDY}")));
    }
    if matches!(start.launch.program, Program::Task(_) | Program::Executor(_) | Program::Shared(_)) {
        disks.track(team, Some(start.launch.run.clone()));
    }
    Ok(())
}

fn can_grow_volumes(start: &Start) -> bool {
    let has_volumes = start.launch.resources.volumes().next().is_some()
        || WantedNamedVolumes::of(start).is_ok_and(|named| named.has_writable());
    let limits = rlimits(&start.task).unwrap_or_default();
    has_volumes && !limits.iter().any(|limit| limit.name == "RLIMIT_FSIZE" && limit.hard == 0)
}
