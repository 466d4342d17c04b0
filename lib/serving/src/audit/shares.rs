//! Keeps one user from pushing all other entries out of the audit log. Does no I/O.
//!
//! Repeated refusals become one entry. Changes can't be aggregated, so each user has a share of the log per day.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use model::overview::AuditEntry;

use crate::client_limits::{Bucket, Rate};

/// The refusals of one user that get entries of their own.
const SINGLE_REFUSALS: Rate = (100, Duration::from_secs(3600));
const DAY: Duration = Duration::from_secs(86_400);
const MIN_DAILY_BYTES: u64 = 1 << 20;
/// Bytes of an entry without its texts.
const ENTRY_OVERHEAD: usize = 200;

#[derive(Debug, Default)]
pub(super) struct Shares {
    users: BTreeMap<String, User>,
}

#[derive(Debug, Default)]
struct User {
    refusals: Bucket,
    /// The latest of the refusals that are not written yet, with their number.
    repeated: Option<AuditEntry>,
    /// The time at which the user has the whole share again.
    refilled: Option<Instant>,
}

pub(super) fn is_refusal(entry: &AuditEntry) -> bool {
    !entry.allowed || entry.status.is_some_and(|status| (400..500).contains(&status))
}

impl Shares {
    /// Counts an entry of a log with `log_size` bytes. Returns it unless it was aggregated.
    pub(super) fn count(&mut self, entry: AuditEntry, log_size: u64, now: Instant) -> Option<AuditEntry> {
        let Some(name) = &entry.who else { return Some(entry) };
        let user = self.users.entry(name.clone()).or_default();
        if !is_refusal(&entry) {
            let text_bytes =
                serde_json::to_vec(&(&entry.action, &entry.target, &entry.summary, &entry.affected_paths))
                    .map_or(0, |json| json.len());
            // A user's daily share is a tenth of the log. Each entry delays the refill by its fraction of a day.
            let share_fraction =
                (ENTRY_OVERHEAD + text_bytes) as f64 / (log_size / 10).max(MIN_DAILY_BYTES) as f64;
            user.refilled = Some(user.refilled.map_or(now, |at| at.max(now)) + DAY.mul_f64(share_fraction));
        } else if user.refusals.take(now, SINGLE_REFUSALS).is_err() {
            self.aggregate(entry);
            return None;
        }
        Some(entry)
    }

    /// Adds a refusal to its user's aggregate.
    pub(super) fn aggregate(&mut self, entry: AuditEntry) {
        let user = self.users.entry(entry.who.clone().unwrap_or_default()).or_default();
        let earlier = user.repeated.take().and_then(|earlier| earlier.repeated).unwrap_or(0);
        user.repeated = Some(AuditEntry { repeated: Some(earlier + 1), ..entry });
    }

    pub(super) fn take_aggregates(&mut self) -> Vec<AuditEntry> {
        self.users.values_mut().filter_map(|user| user.repeated.take()).collect()
    }

    /// The time until a user's next change fits into the share; none if it fits now.
    pub(super) fn wait_for_change(&self, name: &str, now: Instant) -> Option<Duration> {
        // The share is used up while its refill time is more than a day ahead.
        self.users.get(name)?.refilled?.checked_duration_since(now + DAY)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(allowed: bool) -> AuditEntry {
        AuditEntry { who: Some("anna".to_owned()), allowed, ..AuditEntry::default() }
    }

    #[test]
    fn refusals_are_aggregated_and_changes_are_throttled() {
        let mut shares = Shares::default();
        let now = Instant::now();
        assert_eq!((0..18_000).filter_map(|_| shares.count(entry(false), 0, now)).count(), 100);
        assert_eq!(shares.take_aggregates()[0].repeated, Some(17_900));
        assert_eq!(shares.wait_for_change("anna", now), None);
        assert_eq!((0..6000).filter_map(|_| shares.count(entry(true), 0, now)).count(), 6000);
        let wait = shares.wait_for_change("anna", now).unwrap();
        assert_eq!(shares.wait_for_change("ben", now), None);
        assert_eq!(shares.wait_for_change("anna", now + wait + Duration::from_secs(1)), None);
    }
}
