//! Lists the volumes that are not known to be restorable, and the changes that will reduce their protection.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use model::problems::{Problem, ProblemKind, Subject};
use model::volumes::backups::{BackupStatus, DuePurge, History, ShareLimit};
use model::volumes::transfers::{Member, VolumeRef};
use model::{AgentId, Timestamp};
use security::access::Path;

use super::backups::unix_secs;
use super::entries::BackupEntry;
use super::is_up;
use super::sources::BackupSource;
use crate::logic::stacks::StackTable;
use crate::logic::state::State;

/// How long after an agent's removal the backups of its persistent volumes are pointed out.
const LOSS_NOTICE: Duration = Duration::from_secs(7 * 86_400);
/// Maximum number of volumes that are listed for having no schedule.
const MAX_UNPROTECTED: usize = 1000;

pub(super) fn problems(state: &State) -> Vec<Problem> {
    let table = &state.volumes;
    // A rehearsal makes no backups, and has only its damage and its lost volumes to report.
    let is_relevant =
        |entry: &&Arc<BackupEntry>| !table.is_read_only || matches!(***entry, BackupEntry::Damage { .. });
    let mut problems: Vec<Problem> =
        table.backups.values().filter(is_relevant).filter_map(|entry| of_entry(state, entry)).collect();
    problems.extend(super::lines::problems(state));
    let sources = table.sources(state.agents.values().map(|row| &**row));
    if table.target().is_some() {
        problems.extend(table.statuses().filter_map(|status| loss_of(state, status, &sources)));
    }
    if table.is_read_only {
        return problems;
    }
    if table.target().is_some() {
        problems.extend(sources.iter().filter_map(|source| problem_of(state, source)));
        problems.extend(sources.iter().filter_map(|source| own_pause_of(state, source)));
    }

    let live = live_sources(&sources, &state.stacks);
    problems.extend(live.filter_map(|source| lack_of_schedule(state, source)).take(MAX_UNPROTECTED));
    problems
}

/// The volumes that are in use, or to which a workload of a deployed stack returns, as a job does for its next run.
fn live_sources<'a>(
    sources: &'a [BackupSource],
    stacks: &'a StackTable,
) -> impl Iterator<Item = &'a BackupSource> {
    let deployed = stacks.values().filter(|stack| stack.last_result.is_some());
    let paths: BTreeSet<&String> = deployed.flat_map(|stack| &stack.settings.volumes).collect();
    sources.iter().filter(move |source| {
        source.is_in_use || (!source.users.is_empty() && paths.contains(&source.member.volume.name))
    })
}

fn time(secs: u64) -> Timestamp {
    Timestamp::ZERO + Duration::from_secs(secs)
}

