//! The target, the schedules and the last results of volume backups.

use core::net::IpAddr;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use model::Timestamp;
use model::named_volumes::is_volume_id;
use model::releases::ReleaseTag;
use model::volumes::backups::{
    BackupStatus, DuePurge, History, MAX_PAST_STATUSES, OwnPause, Schedule, ShareLimit,
};
use model::volumes::lines::LineSummary;
use model::volumes::operations::Plan;
use model::volumes::transfers::{Member, Replacement, VolumeRef};
use model::volumes::{Presence, VolumeRecord};
use security::access::{Action, Object, Path};

use super::entries::{
    BackupEntry, StoredTarget, TARGET_KEY, damage_key, former_key, put, remove, repository_key, schedule_key,
    status_key,
};
use super::operations::{self, OperationOrder, StepResult};
use super::protection::{self, Author, Coverage};
use super::{VolumeTable, lines, removed_writers, reverts, write};
use crate::logic::call_error::CallError;
use crate::logic::calls::OperatorCall;
use crate::logic::releases;
use crate::logic::state::State;
use crate::logic::team_limits::is_member;

/// Bounds the key of a status that was read from the target.
const MAX_COPY: usize = 100;
/// Maximum number of due seals in one repository. Most lost hosts never return.
const MAX_DUE_SEALS: usize = 1000;
/// How long a schedule avoids a common pause that has failed, in seconds.
const OWN_PAUSE_TIME: u64 = 86_400;

#[derive(Clone, Debug)]
pub enum BackupChange {
    Target(Option<StoredTarget>),
    Schedule(Path, Coverage),
    /// Bounds the backups of a team.
    Share(String, ShareLimit),
    /// A backup begins. Its volumes count as having backups from now on, since its end may go unnoticed.
    Began(Vec<Member>),
    /// It has ended, with this error.
    Ended(Vec<Member>, Option<String>),
    /// These volumes have shared a pause, or that has failed for this cause.
    Paused(Vec<Member>, Option<String>),
    /// A backup names this release of a stack, and stays for this many seconds.
    Tagged {
        stack: String,
        release: ReleaseTag,
        retention_secs: u64,
    },
    /// A volume's repository was opened or maintained, with this error.
    Checked(VolumeRef, Option<String>),
    /// Its data is damaged for this cause, or all of it was read without one.
    Verified(VolumeRef, Option<String>),
    /// It has this many bytes. With `may_shrink` that was measured, and otherwise estimated.
    Measured {
        volume: VolumeRef,
        bytes: u64,
        may_shrink: bool,
    },
    Purged(VolumeRef),
    /// A user who is not an admin deletes one backup of a volume, or else all up to a time.
    DelayPurge {
        volume: VolumeRef,
        id: Option<String>,
        before_ms: u64,
        author: String,
    },
    CancelPurges(VolumeRef),
    /// A delayed purge was carried out.
    PurgeDone(DuePurge),
    /// A user gives a persistent volume up, although it has backups.
    GiveUp(VolumeRef),
    Begin {
        plan: Plan,
        author: String,
    },
    Cancel {
        operation: String,
        author: String,
    },
    StepEnded(OperationOrder, StepResult),
    /// The tasks of the removed host with this name or address have stopped.
    HostStopped(String),
    /// A server that has no agent runs at the address of a removed one.
    ServerAlive(IpAddr),
    /// A backup has left these out, because they were replaced.
    Skipped(Vec<Member>),
    /// A restore or a move has made the successor of a persistent volume.
    Replaced(VolumeRef),
    /// The target has these backups.
    Found(Vec<BackupStatus>),
    /// The target has these backups, which are newer than the marks of their volumes on this agent.
    BeyondMarks(String, Vec<BackupStatus>),
    /// The whole target has these lines.
    Scanned(Vec<LineSummary>),
    /// One repository has these.
    Listed(Vec<LineSummary>),
    /// An admin lets the cluster continue the line with this id.
    ChooseLine(String),
    /// A persistent volume was replaced, and is to be sealed as soon as an agent has it.
    SealDue(VolumeRef),
    /// It was sealed, or a user goes back to it.
    SealSettled(VolumeRef),
}

