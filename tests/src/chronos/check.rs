//! Checks Chronos' invariants against the disk and the containers, never against its memory.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ::chronos::logic::{
    Effect, HistoryEntry, Job, JobName, Launch, Outcome, Reason, RecordChange, RunId, Schedule, Time, Trigger,
};
use model::{Instant, TaskId, TaskState, Timestamp};
use wire::v1;

use super::Simulation;
use crate::framework::simulation::Simulation as _;

/// Longest total delay of a slow write, a slow call and a late answer.
const MAX_DELAY: Duration = Duration::from_secs(150);
/// Time for a run that no longer waits for other jobs to get an offer.
const MAX_OFFER_DELAY: Duration = Duration::from_secs(15);

/// A part of a series during which the job was enabled.
struct Series {
    id: u64,
    job: JobName,
    trigger: Trigger,
    first: u64,
    /// The cursor when the series was closed.
    end: Option<u64>,
    /// Successes of the parents before the series began.
    baseline: BTreeMap<JobName, u64>,
}

/// Runs that were reported as missed.
struct Missed {
    series: u64,
    first: u64,
    end: u64,
    when: Instant,
}

#[derive(Default)]
pub(super) struct Checks {
    /// Started runs with their tasks. `None` if Chronos has received the task's failure, so that the run may start
    /// again.
    started: BTreeMap<(JobName, RunId), Option<TaskId>>,
    launched: BTreeSet<TaskId>,
    last_start: BTreeMap<JobName, Instant>,
    /// Time at which the record of each task was written.
    recorded: BTreeMap<TaskId, Instant>,
    missed: Vec<Missed>,
    missed_requests: BTreeSet<u64>,
    /// Runs reported as failed, lost or killed. It may be unknown whether they were started.
    given_up: BTreeSet<(JobName, RunId)>,
    series: Vec<Series>,
    /// Requested runs that were on disk. The job is `None` after its deletion.
    requested: BTreeMap<u64, Option<JobName>>,
    /// Number of requested runs by job name.
    requests: BTreeMap<JobName, usize>,
    /// Number of outcomes of each job that were checked.
    outcomes: BTreeMap<JobName, u64>,
    /// Successes on disk.
    successes: BTreeMap<JobName, u64>,
    /// Successes on disk some seconds before the end of the simulation.
    settled: BTreeMap<JobName, u64>,
    /// Time at which a clock was last set back, or a leader with another clock took over.
    clock_set_back: Instant,
    clock_changed: Instant,
    /// Time at which all faults that heal had ended, and the clocks were right again.
    pub repaired: Instant,
    /// Numbers of started tasks, reports of missed runs, and started runs of dependent jobs.
    pub counts: [u64; 3],
}

impl Checks {
    pub(super) fn clock_changes(&mut self, now: Instant, is_back: bool) {
        self.clock_changed = now;
        if is_back {
            self.clock_set_back = now;
        }
    }

    /// Saves the successes. Later ones may have no effect before the end.
    pub(super) fn settle(&mut self) {
        self.settled = self.successes.clone();
    }

    /// Number of requested runs of jobs with this name that were ever on disk.
    pub(super) fn requests(&self, job: &JobName) -> usize {
        self.requests.get(job).copied().unwrap_or_default()
    }

    /// Whether the successes of a job's parents allow a run that it hasn't launched.
    pub(super) fn is_due_by_parents(&self, job: &Job) -> bool {
        let allowed = self.last_part(job.series).and_then(|series| series.allowed(&self.successes));
        allowed.is_some_and(|allowed| job.next < allowed)
    }

    fn last_part(&self, series: u64) -> Option<&Series> {
        self.series.iter().rev().find(|part| part.id == series)
    }
}

impl Series {
    /// Number of runs that these successes of the parents allow.
    fn allowed(&self, successes: &BTreeMap<JobName, u64>) -> Option<u64> {
        let Trigger::Parents(parents) = &self.trigger else { return None };
        let count = |parent: &JobName| {
            let before = self.baseline.get(parent).copied().unwrap_or(0);
            successes.get(parent).copied().unwrap_or(0).saturating_sub(before)
        };
        parents.iter().map(count).min()
    }

