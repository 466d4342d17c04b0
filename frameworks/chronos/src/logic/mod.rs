//! The scheduler logic, without I/O: [`State::step`] applies an [`Event`] and returns [`Effect`]s.
//!
//! Each run has a number, which determines its due time. A job's cursor is the number of the first run that hasn't been
//! launched or reported as missed. One record has the cursor, the active runs and the last outcomes, so a run can't be
//! launched without the cursor moving, or the other way round.
//!
//! An event marks jobs dirty. Each dirty job is then reconciled: closed windows are reported, and it waits for an offer
//! if one of its runs can be launched. Only the stored records and the time determine which run that is.

mod cron;
mod effect;
mod event;
mod graph;
mod history;
mod interval;
mod job;
mod job_problems;
mod named_volumes;
mod notice;
mod offers;
mod problems;
pub mod records;
mod requests;
mod roles;
mod run_set;
mod schedule;
pub mod spec;
mod state;
mod stored_container;
mod survivors;
mod tasks;
mod time;
mod upstream;
mod zone;

use std::sync::Arc;
use std::time::Duration;

use model::{Instant, Moment};

pub use api::JobName;
pub use cron::CronLine;
pub use effect::{Effect, Launch, RequestError};
pub use event::{Definition, Event, GivenCounters, Request};
pub use interval::{Interval, Period};
pub use notice::{Notice, NoticeKind};
pub use offers::Mismatch;
pub use records::{RecordChange, StoredState};
pub use run_set::RunSet;
pub use schedule::Schedule;
pub use spec::{Spec, Trigger};
pub use state::{
    HistoryEntry, Job, JobState, Outcome, Reason, RequestedRun, Run, RunId, Settings, State, Task, View,
    Waiting,
};
use state::{Priority, QueueKey};
pub use time::Time;
pub use zone::Zone;

/// The service calls the logic every second. A longer pause means that the clock jumped.
const MAX_PAUSE: Duration = Duration::from_secs(10);

impl State {
    /// The state of a new leader, before [`Event::Elected`].
    pub fn new(settings: Settings) -> State {
        State { settings: Arc::new(settings), disconnected: Some(Instant::ZERO), ..State::default() }
    }

    /// Applies one event and reconciles what it changed.
    pub fn step(&mut self, now: Moment, event: Event, out: &mut Vec<Effect>) {
        self.apply(now, event, out);
        self.reconcile(now, out);
    }

    /// The first half of a step. The service applies all events that have arrived before it reconciles.
    pub fn apply(&mut self, now: Moment, event: Event, out: &mut Vec<Effect>) {
        let now = self.observe_clock(now);
        match event {
            Event::Elected(stored) => self.on_elected(now, *stored, out),
            Event::Subscribed(framework) => {
                self.volumes = Default::default();
                self.on_subscribed(framework, out);
            }
            Event::Volumes(update) => {
                let old_copies = update.paths.keys().flat_map(|path| self.volumes.map.copies(path));
                let involves_takeover = old_copies
                    .chain(update.paths.values().flatten())
                    .any(|copy| !copy.taken_over_by.is_empty());
                if involves_takeover {
                    self.dirty.extend(self.jobs.keys().cloned());
                }

                self.volumes.apply(*update);
                self.follow_volumes(now, out);
                if self.waiting.values().any(|waiting| waiting.mismatch == Some(offers::Mismatch::Volumes)) {
                    self.offer_demand.increase();
                }
            }
            Event::Disconnected => self.disconnected = self.disconnected.or(Some(self.clocks.instant)),
            Event::Offers(offers) => {
                // Time has passed since the last step: windows may have closed.
                self.reconcile_dirty(now, out);
                self.volumes.expire(self.clocks.instant);
                self.match_offers(now, offers, out);
            }
            Event::Status(status) => self.on_status(now, status, out),
            Event::TooLate(task) => self.on_too_late(now, &task, out),
            Event::Request(id, request) => {
                let answer = self.on_request(now, request, out);
                out.push(Effect::Respond(id, answer));
            }
            Event::ClusterEnds => self.cluster_ends = true,
            // Runs are never moved: they finish, or are killed when their agent is drained.
            Event::InverseOffers(_) | Event::InverseOfferRescinded(_) => {}
            Event::Connected(_)
            | Event::AgentLost(_)
            | Event::Replicas(_)
            | Event::Check(())
            | Event::Tick => {}
        }
    }

    /// The second half of a step.
    pub fn reconcile(&mut self, now: Moment, out: &mut Vec<Effect>) {
        let now = self.observe_clock(now);
        self.reconcile_dirty(now, out);
        self.sweep(out);
        self.revive_at = match self.disconnected {
            None => self.request_offers(self.clocks.instant, out),
            Some(_) => None,
        };
    }

    /// When the next [`Event::Tick`] is due.
    pub fn next_wakeup(&self) -> Option<Instant> {
        let timer = self.timers.first().map(|(when, _)| self.clocks.instant_of((*when).into()));
        timer.into_iter().chain(self.revive_at).min()
    }

