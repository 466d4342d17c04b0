//! Status updates, and reconciliation with the master after an election or a reconnect.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::JobName;
use model::{AgentId, FrameworkId, TaskId, TaskState};
use scheduling::{FULL_RECONCILIATION_INTERVAL, OfferDemand, SWEEP_INTERVAL, Status};

use super::effect::Effect;
use super::notice::{Notice, NoticeKind};
use super::records::{RecordChange, StoredState};
use super::spec::Trigger;
use super::state::{HistoryEntry, JobState, Outcome, Reason, State};
use super::time::Time;

/// Maximum number of characters of an agent's message that are stored.
const MAX_MESSAGE: usize = 500;

/// A run's progress, derived from its task's state.
#[derive(Clone, Copy, PartialEq, Eq)]
enum RunProgress {
    Starting,
    Running,
    /// The task may be running or may have terminated.
    Unknown,
    /// The task never started. An agent forgets a task only after its terminal status was acknowledged, which happens
    /// after the write, so a task that the agent doesn't know never ran.
    NeverStarted,
    Ended(Outcome),
}

impl RunProgress {
    fn of(state: TaskState) -> RunProgress {
        match state {
            TaskState::Staging | TaskState::Starting => RunProgress::Starting,
            TaskState::Running | TaskState::Killing => RunProgress::Running,
            TaskState::Unreachable | TaskState::Unknown => RunProgress::Unknown,
            TaskState::Dropped | TaskState::Gone => RunProgress::NeverStarted,
            TaskState::Finished => RunProgress::Ended(Outcome::Succeeded),
            TaskState::Failed | TaskState::Error => RunProgress::Ended(Outcome::Failed),
            TaskState::Killed => RunProgress::Ended(Outcome::Killed),
            TaskState::GoneByOperator | TaskState::Lost => RunProgress::Ended(Outcome::Lost),
        }
    }
}

impl State {
    /// Loads the stored jobs, and deletes the history and definition records that no job refers to.
    pub(super) fn on_elected(&mut self, now: Time, stored: StoredState, out: &mut Vec<Effect>) {
        let StoredState { epoch, framework, specs, history, jobs, restore_point } = stored;
        self.restore_point = restore_point;
        (self.epoch, self.framework, self.unwatched) = (epoch, framework, (now, Reason::NoLeader));

        let mut older: BTreeMap<JobName, BTreeMap<u64, Vec<HistoryEntry>>> = BTreeMap::new();
        for ((name, first), part) in history {
            if jobs.contains_key(&name) {
                older.entry(name).or_default().insert(first, part);
            } else {
                // The job was deleted, but the process exited before it removed the history.
                out.push(Effect::Store(RecordChange::History(name, first, None)));
            }
        }

        for (name, config) in specs.keys() {
            if jobs.get(name).is_none_or(|job| job.config != *config) {
                out.push(Effect::Store(RecordChange::Spec(name.clone(), *config, None)));
            }
        }

        for (name, mut record) in jobs {
            // Until a user has run or submitted a job in a rehearsal, its active and requested runs are production's.
            if self.settings.is_rehearsal && record.confirmed_after != restore_point.map(|point| point.epoch)
            {
                record.runs.clear();
                record.requested.clear();
            }

            // Always there: [`StoredState::read`] has checked it.
            let Some(spec) = specs.get(&(name.clone(), record.config)).cloned() else { continue };
            let older = Arc::new(older.remove(&name).unwrap_or_default());
            self.add_job(&name, JobState { record, spec, older });
        }
    }

    /// Adds a job to all tables.
    fn add_job(&mut self, name: &JobName, job: JobState) {
        self.dirty.insert(name.clone());
        let tasks = job.record.runs.iter().filter_map(|run| run.task.as_ref());
        self.tasks.extend(tasks.map(|task| (task.id(), name.clone())));
        self.update_children(name, None, Some(&job.spec));
        self.add_role(&job.spec);
        self.jobs.insert(name.clone(), job);
    }