    /// The number after `count` runs, counted from `first`.
    fn behind(&self, first: u64, count: u64) -> u64 {
        match &self.trigger {
            Trigger::Schedule(schedule @ Schedule::Cron(_)) => {
                let next = |from: u64, _| schedule.next(from).map_or(from, |run| run + 1);
                (0..count).fold(first, next)
            }
            _ => first + count,
        }
    }

    /// All run numbers before `end`.
    fn runs(&self, end: u64) -> Vec<u64> {
        let Trigger::Schedule(schedule) = &self.trigger else { return (self.first..end).collect() };
        let (mut runs, mut from) = (Vec::new(), self.first);
        while let Some(run) = schedule.next(from).filter(|run| *run < end) {
            runs.push(run);
            from = run + 1;
        }
        runs
    }
}

impl Simulation {
    pub(super) fn check_write(&mut self, change: &RecordChange) {
        self.log(|| format!("disk: {change:?}"));
        self.note_unwanted_tasks(change);
        match change {
            RecordChange::Job(name, Some(job)) => self.check_job(name, job),
            RecordChange::Job(name, None) => {
                let checks = &mut self.checks;
                checks.series.retain(|series| series.job != *name);
                checks.requested.values_mut().for_each(|job| *job = job.take().filter(|job| job != name));
                checks.successes.remove(name);
                checks.outcomes.remove(name);
            }
            RecordChange::History(name, first, Some(part)) => self.check_outcomes(name, *first, part),
            RecordChange::History(..) | RecordChange::Spec(..) | RecordChange::Framework(_) => {}
        }
    }

    fn check_job(&mut self, name: &JobName, job: &Job) {
        let previous = self.store.jobs.get(name).cloned();
        let identity = |job: &Job| (job.series, job.disabled);
        if previous.as_ref().is_none_or(|previous| identity(previous) != identity(job)) {
            self.check_new_series(name, previous.as_ref(), job);
        }
        for task in job.runs.iter().filter_map(|run| run.task.as_ref()) {
            self.checks.recorded.entry(task.id()).or_insert(self.world.now);
        }
        for request in &job.requested {
            if self.checks.requested.insert(request.id, Some(name.clone())).is_none() {
                *self.checks.requests.entry(name.clone()).or_default() += 1;
            }
        }
        let history: Vec<HistoryEntry> = job.history.iter().cloned().collect();
        self.check_outcomes(name, job.history_length - history.len() as u64, &history);
    }

    /// Checks the new outcomes of a job. `first` is the number of the first one in `outcomes`.
    fn check_outcomes(&mut self, name: &JobName, first: u64, outcomes: &[HistoryEntry]) {
        let known = self.checks.outcomes.get(name).copied().unwrap_or(0);
        for (number, entry) in (first..).zip(outcomes).filter(|(number, _)| *number >= known) {
            self.check_outcome(name, entry);
            self.checks.outcomes.insert(name.clone(), number + 1);
        }
    }

    /// Whether the cluster has had time to recover from the faults that heal.
    pub(super) fn is_calm(&self) -> bool {
        !self.is_chaotic && self.world.now > self.checks.repaired + MAX_DELAY
    }

    /// Whether a job can run on no host. A job's definition is written before its record.
    fn is_stranded(&self, name: &JobName) -> bool {
        self.store.specs.iter().any(|((job, _), spec)| job == name && self.lasting.is_stranded(spec))
    }

