//! Survivors: running tasks that were launched between a backup and its restore, and so have no record. Each becomes a
//! run of its job as soon as that exists, so that the job neither repeats nor overlaps it.
//!
//! A restored job whose named volume another workload has taken over is held until a user runs it, or removes that mount.

use std::sync::Arc;
use std::time::Duration;

use api::JobName;
use api::labels::SCHEDULED_LABEL;
use model::problems::{Problem, ProblemKind, Subject};
use model::volumes::VolumeMap;
use model::{CowMap, TaskId};
use scheduling::{RestorePoint, TaskFacts};

use super::effect::Effect;
use super::spec::Trigger;
use super::state::{JobState, Run, RunId, State, Task, View};
use super::time::Time;

#[derive(Clone, Debug)]
pub(super) struct Survivor {
    job: JobName,
    due: Time,
    attempt: u32,
    facts: Arc<TaskFacts>,
}

pub(super) type Survivors = CowMap<TaskId, Survivor>;

impl Survivor {
    /// Task ids are `ct:DUE:ATTEMPT:JOB:EPOCH-NUMBER`.
    fn read(task: &TaskId, facts: Arc<TaskFacts>) -> Option<Survivor> {
        let mut parts = task.as_str().rsplit_once(':')?.0.splitn(4, ':').skip(1);
        let due = Time::from_millis(parts.next()?.parse().ok()?);
        let attempt = parts.next()?.parse().ok()?;
        Some(Survivor { job: JobName::new(parts.next()?).ok()?, due, attempt, facts })
    }
}

impl JobState {
    /// If the job is held after a restore: its volume, and the workload that has taken the volume over.
    fn hold(
        &self,
        name: &JobName,
        role: &str,
        restore_point: Option<RestorePoint>,
        map: &VolumeMap,
    ) -> Option<(String, String)> {
        // There is no hold without a restore, or once a user has confirmed the job since.
        restore_point.filter(|restore_point| self.record.confirmed_after != Some(restore_point.epoch))?;
        RestorePoint::takeover(map, &super::named_volumes::demand(map, role, name, &self.spec))
    }

    /// Marks the scheduled run of this time as launched, if it is still to come.
    fn claim_run(&mut self, due: Time) -> Option<RunId> {
        let Trigger::Schedule(schedule) = &self.spec.trigger else { return None };
        // The first run that is due at or after `due`.
        let number = schedule.next(schedule.due_end(due - Duration::from_millis(1)))?;
        if schedule.due(number) != Some(due) || number < self.record.next {
            return None;
        }
        let next = self.after(number);
        self.record.launched.insert(number, next);
        Some(RunId::Due { series: self.record.series, number })
    }
}

impl State {
    /// Records a running survivor for its job to adopt, or forgets one that no longer runs.
    pub(super) fn track_survivor(&mut self, task: &TaskId, is_running: bool, facts: Option<Arc<TaskFacts>>) {
        if !is_running {
            self.survivors.remove(task);
        } else if let Some(survivor) = facts.and_then(|facts| Survivor::read(task, facts)) {
            self.dirty.insert(survivor.job.clone());
            self.survivors.insert(task.clone(), survivor);
        }
    }

    /// Turns the job's survivors into runs in its record. They stay survivors while the job doesn't exist.
    pub(super) fn adopt_survivors(&mut self, now: Time, name: &JobName, out: &mut Vec<Effect>) {
        let job_survivors = self.survivors.iter().filter(|(_, survivor)| survivor.job == *name);
        for (id, survivor) in
            job_survivors.map(|(id, survivor)| (id.clone(), survivor.clone())).collect::<Vec<_>>()
        {
            let Some(mut job) = self.jobs.get(name).map(|job| JobState::clone(job)) else { return };
            // The survivor may be the retry of a run in the backup.
            let mut run =
                match job.record.runs.iter().position(|run| run.due == survivor.due && run.task.is_none()) {
                    Some(index) => job.record.runs.remove(index),
                    None => {
                        let run =
                            job.claim_run(survivor.due).unwrap_or_else(|| RunId::Requested(self.new_id()));
                        Run::new(run, survivor.due, None, Time::NEVER)
                    }
                };

            let agent = &survivor.facts.agent;
            let launched = survivor.facts.since.map_or(now, Time::from);
            run.task = Some(Task {
                id: id.to_string(),
                agent: agent.id.clone(),
                host: agent.host.clone(),
                launched,
            });
            run.failures = survivor.attempt;
            job.record.runs.push(run);

            self.survivors.remove(&id);
            self.tasks.insert(id, name.clone());
            self.save(now, name, job, out);
        }
    }

    pub(super) fn is_held(&self, name: &JobName, job: &JobState) -> bool {
        job.hold(name, self.settings.role_of(&job.spec), self.restore_point, &self.volumes.map).is_some()
    }

    /// Notes that a user still wants a job, which ends its hold.
    pub(super) fn confirm(&self, job: &mut JobState) {
        job.record.confirmed_after = self.restore_point.map(|point| point.epoch);
    }

    /// Until when a run waits, because an agent that isn't back yet may have it.
    pub(super) fn delayed_until(&self, run: RunId) -> Option<Time> {
        let until = self.survivors_expected_until?;
        (self.clocks < until && matches!(run, RunId::Due { .. })).then(|| self.wakeup_at(until))
    }

    /// The time of the restore, if the job skips the runs that were due until then. A Compose service does, once its
    /// survivors are known: the run may have finished after the backup, and the stack's data may not be back yet.
    pub(super) fn catch_up_limit(&self, job: &JobState) -> Option<Time> {
        let delay = self.restore_point?.launch_delay(self.epoch);
        let until = self.survivors_expected_until.filter(|until| self.clocks >= *until)?;
        let is_service = job.spec.about.labels.contains_key(SCHEDULED_LABEL);
        (is_service && !delay.is_zero()).then(|| self.time_of(until) - delay)
    }
}

impl View {
    fn hold_problem(&self, name: &JobName, job: &JobState) -> Option<Problem> {
        let (volume, workload) =
            job.hold(name, self.settings.role_of(&job.spec), self.restore_point, &self.volumes)?;
        let cause = format!(
            "is held, because {workload} has used its volume {volume} since the restored backup was taken"
        );
        let remedy =
            format!("if it was replaced, run `tepui job delete {name}`; `tepui job run {name}` resumes it");
        Some(
            Problem::critical(ProblemKind::JobHeld, Subject::new("job", name), cause, remedy)
                .owned_by(job.spec.path(name)),
        )
    }

    /// One problem for each survivor without a job, and one for each held job that is enabled.
    pub(super) fn survivor_problems(&self, _: Time) -> Vec<Problem> {
        let problem = |(task, survivor): (&TaskId, &Arc<Survivor>)| {
            let cause = "a run continues unmanaged, because the restored backup lacks the job";
            let remedy =
                format!("create the job again with `tepui job create`, or run `tepui task kill {task}`");
            Problem::warning(ProblemKind::UnknownTasks, Subject::new("job", &survivor.job), cause, remedy)
        };
        let enabled = self.jobs.iter().filter(|(_, job)| !job.record.disabled);
        let held = enabled.filter_map(|(name, job)| self.hold_problem(name, job));
        self.survivors.iter().map(problem).chain(held).collect()
    }
}