/// The problem that one backup record implies, if any. The arms that return early are not assigned to the record's owner.
fn of_entry(state: &State, entry: &BackupEntry) -> Option<Problem> {
    let table = &state.volumes;
    let repository = |volume: &VolumeRef| Subject::new("repository", volume.repository());
    let problem = match entry {
        BackupEntry::Schedule { path, .. } if table.target().is_none() => {
            let cause = "its volumes have a backup schedule, but the cluster has no backup target";
            let remedy = "have an admin run `tepui volume target set`";
            Problem::warning(ProblemKind::VolumeBackupTarget, Subject::new("path", path), cause, remedy)
        }
        BackupEntry::Repository { volume, history: History { error: Some(why), .. } }
            if !table.is_damaged(volume) =>
        {
            let cause = format!("its daily check has failed: {why}");
            let remedy = "examine it with `restic check`";
            return Some(Problem::warning(
                ProblemKind::VolumeBackupTarget,
                repository(volume),
                cause,
                remedy,
            ));
        }
        BackupEntry::Target(target)
            if target.cluster_passphrase.is_none() && state.settings.server_ports.is_some() =>
        {
            let cause =
                "the backup target gets the volumes, but not the apps, secrets and keys that a restore needs";
            let remedy = "repeat `tepui volume target set` with --cluster_passphrase_file";
            return Some(Problem::advice(ProblemKind::TargetLacksCluster, Subject::cluster(), cause, remedy));
        }
        BackupEntry::Damage { volume, cause } => {
            let cause = format!("its backups, even new ones, may be impossible to restore: {cause}");
            let remedy =
                "once an admin has repaired it, `tepui volume backups --verify` reads all data again";
            Problem::critical(ProblemKind::VolumeBackupsDamaged, repository(volume), cause, remedy)
        }
        BackupEntry::Purge(DuePurge { volume, id, due, author, .. }) => {
            let purged = id.as_ref().map_or_else(|| "backups".to_owned(), |id| format!("backup {id:.8}"));
            let cause = format!("{author} has purged its {purged}, which takes effect at {}", time(*due));
            let remedy = format!("`tepui volume purge {volume} --cancel` prevents that");
            Problem::warning(ProblemKind::VolumePurgePending, Subject::new("volume", volume), cause, remedy)
        }
        BackupEntry::FormerSchedule { path, due, author, .. } => {
            let cause =
                format!("{author} has weakened its backup schedule, which takes effect at {}", time(*due));
            let remedy = format!("an admin's `tepui volume schedule {path}` sets either one at once");
            Problem::warning(ProblemKind::VolumePurgePending, Subject::new("path", path), cause, remedy)
        }
        BackupEntry::Usage { volume, .. } => {
            let team = Path::of_role(&volume.role, None).top_level();
            let name = team.as_str().trim_start_matches('/');
            let is_chosen = table.share_limit(name) == Some(ShareLimit::Unlimited);
            // Only for teams, and only if no admin has chosen an unlimited share.
            state.policy.grants.team_id(&team)?;
            if is_chosen || table.share(&state.roles.stored, volume).limit.is_some() {
                return None;
            }

            let cause = "its backups may fill the target of all teams";
            let remedy = format!("bound them with `tepui volume quota {name} SIZE`");
            return Some(Problem::advice(
                ProblemKind::BackupShareUnbounded,
                Subject::new("team", name),
                cause,
                remedy,
            ));
        }
        _ => return None,
    };

    Some(problem.owned_by(entry.owner()?))
}

fn own_pause_of(state: &State, source: &BackupSource) -> Option<Problem> {
    let pause = state.volumes.history(&source.member)?.own_pause.as_ref()?;
    if pause.until <= super::backups::unix_secs(state.now.wall) {
        return None;
    }

    let volume = &source.member.volume;
    let cause = format!(
        "it is backed up in a pause of its own, since one for its whole stack has failed: {}",
        pause.cause
    );
    let remedy = format!("`tepui volume backup {volume}` tries one pause again");
    let advice =
        Problem::advice(ProblemKind::VolumeBackupApart, Subject::new("volume", volume), cause, remedy);
    Some(advice.owned_by(Path::of_role(&volume.role, None)))
}

/// Advises a schedule for a volume, unless it has one or is marked as needing no backups.
fn lack_of_schedule(state: &State, source: &BackupSource) -> Option<Problem> {
    let Member { volume, schedule, .. } = &source.member;
    if schedule.is_some() || state.volumes.needs_no_backups(volume) {
        return None;
    }
    // The path for the schedule: that of the volume's app, of a named volume itself, or else of its role.
    let path = volume.instance().map_or_else(|| volume.name.clone(), |(app, _)| app);
    let path = if path.starts_with('/') { path } else { format!("/{}", volume.role) };
    let target_step = if state.volumes.target().is_none() { "`tepui volume target set` and " } else { "" };
    let remedy = format!(
        "run {target_step}`tepui volume schedule {path} --every=1days`, or give --never if it needs none"
    );
    let subject = Subject::new("volume", volume);
    let advice =
        Problem::advice(ProblemKind::VolumeUnprotected, subject, "it has no backup schedule", remedy);
    Some(advice.owned_by(Path::of_role(&volume.role, None)))
}

