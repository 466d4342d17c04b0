//! Keeps one user from destroying the backups of others, or a leaked token those of its team.
//!
//! Only an admin reduces the protection of data at once. Anyone else's purge, or change to a weaker schedule, takes
//! effect after `--backup_purge_delay`. And each team's repository has a bounded share of the target.

use std::collections::BTreeMap;

use model::limits::Usage;
use model::problems::Problem;
use model::volumes::HOST_PATHS_SEGMENT;
use model::volumes::backups::{DuePurge, Schedule, Share, ShareLimit};
use model::volumes::transfers::VolumeRef;
use model::{CowMap, Role};
use security::access::Path;

use super::VolumeTable;
use super::backups::{unix_millis, unix_secs};
use super::entries::{BackupEntry, former_key, put, remove, schedule_key};
use crate::logic::RoleConfig;
use crate::logic::state::State;
use crate::logic::team_disk::limit_of;

/// Maximum number of schedules of one team, and of its purges that wait.
const MAX_TEAM_RECORDS: usize = 1000;

/// The user who makes a change.
pub(super) struct Author<'a> {
    pub name: &'a str,
    /// Whether the limits of teams apply.
    pub is_member: bool,
    /// Whether the user has the role `admin` at the changed path.
    pub is_admin: bool,
}

/// What the volumes at a path and below get.
#[derive(Clone, Copy, Debug)]
pub enum Coverage {
    Schedule(Schedule),
    /// No backups, and no advice about that.
    Unneeded,
    /// That of the path above.
    Inherited,
}

/// Any volume of a team, which names its repository.
fn volume_of(team: &str) -> VolumeRef {
    VolumeRef { role: team.to_owned(), name: String::new() }
}

impl VolumeTable {
    pub fn purges(&self) -> impl Iterator<Item = &DuePurge> {
        self.entries_of("purge").filter_map(|entry| match entry {
            BackupEntry::Purge(purge) => Some(purge),
            _ => None,
        })
    }

    /// The share of a volume's repository.
    pub fn share(&self, roles: &CowMap<Role, RoleConfig>, volume: &VolumeRef) -> Share {
        let team = volume.role.split('/').next().unwrap_or_default();
        let used = match self.entry(&format!("usage {}", volume.repository())) {
            Some(BackupEntry::Usage { bytes, .. }) => *bytes,
            _ => 0,
        };
        let limit = match self.share_limit(team) {
            Some(ShareLimit::DiskQuota) => limit_of(roles, team),
            Some(ShareLimit::Bytes(bytes)) => Some(bytes),
            Some(ShareLimit::Unlimited) | None => None,
        };
        Share { used, limit }
    }

    /// `None` for a team of an earlier version, until an admin sets it.
    pub(super) fn share_limit(&self, team: &str) -> Option<ShareLimit> {
        if let BackupEntry::Share { limit, .. } = self.entry(&format!("share {team}"))? {
            Some(*limit)
        } else {
            None
        }
    }

    /// The shares of these teams, by name.
    pub fn shares<'a>(
        &self,
        roles: &CowMap<Role, RoleConfig>,
        teams: impl Iterator<Item = &'a String>,
    ) -> BTreeMap<String, Share> {
        let mut shares = BTreeMap::new();
        shares.extend(teams.map(|team| (team.clone(), self.share(roles, &volume_of(team)))));
        shares
    }
}

/// When a change that is delayed from now on takes effect, and the seconds until then.
fn delay(state: &State) -> (u64, Option<u64>) {
    let delay = state.settings.backup_purge_delay;
    (unix_secs(state.now.wall + delay), Some(delay.as_secs()))
}

/// Bounds a new team's backups by its disk quota.
pub(in crate::logic) fn on_team_created(state: &mut State, team: &str) {
    put(state, BackupEntry::Share { team: team.to_owned(), limit: ShareLimit::DiskQuota });
}

pub(super) fn set_share(state: &mut State, team: String, limit: ShareLimit) -> Result<(), String> {
    if !state.policy.grants.team_records.contains_key(&team) {
        return Err(format!("there is no team '{}'; see `tepui team list`", team.escape_debug()));
    }
    put(state, BackupEntry::Share { team, limit });
    Ok(())
}