    /// Statuses may have been lost before this session, so the sweep requests those of all tasks.
    pub(super) fn on_subscribed(&mut self, framework: FrameworkId, out: &mut Vec<Effect>) {
        let now = self.clocks.instant;
        if self.framework.as_ref() != Some(&framework) {
            out.push(Effect::Store(RecordChange::Framework(framework.clone())));
            self.framework = Some(framework);
        }
        // The last change of the roles may have been lost.
        self.subscribe_roles(out);
        if self.survivors_expected_until.is_none()
            && let Some(point) = self.restore_point
        {
            self.survivors_expected_until = Some(now + point.launch_delay(self.epoch));
            self.dirty.extend(self.jobs.keys().cloned());
        }
        self.confirmed.clear();
        (self.next_sweep, self.next_full_reconciliation, self.disconnected) = (now, now, None);
        self.offer_demand = OfferDemand::new(now);
    }

    /// Requests missing statuses, and those of tasks without a record.
    pub(super) fn sweep(&mut self, out: &mut Vec<Effect>) {
        let now = self.clocks.instant;
        if now < self.next_sweep || self.disconnected.is_some() {
            return;
        }
        self.next_sweep = now + SWEEP_INTERVAL;
        let unconfirmed = self.tasks.iter().filter(|(task, _)| !self.confirmed.contains(*task));
        let task_and_agent = |(task, name): (&TaskId, &JobName)| {
            let mut tasks = self.jobs.get(name)?.record.runs.iter().filter_map(|run| run.task.as_ref());
            let stored_task = tasks.find(|stored| stored.id == task.as_str())?;
            Some((task.clone(), stored_task.agent.clone()))
        };
        let missing: Vec<(TaskId, AgentId)> = unconfirmed.filter_map(task_and_agent).collect();
        out.extend(Effect::reconcile(&missing));
        if now >= self.next_full_reconciliation {
            self.next_full_reconciliation = now + FULL_RECONCILIATION_INTERVAL;
            // Mesos: an empty list requests the status of all tasks.
            out.push(Effect::Reconcile(Vec::new()));
        }
    }

    pub(super) fn on_status(&mut self, now: Time, status: Status, out: &mut Vec<Effect>) {
        let Status { task, agent, state, acknowledge, message, is_agent_gone, facts, .. } = status;
        let progress = match RunProgress::of(state) {
            // The task may have succeeded, but its agent is gone and can't report that.
            RunProgress::NeverStarted if is_agent_gone => RunProgress::Ended(Outcome::Lost),
            progress => progress,
        };

        match self.tasks.get(&task).cloned() {
            None if self.precedes_restore(&task) => {
                self.track_survivor(
                    &task,
                    matches!(progress, RunProgress::Running | RunProgress::Starting),
                    facts,
                );
            }
            // The task's job was deleted, or its run was given up as lost.
            None if matches!(progress, RunProgress::Running | RunProgress::Starting) => {
                out.push(Effect::kill(task.clone(), agent.clone()));
            }
            None => {}
            Some(name) => {
                self.dirty.insert(name.clone());
                match progress {
                    // The last KILL may have been lost. It is repeated until the task has ended.
                    RunProgress::Running | RunProgress::Starting if self.is_killed(&name, &task) => {
                        self.unreachable.remove(&task);
                        out.push(Effect::kill(task.clone(), agent.clone()));
                    }
                    RunProgress::Starting => {
                        self.unreachable.remove(&task);
                    }
                    RunProgress::Running => {
                        self.confirmed.insert(task.clone());
                        self.unreachable.remove(&task);
                    }
                    RunProgress::Unknown => {
                        self.confirmed.remove(&task);
                        self.unreachable.entry(task.clone()).or_insert(self.clocks.instant);
                    }
                    RunProgress::NeverStarted => self.task_ended(now, &name, &task, None, out),
                    RunProgress::Ended(outcome) => {
                        self.task_ended(now, &name, &task, Some((outcome, message.as_str())), out);
                    }
                }
            }
        }

        if !acknowledge.is_empty()
            && let Some(agent) = agent
        {
            out.push(Effect::Acknowledge { task, agent, uuid: acknowledge });
        }
    }