pub fn unix_secs(time: Timestamp) -> u64 {
    time.since(Timestamp::ZERO).as_secs()
}

pub fn unix_millis(time: Timestamp) -> u64 {
    time.micros().unsigned_abs() / 1000
}

impl VolumeTable {
    pub fn target(&self) -> Option<&StoredTarget> {
        if let BackupEntry::Target(target) = self.entry(TARGET_KEY)? { Some(target) } else { None }
    }

    pub fn history(&self, member: &Member) -> Option<&History> {
        let entry = self.entry(&status_key(&member.volume, &member.copy))?;
        if let BackupEntry::Status(status) = entry { Some(&status.history) } else { None }
    }

    /// `None` unless the volume's repository is known to exist.
    pub fn repository(&self, volume: &VolumeRef) -> Option<&History> {
        let entry = self.entry(&repository_key(volume))?;
        if let BackupEntry::Repository { history, .. } = entry { Some(history) } else { None }
    }

    pub fn statuses(&self) -> impl Iterator<Item = &BackupStatus> {
        self.backups.values().filter_map(|entry| match &**entry {
            BackupEntry::Status(status) => Some(status),
            _ => None,
        })
    }

    pub(super) fn statuses_of(&self, volume: &VolumeRef) -> impl Iterator<Item = &BackupStatus> {
        self.entries_of(&format!("status {} {}", volume.role, volume.name)).filter_map(|entry| match entry {
            BackupEntry::Status(status) => Some(status),
            _ => None,
        })
    }

    /// The volumes that wait for a seal, and since when.
    pub fn due_seals(&self) -> impl Iterator<Item = (u64, &VolumeRef)> {
        self.backups.values().filter_map(|entry| match &**entry {
            BackupEntry::DueSeal { volume, since } => Some((*since, volume)),
            _ => None,
        })
    }

    pub fn is_damaged(&self, volume: &VolumeRef) -> bool {
        self.entry(&damage_key(volume)).is_some()
    }

    /// The nearest schedule record at or above these paths, tried in order. A former schedule wins over the current one.
    fn coverage_at(&self, paths: &[&str]) -> Option<&BackupEntry> {
        // Each path and its ancestors. Cutting segments ends at "", so the root is added separately.
        let above = paths
            .iter()
            .flat_map(|path| std::iter::successors(Some(*path), |path| Some(path.rsplit_once('/')?.0)));
        above
            .chain(["/"])
            .find_map(|path| self.entry(&former_key(path)).or_else(|| self.entry(&schedule_key(path))))
    }

    /// A persistent volume is at its app's path, or its role's.
    fn coverage_of(&self, volume: &VolumeRef) -> Option<&BackupEntry> {
        let path = volume.instance().map_or_else(|| volume.name.clone(), |(app, _)| app);
        self.coverage_at(&[&path, &format!("/{}", volume.role)])
    }

    /// The schedule that counts at a path, and when it was set.
    pub(super) fn schedule_at(&self, path: &str) -> Option<(Schedule, u64)> {
        self.coverage_at(&[path])?.schedule()
    }

    pub(super) fn schedule_of(&self, volume: &VolumeRef) -> Option<(Schedule, u64)> {
        self.coverage_of(volume)?.schedule()
    }

    pub(super) fn needs_no_backups(&self, volume: &VolumeRef) -> bool {
        matches!(self.coverage_of(volume), Some(BackupEntry::Unneeded { .. }))
    }

    pub(super) fn needs_no_backups_at(&self, path: &str) -> bool {
        matches!(self.coverage_at(&[path]), Some(BackupEntry::Unneeded { .. }))
    }

    /// See [`MapContext::backed_up`](model::volumes::MapContext::backed_up).
    pub(super) fn backed_up(&self) -> BTreeMap<String, bool> {
        let awaited = self.statuses().filter(|BackupStatus { volume, history, .. }| {
            volume.instance().is_some()
                && history.succeeded.is_some()
                && !history.is_replaced
                && !history.is_given_up
        });
        awaited.map(|status| (status.volume.name.clone(), status.history.is_foreign)).collect()
    }
}