    /// A snapshot of the state for readers. This copies nothing.
    pub fn view(&self) -> View {
        View {
            settings: self.settings.clone(),
            framework: self.framework.clone(),
            jobs: self.jobs.clone(),
            waiting: self.waiting.clone(),
            survivors: self.survivors.clone(),
            restore_point: self.restore_point,
            volumes: self.volumes.map.clone(),
        }
    }

    /// Notes the time of a step, and returns that of the wall clock.
    fn observe_clock(&mut self, clocks: Moment) -> Time {
        let before = Time::from(std::mem::replace(&mut self.clocks, clocks).wall);
        let now = Time::from(clocks.wall);
        if now < before {
            // The wall clock was set back.
            self.dirty.extend(self.jobs.keys().cloned());
            // Windows that ended up to this time count as missed while unwatched, so it must not be in the future.
            self.unwatched.0 = now.min(self.unwatched.0);
        } else if now > before + MAX_PAUSE {
            self.unwatched = (now, Reason::ClockJumped);
        }
        now
    }

    fn time_of(&self, instant: Instant) -> Time {
        self.clocks.wall_of(instant).into()
    }

    /// The time for a job's timer that waits for a timeout. After a jump of the wall clock the job sets it again.
    pub(super) fn wakeup_at(&self, deadline: Instant) -> Time {
        // Rounded up to a millisecond.
        self.time_of(deadline + Duration::from_micros(999))
    }

    pub(super) fn reconcile_dirty(&mut self, now: Time, out: &mut Vec<Effect>) {
        while let Some((_, job)) = self.timers.first().filter(|(when, _)| *when <= now).cloned() {
            self.timers.set(&job, None);
            self.dirty.insert(job);
        }
        while let Some(job) = self.dirty.pop_first() {
            self.reconcile_job(now, &job, out);
        }
    }

    /// Reports runs that can't start any more, and checks whether the job has a run to launch.
    pub(super) fn reconcile_job(&mut self, now: Time, name: &JobName, out: &mut Vec<Effect>) {
        self.adopt_survivors(now, name, out);
        let Some(stored_job) = self.jobs.get(name).cloned() else { return };
        let (due, mut job) = (self.due_end(now, &stored_job), (*stored_job).clone());
        self.close_windows(now, due, &mut job);
        self.end_runs(now, &mut job);
        let next = job.next_run(now, due);
        let delay = next.and_then(|(run, _)| self.delayed_until(run));
        let wakeup = self.job_wakeup(now, due, &job).into_iter().chain(delay).min();
        self.wake_descendants(now, name, &job);
        let must_wait = self.wait_for_upstream(now, name, &job, next.map(|(run, _)| run));
        let may_launch = next.is_some() && !must_wait && delay.is_none() && !self.is_held(name, &job);
        let priority = job.spec.high_priority;
        if job.record.history_length != stored_job.record.history_length {
            self.save(now, name, job, out);
        } else if job.record != stored_job.record {
            // A change without a new outcome is only kept in memory.
            self.jobs.insert(name.clone(), job);
        }
        self.timers.set(name, wakeup);
        self.set_waiting(now, name, may_launch, priority);
    }

    /// Sets whether a job waits for offers. It keeps its place in the queue while it waits.
    pub(super) fn set_waiting(&mut self, now: Time, name: &JobName, waits: bool, high_priority: bool) {
        let key = |priority, waiting_since| QueueKey { priority, waiting_since, job: name.clone() };
        let (priority, other_priority) = if high_priority {
            (Priority::High, Priority::Normal)
        } else {
            (Priority::Normal, Priority::High)
        };

        let waiting_since = self.waiting.get(name).map(|waiting| waiting.since);
        match (waiting_since, waits) {
            (Some(since), true) => {
                // The job's priority may have changed.
                self.queue.remove(&key(other_priority, since));
                self.queue.insert(key(priority, since));
            }
            (None, true) => {
                self.waiting.insert(name.clone(), Waiting { since: now, mismatch: None });
                self.queue.insert(key(priority, now));
                self.offer_demand.increase();
            }
            (Some(since), false) => {
                self.waiting.remove(name);
                self.queue.remove(&key(Priority::High, since));
                self.queue.remove(&key(Priority::Normal, since));
            }
            (None, false) => {}
        }
    }

    /// Whether the job's schedule or parents make runs due.
    fn is_triggered(&self, job: &JobState) -> bool {
        !job.record.disabled && !self.settings.is_rehearsal
    }

    /// The number of the first run of the current series that isn't due yet.
    pub(super) fn due_end(&self, now: Time, job: &JobState) -> u64 {
        match &job.spec.trigger {
            _ if !self.is_triggered(job) => job.record.next,
            Trigger::Schedule(schedule) => schedule.due_end(now),
            Trigger::Parents(parents) => {
                // A run is due each time that all parents have completed once more since the series began.
                let since_start = |parent: &JobName| {
                    let completions = self.jobs.get(parent).map_or(0, |job| job.record.completions);
                    completions.saturating_sub(job.record.baseline.get(parent).copied().unwrap_or(0))
                };
                parents.iter().map(since_start).min().unwrap_or(0)
            }
        }
    }