    /// Whether a leader before the last restore launched a task. Task ids end with `:EPOCH-NUMBER`.
    fn precedes_restore(&self, task: &TaskId) -> bool {
        let epoch = || task.as_str().rsplit_once(':')?.1.split_once('-')?.0.parse::<u64>().ok();
        self.restore_point.is_some_and(|point| epoch().is_some_and(|epoch| epoch < point.epoch))
    }

    /// Whether a user has asked to kill the task's run.
    fn is_killed(&self, name: &JobName, task: &TaskId) -> bool {
        let runs = self.jobs.get(name).into_iter().flat_map(|job| &job.record.runs);
        runs.filter(|run| run.killed).any(|run| run.has_task(task))
    }

    /// The run's window had closed before its record was on disk, so its launch was not sent.
    pub(super) fn on_too_late(&mut self, now: Time, task: &TaskId, out: &mut Vec<Effect>) {
        let Some(name) = self.tasks.get(task).cloned() else { return };
        if let Some(stored_job) = self.jobs.get(&name) {
            let mut job = (**stored_job).clone();
            let mut runs = job.record.runs.iter_mut();
            if let Some(run) = runs.find(|run| run.has_task(task)) {
                run.too_late = true;
            }
            self.jobs.insert(name.clone(), job);
        }
        self.dirty.insert(name.clone());
        self.task_ended(now, &name, task, None, out);
    }

    /// Ends the task's run, or prepares its relaunch. `end` is `None` if the task never started, or else the outcome with
    /// the agent's message.
    fn task_ended(
        &mut self,
        now: Time,
        name: &JobName,
        task: &TaskId,
        end: Option<(Outcome, &str)>,
        out: &mut Vec<Effect>,
    ) {
        self.forget_task(task);
        let Some(mut job) = self.jobs.get(name).map(|job| (**job).clone()) else { return };
        let Some(index) = job.record.runs.iter().position(|run| run.has_task(task)) else { return };
        let run = &mut job.record.runs[index];

        let Some((mut outcome, message)) = end else {
            // The task never started, so the run is launched again, unless it was killed.
            if run.killed {
                let run = job.record.runs.remove(index);
                job.end_run(now, run, Outcome::Killed);
            } else {
                run.task = None;
            }
            return self.save(now, name, job, out);
        };

        run.message = message.chars().take(MAX_MESSAGE).collect();
        if outcome == Outcome::Failed && run.killed {
            outcome = Outcome::Killed;
        }
        if outcome == Outcome::Failed {
            run.last_task = run.task.take();
            run.failures += 1;
            run.latest_start = Time::NEVER;
            run.not_before = now + self.settings.retry_delay;
            let has_retries = run.failures <= job.spec.retries;
            if has_retries {
                return self.save(now, name, job, out);
            }
        }

        let run = job.record.runs.remove(index);
        job.end_run(now, run, outcome);
        let notice_kind = self.end_notice(now, &mut job);
        self.save(now, name, job.clone(), out);
        if let Some(kind) = notice_kind {
            out.push(Effect::Publish(Box::new(Notice { job: name.clone(), at: now, state: job, kind })));
        }
    }

    /// Disables a job that fails too often, and reports that or the end of its last run.
    fn end_notice(&self, now: Time, job: &mut JobState) -> Option<NoticeKind> {
        let (failures, failure_limit) =
            (job.record.errors_since_success, self.settings.disable_after_failures);
        if failure_limit > 0 && failures >= failure_limit && !job.record.disabled {
            let due_end = self.due_end(now, job);
            job.miss_until(now, due_end, Reason::JobDisabled);
            job.record.disabled = true;
            return Some(NoticeKind::Disabled(failures));
        }
        let has_schedule = matches!(job.spec.trigger, Trigger::Schedule(_));
        (has_schedule && !job.spec.is_one_shot() && job.is_finished()).then_some(NoticeKind::Finished)
    }

    pub(super) fn forget_task(&mut self, task: &TaskId) {
        self.tasks.remove(task);
        self.confirmed.remove(task);
        self.unreachable.remove(task);
    }
}