/// Removes the record that a volume's seal is due.
fn settle_seal(state: &mut State, settled: &VolumeRef) {
    remove(state, |entry| matches!(entry, BackupEntry::DueSeal { volume, .. } if volume == settled));
}

/// Records that a volume is to be sealed. Beyond [`MAX_DUE_SEALS`] in its repository, the oldest such record is dropped.
pub(super) fn add_due_seal(state: &mut State, volume: VolumeRef) {
    let since = unix_secs(state.now.wall);
    let repository = volume.repository();
    put(state, BackupEntry::DueSeal { volume, since });
    let due: Vec<_> =
        state.volumes.due_seals().filter(|(_, volume)| volume.repository() == repository).collect();
    if due.len() > MAX_DUE_SEALS
        && let Some(oldest) = due.iter().min().map(|(_, volume)| VolumeRef::clone(volume))
    {
        settle_seal(state, &oldest);
    }
}

/// Changes the history of each member's copy, starting a new one where there is none.
fn update_statuses(state: &mut State, members: Vec<Member>, update: impl Fn(&Member, &mut History)) {
    for member in members {
        let new_history = || History { since: unix_secs(state.now.wall), ..History::default() };
        let mut history = state.volumes.history(&member).cloned().unwrap_or_else(new_history);
        update(&member, &mut history);
        put(state, BackupEntry::Status(BackupStatus { volume: member.volume, copy: member.copy, history }));
    }
}

/// Records the result of a backup.
fn on_ended(state: &mut State, members: Vec<Member>, error: Option<&String>) {
    let now = unix_secs(state.now.wall);
    update_statuses(state, members, |member, history| {
        // A replaced volume that is in use again no longer counts as replaced.
        history.is_replaced &= member.is_idle;
        if error.is_none() {
            history.was_idle = member.is_idle;
            history.moment = member.moment.as_ref().map(|moment| moment.id.clone());
            history.is_foreign = false;
            history.is_given_up = false;
        }
        // Both a client and the master report the end of a manual backup, but a failure must count only once.
        let is_repeated_failure =
            error.is_some() && history.error.as_ref() == error && now.abs_diff(history.ended) <= 1;
        if !is_repeated_failure {
            history.record(now, error.cloned());
        }
    });
}

/// Records the backups that a scan has found. They also tell of the moves of persistent volumes that followed a restored state.
fn on_found(state: &mut State, statuses: Vec<BackupStatus>) {
    state.volumes.needs_scan = false;
    state.volume_work.has_new_entries = true;
    let new_statuses =
        statuses.iter().filter(|found| state.volumes.statuses_of(&found.volume).next().is_none());
    let replaced: Vec<VolumeRef> =
        new_statuses.filter_map(|found| found.history.predecessor.clone()).collect();
    for found in statuses {
        add_found(state, found);
    }
    for volume in &replaced {
        mark_replaced(state, volume);
    }
}

/// Records a backup that a scan has found, unless a later one is known. Its schedule's timing stays.
fn add_found(state: &mut State, found: BackupStatus) {
    let History { succeeded, was_idle, .. } = found.history;
    let now = unix_secs(state.now.wall);
    let stored = match state.volumes.entry(&status_key(&found.volume, &found.copy)) {
        Some(BackupEntry::Status(status)) => status.history.clone(),
        _ => History { since: now, ..History::default() },
    };
    let time = Timestamp::ZERO + Duration::from_secs(succeeded.unwrap_or_default().min(now));
    let team = Path::of_role(&found.volume.role, None).top_level();
    let is_valid = found.volume.is_valid() && found.copy.len() <= MAX_COPY;
    if is_valid && stored.succeeded < succeeded && !state.policy.grants.is_of_deleted_team(&team, time) {
        let is_new = state.volumes.statuses_of(&found.volume).next().is_none();
        let predecessor = stored.predecessor.clone().or(found.history.predecessor.clone());
        let is_needed = !was_idle || predecessor.is_some();
        let is_foreign = stored.is_foreign || (is_new && is_needed && found.volume.path().is_none());
        if is_new && found.volume.path().is_some() {
            await_restore(state, &found);
        }
        let moment = found.history.moment.clone();
        let history = History { succeeded, was_idle, is_foreign, predecessor, moment, ..stored };
        put(state, BackupEntry::Status(BackupStatus { history, ..found }));
    }
}

