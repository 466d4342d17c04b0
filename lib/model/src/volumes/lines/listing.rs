//! The snapshots of one repository, as one cluster sees them. Lists, restores and retention all choose from here.

use std::collections::{BTreeMap, BTreeSet};

use super::history::family;
use super::{Line, LineSummary, Snapshot, UNTAGGED};
use crate::volumes::backups::{BackupStatus, History, MAX_PAST_STATUSES};
use crate::volumes::transfers::{Backup, BackupCompleteness, Companion, Member, VolumeRef};

const DAY_MS: u64 = 86_400_000;

/// Which backups stay.
#[derive(Clone, Copy, Debug, Default)]
pub struct Retention {
    /// This many of the newest ones, and at least one.
    pub last: usize,
    /// The newest one of each of this many days in UTC.
    pub daily: usize,
    /// All that are younger than this many milliseconds.
    pub within_ms: u64,
}

/// What a deletion does to a repository, in this order.
#[derive(Debug, Default)]
pub struct Deletion {
    /// Is saved first, so that the sets which lose their last part stay complete.
    pub note: Option<Snapshot>,
    /// The snapshots to forget, with the notes that nothing needs afterwards.
    pub ids: Vec<String>,
}

/// See the module.
#[derive(Debug)]
pub struct Listing<'a> {
    repository: &'a str,
    /// With `None`, all backups count as those of this cluster.
    line: Option<&'a Line>,
    /// Oldest first.
    backups: Vec<Snapshot>,
    notes: Vec<Snapshot>,
    complete_sets: BTreeSet<String>,
    /// The order of each line's last backup.
    ends: BTreeMap<String, u64>,
}

fn is_last_part(snapshot: &Snapshot) -> bool {
    snapshot.part.as_ref().is_some_and(|part| part.number == part.size)
}