/// A persistent volume that was lost with its agent, while its app has other volumes.
fn loss_of(state: &State, status: &BackupStatus, sources: &[BackupSource]) -> Option<Problem> {
    let BackupStatus { volume, copy, history } = status;
    let (app, _) = volume.instance()?;
    let removed = state.agents.gone().get(&AgentId::from(copy.as_str()))?;
    let is_lost = history.succeeded.is_some()
        && !history.is_replaced
        && !history.was_idle
        && !history.is_given_up
        && state.age_of(*removed) < LOSS_NOTICE
        && sources.iter().any(|source| source.users.contains(&app))
        && sources.iter().all(|source| source.member.volume != *volume);
    is_lost.then(|| {
        let cause = format!("its agent was removed, so {app} lacks its data, which has a backup");
        let remedy = format!(
            "let its host join again; only if that copy is gone, `tepui volume restore {volume} --to=AGENT` gets its last \
             backup, without any later writes"
        );
        Problem::warning(ProblemKind::VolumeNotRestored, Subject::new("volume", volume), cause, remedy)
            .owned_by(Path::of_role(&volume.role, None))
    })
}

/// Reports an overdue or failed backup of a volume.
fn problem_of(state: &State, source: &BackupSource) -> Option<Problem> {
    let Member { volume, schedule, .. } = &source.member;
    let never = History::default();
    // A volume without a history is no problem while its agent is up: its first backup begins when the agent is free.
    let history =
        state.volumes.history(&source.member).or_else(|| (!is_up(state, &source.agent)).then_some(&never))?;
    if history.is_replaced && source.member.is_idle {
        return None;
    }

    let subject = Subject::new("volume", volume);
    let remedy = format!("remove the cause, and run `tepui volume backup {volume}`");
    let is_overdue = schedule.is_some_and(|schedule| {
        history.is_overdue(unix_secs(state.now.wall), schedule.every_secs, source.scheduled)
    });
    let problem = if is_overdue {
        let why = history.error.as_deref().unwrap_or("its agent is down or busy with other backups");
        Problem::critical(
            ProblemKind::VolumeBackupOverdue,
            subject,
            format!("its backup is overdue: {why}"),
            remedy,
        )
    } else {
        let cause = format!("its last backup has failed: {}", history.error.as_ref()?);
        Problem::warning(ProblemKind::VolumeBackupFailed, subject, cause, remedy)
    };

    Some(problem.owned_by(Path::of_role(&volume.role, None)).on_agent(&source.agent))
}

#[cfg(test)]
mod tests {
    use model::stacks::StackRecord;

    use super::*;

    #[test]
    fn an_idle_volume_is_live_while_a_deployed_stack_returns_to_it() {
        for (path, user, is_deployed, count) in [
            ("/shop/out", Some("/shop/report"), true, 1),
            ("/shop/out", Some("/shop/report"), false, 0),
            ("/shop/out", None, true, 0),
            ("/other", Some("/task"), true, 0),
        ] {
            let mut stack =
                StackRecord { last_result: is_deployed.then(Default::default), ..StackRecord::default() };
            stack.settings.volumes.insert("/shop/out".to_owned());
            let mut stacks = StackTable::default();
            stacks.insert("shop".to_owned(), stack);

            let volume = VolumeRef { role: "shop".to_owned(), name: path.to_owned() };
            let sources = [BackupSource {
                agent: "a1".to_owned(),
                member: Member { volume, ..Member::default() },
                scheduled: 0,
                is_in_use: false,
                is_sole_copy: true,
                users: user.into_iter().map(str::to_owned).collect(),
            }];
            assert_eq!(live_sources(&sources, &stacks).count(), count, "{path} {user:?} {is_deployed}");
        }
    }
}