/// Lists a named volume that only the target has as missing, so that it doesn't start empty.
fn await_restore(state: &mut State, found: &BackupStatus) {
    let path = &found.volume.name;
    if state.settings.server_ports.is_some() && state.volumes.map.copies(path).is_empty() {
        // The record gets the id of the backed-up copy, so that it matches if that copy's agent joins.
        let id = if is_volume_id(&found.copy) { found.copy.clone() } else { String::new() };
        let record =
            VolumeRecord { id, path: path.clone(), state: Presence::Stranded, ..VolumeRecord::default() };
        state.change_volume(path, |copies| copies.push(record));
    }
}

/// Removes the records of a named volume that stand only for its backups, as [`await_restore`] adds them.
fn stop_awaiting(state: &mut State, path: &str) {
    state.change_volume(path, |copies| copies.retain(|copy| !copy.is_only_backed_up()));
}

/// Changes the histories of all copies of a volume.
fn update_volume(state: &mut State, volume: &VolumeRef, update: impl Fn(&mut History)) {
    for mut status in Vec::from_iter(state.volumes.statuses_of(volume).cloned()) {
        update(&mut status.history);
        put(state, BackupEntry::Status(status));
    }
}

/// Notes that a persistent volume has a successor.
fn mark_replaced(state: &mut State, volume: &VolumeRef) {
    update_volume(state, volume, |history| history.is_replaced = true);
}

/// Counts the backups of a persistent volume as those of its successor on an agent, so that it doesn't start empty if it
/// is lost before its own first one.
pub(super) fn pass_on(state: &mut State, volume: &VolumeRef, successor: &VolumeRef, agent: &str) {
    mark_replaced(state, volume);
    let succeeded = state.volumes.statuses_of(volume).filter_map(|status| status.history.succeeded).max();
    if succeeded.is_some() {
        let since = unix_secs(state.now.wall);
        let history = History { since, succeeded, predecessor: Some(volume.clone()), ..History::default() };
        let status = BackupStatus { volume: successor.clone(), copy: agent.to_owned(), history };
        put(state, BackupEntry::Status(status));
    }
}

/// Drops the statuses of a volume whose backups from before a time are gone, and the purges that this completes.
fn on_purged(state: &mut State, volume: &VolumeRef, before_ms: u64) {
    remove(state, |entry| match entry {
        BackupEntry::Status(status) => {
            status.volume == *volume && status.history.succeeded.is_none_or(|time| time <= before_ms / 1000)
        }
        BackupEntry::Purge(purge) => purge.volume == *volume && purge.before_ms <= before_ms,
        _ => false,
    });
    if state.volumes.statuses_of(volume).next().is_none() {
        stop_awaiting(state, &volume.name);
    }
}

/// Sets or removes the backup target. The results of repository checks are dropped even if its URL stays the same.
fn set_target(state: &mut State, target: Option<StoredTarget>) {
    // The results concern the old target, so they are reset. The statuses keep their volume names: the old target's
    // backups still exist, and it may be set again.
    let is_other = state.volumes.target().map(|old| &old.url) != target.as_ref().map(|new| &new.url);
    if is_other {
        for status in Vec::from_iter(state.volumes.statuses().cloned()) {
            stop_awaiting(state, &status.volume.name);
            let reverts = status.history.reverts.clone();
            let history = History { since: unix_secs(state.now.wall), reverts, ..History::default() };
            put(state, BackupEntry::Status(BackupStatus { history, ..status }));
        }
        remove(state, |entry| {
            matches!(entry, BackupEntry::Damage { .. } | BackupEntry::Usage { .. } | BackupEntry::Purge(_))
        });
    }
    remove(state, |entry| matches!(entry, BackupEntry::Target(_) | BackupEntry::Repository { .. }));
    if let Some(target) = target {
        put(state, BackupEntry::Target(target));
        lines::on_target_set(state, is_other);
    }
}

