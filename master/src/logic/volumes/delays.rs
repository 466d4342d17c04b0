//! Counts down the records that wait: delayed purges, former schedules, and the results of operations.
//!
//! Only time that a leader has measured on its monotonic clock counts. So neither a jump of the wall clock, nor a start
//! with a wrong one, nor an outage shortens the time that an admin has to cancel a purge. The time that is left is stored
//! each hour, and a new leader continues from there. The stored date is for users.

use std::collections::BTreeMap;
use std::time::Duration;

use model::Instant;
use model::volumes::backups::DuePurge;

use super::backups::unix_secs;
use super::entries::{BackupEntry, put, remove};
use super::operations::RESULT_TIME;
use crate::logic::state::State;
use crate::logic::timers::Timer;

/// The seconds after which the time that is left is stored again. A failover loses what was counted since.
const SAVE_INTERVAL: u64 = 3600;
/// A stored date that is wrong by more seconds is corrected.
const DATE_TOLERANCE: u64 = 60;

#[derive(Debug, Default)]
pub(super) struct Delays {
    /// When each record has waited long enough, by its key.
    ends: BTreeMap<String, Instant>,
    timer: Option<Instant>,
}

impl Delays {
    /// Makes the next review count from what a record says, since it has changed.
    pub(super) fn restart(&mut self, key: &str) {
        self.ends.remove(key);
    }
}

/// The seconds that a record says it has left; `None` if it doesn't wait.
fn stored_secs(entry: &BackupEntry, now: u64) -> Option<u64> {
    match entry {
        BackupEntry::Purge(purge) if purge.is_due() => None,
        BackupEntry::Purge(DuePurge { due, left_secs, .. })
        | BackupEntry::FormerSchedule { due, left_secs, .. } => {
            Some(left_secs.unwrap_or(due.saturating_sub(now)))
        }
        BackupEntry::Operation(operation) if operation.is_over() => {
            Some((operation.since + RESULT_TIME).saturating_sub(now).min(RESULT_TIME))
        }
        _ => None,
    }
}

/// The record with `left` seconds to wait; `None` if the stored one is close enough.
fn updated(entry: &BackupEntry, now: u64, left: u64) -> Option<BackupEntry> {
    let mut entry = entry.clone();
    let date = now.saturating_add(left);
    let (due, left_secs) = match &mut entry {
        BackupEntry::Purge(DuePurge { before_ms, due, left_secs, .. }) => {
            // If the clock was ahead at the request, later backups are dated before the cutoff. Moving it back spares them.
            if *due > date.saturating_add(DATE_TOLERANCE) {
                *before_ms = before_ms.saturating_sub((*due - date).saturating_mul(1000));
            }
            (due, left_secs)
        }
        BackupEntry::FormerSchedule { due, left_secs, .. } => (due, left_secs),
        _ => return None,
    };
    let is_recent = left_secs.is_some_and(|stored| left > 0 && stored < left + SAVE_INTERVAL);
    if is_recent && due.abs_diff(date) <= DATE_TOLERANCE {
        return None;
    }
    *due = date;
    *left_secs = Some(left);
    Some(entry)
}

/// Stores the time that each record has left, ends the delays that are over, and plans the next review.
pub(in crate::logic) fn review(state: &mut State) {
    let now = state.now;
    let date = unix_secs(now.wall);
    let known_ends = std::mem::take(&mut state.volume_work.delays.ends);
    let entries =
        ["former", "purge", "operation"].into_iter().flat_map(|kind| state.volumes.entries_of(kind));
    let waiting: Vec<(u64, BackupEntry)> =
        entries.filter_map(|entry| Some((stored_secs(entry, date)?, entry.clone()))).collect();

    let mut ends = BTreeMap::new();
    for (stored_left, entry) in waiting {
        let key = entry.key();
        let end = known_ends.get(&key).copied().unwrap_or(now + Duration::from_secs(stored_left));
        // Rounded up to whole seconds, so that a delay never ends early.
        let left = end.since(now);
        let left = left.as_secs() + u64::from(left.subsec_micros() > 0);

        // A purge whose delay is over keeps its record, which is then due.
        if left == 0 && !matches!(entry, BackupEntry::Purge(_)) {
            remove(state, |other| *other == entry);
        } else if let Some(entry) = updated(&entry, date, left) {
            put(state, entry);
        }
        if left > 0 {
            ends.insert(key, end);
        }
    }

    let next_review = ends.values().min().map(|end| (*end).min(now + Duration::from_secs(SAVE_INTERVAL)));
    let delays = &mut state.volume_work.delays;
    delays.ends = ends;
    delays.timer.take_if(|timer| *timer <= now);
    if let Some(next_review) = next_review
        && delays.timer.is_none_or(|timer| next_review < timer)
    {
        delays.timer = Some(next_review);
        state.timers.set(next_review, Timer::BackupDelays);
    }
}
