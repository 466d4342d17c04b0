//! The changes of one directory's size between its walks.

use std::collections::BTreeSet;
use std::time::Duration;

use model::Instant;

use super::{Reading, WINDOW, Writer};

/// Time for which a reading is current, beyond the time that another walk would take.
const CURRENT_FOR: Duration = Duration::from_secs(2);

/// A change of size over the rule's two periods.
#[derive(Clone, Copy, Default)]
pub(super) struct Growth {
    since_mark: i128,
    pub(super) recent: i128,
}

impl Growth {
    /// The growth of several directories. Data that has moved between them cancels out.
    pub(super) fn total(parts: impl Iterator<Item = Growth>) -> u64 {
        let mut sum = Growth::default();
        for part in parts {
            sum.since_mark += part.since_mark;
            sum.recent += part.recent;
        }
        u64::try_from(sum.since_mark.max(sum.recent)).unwrap_or(0)
    }
}

/// The difference between two walks, by the times at which they began.
pub(super) struct Change {
    pub(super) from: Instant,
    pub(super) to: Instant,
    pub(super) amount: i128,
}

impl Change {
    /// The part in the minute before `end`, at an even rate. Walks of many files may be further apart than that.
    pub(super) fn recent_part(&self, end: Instant) -> i128 {
        if end.since(self.from) <= WINDOW {
            return self.amount;
        }

        let overlap = (self.to + WINDOW).micros() - end.micros();
        let length = self.to.micros() - self.from.micros();
        self.amount * i128::from(overlap.max(0)) / i128::from(length.max(1))
    }
}

pub(super) struct Directory {
    pub(super) last: Reading,
    /// Who could last write there. They stay after their exit if they have left something.
    pub(super) writers: BTreeSet<Writer>,
    pub(super) has_data: bool,
    /// The lowest amount since the disk is watched.
    least: u64,
    since_mark: i128,
    changes: Vec<Change>,
}

impl Directory {
    /// The first walk is the baseline.
    pub(super) fn new(last: Reading) -> Directory {
        let writers = last.writers.iter().cloned().collect();
        Directory {
            writers,
            has_data: last.has_data,
            least: last.amount,
            since_mark: 0,
            changes: Vec::new(),
            last,
        }
    }

    pub(super) fn add_writers(&mut self, launch: &Reading) {
        self.writers.extend(launch.writers.iter().cloned());
        self.last.writers.clone_from(&launch.writers);
        self.has_data |= launch.has_data;
    }

    pub(super) fn update(&mut self, reading: Reading, marked_since: Option<Instant>) {
        let since = self.last.begun;
        if reading.begun < since {
            return;
        }

        let amount = i128::from(reading.amount) - i128::from(self.last.amount);
        self.changes.retain(|change| reading.begun.since(change.to) <= WINDOW);
        if amount != 0 {
            self.changes.push(Change { from: since, to: reading.begun, amount });
        }
        if marked_since.is_some_and(|mark| since >= mark) {
            self.since_mark += amount;
        }
        self.least = self.least.min(reading.amount);

        if !reading.writers.is_empty() || reading.amount == self.least {
            self.writers = reading.writers.iter().cloned().collect();
        }
        self.has_data |= reading.has_data;
        self.last = reading;
    }

    pub(super) fn clear_mark(&mut self) {
        self.since_mark = 0;
    }

    pub(super) fn holders(&self) -> BTreeSet<&str> {
        let names: BTreeSet<&str> = self.writers.iter().map(|writer| writer.name.as_str()).collect();
        if names.is_empty() { BTreeSet::from([self.last.holder.as_str()]) } else { names }
    }

    /// What has been added since the disk is watched.
    pub(super) fn gain(&self) -> u64 {
        self.last.amount - self.least
    }

    pub(super) fn growth(&self, now: Instant) -> Growth {
        // Nothing is known about the time that the last walk took.
        let end = self.last.begun + now.since(self.last.ended);
        let recent = self.changes.iter().map(|change| change.recent_part(end)).sum();
        Growth { since_mark: self.since_mark, recent }
    }

    /// The growth without what an old walk has found, which may have been deleted since.
    pub(super) fn proven_growth(&self, now: Instant) -> Growth {
        let growth = self.growth(now);
        let is_current = now.since(self.last.ended) <= CURRENT_FOR + self.last.ended.since(self.last.begun);
        if is_current {
            growth
        } else {
            Growth { since_mark: growth.since_mark.min(0), recent: growth.recent.min(0) }
        }
    }
}