/// Chooses a line, and drops the volumes that only earlier scans have shown. The next scan finds those of that line.
fn choose_line(state: &mut State, id: &str) -> Result<(), String> {
    lines::choose(state, id)?;
    let map = state.volumes.map.clone();
    let awaited: BTreeSet<&String> =
        map.all().filter(|record| record.is_only_backed_up()).map(|record| &record.path).collect();
    remove(
        state,
        |entry| matches!(entry, BackupEntry::Status(status) if status.history.is_foreign || awaited.contains(&status.volume.name)),
    );
    for path in awaited {
        stop_awaiting(state, path);
    }
    Ok(())
}

/// Drops the oldest statuses of copies that no longer exist. Their backups stay.
fn trim_statuses(state: &mut State, repository: &str) {
    let table = &state.volumes;
    let mut past: Vec<_> =
        table.statuses().filter(|status| status.volume.repository() == repository).collect();
    if past.len() <= MAX_PAST_STATUSES {
        return;
    }
    let sources = table.sources(state.agents.values().map(|row| &**row));
    let live: BTreeSet<_> =
        sources.iter().map(|source| (&source.member.volume, &source.member.copy)).collect();
    past.retain(|status| !live.contains(&(&status.volume, &status.copy)));
    past.sort_by_key(|status| status.history.ended.max(status.history.since));
    // Sorted oldest first, so this skips the newest ones, which are kept.
    let oldest = past.iter().rev().skip(MAX_PAST_STATUSES);
    let keys: BTreeSet<String> = oldest.map(|status| status_key(&status.volume, &status.copy)).collect();
    remove(state, |entry| keys.contains(&entry.key()));
}

/// Passes the results of a replaced copy on to its successor, unless that has its own.
pub(super) fn on_replaced(state: &mut State, Replacement { path, old, new }: &Replacement) {
    let is_old = |status: &BackupStatus| status.volume.name == *path && status.copy == *old;
    let Some(status) = state.volumes.statuses().find(|status| is_old(status)).cloned() else { return };
    remove(state, |entry| matches!(entry, BackupEntry::Status(status) if is_old(status)));
    if state.volumes.entry(&status_key(&status.volume, new)).is_none() {
        put(state, BackupEntry::Status(BackupStatus { copy: new.clone(), ..status }));
    }
}

/// Removes the records of a deleted team, which must not pass to a namesake.
pub(in crate::logic) fn on_team_deleted(state: &mut State, team: &Path) {
    remove(state, |entry| entry.owner().is_some_and(|owner| team.covers(&owner)));
}

/// Removes the backup schedules that a deleted stack's Compose files have set, except for volumes that still exist.
pub(in crate::logic) fn on_stack_deleted(state: &mut State, stack: &Path) {
    let map = state.volumes.map.clone();
    remove(state, |entry| {
        let BackupEntry::Schedule { path, schedule, .. } = entry else { return false };
        let is_in_stack = path.rsplit_once('/').is_some_and(|(directory, _)| directory == stack.as_str());
        schedule.is_from_stack && is_in_stack && map.copies(path).is_empty()
    });
}

/// Applies a change, and answers when it is stored. The caller counts as admin by the path of a schedule, or else by `/`.
pub(in crate::logic) fn on_call(state: &mut State, call: OperatorCall<'_>, change: BackupChange) {
    let subject = call.caller.subject();
    let path = if let BackupChange::Schedule(path, _) = &change { path.clone() } else { Path::of("/") };
    let author = Author {
        name: &call.caller.name,
        is_member: is_member(&state.policy, &subject),
        is_admin: state.policy.rights(subject).may(Action::ChangeGrants, &Object::at(path)),
    };
    match apply(state, change, &author) {
        Ok(()) => write(state, Some(call.id)),
        Err(why) => state.answer(call.id, Err(CallError::Conflict(why))),
    }
}

