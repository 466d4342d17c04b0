//! The target, the schedules and the last results of volume backups, and the problems that follow from them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use model::problems::{Problem, Subject};
use model::volumes::backups::{BackupStatus, History, MAX_PAST_STATUSES, Schedule};
use model::volumes::transfers::{Member, Replacement, VolumeRef};
use model::volumes::{Presence, VolumeRecord};
use model::{AgentId, CollectTree as _, Timestamp};
use security::access::Path;
use serde::{Deserialize, Serialize};

use super::{VolumeTable, is_up, write};
use crate::logic::call_error::CallError;
use crate::logic::calls::OperatorCall;
use crate::logic::state::State;
use crate::logic::tables::Agent;
use crate::logic::team_limits::is_member;

const TARGET_KEY: &str = "target";
/// Maximum number of schedules of one team.
const MAX_TEAM_SCHEDULES: usize = 1000;
/// How long after an agent's removal the backups of its persistent volumes are pointed out.
const LOSS_NOTICE: Duration = Duration::from_secs(7 * 86_400);
/// Bounds the key of a status that was read from the target.
const MAX_COPY: usize = 100;
/// Maximum number of due seals in one repository. Most lost hosts never return.
const MAX_DUE_SEALS: usize = 1000;

/// The target, encrypted like a secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredTarget {
    /// Without credentials.
    pub url: String,
    pub key_id: String,
    pub sealed: Vec<u8>,
}

/// A record in the registry, so later versions may only add fields.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BackupEntry {
    Target(StoredTarget),
    Schedule {
        path: String,
        schedule: Schedule,
        since: u64,
    },
    Status(BackupStatus),
    /// A repository that exists, with any of its volumes and its maintenance runs.
    Repository {
        volume: VolumeRef,
        history: History,
    },
    /// A replaced persistent volume that no agent has sealed yet.
    DueSeal {
        volume: VolumeRef,
        since: u64,
    },
}

fn schedule_key(path: &str) -> String {
    format!("schedule {path}")
}

fn status_key(volume: &VolumeRef, copy: &str) -> String {
    format!("status {} {} {copy}", volume.role, volume.name)
}

fn repository_key(volume: &VolumeRef) -> String {
    format!("repository {}", volume.repository())
}

impl BackupEntry {
    pub fn key(&self) -> String {
        match self {
            BackupEntry::Target(_) => TARGET_KEY.to_owned(),
            BackupEntry::Schedule { path, .. } => schedule_key(path),
            BackupEntry::Status(status) => status_key(&status.volume, &status.copy),
            BackupEntry::Repository { volume, .. } => repository_key(volume),
            BackupEntry::DueSeal { volume, .. } => format!("seal {} {}", volume.role, volume.name),
        }
    }
}

#[derive(Clone, Debug)]
pub enum BackupChange {
    Target(Option<StoredTarget>),
    Schedule(Path, Option<Schedule>),
    /// A backup begins. Its volumes count as having backups from now on, since its end may go unnoticed.
    Began(Vec<Member>),
    /// It has ended, with this error.
    Ended(Vec<Member>, Option<String>),
    /// A volume's repository was opened or maintained, with this error.
    Checked(VolumeRef, Option<String>),
    Purged(VolumeRef),
    /// A backup has left these out, because they were replaced.
    Skipped(Vec<Member>),
    /// A restore or a move has made the successor of a persistent volume.
    Replaced(VolumeRef),
    /// The target has these backups.
    Found(Vec<BackupStatus>),
    /// A persistent volume was replaced, and is to be sealed as soon as an agent has it.
    SealDue(VolumeRef),
    /// It was sealed, or a user goes back to it.
    SealSettled(VolumeRef),
}

/// A copy of a volume that can be backed up.
#[derive(Clone, Debug)]
pub struct BackupSource {
    pub agent: String,
    pub member: Member,
    /// When its schedule was set.
    scheduled: u64,
    /// Volumes that share one of these are copied together.
    users: BTreeSet<String>,
}

