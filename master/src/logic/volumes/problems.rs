//! Lists missing and conflicting volumes, and the agents that keep new ones from being created.

use model::named_volumes::VolumePath;
use model::problems::{Problem, ProblemKind, Subject};
use model::project_files::is_project_volume;
use model::volumes::{Origin, Presence, SCAN_REMEDY, VolumeRecord};
use security::access::{Grant, Path};

use crate::logic::state::State;

pub(in crate::logic) fn problems(state: &State) -> Vec<Problem> {
    let mut problems = super::backup_problems::problems(state);
    problems.extend(super::removed_writers::problems(state));
    problems.extend(super::operations::problems(state));
    problems.extend(super::reverts::problems(state));
    problems.extend(shared_volumes(state));

    for (agent, copies) in state.volumes.outdated.iter() {
        let host = state.agents.display_name(agent);
        for (path, id) in copies.iter() {
            problems.push(
                unretired(path, &host, state.volumes.map.is_diverged(path, id))
                    .owned_by(path)
                    .on_agent(agent),
            );
        }
    }

    for copies in state.volumes.map.paths.values() {
        for copy in copies.iter() {
            let problem = if copy.is_lost() {
                Some(missing(state, copy))
            } else {
                conflict(copy, copies).or_else(|| split_file(copy, copies))
            };
            let Some(problem) = problem else { continue };
            let directory = copy.path.rsplit_once('/').unwrap_or_default().0;
            let problem = problem.owned_by(directory);
            problems.push(if copy.is_only_backed_up() { problem } else { problem.on_agent(&copy.agent_id) });
        }
    }

    if state.volumes.map.context.awaits_scan {
        let cause = "the backup target has not been scanned since the restore, so workloads that need new volumes wait";
        problems.push(Problem::warning(ProblemKind::VolumesUnknown, Subject::cluster(), cause, SCAN_REMEDY));
    }
    let away = state.volumes.unlisted.iter().filter(|(agent, _)| !state.agents.is_connected(agent));
    problems.extend(away.map(|(agent, host)| {
        let cause = "its named volumes are unknown since an upgrade or a restore, so workloads that need new ones wait";
        let remedy = format!("start the agent, or run `tepui agents remove {agent} --force`");
        Problem::warning(ProblemKind::VolumesUnknown, Subject::new("agent", host), cause, remedy).on_agent(agent)
    }));
    problems
}

/// A replaced copy that is still in its place.
fn unretired(path: &str, host: &str, is_diverged: bool) -> Problem {
    let subject = Subject::new("volume", path);
    let cause = format!("its replaced copy on {host} is not in the trash yet");
    let remedy = "stop the tasks that use it there, and free some disk space";
    if !is_diverged {
        return Problem::warning(ProblemKind::VolumeConflict, subject, cause, remedy);
    }
    let cause = format!("{cause}, and may have writes that the volume lacks");
    Problem::warning(ProblemKind::VolumeDiverged, subject, cause, remedy)
}

/// The volumes of stacks that a grant below the stack's path reaches.
fn shared_volumes(state: &State) -> Vec<Problem> {
    let grants = &state.policy.grants;
    // A stack's path is at least a top-level one.
    let narrow_grants: Vec<&Grant> =
        grants.rows.iter().filter(|row| row.path.top_level() != row.path).collect();
    if narrow_grants.is_empty() {
        return Vec::new();
    }

    let describe = |copies: &[VolumeRecord]| {
        let volume: VolumePath = copies.first()?.path.parse().ok()?;
        // Skips volumes that no stack owns.
        state.stacks.get(volume.stack_name()).filter(|stack| stack.owns(&volume))?;
        let stack = Path::of(volume.directory());
        let (user, grant) = copies.iter().flat_map(|copy| &copy.workloads).find_map(|user| {
            let workload = Path::of(user);
            Some((user, narrow_grants.iter().find(|row| row.edits_without(&workload, &stack))?))
        })?;

        let cause = format!(
            "{user} has mounted it, so the role edit at {} reaches this volume of the stack {stack}",
            grant.path
        );
        let remedy =
            format!("if that isn't intended, revoke that grant, or deploy the stack at {stack}/prod");
        Some(
            Problem::advice(ProblemKind::VolumeShared, Subject::new("volume", &volume), cause, remedy)
                .owned_by(stack),
        )
    };

    state.volumes.map.paths.values().filter_map(|copies| describe(copies)).collect()
}