    fn check_outcome(&mut self, name: &JobName, entry: &HistoryEntry) {
        let key = (name.clone(), entry.run);
        let is_avoidable = matches!(
            entry.outcome,
            Outcome::Missed(Reason::NoOffer | Reason::NoMaster | Reason::NoLeader | Reason::ClockJumped)
        );
        if is_avoidable && self.is_calm() && !self.is_stranded(name) {
            self.fail(format!("job {name} misses a run without need: {entry:?}"));
        }
        if let (Outcome::Lost, Some(task)) = (entry.outcome, &entry.task) {
            self.check_loss(task.id());
        }

        match (entry.outcome, entry.run) {
            (Outcome::Missed(_), RunId::Due { series, number }) => {
                let end =
                    self.checks.last_part(series).map_or(number + 1, |part| part.behind(number, entry.count));
                let runs = key..(name.clone(), RunId::Due { series, number: end });
                let started = self.checks.started.range(runs).next().map(|(run, _)| run.clone());
                if let Some(run) = started {
                    self.fail(format!("{run:?} was started, but is reported as missed"));
                }
                self.checks.counts[1] += 1;
                self.checks.missed.push(Missed { series, first: number, end, when: self.world.now });
            }
            (Outcome::Missed(_), RunId::Requested(id)) => {
                self.checks.missed_requests.insert(id);
            }
            (Outcome::Succeeded, _) => {
                let task = self.checks.started.get(&key).cloned().flatten();
                if !task.is_some_and(|task| self.tasks.get(&task).is_some_and(|task| task.succeeds)) {
                    self.fail(format!("{key:?} is reported as successful, but isn't"));
                }
                *self.checks.successes.entry(name.clone()).or_default() += 1;
            }
            (Outcome::Failed | Outcome::Lost | Outcome::Killed, _) => {
                self.checks.given_up.insert(key);
            }
        }
    }

    /// Checks that runs of a dependent job that haven't started aren't lost when its parents change.
    fn check_new_series(&mut self, name: &JobName, previous: Option<&Job>, job: &Job) {
        let mut baseline = self.checks.successes.clone();
        if let Some(previous) = previous
            && let Some(series) = self.checks.last_part(previous.series)
        {
            let due = series.allowed(&self.checks.successes).unwrap_or(0);
            let long_ago = self.world.now.micros() - i64::try_from(MAX_DELAY.as_micros()).unwrap_or(0);
            let end = match &series.trigger {
                _ if previous.disabled => series.end,
                // Chronos knew these runs when it changed the job.
                Trigger::Schedule(schedule) if self.checks.clock_changed + 2 * MAX_DELAY < self.world.now => {
                    Some(schedule.due_end(self.time_at(Instant::from_micros(long_ago))))
                }
                Trigger::Schedule(schedule) => Some(previous.next.min(schedule.due_end(self.time()))),
                Trigger::Parents(_) => Some(previous.next),
            };
            let is_changed = previous.series != job.series;
            let left_over =
                if previous.disabled || !is_changed { 0 } else { due.saturating_sub(previous.next) };
            let kept = job.requested.len().saturating_sub(previous.requested.len()) as u64;
            if !job.disabled && kept != left_over {
                self.fail(format!("job {name} keeps {kept} runs instead of {left_over}"));
            }
            let mut parts = self.checks.series.iter_mut().rev();
            let series = parts.find(|series| series.id == previous.series).expect("looked up above");
            series.end = end;
            if !is_changed {
                baseline = series.baseline.clone();
            }
        }
        let spec = self.store.specs.get(&(name.clone(), job.config)).expect("it is written before the job");
        let (trigger, first) = (spec.trigger.clone(), job.next);
        let end = job.disabled.then_some(first);
        self.checks.series.push(Series { id: job.series, job: name.clone(), trigger, first, end, baseline });
    }

    /// Checks that a launch is sent within the run's window, unless Chronos learns that it wasn't.
    pub(super) fn check_windows(&mut self, clock: Timestamp, effect: &Effect, late: &BTreeSet<TaskId>) {
        let Effect::Accept { launches, .. } = effect else { return };
        let clock = Time::from(clock);
        let is_late = |launch: &&Launch| launch.latest_start < clock && !late.contains(&launch.task);
        if let Some(launch) = launches.iter().find(is_late) {
            self.fail(format!("{:?} of job {} is sent after its window", launch.run, launch.job));
        }
    }