impl BackupSource {
    /// This volume, and the scheduled ones of the same workloads.
    pub fn group(&self, all: &[BackupSource]) -> Vec<Member> {
        let volume = &self.member.volume;
        let joins = |other: &&BackupSource| {
            other.agent == self.agent
                && other.member.schedule.is_some()
                && !other.users.is_disjoint(&self.users)
                && other.member.volume != *volume
                && other.member.volume.repository() == volume.repository()
        };
        std::iter::once(self).chain(all.iter().filter(joins)).map(|one| one.member.clone()).collect()
    }
}

pub fn unix_secs(time: Timestamp) -> u64 {
    time.since(Timestamp::ZERO).as_secs()
}

impl VolumeTable {
    fn entry(&self, key: &str) -> Option<&BackupEntry> {
        self.backups.get(key).map(Arc::as_ref)
    }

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

    /// The volumes that wait for a seal, and since when.
    pub fn due_seals(&self) -> impl Iterator<Item = (u64, &VolumeRef)> {
        self.backups.values().filter_map(|entry| match &**entry {
            BackupEntry::DueSeal { volume, since } => Some((*since, volume)),
            _ => None,
        })
    }

    /// The schedule with the longest path, and when it was set. A persistent volume is at its app's path, or its role's.
    fn schedule_of(&self, volume: &VolumeRef) -> Option<(Schedule, u64)> {
        let own = volume.instance().map_or_else(|| volume.name.clone(), |(app, _)| app);
        let role = format!("/{}", volume.role);
        let above = [own.as_str(), role.as_str()]
            .into_iter()
            .flat_map(|path| std::iter::successors(Some(path), |path| Some(path.rsplit_once('/')?.0)));
        above.chain(["/"]).find_map(|path| match self.entry(&schedule_key(path))? {
            BackupEntry::Schedule { schedule, since, .. } => Some((*schedule, *since)),
            _ => None,
        })
    }

    pub fn sources<'a>(&self, agents: impl Iterator<Item = &'a Agent>) -> Vec<BackupSource> {
        let source = |agent: &str, volume: VolumeRef, copy: &str, users: BTreeSet<String>| {
            let (schedule, since) = self.schedule_of(&volume).unzip();
            let member = Member { volume, copy: copy.to_owned(), schedule, is_idle: false };
            BackupSource { agent: agent.to_owned(), member, scheduled: since.unwrap_or_default(), users }
        };
        let named = |record: &VolumeRecord| {
            let volume = VolumeRef { role: record.role().to_owned(), name: record.path.clone() };
            // Unrelated tasks of `tepui run` share this path.
            let users = record.workloads.iter().filter(|path| *path != "/").cloned().collect_tree();
            source(&record.agent_id, volume, &record.id, users)
        };
        let mut all: Vec<BackupSource> =
            self.map.all().filter(|it| it.state == Presence::Present).map(named).collect();
        for agent in agents {
            for resource in agent.total.volumes() {
                let name = resource.volume_id().unwrap_or_default().to_owned();
                let volume = VolumeRef { role: resource.reserved_for().to_string(), name };
                let users = volume.instance().map(|(app, _)| app).into_iter().collect_tree();
                let mut one = source(agent.facts.id.as_str(), volume, agent.facts.id.as_str(), users);
                let mut used = agent.used.values().flat_map(model::Resources::volumes);
                one.member.is_idle = !used.any(|it| it.volume_id() == resource.volume_id());
                all.push(one);
            }
        }
        all.retain(|source| source.member.volume.is_valid());
        all
    }
}

fn put(state: &mut State, entry: BackupEntry) {
    state.volume_work.unwritten.backups.insert(entry.key(), Some(entry.clone()));
    state.volumes.backups.insert(entry.key(), entry);
}

