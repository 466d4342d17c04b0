//! Applies the disk guard to the start of a container.

use security::access::Rule;

use super::limits::rlimits;
use super::start::Start;
use super::volumes::{WantedNamedVolumes, project_paths};
use crate::logic::disk_guard::{Purpose, Reading, Writer};
use crate::logic::{LaunchFailure, LaunchFailureKind, Program};
use crate::service::disk::{DISK_REMEDY, DiskGuard, bounded_team, has_data, writable_persistent_volumes};
use crate::service::paths::Paths;
use crate::service::root_dirs::RootDir;

/// Tells the guard of a container. One that has filled a disk or its team's limit is refused: it would add data at each
/// restart, before it is stopped.
pub(super) fn admit(guard: &DiskGuard, paths: &Paths, start: &Start) -> Result<(), LaunchFailure> {
    let Start { launch, confinement, .. } = start;
    let team = bounded_team(&confinement.path, confinement.restrictions());
    let parent = launch.parent();
    let run = parent.as_ref().map_or(&launch.run, |parent| &parent.run);
    let writer = Writer::new(confinement.path.clone(), run);
    let has_data = has_data(&start.task, &launch.resources);

    let mut volumes = WantedNamedVolumes::of(start).unwrap_or_default().writable_directories(paths);
    volumes.extend(writable_persistent_volumes(&launch.resources, paths));
    let root = launch.kept_root().map(|id| RootDir::new(paths, id).upper());
    let project_paths = project_paths(&start.task);
    let has_new_root = root.as_ref().is_some_and(|root| !root.exists());
    let mut directories: Vec<_> = volumes.iter().chain(&root).chain(&project_paths).cloned().collect();
    // A pod's volume protects all its containers.
    directories.push(paths.sandbox(run));

    let excess = team
        .as_ref()
        .and_then(|team| guard.excess(team, volumes.into_iter()).or_else(|| guard.root_excess(team, &root?)));
    let refusal = excess
        .map(|excess| format!("{excess}; {DISK_REMEDY}"))
        .or_else(|| if has_data { None } else { guard.refusal(&writer, has_new_root) });
    if let Some(message) = refusal
        && can_grow_files(start)
        && !confinement.restrictions().is_some_and(|policy| policy.allows(Rule::BeyondQuota))
    {
        return Err(LaunchFailure { kind: LaunchFailureKind::DiskLimit, message });
    }

    let is_executor = matches!(launch.program, Program::Task(_) | Program::Executor(_) | Program::Shared(_));
    let sandbox = is_executor.then(|| paths.sandbox(&launch.run));
    let now = serving::clock::now().instant;
    let empty = Reading {
        purpose: Purpose::Sandbox,
        holder: writer.name.clone(),
        amount: 0,
        writers: vec![writer],
        has_data,
        begun: now,
        ended: now,
    };
    guard.on_launch(&empty, sandbox.as_deref(), &directories);
    if is_executor && let Some(team) = team {
        guard.track(team, Some((confinement.path.clone(), launch.run.clone())));
    }
    Ok(())
}

/// Whether a container may write data at all: a hard `RLIMIT_FSIZE` of 0 prevents that.
fn can_grow_files(start: &Start) -> bool {
    let limits = rlimits(&start.task).unwrap_or_default();
    !limits.iter().any(|limit| limit.name == "RLIMIT_FSIZE" && limit.hard == 0)
}