    /// Checks that a launch has a record and a new task id.
    pub(super) fn check_launch(&mut self, launch: &Launch) {
        if !self.checks.launched.insert(launch.task.clone()) {
            self.fail(format!("{:?} uses a task id again", launch.task));
        }
        if !self.checks.recorded.contains_key(&launch.task) {
            self.fail(format!("{:?} has no record", launch.task));
        }
    }

    /// Checks that a run starts once, and again only after it has failed.
    pub(super) fn check_start(&mut self, launch: &Launch) {
        let Launch { task, job, run, .. } = launch;
        self.checks.counts[0] += 1;
        self.checks.last_start.insert(job.clone(), self.world.now);
        if let Some(Some(other)) = self.checks.started.insert((job.clone(), *run), Some(task.clone())) {
            let what = format!("{other:?} runs or succeeded, and {task:?} starts");
            self.fail(format!("{run:?} of job {job} is doubled: {what}"));
        }
        // Tasks of a deleted job have no record. They may still run beside those of a new job with its name.
        let Some(record) = self.store.jobs.get(job) else { return };
        let concurrent = self.store.specs.get(&(job.clone(), record.config)).is_some_and(|s| s.concurrent);
        let tasks: Vec<TaskId> = record.runs.iter().filter_map(|run| Some(run.task.as_ref()?.id())).collect();
        let running = tasks.iter().filter(|task| self.runs(task)).count();
        if running > 1 && tasks.contains(task) && !concurrent {
            self.fail(format!("{task:?} of job {job} starts beside another run"));
        }
        let RunId::Due { series: id, number } = *run else { return };
        let is_reported = |missed: &&Missed| {
            let is_it = missed.series == id && (missed.first..missed.end).contains(&number);
            is_it && missed.when > self.checks.clock_set_back + MAX_DELAY
        };
        if let Some(missed) = self.checks.missed.iter().find(is_reported) {
            let when = missed.when;
            self.fail(format!("{run:?} of job {job} starts, but was reported as missed at {when:?}"));
        }
        let Some(series) = self.checks.last_part(id).filter(|series| series.end.is_none()) else { return };
        let Some(allowed) = series.allowed(&self.checks.successes) else { return };
        self.checks.counts[2] += 1;
        if number >= allowed {
            self.fail(format!("{run:?} of job {job} starts without a success of its parents"));
        }
    }

    /// Records that Chronos has received the failure of a task.
    pub(super) fn check_status(&mut self, status: &v1::TaskStatus) {
        if matches!(TaskState::from(status.state()), TaskState::Failed | TaskState::Error)
            && let Some(task) = self.tasks.get(&TaskId::from(&status.task_id))
            && let Some(started) = self.checks.started.get_mut(&(task.launch.job.clone(), task.launch.run))
        {
            *started = started.take().filter(|started| *started != task.launch.task);
        }
    }

    /// Checks that every run was started or reported as missed.
    pub(super) fn final_state(&self) -> Result<(), String> {
        let mut errors = Vec::new();
        for series in &self.checks.series {
            self.check_final_series(series, &mut errors);
        }
        for (request, job) in &self.checks.requested {
            let (Some(job), run) = (job, RunId::Requested(*request)) else { continue };
            let is_missed = self.checks.missed_requests.contains(request);
            if !is_missed && !self.is_reported(job, run) && !self.may_wait(job, run) {
                errors.push(format!("{run:?} of job {job} has disappeared"));
            }
        }
        let stored = self.store.jobs.values().flat_map(|job| &job.runs);
        let stored: BTreeSet<TaskId> = stored.filter_map(|run| Some(run.task.as_ref()?.id())).collect();
        let running = self.tasks.keys().filter(|task| self.is_healthy(task));
        let orphans = running.filter(|task| !stored.contains(*task));
        errors.extend(orphans.map(|task| format!("{task:?} runs without a record")));
        if errors.is_empty() { Ok(()) } else { Err(errors.join("\n")) }
    }

