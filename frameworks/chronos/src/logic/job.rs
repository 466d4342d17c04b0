//! State changes of one job: its cursor, its windows, and its outcomes.

use std::time::Duration;

use super::spec::Trigger;
use super::state::{HistoryEntry, JobState, Outcome, Reason, Run, RunId};
use super::time::Time;

impl JobState {
    /// The next run to launch, and the end of its window. Runs to relaunch come first, then requested ones, then due ones.
    /// `due_end` is the number of the first run that isn't due yet.
    pub(super) fn next_run(&self, now: Time, due_end: u64) -> Option<(RunId, Time)> {
        let record = &self.record;
        if let Some(run) = record.runs.iter().find(|run| run.task.is_none() && run.not_before <= now) {
            return Some((run.id, run.latest_start));
        }
        let must_wait_for_active_run = !self.spec.concurrent && !record.runs.is_empty();
        if record.disabled || must_wait_for_active_run {
            return None;
        }
        if let Some(request) = record.requested.front() {
            return Some((RunId::Requested(request.id), Time::NEVER));
        }
        let run = RunId::Due { series: record.series, number: record.next };
        (record.next < due_end).then(|| (run, self.window_end(record.next)))
    }

    /// When its next run is due, or was due if it still waits; `None` for dependent and disabled jobs, and after the
    /// last run.
    pub fn next_due(&self) -> Option<Time> {
        let Trigger::Schedule(schedule) = &self.spec.trigger else { return None };
        if self.record.disabled {
            return None;
        }
        let next = schedule.next(self.record.next)?;
        schedule.due(next)
    }

    /// When a run of the current series is due; `now` if the job depends on others.
    pub(super) fn due_time(&self, now: Time, number: u64) -> Time {
        match &self.spec.trigger {
            Trigger::Schedule(schedule) => schedule.due(number).unwrap_or(now),
            Trigger::Parents(_) => now,
        }
    }

    /// The end of a run's window: `epsilon` after it was due, or else until the next run is due.
    pub(super) fn window_end(&self, number: u64) -> Time {
        let Trigger::Schedule(schedule) = &self.spec.trigger else { return Time::NEVER };
        match self.spec.epsilon {
            Some(epsilon) => schedule.due(number).map_or(Time::NEVER, |due| due + epsilon),
            None => {
                let next = schedule.next(number + 1).and_then(|next| schedule.due(next));
                next.map_or(Time::NEVER, |next| next - Duration::from_millis(1))
            }
        }
    }

    /// The number that follows a run of the current series.
    pub(super) fn after(&self, number: u64) -> u64 {
        match &self.spec.trigger {
            Trigger::Schedule(schedule) => schedule.after(number),
            Trigger::Parents(_) => number + 1,
        }
    }

    /// Moves the cursor to the next existing run that wasn't launched. After the clock was set back, later runs may
    /// have been launched already.
    pub(super) fn skip_launched(&mut self) {
        let Trigger::Schedule(schedule) = &self.spec.trigger else { return };
        loop {
            let unlaunched = self.record.launched.gap(self.record.next).0;
            let run = schedule.next(unlaunched).unwrap_or(unlaunched);
            let has_moved = run != self.record.next;
            self.record.next = run;
            if !has_moved {
                return;
            }
        }
    }

    /// Moves the cursor and reports the runs before it as missed, except those that were launched.
    pub(super) fn miss_until(&mut self, now: Time, end: u64, reason: Reason) {
        self.end_until(now, end, Outcome::Missed(reason));
    }

    /// Moves the cursor to `end`, and reports the runs before it that weren't launched with this outcome.
    pub(super) fn end_until(&mut self, now: Time, end: u64, outcome: Outcome) {
        while self.record.next < end {
            let (from, to) = self.record.launched.gap(self.record.next);
            let to = to.min(end);
            if let Some((first, count)) = self.runs_between(from, to) {
                let run = RunId::Due { series: self.record.series, number: first };
                let due = self.due_time(now, first);
                self.report(now, run, count, due, outcome);
            }
            self.record.next = from.max(to);
        }
    }

    /// The first run in `from..end`, and the number of runs there; `None` if there is none.
    pub(super) fn runs_between(&self, from: u64, end: u64) -> Option<(u64, u64)> {
        let Trigger::Schedule(schedule) = &self.spec.trigger else {
            return (from < end).then(|| (from, end - from));
        };
        let first = schedule.next(from).filter(|first| *first < end)?;
        Some((first, schedule.count(first, end)))
    }

    /// Makes a launched run that never started due again.
    pub(super) fn forget_launch(&mut self, run: RunId) {
        if let RunId::Due { series, number } = run
            && series == self.record.series
        {
            let next = self.after(number);
            self.record.launched.remove(number, next);
        }
    }

    /// Adds the outcome of a run without a task, or of successive ones, to the history.
    pub(super) fn report(&mut self, now: Time, run: RunId, count: u64, due: Time, outcome: Outcome) {
        let (attempts, task, message) = (0, None, String::new());
        self.add_outcome(HistoryEntry { run, count, due, at: now, outcome, attempts, task, message });
    }

    /// Ends a run that was launched.
    pub(super) fn end_run(&mut self, now: Time, run: Run, outcome: Outcome) {
        let record = &mut self.record;
        record.last_end = now;
        match outcome {
            Outcome::Succeeded => record.count_success(now),
            Outcome::Failed | Outcome::Lost => {
                record.errors += 1;
                record.errors_since_success += 1;
                record.last_error = Some(now);
                // With `soft_error`, a failure triggers the dependent jobs too.
                record.completions += u64::from(self.spec.soft_error && outcome == Outcome::Failed);
            }
            // Chronos: killed tasks don't count as errors.
            Outcome::Killed | Outcome::Missed(_) => {}
        }
        let (id, due, failures, message) = (run.id, run.due, run.failures, run.message);
        let task = run.task.or(run.last_task);
        // `failures` already includes the last attempt of a failed run.
        let attempts = failures + u32::from(outcome != Outcome::Failed && task.is_some());
        self.add_outcome(HistoryEntry { run: id, count: 1, due, at: now, outcome, attempts, task, message });
    }

    fn add_outcome(&mut self, entry: HistoryEntry) {
        self.record.history_length += 1;
        self.record.history.push_back(entry);
    }

    /// Whether all its runs have ended, and no other one will be due.
    pub fn is_finished(&self) -> bool {
        let is_over = match &self.spec.trigger {
            Trigger::Schedule(schedule) => schedule.next(self.record.next).is_none(),
            Trigger::Parents(_) => false,
        };
        is_over && self.record.runs.is_empty() && self.record.requested.is_empty()
    }
}