/// Keeps a team from filling the registry.
fn check_room(state: &State, path: &Path, kind: &str) -> Result<(), String> {
    let team = path.top_level();
    let team_entries =
        state.volumes.entries_of(kind).filter(|entry| entry.owner().is_some_and(|owner| team.covers(&owner)));
    if state.policy.grants.team_id(&team).is_some() && team_entries.count() >= MAX_TEAM_RECORDS {
        return Err(format!("{team} has {MAX_TEAM_RECORDS} {kind}s; remove some"));
    }
    Ok(())
}

/// The teams whose backups nearly fill their share of the target, or that have nearly the maximum number of schedules.
pub(in crate::logic) fn limit_problems(state: &State) -> Vec<Problem> {
    let table = &state.volumes;
    let mut problems = Vec::new();
    for (team, share) in table.shares(&state.roles.stored, state.policy.grants.team_records.keys()) {
        let Some(limit) = share.limit else { continue };
        let remedy = format!("keep fewer, or have an admin run `tepui volume quota {team} SIZE`");
        problems.extend(Usage::bytes("backups", share.used, limit).problem_at(Path::of(&team), remedy));
    }
    let mut schedules = BTreeMap::<Path, usize>::new();
    for owner in table.entries_of("schedule").filter_map(BackupEntry::owner) {
        *schedules.entry(owner.top_level()).or_default() += 1;
    }
    for (team, count) in schedules {
        if state.policy.grants.team_id(&team).is_some() {
            let usage = Usage::count("backup schedules", count, MAX_TEAM_RECORDS);
            problems.extend(usage.problem_at(team, "replace some by one schedule at a parent path"));
        }
    }
    problems
}

/// Sets or removes the schedule of a path. If a non-admin weakens it, the former schedule stays in force for the delay.
pub(super) fn set_coverage(
    state: &mut State,
    path: &Path,
    coverage: Coverage,
    author: &Author<'_>,
) -> Result<(), String> {
    let key = schedule_key(path.as_str());
    match (coverage, state.volumes.entry(&key)) {
        (Coverage::Inherited, None) => {
            return Err(format!("{path} has no schedule; `tepui volume schedule` lists all"));
        }
        (Coverage::Inherited, Some(_)) => {}
        (_, None) => check_room(state, path, "schedule")?,
        (_, Some(_)) => {}
    }

    let path_text = path.as_str().to_owned();
    // The schedule in force, which may be inherited or be a former one that still counts.
    let old_schedule = state.volumes.schedule_at(&path_text);
    match coverage {
        Coverage::Schedule(schedule) => {
            schedule.check(author.is_member).map_err(|why| why.to_string())?;
            put(
                state,
                BackupEntry::Schedule { path: path_text.clone(), schedule, since: unix_secs(state.now.wall) },
            );
        }
        Coverage::Unneeded => put(state, BackupEntry::Unneeded { path: path_text.clone() }),
        Coverage::Inherited => remove(state, |entry| entry.key() == key),
    }
    let former = former_key(&path_text);
    remove(state, |entry| entry.key() == former);

    // No schedule has ever protected a host path.
    if author.is_admin || path_text.ends_with(HOST_PATHS_SEGMENT) {
        return Ok(());
    }
    let Some((schedule, since)) = old_schedule else { return Ok(()) };
    let new_schedule = state.volumes.schedule_at(&path_text);
    if new_schedule.is_none_or(|(new_schedule, _)| new_schedule.is_weaker_than(&schedule)) {
        let author = author.name.to_owned();
        let (due, left_secs) = delay(state);
        put(state, BackupEntry::FormerSchedule { path: path_text, schedule, since, due, left_secs, author });
    }
    Ok(())
}

/// Records a purge that takes effect later, and spares all backups after `before_ms` or after this request. An earlier
/// request for the same backups starts over.
pub(super) fn delay_purge(
    state: &mut State,
    volume: VolumeRef,
    id: Option<String>,
    before_ms: u64,
    author: &str,
) -> Result<(), String> {
    check_room(state, &Path::of_role(&volume.role, None), "purge")?;
    let before_ms = before_ms.min(unix_millis(state.now.wall));
    let (due, left_secs) = delay(state);
    let author = author.to_owned();
    put(state, BackupEntry::Purge(DuePurge { volume, id, before_ms, due, left_secs, author }));
    Ok(())
}

pub(super) fn cancel_purges(state: &mut State, volume: &VolumeRef) -> Result<(), String> {
    if state.volumes.purges().all(|purge| purge.volume != *volume) {
        return Err(format!("no purge of {volume} is waiting"));
    }
    remove(state, |entry| matches!(entry, BackupEntry::Purge(purge) if purge.volume == *volume));
    Ok(())
}