    fn check_final_series(&self, series: &Series, errors: &mut Vec<String>) {
        let job = &self.store.jobs[&series.job];
        let long_ago = self.world.now.micros() - i64::try_from(MAX_DELAY.as_micros()).unwrap_or(0);
        let end = match &series.trigger {
            _ if series.end.is_some() => series.end.unwrap_or(0),
            Trigger::Schedule(schedule) => schedule.due_end(self.time_at(Instant::from_micros(long_ago))),
            Trigger::Parents(_) => series.allowed(&self.checks.settled).unwrap_or(0),
        };
        for number in series.runs(end) {
            let run = RunId::Due { series: series.id, number };
            let is_open = series.end.is_none() && number >= job.next || job.runs.iter().any(|r| r.id == run);
            let is_accounted_for = self.is_reported(&series.job, run)
                || self.is_missed(series, number)
                || is_open && self.may_wait(&series.job, run)
                || series.end.is_none() && number >= job.next && self.has_busy_ancestor(&series.job);
            if !is_accounted_for {
                errors.push(format!("{run:?} of job {} has disappeared: {job:?}", series.job));
            }
        }
    }

    fn is_reported(&self, job: &JobName, run: RunId) -> bool {
        let key = (job.clone(), run);
        self.checks.started.contains_key(&key) || self.checks.given_up.contains(&key)
    }

    fn is_missed(&self, series: &Series, number: u64) -> bool {
        let due = match &series.trigger {
            Trigger::Schedule(schedule) => schedule.due(number),
            Trigger::Parents(_) => None,
        };
        self.checks.missed.iter().any(|missed| {
            // A run that was reported while the clock was ahead may be due only after the clock was set back.
            let latest = self.checks.repaired.max(missed.when) + MAX_DELAY;
            let too_early = series.end.is_none() && due.is_some_and(|due| due > self.time_at(latest));
            missed.series == series.id && (missed.first..missed.end).contains(&number) && !too_early
        })
    }

    /// Whether a job that this one's due runs wait for is running, was until a moment ago, or waits for its host.
    fn has_busy_ancestor(&self, name: &JobName) -> bool {
        let parents =
            |name: &JobName| self.store.specs[&(name.clone(), self.store.jobs[name].config)].parents();
        let mut to_visit: Vec<&JobName> = parents(name).collect();
        let has_several_parents = to_visit.len() > 1;
        while let Some(ancestor) = to_visit.pop() {
            let Some(job) = self.store.jobs.get(ancestor) else { continue };
            let has_just_ended = job.last_end + MAX_OFFER_DELAY > self.time_at(self.world.now);
            if !job.runs.is_empty() || has_just_ended || self.is_stranded(ancestor) {
                return true;
            }
            // A queued parent may wait for its own parents.
            if has_several_parents || self.checks.is_due_by_parents(job) {
                to_visit.extend(parents(ancestor));
            }
        }
        false
    }

    /// Whether a run may still wait for its host, for another run of its job, or for the end of its task.
    fn may_wait(&self, name: &JobName, run: RunId) -> bool {
        let job = &self.store.jobs[name];
        let is_recent = |when: &Instant| *when + 2 * MAX_DELAY > self.world.now;
        if let Some(known) = job.runs.iter().find(|known| known.id == run) {
            let task = known.task.as_ref().map(::chronos::logic::Task::id);
            // The task runs, or was launched or failed a moment ago.
            return task.is_none_or(|task| {
                self.runs(&task) || self.checks.recorded.get(&task).is_some_and(is_recent)
            });
        }
        let concurrent = self.store.specs.get(&(name.clone(), job.config)).is_some_and(|s| s.concurrent);
        let is_busy = !job.runs.is_empty() || self.checks.last_start.get(name).is_some_and(is_recent);
        !concurrent && is_busy || self.is_stranded(name)
    }
}