fn remove(state: &mut State, is_removed: impl Fn(&BackupEntry) -> bool) {
    let before = state.volumes.backups.clone();
    for (key, _) in before.iter().filter(|(_, entry)| is_removed(entry)) {
        state.volumes.backups.remove(key);
        state.volume_work.unwritten.backups.insert(key.clone(), None);
    }
}

fn settle_seal(state: &mut State, settled: &VolumeRef) {
    remove(state, |entry| matches!(entry, BackupEntry::DueSeal { volume, .. } if volume == settled));
}

fn add_due_seal(state: &mut State, volume: VolumeRef, since: u64) {
    let repository = volume.repository();
    put(state, BackupEntry::DueSeal { volume, since });
    let due: Vec<_> = state.volumes.due_seals().filter(|(_, one)| one.repository() == repository).collect();
    let oldest = due.iter().min().filter(|_| due.len() > MAX_DUE_SEALS).map(|(_, one)| VolumeRef::clone(one));
    if let Some(oldest) = oldest {
        settle_seal(state, &oldest);
    }
}

fn update_statuses(state: &mut State, members: Vec<Member>, update: impl Fn(&Member, &mut History)) {
    for member in members {
        let new = || History { since: unix_secs(state.now), ..History::default() };
        let mut history = state.volumes.history(&member).cloned().unwrap_or_else(new);
        update(&member, &mut history);
        put(state, BackupEntry::Status(BackupStatus { volume: member.volume, copy: member.copy, history }));
    }
}

/// Records a backup that a scan has found, unless a later one is known. Its schedule's timing stays.
fn add_found(state: &mut State, found: BackupStatus) {
    let History { succeeded, was_idle, .. } = found.history;
    let now = unix_secs(state.now);
    let known = match state.volumes.entry(&status_key(&found.volume, &found.copy)) {
        Some(BackupEntry::Status(status)) => status.history.clone(),
        _ => History { since: now, ..History::default() },
    };
    let time = Timestamp::ZERO + Duration::from_secs(succeeded.unwrap_or_default().min(now));
    let team = Path::of_role(&found.volume.role, None).top_level();
    let is_valid = found.volume.is_valid() && found.copy.len() <= MAX_COPY;
    if is_valid && known.succeeded < succeeded && !state.policy.grants.is_of_deleted_team(&team, time) {
        let history = History { succeeded, was_idle, ..known };
        put(state, BackupEntry::Status(BackupStatus { history, ..found }));
    }
}

/// Drops the oldest statuses of copies that no longer exist. Their backups stay.
fn trim_statuses(state: &mut State, repository: &str) {
    let table = &state.volumes;
    let mut past: Vec<_> = table.statuses().filter(|one| one.volume.repository() == repository).collect();
    if past.len() <= MAX_PAST_STATUSES {
        return;
    }
    let sources = table.sources(state.agents.values().map(|row| &**row));
    let live: BTreeSet<_> = sources.iter().map(|one| (&one.member.volume, &one.member.copy)).collect_tree();
    past.retain(|one| !live.contains(&(&one.volume, &one.copy)));
    past.sort_by_key(|one| one.history.ended.max(one.history.since));
    let oldest = past.iter().rev().skip(MAX_PAST_STATUSES);
    let keys: BTreeSet<String> = oldest.map(|one| status_key(&one.volume, &one.copy)).collect_tree();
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
    remove(state, |entry| match entry {
        BackupEntry::Schedule { path, .. } => team.covers(&Path::of(path)),
        BackupEntry::Status(BackupStatus { volume, .. })
        | BackupEntry::Repository { volume, .. }
        | BackupEntry::DueSeal { volume, .. } => team.covers(&Path::of_role(&volume.role, None)),
        BackupEntry::Target(_) => false,
    });
}

