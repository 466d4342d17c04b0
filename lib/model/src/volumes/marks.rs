//! Marks, by which a volume is recognised that has gone back in time, as after a revert to a VM's snapshot.
//!
//! A mark is a number beside a copy's data, which its agent raises after each backup and import. It is 0 before the first.
//! The master remembers the highest one that was reported. Marks follow the servers' time where they can, so that two
//! histories of one copy don't reach the same number.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// Label that the master adds to a task, with its [`ExpectedMarks`].
pub const MARKS_LABEL: &str = "tepui.volume-marks";

/// The marks that volumes have had, by path or persistence id.
pub type ExpectedMarks = BTreeMap<String, u64>;

/// What a job needs to check and raise marks.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Marking {
    /// Those of the job's volumes.
    pub expected: ExpectedMarks,
    /// The master's time, in milliseconds since the epoch.
    pub time_ms: u64,
}

impl Marking {
    /// The next mark of a volume, which is above all of its earlier ones whatever the clock says.
    pub fn next(&self, volume: &str, found: Option<u64>) -> u64 {
        let highest = found.max(self.expected.get(volume).copied()).unwrap_or(0);
        highest.saturating_add(1).max(self.time_ms)
    }
}

/// Whether a copy is older than it once was. `found` is `None` if its mark can't be read, which proves nothing.
pub fn is_reverted(expected: Option<u64>, found: Option<u64>) -> bool {
    found.is_some() && found < expected
}

/// The refusal to use a reverted volume, with its name.
#[derive(Debug, thiserror::Error)]
#[error("{0} is older than its last backup or import; `tepui status` says how to restore or accept it")]
pub struct Reverted(pub String);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_lower_mark_shows_a_revert() {
        let verdicts = [None, Some(0), Some(5), Some(6)].map(|found| is_reverted(Some(5), found));
        assert_eq!(verdicts, [false, true, false, false]);
        assert!(!is_reverted(None, Some(0)));
    }

    #[test]
    fn marks_rise_under_a_clock_that_is_behind() {
        let marking = Marking { expected: [("/a".to_owned(), 50)].into(), time_ms: 10 };
        assert_eq!([None, Some(3), Some(70)].map(|found| marking.next("/a", found)), [51, 51, 71]);
        assert_eq!(marking.next("/b", Some(3)), 10);
    }
}