impl<'a> Listing<'a> {
    /// `snapshots` are all that the repository has.
    pub fn new(repository: &'a str, line: Option<&'a Line>, snapshots: Vec<Snapshot>) -> Listing<'a> {
        let (mut backups, notes): (Vec<_>, Vec<_>) = snapshots.into_iter().partition(Snapshot::is_backup);
        backups.sort_by_key(|snapshot| (snapshot.backup.rank(), snapshot.backup.time_ms));
        let complete_sets = notes.iter().flat_map(|note| note.completed_sets.clone()).collect();
        let mut listing =
            Listing { repository, line, backups: Vec::new(), notes, complete_sets, ends: BTreeMap::new() };
        for snapshot in backups {
            listing.push(snapshot);
        }
        listing
    }

    /// Adds a backup that follows all others.
    pub fn push(&mut self, snapshot: Snapshot) {
        if is_last_part(&snapshot) {
            self.complete_sets.insert(snapshot.backup.set.clone());
        }
        self.ends.insert(snapshot.backup.line.clone(), snapshot.backup.rank());
        self.backups.push(snapshot);
    }

    /// The line and the order of a backup that `host` makes at a time of the servers, in milliseconds since the epoch.
    pub fn next(&self, host: &str, time_ms: u64) -> Snapshot {
        let last_order = self.backups.last().map_or(0, |snapshot| snapshot.backup.rank());
        let order = Some(time_ms.max(last_order.saturating_add(1)));
        let mut next =
            Snapshot { backup: Backup { time_ms, order, ..Backup::default() }, ..Snapshot::default() };
        if let Some(line) = self.line {
            next.backup.line.clone_from(&line.id);
            next.line_began = line.began;
            host.clone_into(&mut next.host);
            next.ancestors = line
                .ancestors
                .iter()
                .map(|ancestor| (ancestor.id.clone(), self.reach_of(&ancestor.id)))
                .collect();
        }
        next
    }

    /// The order of an ancestor's last inherited backup here; `None` if it is unknown, or `id` is not an ancestor.
    fn reach_of(&self, id: &str) -> Option<u64> {
        let reach = self.line?.ancestor(id)?.reach.as_ref()?;
        Some(reach.get(self.repository).copied().unwrap_or(0))
    }

    /// Whether a backup belongs to the cluster's history, and if so whether its set is complete.
    pub fn standing(&self, snapshot: &Snapshot) -> BackupCompleteness {
        let backup = &snapshot.backup;
        let is_seen = match self.line {
            None => true,
            Some(line) if backup.line == line.id => true,
            Some(line) if line.is_undecided => false,
            Some(_) if backup.line.is_empty() => true,
            Some(line) => {
                line.ancestor(&backup.line).is_some()
                    && self.reach_of(&backup.line).is_none_or(|reach| backup.rank() <= reach)
            }
        };
        if !is_seen {
            BackupCompleteness::OtherLine
        } else if snapshot.part.is_some() && !self.complete_sets.contains(&backup.set) {
            BackupCompleteness::Partial
        } else {
            BackupCompleteness::Complete
        }
    }

    /// The backups of all lines, oldest first.
    pub fn all(&self) -> &[Snapshot] {
        &self.backups
    }

    /// The backups that the cluster sees, oldest first.
    pub fn seen(&self) -> impl DoubleEndedIterator<Item = &Snapshot> {
        self.backups.iter().filter(|snapshot| self.standing(snapshot) != BackupCompleteness::OtherLine)
    }

    /// A volume's backups of all lines as clients get them, oldest first.
    pub fn backups_of(&self, volume: &VolumeRef) -> Vec<Backup> {
        let mut sets: BTreeMap<&str, Vec<Companion>> = BTreeMap::new();
        for snapshot in self.backups.iter().filter(|snapshot| snapshot.part.is_some()) {
            if let Some(other) = snapshot.volume.as_ref().filter(|other| *other != volume) {
                let companion = Companion { volume: other.clone(), id: snapshot.backup.id.clone() };
                sets.entry(&snapshot.backup.set).or_default().push(companion);
            }
        }
        let describe = |snapshot: &Snapshot| Backup {
            standing: self.standing(snapshot),
            is_shared: self.is_shared(snapshot),
            companions: sets.get(snapshot.backup.set.as_str()).cloned().unwrap_or_default(),
            ..snapshot.backup.clone()
        };
        self.backups
            .iter()
            .filter(|snapshot| snapshot.volume.as_ref() == Some(volume))
            .map(describe)
            .collect()
    }

    /// The last backup of each copy of a volume, newest first; a partial one only for a copy without a complete one. Until
    /// a line is chosen all lines count, so that no volume starts empty meanwhile.
    pub fn last_backups(&self) -> Vec<BackupStatus> {
        let is_undecided = self.line.is_some_and(|line| line.is_undecided);
        let mut backups: Vec<&Snapshot> =
            if is_undecided { self.backups.iter().collect() } else { self.seen().collect() };
        backups.sort_by_key(|snapshot| self.standing(snapshot) != BackupCompleteness::Partial);
        let names: BTreeSet<&VolumeRef> =
            backups.iter().copied().filter_map(|snapshot| snapshot.volume.as_ref()).collect();

        let mut copies = BTreeSet::new();
        let mut statuses = Vec::new();
        for Snapshot { backup, volume, is_idle, former_names, .. } in backups.into_iter().rev() {
            if let Some(volume) = volume
                && !backup.copy.is_empty()
                && statuses.len() < MAX_PAST_STATUSES
                && copies.insert((volume, &backup.copy))
            {
                let history = History {
                    succeeded: Some(backup.time_ms / 1000),
                    was_idle: *is_idle,
                    moment: backup.moment.as_ref().map(|moment| moment.id.clone()),
                    predecessor: former_names.iter().find(|name| names.contains(name)).cloned(),
                    ..History::default()
                };
                statuses.push(BackupStatus { volume: volume.clone(), copy: backup.copy.clone(), history });
            }
        }
        statuses
    }

    /// What this repository shows of each line.
    pub fn lines(&self) -> Vec<LineSummary> {
        let mut last = BTreeMap::new();
        last.extend(self.backups.iter().map(|snapshot| (&snapshot.backup.line, snapshot)));
        let here = |order: u64| (self.repository.to_owned(), order);
        let summarize = |snapshot: &Snapshot| {
            let backup = &snapshot.backup;
            let ancestors = snapshot.ancestors.iter();
            LineSummary {
                id: if backup.line.is_empty() { UNTAGGED.to_owned() } else { backup.line.clone() },
                host: snapshot.host.clone(),
                began: snapshot.line_began,
                last_ms: backup.time_ms,
                reach: [here(backup.rank())].into(),
                ancestors: ancestors
                    .map(|(id, reach)| (id.clone(), reach.map(here).into_iter().collect()))
                    .collect(),
            }
        };
        last.into_values().map(summarize).collect()
    }

    /// Whether the cluster has found a line in its target, whose cluster may well be alive.
    fn has_joined(&self, id: &str) -> bool {
        self.line.and_then(|line| line.ancestor(id)).is_some_and(|ancestor| ancestor.is_joined)
    }

    /// Whether another cluster may need a backup, so that a purge takes it only by its id.
    pub fn is_shared(&self, snapshot: &Snapshot) -> bool {
        self.standing(snapshot) == BackupCompleteness::OtherLine
            || !self.is_owned(&snapshot.backup)
            || (snapshot.backup.line.is_empty() && self.has_joined(UNTAGGED))
    }

    /// Whether a backup that the cluster sees is its alone. An ancestor that has gone on, or may have, still needs its own.
    fn is_owned(&self, backup: &Backup) -> bool {
        if backup.line.is_empty() || self.line.is_none_or(|line| line.id == backup.line) {
            return true;
        }
        !self.has_joined(&backup.line) && self.ends.get(&backup.line).copied() <= self.reach_of(&backup.line)
    }

    /// Those of a history, oldest first, that a retention doesn't keep. A partial set takes no place, and stays as long as
    /// a complete one would: it may be a complete one of which plain restic has deleted a part.
    fn expired_among<'s>(
        &self,
        history: Vec<&'s Snapshot>,
        retention: Retention,
        now_ms: u64,
    ) -> Vec<&'s Snapshot> {
        let mut newer_count = 0;
        let mut days = BTreeSet::new();
        let mut expired = Vec::new();
        // Backups from the future stay and take no places, since either their clock or this one is wrong.
        for snapshot in history.into_iter().rev().filter(|snapshot| snapshot.backup.time_ms <= now_ms) {
            let time_ms = snapshot.backup.time_ms;
            let day = time_ms / DAY_MS;
            let is_among_last = newer_count < retention.last.max(1);
            let is_last_of_day = days.len() < retention.daily && !days.contains(&day);
            let is_kept = is_among_last || is_last_of_day || now_ms - time_ms < retention.within_ms;

            if self.standing(snapshot) == BackupCompleteness::Complete {
                newer_count += 1;
                days.insert(day);
            }
            if !is_kept && self.is_owned(&snapshot.backup) {
                expired.push(snapshot);
            }
        }
        expired
    }

    /// The expired backups in the repository of the cluster's state, or in that of its images.
    pub fn expired(&self, retention: Retention, now_ms: u64) -> Vec<&Snapshot> {
        self.expired_among(self.seen().collect(), retention, now_ms)
    }

    /// The backups that the cluster sees of a volume's copy and of those before it, oldest first.
    fn history_of(&self, member: &Member) -> Vec<&Snapshot> {
        let has_name = |snapshot: &&Snapshot| {
            snapshot
                .volume
                .as_ref()
                .is_some_and(|name| *name == member.volume || member.former_names.contains(name))
        };
        let mut history: Vec<&Snapshot> = self.seen().filter(has_name).collect();
        // Marathon never uses a name for other data.
        if member.volume.instance().is_none() {
            let backups: Vec<&Backup> = history.iter().map(|snapshot| &snapshot.backup).collect();
            let family = family(&member.copy, &member.replaces, backups.into_iter());
            history.retain(|snapshot| family.contains(snapshot.backup.copy.as_str()));
        }
        history
    }

    /// The scheduled backups of a volume that its schedule doesn't keep, also those of the copies that it has replaced.
    pub fn expired_of(&self, member: &Member, now_ms: u64) -> Vec<&Snapshot> {
        let Some(schedule) = member.schedule else { return Vec::new() };
        let mut history = self.history_of(member);
        let copy_of = |snapshot: &Snapshot| (snapshot.volume.clone(), snapshot.backup.copy.clone());
        let current = (Some(member.volume.clone()), member.copy.clone());
        let Some(start) = history.iter().position(|snapshot| copy_of(snapshot) == current) else {
            return Vec::new();
        };
        // A copy that is backed up beside the current one is still in use somewhere, and has its own retention.
        let mut rivals: BTreeSet<_> = history[start..].iter().copied().map(copy_of).collect();
        if self.has_joined(UNTAGGED) {
            rivals.extend(
                history.iter().copied().filter(|snapshot| snapshot.backup.line.is_empty()).map(copy_of),
            );
        }
        rivals.remove(&current);
        history.retain(|snapshot| !rivals.contains(&copy_of(snapshot)));

        // The last backup before a revert has writes that no later one has.
        let kept: Vec<&str> =
            member.reverts.iter().filter_map(|time_ms| self.last_before(&history, *time_ms)).collect();
        history.retain(|snapshot| {
            snapshot.backup.is_scheduled() && !kept.contains(&snapshot.backup.id.as_str())
        });
        let retention =
            Retention { last: schedule.keep as usize, daily: schedule.keep_daily as usize, within_ms: 0 };
        let mut expired = self.expired_among(history, retention, now_ms);
        expired.retain(|snapshot| {
            snapshot.backup.moment.as_ref().is_none_or(|moment| !member.kept_moments.contains(&moment.id))
        });
        expired
    }

    /// The id of the complete backup with the newest data up to a time.
    fn last_before<'s>(&self, history: &[&'s Snapshot], time_ms: u64) -> Option<&'s str> {
        let complete = history
            .iter()
            .copied()
            .filter(|snapshot| self.standing(snapshot) == BackupCompleteness::Complete);
        let earlier = complete.map(|snapshot| &snapshot.backup).filter(|backup| backup.time_ms <= time_ms);
        earlier.max_by_key(|backup| backup.time_ms).map(|backup| backup.id.as_str())
    }

    /// Plans the deletion of some backups.
    pub fn deletion(&self, deleted: &[&Snapshot]) -> Deletion {
        let mut ids: BTreeSet<&String> = deleted.iter().map(|snapshot| &snapshot.backup.id).collect();
        let remaining = self.backups.iter().filter(|snapshot| !ids.contains(&snapshot.backup.id));
        let remaining_sets: BTreeSet<&String> = remaining.map(|snapshot| &snapshot.backup.set).collect();
        let last_parts = deleted.iter().filter(|snapshot| is_last_part(snapshot));
        let mut completed_sets: Vec<String> =
            last_parts.map(|snapshot| snapshot.backup.set.clone()).collect();
        completed_sets.retain(|set| remaining_sets.contains(set));
        for note in self.notes.iter().filter(|note| !note.completed_sets.is_empty()) {
            if !note.completed_sets.iter().any(|set| remaining_sets.contains(set)) {
                ids.insert(&note.backup.id);
            }
        }
        let note = (!completed_sets.is_empty()).then(|| Snapshot { completed_sets, ..Snapshot::default() });
        Deletion { note, ids: ids.into_iter().cloned().collect() }
    }
}
