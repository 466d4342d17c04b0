//! API requests: create, replace, delete and run jobs.

use std::collections::BTreeSet;
use std::sync::Arc;

use api::JobName;

use super::effect::{Effect, RequestError};
use super::event::{Definition, GivenCounters, Request, StopTimeout};
use super::notice::{Notice, NoticeKind};
use super::records::RecordChange;
use super::run_set::RunSet;
use super::schedule::Schedule;
use super::spec::{Spec, Trigger};
use super::state::{Job, JobState, Outcome, Reason, RequestedRun, RunId, State};
use super::time::Time;

impl State {
    /// Handles an API request. The response is sent after the writes.
    pub(super) fn on_request(
        &mut self,
        now: Time,
        request: Request,
        out: &mut Vec<Effect>,
    ) -> Result<(), RequestError> {
        // Runs that became due before the request belong to the old definitions.
        self.reconcile_dirty(now, out);

        match request {
            Request::Put(name, definition) => {
                self.check_parents(&name, &definition.spec)?;
                self.put_job(now, &name, *definition, out);
            }
            Request::Delete(name, grace) => self.delete_job(now, &name, grace, out)?,
            Request::Run(name, arguments) => {
                let mut job = self.job(&name)?;
                if job.record.disabled {
                    return Err(RequestError::Disabled(name));
                }

                let id = self.new_id();
                job.record.requested.push_back(RequestedRun { id, at: now, arguments });
                self.confirm(&mut job);
                self.change(now, &name, job, out);
            }
            Request::MarkSuccess(name) => {
                let mut job = self.job(&name)?;
                job.record.count_success(now);
                self.change(now, &name, job, out);
            }
            Request::KillTasks(name, grace) => self.kill_tasks(now, &name, grace, out)?,
        }
        Ok(())
    }

    /// A copy of the job's state, for the caller to modify.
    fn job(&self, name: &JobName) -> Result<JobState, RequestError> {
        let job = self.jobs.get(name).ok_or_else(|| RequestError::NoSuchJob(name.clone()))?;
        Ok((**job).clone())
    }

    /// Saves the job and marks it for reconciliation.
    fn change(&mut self, now: Time, name: &JobName, job: JobState, out: &mut Vec<Effect>) {
        self.dirty.insert(name.clone());
        self.save(now, name, job, out);
    }

    /// Creates or replaces a job. A changed trigger begins a new series of runs.
    pub(super) fn put_job(
        &mut self,
        now: Time,
        name: &JobName,
        definition: Definition,
        out: &mut Vec<Effect>,
    ) {
        let Definition { mut spec, disabled, resumes, counters } = definition;
        let previous = self.jobs.get(name).map(|job| (**job).clone());
        let old_spec = previous.as_ref().map(|job| job.spec.clone());
        let is_new = previous.is_none();
        let mut job = previous.unwrap_or_else(|| JobState {
            record: Job { disabled, ..Job::default() },
            spec: Arc::new(spec.clone()),
            older: Arc::default(),
        });

        let starts_over = is_new || (resumes && job.record.disabled);
        if !starts_over {
            spec.continue_schedule(&job.spec);
        }
        if !starts_over && job.spec.trigger == spec.trigger {
            self.continue_series(now, &mut job, spec, disabled);
        } else {
            self.begin_series(now, &mut job, spec, disabled, starts_over);
        }
        if is_new || !self.is_held(name, &job) {
            self.confirm(&mut job);
        }
        counters.apply(&mut job.record);

        // A changed definition is stored under a new number before the job's record; the old one is deleted after it.
        let old_config = job.record.config;
        if is_new || old_spec.as_ref() != Some(&job.spec) {
            job.record.config = self.new_id();
            let stored = Some(job.spec.clone());
            out.push(Effect::Store(RecordChange::Spec(name.clone(), job.record.config, stored)));
        }

        self.update_children(name, old_spec.as_deref(), Some(&job.spec));
        if self.add_role(&job.spec) {
            self.subscribe_roles(out);
        }
        if old_spec.as_ref().and_then(|old| old.role.as_ref()) != job.spec.role.as_ref() {
            self.offer_demand.increase();
        }

        let config = job.record.config;
        self.change(now, name, job, out);
        if !is_new && config != old_config {
            out.push(Effect::Store(RecordChange::Spec(name.clone(), old_config, None)));
        }
    }

    /// Replaces the definition of a job whose trigger stays the same, and with it the due times.
    fn continue_series(&mut self, now: Time, job: &mut JobState, spec: Spec, disabled: bool) {
        let due_end = self.due_end(now, job);
        if disabled && !job.record.disabled {
            job.miss_until(now, due_end, Reason::JobDisabled);
        }
        let was_disabled = std::mem::replace(&mut job.record.disabled, disabled);
        job.spec = Arc::new(spec);
        if was_disabled && !disabled {
            // Runs that became due in the meantime don't count.
            job.record.next = self.due_end(now, job);
        }
    }

