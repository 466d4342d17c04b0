//! Schedules of jobs: repeating intervals or cron lines.
//!
//! Runs have numbers, which increase with time. Those of an interval are 0, 1, 2 and so on. For a cron line not every
//! number has a run.

use serde::{Deserialize, Serialize};

use super::cron::CronLine;
use super::interval::Interval;
use super::time::Time;
use super::zone::Zone;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Schedule {
    Interval(Interval),
    Cron(CronLine),
}

impl Schedule {
    pub(super) fn zone(&self) -> &Zone {
        match self {
            Schedule::Interval(interval) => interval.zone(),
            Schedule::Cron(line) => line.zone(),
        }
    }

    /// When a run is due. The run must exist.
    pub fn due(&self, run: u64) -> Option<Time> {
        match self {
            Schedule::Interval(interval) => interval.due(run),
            Schedule::Cron(_) => Some(Time::from_millis(i64::try_from(run).ok()?.checked_mul(60_000)?)),
        }
    }

    /// The end of the due runs: all before this number are due at `now`, and none after it.
    pub fn due_end(&self, now: Time) -> u64 {
        match self {
            Schedule::Interval(interval) => interval.due_count(now),
            Schedule::Cron(_) => u64::try_from(now.millis().div_euclid(60_000) + 1).unwrap_or(0),
        }
    }

    /// The first run at or after a number; `None` after the last one.
    pub fn next(&self, from: u64) -> Option<u64> {
        match self {
            Schedule::Interval(interval) => {
                Some(from).filter(|n| interval.count().is_none_or(|count| *n < count))
            }
            Schedule::Cron(line) => line.next(from),
        }
    }

    /// The lowest number that a later run may have.
    pub(super) fn after(&self, run: u64) -> u64 {
        self.next(run + 1).unwrap_or(run + 1)
    }

    /// The last run in `from..end`.
    pub(super) fn last(&self, from: u64, end: u64) -> Option<u64> {
        if let Schedule::Interval(_) = self {
            return (from < end).then(|| end - 1);
        }
        let has_run_from = |from| self.next(from).is_some_and(|run| run < end);
        let first = self.next(from).filter(|run| *run < end)?;
        // Binary search: there is a run at or after `low`, but none at or after `high`.
        let (mut low, mut high) = (first, end);
        if !has_run_from(first + 1) {
            return Some(first);
        }
        while high - low > 1 {
            let middle = low + (high - low) / 2;
            if has_run_from(middle) { low = middle } else { high = middle }
        }
        Some(low)
    }

    /// The number of runs in `from..end`.
    pub(super) fn count(&self, from: u64, end: u64) -> u64 {
        match self {
            Schedule::Interval(_) => end.saturating_sub(from),
            Schedule::Cron(line) => line.count(from, end),
        }
    }

    /// Whether `other` means the same schedule, maybe beginning with a later run.
    pub(super) fn is_continued_by(&self, other: &Schedule) -> bool {
        match (self, other) {
            (Schedule::Interval(interval), Schedule::Interval(other)) => interval.is_continued_by(other),
            (schedule, other) => schedule == other,
        }
    }

    /// The schedule for a job that takes over the remaining runs, beginning with this one.
    pub(super) fn rest(&self, run: u64) -> Schedule {
        match self {
            Schedule::Interval(interval) => Schedule::Interval(interval.rest(run)),
            Schedule::Cron(line) => Schedule::Cron(line.clone()),
        }
    }

    /// The schedule as text, beginning with a run.
    pub fn text(&self, run: u64) -> String {
        match self {
            Schedule::Interval(interval) => interval.text(run),
            Schedule::Cron(line) => line.line().to_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn runs_of_cron_lines_are_found_and_counted() {
        let line = Schedule::Cron(CronLine::new("0 9-17 * * 1-5", Zone::utc()).unwrap());
        let minute = |text: &str| {
            let time: jiff::Timestamp = text.parse().unwrap();
            u64::try_from(time.as_second() / 60).unwrap()
        };
        // A Monday.
        let monday = minute("2026-06-29T09:00:00Z");
        let friday = minute("2026-06-26T17:00:00Z");
        assert_eq!(line.last(0, monday), Some(friday));
        assert_eq!(line.last(friday + 1, monday), None);
        assert_eq!(line.last(friday, monday + 1), Some(monday));
        assert_eq!((line.after(friday), line.next(friday)), (monday, Some(friday)));
        assert_eq!(line.count(minute("2026-06-22T00:00:00Z"), monday), 45);
        assert_eq!(line.count(minute("2025-06-30T00:00:00Z"), monday), 52 * 45);
        let due = line.due(monday).unwrap();
        assert_eq!(line.due_end(due), monday + 1);
    }
}