/// Removes the schedules from the files of a deleted stack. A volume that is kept keeps its own.
pub(in crate::logic) fn on_stack_deleted(state: &mut State, stack: &Path) {
    let map = state.volumes.map.clone();
    remove(state, |entry| {
        let BackupEntry::Schedule { path, schedule, .. } = entry else { return false };
        let is_own = path.rsplit_once('/').is_some_and(|(directory, _)| directory == stack.as_str());
        schedule.is_from_stack && is_own && map.copies(path).is_empty()
    });
}

/// Keeps a team from filling the registry.
fn check_room(state: &State, path: &Path) -> Result<(), String> {
    let team = path.top_level();
    let own = state.volumes.backups.values().filter(
        |entry| matches!(&***entry, BackupEntry::Schedule { path, .. } if team.covers(&Path::of(path))),
    );
    if state.policy.grants.team_id(&team).is_some() && own.count() >= MAX_TEAM_SCHEDULES {
        return Err(format!("{team} has {MAX_TEAM_SCHEDULES} schedules; remove some"));
    }
    Ok(())
}

pub(in crate::logic) fn on_call(state: &mut State, call: OperatorCall<'_>, change: BackupChange) {
    let is_member = is_member(&state.policy, &call.caller.subject());
    match apply(state, change, is_member) {
        Ok(()) => write(state, Some(call.id)),
        Err(why) => state.answer(call.id, Err(CallError::Conflict(why))),
    }
}

fn apply(state: &mut State, change: BackupChange, is_member: bool) -> Result<(), String> {
    let now = unix_secs(state.now);
    match change {
        BackupChange::Target(target) => {
            // The results were about another place. The names stay: its backups still exist, and it may be set again.
            if state.volumes.target().map(|old| &old.url) != target.as_ref().map(|new| &new.url) {
                for status in Vec::from_iter(state.volumes.statuses().cloned()) {
                    let history = History { since: now, ..History::default() };
                    put(state, BackupEntry::Status(BackupStatus { history, ..status }));
                }
            }
            remove(state, |entry| matches!(entry, BackupEntry::Target(_) | BackupEntry::Repository { .. }));
            if let Some(target) = target {
                put(state, BackupEntry::Target(target));
            }
        }
        BackupChange::Schedule(path, Some(schedule)) => {
            schedule.check(is_member).map_err(|why| why.to_string())?;
            if state.volumes.entry(&schedule_key(path.as_str())).is_none() {
                check_room(state, &path)?;
            }
            put(state, BackupEntry::Schedule { path: path.as_str().to_owned(), schedule, since: now });
        }
        BackupChange::Schedule(path, None) => {
            let key = schedule_key(path.as_str());
            state
                .volumes
                .entry(&key)
                .ok_or_else(|| format!("{path} has no schedule; `tepui volume schedule` lists all"))?;
            remove(state, |entry| entry.key() == key);
        }
        BackupChange::Began(members) => {
            if let Some(first) = members.first() {
                trim_statuses(state, &first.volume.repository());
            }
            update_statuses(state, members, |_, _| {});
        }
        BackupChange::Ended(members, error) => {
            update_statuses(state, members, |member, history| {
                history.is_replaced &= member.is_idle;
                if error.is_none() {
                    history.was_idle = member.is_idle;
                }
                // Both a client and the master report the end of a manual backup.
                if error.is_none() || history.error != error || now > history.ended + 1 {
                    history.record(now, error.clone());
                }
            });
        }
        BackupChange::Skipped(members) => update_statuses(state, members, |_, history| {
            *history = History {
                ended: now,
                failures: 0,
                error: None,
                was_idle: true,
                is_replaced: true,
                ..*history
            };
        }),
        BackupChange::Replaced(volume) => {
            for mut status in
                Vec::from_iter(state.volumes.statuses().filter(|it| it.volume == volume).cloned())
            {
                status.history.is_replaced = true;
                put(state, BackupEntry::Status(status));
            }
        }
        BackupChange::Found(all) => {
            for found in all {
                add_found(state, found);
            }
        }
        BackupChange::Checked(volume, error) => {
            let mut history = state.volumes.repository(&volume).cloned().unwrap_or_default();
            history.record(now, error);
            put(state, BackupEntry::Repository { volume, history });
        }
        BackupChange::SealDue(volume) => add_due_seal(state, volume, now),
        BackupChange::SealSettled(volume) => settle_seal(state, &volume),
        BackupChange::Purged(volume) => {
            remove(state, |entry| matches!(entry, BackupEntry::Status(status) if status.volume == volume));
        }
    }
    Ok(())
}