    /// Moves the cursor to the first run that can still be launched, and reports those before it as missed.
    fn close_windows(&self, now: Time, due_end: u64, job: &mut JobState) {
        let spec = job.spec.clone();
        let Trigger::Schedule(schedule) = &spec.trigger else { return };
        if !self.is_triggered(job) {
            return;
        }
        // The clock was set back. Runs that aren't due yet can't have been missed.
        job.record.next = job.record.next.min(due_end);
        // Without `epsilon` a window lasts until the next run is due, so only the last due run is still open.
        let first_open = match spec.epsilon {
            Some(epsilon) => schedule.due_end(now - epsilon - Duration::from_millis(1)),
            None => schedule.last(job.record.next, due_end).unwrap_or(job.record.next),
        };
        if job.record.next < first_open {
            let last = schedule.last(job.record.next, first_open).unwrap_or(job.record.next);
            let reason = self.missed_reason(job, schedule.due(last), job.window_end(last));
            job.miss_until(now, first_open, reason);
        }
        if let Some(restored) = self.catch_up_limit(job) {
            job.miss_until(now, schedule.due_end(restored), Reason::NoLeader);
        }
        job.skip_launched();
    }

    /// Why a run with this window was missed.
    fn missed_reason(&self, job: &JobState, due: Option<Time>, window_end: Time) -> Reason {
        let record = &job.record;
        let was_running = !record.runs.is_empty() || due.is_some_and(|due| record.last_end > due);
        match self.unwatched {
            (until, reason) if window_end <= until => reason,
            _ if !job.spec.concurrent && was_running => Reason::StillRunning,
            _ if self.disconnected.is_some_and(|since| self.time_of(since) <= window_end) => Reason::NoMaster,
            _ => Reason::NoOffer,
        }
    }

    /// Ends runs that were never started within their window, and those whose agent has been lost for too long.
    fn end_runs(&mut self, now: Time, job: &mut JobState) {
        for mut run in std::mem::take(&mut job.record.runs) {
            // If the clock was set back, the retry delay must not grow.
            run.not_before = run.not_before.min(now + self.settings.retry_delay);
            let outcome = match &run.task {
                None if job.record.disabled && run.failures > 0 => Outcome::Failed,
                None if job.record.disabled => Outcome::Missed(Reason::JobDisabled),
                None if now > run.latest_start && run.too_late => Outcome::Missed(Reason::SlowStore),
                None if now > run.latest_start => {
                    Outcome::Missed(self.missed_reason(job, Some(run.due), run.latest_start))
                }
                Some(task) if self.is_given_up(&task.id(), run.killed, job) => {
                    self.forget_task(&task.id());
                    Outcome::Lost
                }
                _ => {
                    job.record.runs.push(run);
                    continue;
                }
            };

            if let Outcome::Missed(_) = outcome {
                // If the clock was ahead, the run becomes due again.
                job.forget_launch(run.id);
            }
            job.end_run(now, run, outcome);
        }

        while job.record.disabled
            && let Some(request) = job.record.requested.pop_front()
        {
            let missed = Outcome::Missed(Reason::JobDisabled);
            job.report(now, RunId::Requested(request.id), 1, request.at, missed);
        }
    }

    /// Whether the task has been unreachable for so long that its run counts as lost. The run of a one-shot service holds
    /// back the deploys of its stack, so a user who kills it doesn't have to wait for that.
    fn is_given_up(&self, task: &model::TaskId, is_killed: bool, job: &JobState) -> bool {
        let Some(since) = self.unreachable.get(task) else { return false };
        let lost_after = job.spec.lost_after.unwrap_or(self.settings.lost_after);
        (is_killed && job.spec.is_one_shot()) || self.clocks >= *since + lost_after
    }

    /// When the job must be reconciled next: for a due run, the end of a window, a retry, or a lost agent's timeout.
    fn job_wakeup(&self, now: Time, due_end: u64, job: &JobState) -> Option<Time> {
        let record = &job.record;
        let next_due = match &job.spec.trigger {
            Trigger::Schedule(schedule) if self.is_triggered(job) => {
                schedule.next(due_end).and_then(|run| schedule.due(run))
            }
            _ => None,
        };
        let just_after = |end: Time| end + Duration::from_millis(1);
        let window_end = (record.next < due_end).then(|| just_after(job.window_end(record.next)));
        let lost_after = job.spec.lost_after.unwrap_or(self.settings.lost_after);
        let run_deadline = |run: &Run| match &run.task {
            None if run.not_before > now => Some(run.not_before),
            None => Some(just_after(run.latest_start)),
            Some(task) => Some(self.wakeup_at(*self.unreachable.get(&task.id())? + lost_after)),
        };
        let deadlines = record.runs.iter().filter_map(run_deadline).chain(next_due).chain(window_end);
        deadlines.filter(|when| *when > now && *when < Time::NEVER).min()
    }

    /// A number that is unique among all leaders.
    pub(super) fn new_id(&mut self) -> u64 {
        self.last_number += 1;
        (self.epoch << 32) + self.last_number
    }
}