fn apply(state: &mut State, change: BackupChange, author: &Author<'_>) -> Result<(), String> {
    let now = unix_secs(state.now.wall);
    match change {
        BackupChange::Target(target) => set_target(state, target),
        BackupChange::Schedule(path, coverage) => protection::set_coverage(state, &path, coverage, author)?,
        BackupChange::Share(team, limit) => protection::set_share(state, team, limit)?,
        BackupChange::Began(members) => {
            if let Some(first) = members.first() {
                trim_statuses(state, &first.volume.repository());
            }
            update_statuses(state, members, |_, _| {});
        }
        BackupChange::Ended(members, error) => on_ended(state, members, error.as_ref()),
        BackupChange::Paused(members, cause) => {
            let own_pause = cause.map(|cause| OwnPause { until: now + OWN_PAUSE_TIME, cause });
            update_statuses(state, members, |_, history| history.own_pause.clone_from(&own_pause));
        }
        BackupChange::Tagged { stack, release, retention_secs } => {
            releases::on_backup(state, &stack, &release, now.saturating_add(retention_secs));
        }
        BackupChange::Skipped(members) => update_statuses(state, members, |_, history| {
            *history = History {
                ended: now,
                failures: 0,
                error: None,
                was_idle: true,
                is_replaced: true,
                ..history.clone()
            };
        }),
        BackupChange::Replaced(volume) => mark_replaced(state, &volume),
        BackupChange::GiveUp(volume) => update_volume(state, &volume, |history| history.is_given_up = true),
        BackupChange::Found(statuses) => on_found(state, statuses),
        BackupChange::BeyondMarks(agent, statuses) => {
            for found in statuses {
                reverts::on_newer_backup(state, &agent, found);
            }
        }
        BackupChange::Scanned(found) => lines::on_scanned(state, found),
        BackupChange::Listed(found) => lines::on_listed(state, found),
        BackupChange::ChooseLine(id) => choose_line(state, &id)?,
        BackupChange::Checked(volume, error) => {
            let mut history = state.volumes.repository(&volume).cloned().unwrap_or_default();
            history.record(now, error);
            put(state, BackupEntry::Repository { volume, history });
        }
        BackupChange::SealDue(volume) => add_due_seal(state, volume),
        BackupChange::SealSettled(volume) => {
            settle_seal(state, &volume);
            reverts::on_replaced(state, &volume);
        }
        BackupChange::Verified(volume, Some(cause)) => put(state, BackupEntry::Damage { volume, cause }),
        BackupChange::Verified(volume, None) => remove(state, |entry| entry.key() == damage_key(&volume)),
        BackupChange::Measured { volume, bytes, may_shrink } => {
            if may_shrink || bytes > state.volumes.share(&state.roles.stored, &volume).used {
                put(state, BackupEntry::Usage { volume, bytes });
            }
        }
        // `u64::MAX`: the backups of all times are gone.
        BackupChange::Purged(volume) => on_purged(state, &volume, u64::MAX),
        BackupChange::DelayPurge { volume, id, before_ms, author } => {
            protection::delay_purge(state, volume, id, before_ms, &author)?;
        }
        BackupChange::CancelPurges(volume) => protection::cancel_purges(state, &volume)?,
        BackupChange::PurgeDone(DuePurge { volume, id: None, before_ms, .. }) => {
            on_purged(state, &volume, before_ms);
        }
        BackupChange::PurgeDone(done) => {
            remove(state, |entry| matches!(entry, BackupEntry::Purge(purge) if *purge == done));
        }
        BackupChange::Begin { plan, author } => operations::begin(state, plan, &author)?,
        BackupChange::Cancel { operation, author } => operations::cancel(state, &operation, &author)?,
        BackupChange::StepEnded(order, result) => operations::on_result(state, &order, result),
        BackupChange::HostStopped(name) => removed_writers::on_stopped(state, &name),
        BackupChange::ServerAlive(address) => removed_writers::on_server_alive(state, address),
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_schedule_with_the_longest_path_counts() {
        let mut table = VolumeTable::default();
        for (since, path) in (0..).zip(["/", "/shop", "/shop/db"]) {
            let entry = BackupEntry::Schedule { path: path.to_owned(), schedule: Schedule::default(), since };
            table.backups.insert(entry.key(), entry);
        }
        let volumes = [
            ("shop", "/shop/db"),
            ("public", "shop_db#data#1"),
            ("shop", "/shop/db2"),
            ("shop", "id"),
            ("*", "/a"),
        ];
        let found = volumes.map(|(role, name)| {
            table.schedule_of(&VolumeRef { role: role.into(), name: name.into() }).unwrap().1
        });
        assert_eq!(found, [2, 2, 1, 1, 0]);
    }
}
