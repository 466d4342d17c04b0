//! Notifications to the owners of jobs.

use api::JobName;

use super::state::{HistoryEntry, JobState, Outcome, Reason};
use super::time::Time;

/// A notification to a job's owners.
#[derive(Clone, Debug)]
pub struct Notice {
    pub job: JobName,
    pub at: Time,
    /// The job at that time.
    pub state: JobState,
    pub kind: NoticeKind,
}

#[derive(Clone, PartialEq, Debug)]
pub enum NoticeKind {
    /// A run failed, and so did all its retries.
    Failed(HistoryEntry),
    /// A run's task was lost, so its outcome is unknown.
    Lost(HistoryEntry),
    /// Runs were not started within their window.
    Missed(HistoryEntry, Reason),
    /// The job was disabled after this many failures.
    Disabled(u64),
    /// Its last run has ended.
    Finished,
    Deleted,
}

impl JobState {
    /// The notifications about outcomes that were added since the history had `previous_length` entries.
    pub(super) fn new_notices(&self, previous_length: u64) -> Vec<NoticeKind> {
        let history = &self.record.history;
        let added_count =
            usize::try_from(self.record.history_length.saturating_sub(previous_length)).unwrap_or(usize::MAX);
        let first = history.len().saturating_sub(added_count);
        let notice_at = |i: usize| {
            let entry = history[i].clone();
            Some(match entry.outcome {
                Outcome::Succeeded | Outcome::Killed => return None,
                Outcome::Failed => NoticeKind::Failed(entry),
                Outcome::Lost => NoticeKind::Lost(entry),
                // The user caused these.
                Outcome::Missed(Reason::JobChanged | Reason::JobDisabled) => return None,
                // Repeated outcomes of the same kind are reported only once.
                outcome if i > 0 && history[i - 1].outcome == outcome => return None,
                Outcome::Missed(reason) => NoticeKind::Missed(entry, reason),
            })
        };
        (first..history.len()).filter_map(notice_at).collect()
    }
}
