//! Attributes the changes of one directory's size to its writers.

use std::collections::BTreeMap;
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
    pub(super) fn amount(self) -> u64 {
        u64::try_from(self.since_mark.max(self.recent)).unwrap_or(0)
    }

    /// The growth of several directories. Data that has moved between them cancels out.
    pub(super) fn total(parts: impl Iterator<Item = Growth>) -> u64 {
        let mut sum = Growth::default();
        for part in parts {
            sum.since_mark += part.since_mark;
            sum.recent += part.recent;
        }
        sum.amount()
    }

    pub(super) fn without_gains(self) -> Growth {
        Growth { since_mark: self.since_mark.min(0), recent: self.recent.min(0) }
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

/// One workload's part in a directory.
#[derive(Default)]
struct Account {
    /// When it was last seen able to write; none once a walk has begun without it.
    seen: Option<Instant>,
    since_mark: i128,
    changes: Vec<Change>,
}

impl Account {
    fn growth(&self, end: Instant) -> Growth {
        let recent = self.changes.iter().map(|change| change.recent_part(end)).sum();
        Growth { since_mark: self.since_mark, recent }
    }
}

pub(super) struct Directory {
    pub(super) last: Reading,
    accounts: BTreeMap<Writer, Account>,
}

impl Directory {
    /// The first walk is the baseline.
    pub(super) fn new(reading: Reading) -> Directory {
        let account = || Account { seen: Some(reading.begun), ..Account::default() };
        let accounts = reading.writers.iter().map(|writer| (writer.clone(), account())).collect();
        Directory { last: reading, accounts }
    }

    pub(super) fn add_writer(&mut self, writer: &Writer, at: Instant) {
        let account = self.accounts.entry(writer.clone()).or_default();
        account.seen = account.seen.max(Some(at));
    }

    pub(super) fn has_writer(&self, writer: &Writer) -> bool {
        self.accounts.get(writer).is_some_and(|account| account.seen.is_some())
    }

    pub(super) fn update(&mut self, reading: Reading, marked_since: Option<Instant>) {
        let since = self.last.begun;
        if reading.begun < since {
            return;
        }
        if reading.edition != self.last.edition {
            *self = Directory::new(reading);
            return;
        }

        for writer in &reading.writers {
            self.add_writer(writer, reading.begun);
        }

        let change = i128::from(reading.amount) - i128::from(self.last.amount);
        self.accounts.retain(|_, account| {
            // A cleanup also relieves former writers.
            if change < 0 || (change > 0 && account.seen.is_some()) {
                account.changes.push(Change { from: since, to: reading.begun, amount: change });
                if marked_since.is_some_and(|mark| since >= mark) {
                    account.since_mark += change;
                }
            }
            account.changes.retain(|change| reading.begun.since(change.to) <= WINDOW);
            account.seen.take_if(|seen| *seen < reading.begun);
            account.seen.is_some() || account.growth(reading.begun).amount() > 0
        });
        self.last = reading;
    }

    pub(super) fn clear_mark(&mut self) {
        for account in self.accounts.values_mut() {
            account.since_mark = 0;
        }
    }

    pub(super) fn is_current(&self, now: Instant) -> bool {
        now.since(self.last.ended) <= CURRENT_FOR + self.last.ended.since(self.last.begun)
    }

    pub(super) fn growth(&self, now: Instant) -> impl Iterator<Item = (&Writer, Growth)> {
        // Nothing is known about the time that the last walk took.
        let end = self.last.begun + now.since(self.last.ended);
        self.accounts.iter().map(move |(writer, account)| (writer, account.growth(end)))
    }
}