pub(super) fn problems(state: &State) -> Vec<Problem> {
    let table = &state.volumes;
    let mut problems = Vec::new();
    for entry in table.backups.values() {
        match &**entry {
            BackupEntry::Schedule { path, .. } if table.target().is_none() => {
                let cause = "its volumes have a backup schedule, but the cluster has no backup target";
                let remedy = "have an admin run `tepui volume target set`";
                problems.push(
                    Problem::warning("volume_backup_target", Subject::new("path", path), cause, remedy)
                        .owned_by(path),
                );
            }
            BackupEntry::Repository { volume, history: History { error: Some(why), .. } } => {
                let subject = Subject::new("repository", volume.repository());
                let cause = format!("its daily check has failed: {why}");
                problems.push(Problem::warning(
                    "volume_backup_target",
                    subject,
                    cause,
                    "examine it with `restic check`",
                ));
            }
            _ => {}
        }
    }
    if table.target().is_some() {
        let sources = table.sources(state.agents.values().map(|row| &**row));
        problems.extend(sources.iter().filter_map(|source| problem_of(state, source)));
        problems.extend(table.statuses().filter_map(|status| loss_of(state, status, &sources)));
    }
    problems
}

/// A persistent volume that was lost with its agent, and whose app goes on with other volumes.
fn loss_of(state: &State, status: &BackupStatus, sources: &[BackupSource]) -> Option<Problem> {
    let BackupStatus { volume, copy, history } = status;
    let (app, _) = volume.instance()?;
    let removed = state.agents.gone().get(&AgentId::from(copy.as_str()))?;
    let is_lost = history.succeeded.is_some()
        && !history.is_replaced
        && !history.was_idle
        && state.now.since(*removed) < LOSS_NOTICE
        && sources.iter().any(|one| one.users.contains(&app))
        && sources.iter().all(|one| one.member.volume != *volume);
    is_lost.then(|| {
        let cause = format!("its agent was removed, so {app} runs without its data, which has a backup");
        let remedy = format!("run `tepui volume restore {volume} --to=AGENT`");
        Problem::warning("volume_not_restored", Subject::new("volume", volume), cause, remedy)
            .owned_by(Path::of_role(&volume.role, None))
    })
}

fn problem_of(state: &State, source: &BackupSource) -> Option<Problem> {
    let Member { volume, schedule, .. } = &source.member;
    let never = History::default();
    // A new volume's first backup begins as soon as its agent is free.
    let history =
        state.volumes.history(&source.member).or_else(|| (!is_up(state, &source.agent)).then_some(&never))?;
    if history.is_replaced && source.member.is_idle {
        return None;
    }
    let subject = Subject::new("volume", volume);
    let remedy = format!("remove the cause, and run `tepui volume backup {volume}`");
    let problem = if schedule
        .is_some_and(|it| history.is_overdue(unix_secs(state.now), it.every_secs, source.scheduled))
    {
        let why = history.error.as_deref().unwrap_or("its agent is down or busy with other backups");
        Problem::critical("volume_backup_overdue", subject, format!("its backup is overdue: {why}"), remedy)
    } else {
        let cause = format!("its last backup has failed: {}", history.error.as_ref()?);
        Problem::warning("volume_backup_failed", subject, cause, remedy)
    };
    Some(problem.owned_by(Path::of_role(&volume.role, None)).on_agent(&source.agent))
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