    /// Ends the current series, so that none of its runs gets lost, and begins a new one.
    fn begin_series(&mut self, now: Time, job: &mut JobState, mut spec: Spec, disabled: bool, is_new: bool) {
        let due = self.due_end(now, job);
        match &job.spec.trigger {
            _ if is_new || job.record.next >= due => {}
            // Runs that the parents have already triggered are kept as requested runs.
            Trigger::Parents(_) if !disabled => {
                for _ in job.record.next..due {
                    let id = self.new_id();
                    job.record.requested.push_back(RequestedRun { id, at: now, arguments: None });
                }
            }
            _ => job.miss_until(now, due, if disabled { Reason::JobDisabled } else { Reason::JobChanged }),
        }

        let mut may_be_late = false;
        if let Trigger::Schedule(Schedule::Interval(interval)) = &mut spec.trigger {
            may_be_late = is_new || interval.starts_now();
            interval.count_from(now, may_be_late);
        }

        job.spec = Arc::new(spec);
        let record = &mut job.record;
        (record.series, record.next, record.launched) = (self.new_id(), 0, RunSet::default());
        record.disabled = disabled;
        let completions = |parent: &JobName| {
            (parent.clone(), self.jobs.get(parent).map_or(0, |job| job.record.completions))
        };
        record.baseline = job.spec.parents().map(completions).collect();

        let spec = job.spec.clone();
        if let Trigger::Schedule(schedule) = &spec.trigger {
            let due = schedule.due_end(now);
            // As in Chronos, a new job whose start has passed runs immediately, unless `epsilon` forbids it. A cron
            // line has no start.
            let late = schedule.last(0, due).filter(|run| may_be_late && job.window_end(*run) >= now);
            job.record.next = late.unwrap_or(due);
        }
    }

    /// Children take over the deleted job's parents or schedule. Their records are written first.
    fn delete_job(
        &mut self,
        now: Time,
        name: &JobName,
        grace: StopTimeout,
        out: &mut Vec<Effect>,
    ) -> Result<(), RequestError> {
        let deleted = self.job(name)?;
        for child in self.children.get(name).cloned().unwrap_or_default() {
            let Ok(job) = self.job(&child) else { continue };
            let mut spec = (*job.spec).clone();
            if let Trigger::Parents(parents) = &mut spec.trigger {
                parents.remove(name);
                match &deleted.spec.trigger {
                    Trigger::Parents(inherited) => parents.extend(inherited.iter().cloned()),
                    Trigger::Schedule(_) if !parents.is_empty() => {}
                    Trigger::Schedule(schedule) => {
                        spec.trigger = Trigger::Schedule(schedule.rest(deleted.record.next));
                    }
                }
            }
            // It was idle as long as its parent was disabled.
            let disabled = job.record.disabled || deleted.record.disabled;
            let counters = GivenCounters::default();
            self.put_job(now, &child, Definition { spec, disabled, resumes: false, counters }, out);
        }

        self.jobs.remove(name);
        self.update_children(name, Some(&deleted.spec), None);
        self.children.remove(name);
        self.upstream.forget(name);
        self.set_waiting(now, name, false, false);
        self.timers.set(name, None);
        self.dirty.remove(name);

        out.push(Effect::Store(RecordChange::Job(name.clone(), None)));
        out.push(Effect::Store(RecordChange::Spec(name.clone(), deleted.record.config, None)));
        for first in deleted.older.keys() {
            out.push(Effect::Store(RecordChange::History(name.clone(), *first, None)));
        }

        for task in deleted.record.runs.iter().filter_map(|run| run.task.as_ref()) {
            self.forget_task(&task.id());
            out.push(Effect::Kill { task: task.id(), agent: Some(task.agent.clone()), grace });
        }

        let notice = Notice { job: name.clone(), at: now, state: deleted, kind: NoticeKind::Deleted };
        out.push(Effect::Publish(Box::new(notice)));
        Ok(())
    }

    /// Kills the tasks of a job, and ends the runs that wait. The request is stored, since a KILL may be lost.
    fn kill_tasks(
        &mut self,
        now: Time,
        name: &JobName,
        grace: StopTimeout,
        out: &mut Vec<Effect>,
    ) -> Result<(), RequestError> {
        let mut job = self.job(name)?;
        let queued = std::mem::take(&mut job.record.requested);
        let due_end = self.due_end(now, &job);
        if job.record.runs.is_empty() && queued.is_empty() && job.record.next >= due_end {
            return Ok(());
        }

        job.end_until(now, due_end, Outcome::Killed);
        for request in queued {
            job.report(now, RunId::Requested(request.id), 1, request.at, Outcome::Killed);
        }
        let (running, waiting): (Vec<_>, Vec<_>) =
            std::mem::take(&mut job.record.runs).into_iter().partition(|run| run.task.is_some());
        for run in waiting {
            job.end_run(now, run, Outcome::Killed);
        }
        let mut tasks = BTreeSet::new();
        for mut run in running {
            run.killed = true;
            tasks.extend(run.task.as_ref().map(|task| (task.id(), task.agent.clone())));
            job.record.runs.push(run);
        }
        self.change(now, name, job, out);
        for (task, agent) in tasks {
            self.confirmed.remove(&task);
            out.push(Effect::Kill { task, agent: Some(agent), grace });
        }
        Ok(())
    }
}

impl GivenCounters {
    /// Overwrites the counters that the client gave, and keeps the others.
    fn apply(self, record: &mut Job) {
        record.successes = self.successes.unwrap_or(record.successes);
        record.errors = self.errors.unwrap_or(record.errors);
        record.errors_since_success = self.errors_since_success.unwrap_or(record.errors_since_success);
        record.last_success = self.last_success.or(record.last_success);
        record.last_error = self.last_error.or(record.last_error);
    }
}