/// The problem of a lost copy: advice if only a backup has the volume, and otherwise critical.
fn missing(state: &State, copy: &VolumeRecord) -> Problem {
    if let Some(host) = state.volumes.map.find_possible_holder(copy) {
        let cause = format!(
            "its workloads wait for {host}, which may have it and has not reported since the restore"
        );
        let remedy = "start that agent, or remove it with `tepui agents remove`";
        let subject = Subject::new("volume", &copy.path);
        return if copy.is_only_backed_up() {
            Problem::advice(ProblemKind::VolumeNotRestored, subject, cause, remedy)
        } else {
            Problem::critical(ProblemKind::VolumeMissing, subject, cause, remedy)
        };
    }

    if copy.is_only_backed_up() {
        let cause = "only the backup target has it, and workloads that mount it wait";
        return Problem::advice(
            ProblemKind::VolumeNotRestored,
            Subject::new("volume", &copy.path),
            cause,
            copy.loss_remedy(Some(true)),
        );
    }

    let cause = match copy.state {
        Presence::Stranded => {
            format!("it is missing, because its agent on {} was removed or replaced", copy.host)
        }
        Presence::Deleted => format!("it was deleted on {} after the restored backup was taken", copy.host),
        _ => format!("it is missing on {}", copy.host),
    };

    let has_backup = state
        .volumes
        .statuses()
        .any(|status| status.volume.name == copy.path && status.history.succeeded.is_some());
    // A rehearsal's former hosts are those of production.
    let remedy = if !state.settings.is_rehearsal {
        copy.loss_remedy(Some(has_backup))
    } else if has_backup {
        "run `tepui volume restore / --missing`".to_owned()
    } else {
        "it has no backup; give it a schedule in production".to_owned()
    };
    Problem::critical(ProblemKind::VolumeMissing, Subject::new("volume", &copy.path), cause, remedy)
}

/// Reports a copy whose replaced predecessor was used again, or an unused copy with a rival on another agent: a clone
/// with the same id, or a newly created copy that workloads use.
fn conflict(copy: &VolumeRecord, copies: &[VolumeRecord]) -> Option<Problem> {
    if let Some(old) = copies.iter().find(|old| copy.contests.contains(&old.id)) {
        let cause = format!(
            "the copy on {} had replaced that on {}, which was used again after the cluster was restored",
            copy.host, old.host
        );
        let remedy = format!(
            "each may have writes that the other lacks; stop its users, save both with `tepui volume export {0}@HOST \
             FILE`, and remove one with `tepui volume delete {0}@HOST`",
            copy.path
        );
        return Some(Problem::critical(
            ProblemKind::VolumeConflict,
            Subject::new("volume", &copy.path),
            cause,
            remedy,
        ));
    }

    if !copy.workloads.is_empty() {
        return None;
    }
    let is_rival = |other: &&VolumeRecord| {
        let is_successor = other.origin == Origin::Created && !other.workloads.is_empty();
        other.agent_id != copy.agent_id && (other.id == copy.id || is_successor)
    };
    let other = copies.iter().find(is_rival)?;

    let cause =
        format!("the copy on {} is not used, and may have other data than that on {}", copy.host, other.host);
    let remedy = format!(
        "find out which has your data, and remove the other with `tepui volume delete {}@HOST`, or with \
         `tepui volume forget` if its agent is gone",
        copy.path
    );
    Some(Problem::warning(ProblemKind::VolumeConflict, Subject::new("volume", &copy.path), cause, remedy))
}

/// A project's file that containers on two agents have changed. On one host they would have shared it.
fn split_file(copy: &VolumeRecord, copies: &[VolumeRecord]) -> Option<Problem> {
    let first = copies.iter().find(|other| !other.is_lost())?;
    if first.agent_id == copy.agent_id || !is_project_volume(&copy.path) {
        return None;
    }
    let cause = format!("containers on {} and {} have changed separate copies of it", first.host, copy.host);
    let remedy = format!(
        "to share one, mount its directory instead; `tepui volume delete {}@HOST` removes a copy with its changes",
        copy.path
    );
    Some(Problem::warning(ProblemKind::VolumeConflict, Subject::new("volume", &copy.path), cause, remedy))
}
