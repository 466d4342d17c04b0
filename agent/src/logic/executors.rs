//! The lifecycle of an executor: start, shutdown and termination.
//!
//! A command task has its own executor, which is its command's container. A custom executor is a program that
//! subscribes. The default executor has a container without a command, and each of its tasks one within that.

use std::time::Duration;

use model::time::format_duration;
use model::{ExecutorId, FrameworkId, Instant, TaskState};
use wire::link;
use wire::v1::executor::event::Type as EventType;
use wire::v1::task_status::Reason;

use super::containers::Owner;
use super::deliveries::executor_event;
use super::effect::{Effect, RunId};
use super::event::{ContainerState, KillCause, LaunchFailureKind};
use super::state::{Executor, ExecutorKind, ExecutorStage, Stage, State, TaskKey};
use super::status::{self, StatusDraft};
use super::updates::UpdateStream;

/// Wait status of a process that was killed.
const KILLED: i32 = 9;
/// Wait status of a container that could not be started. Mesos: as if a program had exited with status 1.
const NOT_STARTED: i32 = 1 << 8;
/// Wait status that Mesos reports when the real one is unknown.
const UNKNOWN_STATUS: i32 = -1;

impl State {
    /// Adds a run, whose container is started with its first tasks.
    pub(super) fn add_executor(&mut self, executor: Executor) {
        let run = executor.run.clone();
        self.add_container(&run.container, None, Owner::Executor(run.clone()));
        if let Some(framework) = self.frameworks.get_mut(&run.framework) {
            framework.executors.insert(run.key(), executor.into());
        }
    }

    /// The container of an executor was started, or found running. A custom executor also has to subscribe.
    pub(super) fn executor_started(&mut self, run: &RunId) {
        let Some(executor) = self.executor_mut(run) else { return };
        executor.ran = true;
        if executor.stage == ExecutorStage::Starting && !executor.kind.is_custom() {
            executor.stage = ExecutorStage::Running;
            self.advance(run);
        }
    }

    /// An executor's non-terminal tasks.
    pub(super) fn live_tasks(&self, run: &RunId) -> Vec<TaskKey> {
        let keys = self.executor(run).into_iter().flat_map(|executor| &executor.tasks);
        let keys = keys.map(|key| (run.framework.clone(), key.clone()));
        keys.filter(|key| self.task(key).is_some_and(|task| task.stage != Stage::Ended)).collect()
    }

    /// Handles a scheduler's request to shut down an executor's current run. An unknown executor is ignored.
    pub(super) fn shutdown_executor(&mut self, message: &link::ShutdownExecutor) {
        let framework = FrameworkId::new(message.framework_id.as_str());
        let executor = ExecutorId::new(message.executor_id.as_str());
        let requester = self.scheduler_of(&framework);
        if let Some(run) = self.current_run(&framework, &executor).map(|executor| executor.run.clone()) {
            self.shut_down_executor(&run, &requester);
        }
    }

    /// Asks an executor to stop, with all of its tasks. A custom executor is killed after its grace period.
    /// `requester` says who or what caused this, for logs.
    pub(super) fn shut_down_executor(&mut self, run: &RunId, requester: &str) {
        let now = self.now;
        let grace = self.settings.shutdown_grace;
        let Some(executor) = self.executor_mut(run) else { return };
        let grace = executor.shutdown_grace(grace);
        if matches!(executor.stage, ExecutorStage::Ending | ExecutorStage::Ended) {
            return;
        }
        let is_custom = executor.kind.is_custom();
        let was_launched = executor.stage != ExecutorStage::Saving;
        if was_launched && !executor.kind.is_command() {
            executor.stage = ExecutorStage::Ending;
            self.set_deadline(run, Some(now + grace));
            if is_custom {
                return self.send_to_executor(run, executor_event(EventType::Shutdown));
            }
        }
        // Mesos: the executor gives its command one second less than the shutdown grace period.
        let grace = grace.saturating_sub(Duration::from_secs(1));
        for key in self.live_tasks(run) {
            self.kill(&key, Some(grace), requester.to_owned());
        }
        self.finish_executor(run);
    }

    /// Sets or clears the time at which an executor is killed. An earlier deadline stays queued, and is ignored when due.
    pub(super) fn set_deadline(&mut self, run: &RunId, deadline: Option<Instant>) {
        let Some(executor) = self.executor_mut(run) else { return };
        executor.deadline = deadline;
        let run = executor.run.clone();
        self.deadlines.extend(deadline.map(|at| (at, run)));
    }

    /// Kills executors that took too long to subscribe or to exit, and drops tasks whose network never came.
    pub(super) fn check_deadlines(&mut self) {
        while let Some((at, run)) = self.deadlines.first().cloned().filter(|(at, _)| *at <= self.now) {
            self.deadlines.pop_first();
            // The entry is stale if the executor's deadline has changed since.
            if self.executor(&run).is_some_and(|executor| executor.deadline == Some(at))
                && !self.drop_waiting_guest(&run)
            {
                self.kill_executor(&run);
            }
        }
    }

    /// Kills the container of an executor at once. If a custom executor hasn't subscribed yet, its tasks report a timeout.
    pub(super) fn kill_executor(&mut self, run: &RunId) {
        let settings = self.settings.clone();
        let Some(executor) = self.executor_mut(run) else { return };
        if executor.stage == ExecutorStage::Starting && executor.kind.is_custom() {
            // A recovered executor that never sent an update may still have been starting when the agent restarted.
            let has_sent_updates = executor.recovered && !executor.received.is_empty();
            let (state, reason, verb, limit) = if has_sent_updates {
                let limit = settings.executor_reregistration_timeout;
                (TaskState::Gone, Reason::ExecutorReregistrationTimeout, "reregister", limit)
            } else {
                let limit = settings.executor_registration_timeout;
                (TaskState::Failed, Reason::ExecutorRegistrationTimeout, "register", limit)
            };
            let why = format!("Executor did not {verb} within {}", format_duration(limit));
            executor.end_reason = Some(StatusDraft::agent(state, reason, why));
        }
        (executor.stage, executor.deadline) = (ExecutorStage::Ending, None);
        self.effects.push(Effect::Kill { container: run.container.clone(), grace: Duration::ZERO });
    }

    /// Terminates the remaining tasks of an executor whose container is closed or was never started.
    pub(super) fn close_executor(&mut self, run: &RunId) {
        let container = self.containers.get(&run.container).cloned();
        let Some(executor) = self.executor_mut(run) else { return };
        if executor.stage == ExecutorStage::Ended {
            return;
        }

        let was_launched = executor.stage != ExecutorStage::Saving;
        let container = if was_launched { container } else { None };
        executor.stage = ExecutorStage::Ended;
        executor.deadline = None;
        executor.queue.clear();
        let state = container.as_ref().map(|container| &container.state);
        executor.exit_status = state.map(|state| exit_status(&executor.kind, state));
        executor.ran |= matches!(state, Some(ContainerState::Exited(_)));

        // The container's last resources, for the message about its exit.
        let (resources, _) = executor.size.take().unwrap_or_default();
        let is_command = executor.kind.is_command();
        let end_reason = executor.end_reason.clone();
        if let Some(connection) = executor.connection.take() {
            self.effects.push(Effect::CloseExecutor { connection });
        }

        let Some(container) = container else { return self.finish_executor(run) };
        if is_command {
            for key in self.live_tasks(run) {
                self.task_exited(&key, &container);
            }
        } else {
            let draft = end_reason.unwrap_or_else(|| {
                status::of_executor_end(&container.state, container.over_quota.clone(), &resources)
            });
            self.counts.executors_terminated += 1;
            self.counts.launch_errors += u64::from(draft.reason == Some(Reason::ContainerLaunchFailed));
            for key in self.live_tasks(run) {
                self.end_alone(&key, draft.clone());
            }
        }
        self.finish_executor(run);
    }

    /// Resizes an executor's container. Once all its tasks have terminated and their updates are on disk, also takes the next
    /// step of its termination: kills an idle default executor, or reports and completes one that has exited.
    pub(super) fn finish_executor(&mut self, run: &RunId) {
        self.resize(run);
        let Some(executor) = self.executor(run) else { return };
        let is_needed = |key: &TaskKey| {
            self.task(key).is_some_and(|task| task.stage != Stage::Ended)
                || self.streams.get(key).is_some_and(UpdateStream::is_unsaved)
        };
        if executor.tasks.iter().any(|key| is_needed(&(run.framework.clone(), key.clone()))) {
            return;
        }

        let has_no_tasks = executor.tasks.is_empty();
        let is_reported = executor.reported;
        let is_being_killed = executor.stage == ExecutorStage::Ending && executor.deadline.is_none();
        match executor.stage {
            ExecutorStage::Ended => {
                if !is_reported {
                    self.report_end(run);
                }
                if has_no_tasks {
                    self.complete_executor(run);
                }
            }
            ExecutorStage::Saving => {}
            // Mesos: the default executor exits with its last task.
            _ if executor.kind.is_default() && !is_being_killed => self.kill_executor(run),
            _ => {}
        }
    }

    /// Destroys an executor's container, and reports its exit to the master. Mesos: the master doesn't know command
    /// executors.
    fn report_end(&mut self, run: &RunId) {
        let is_terminating = self.is_terminating(&run.framework);
        let Some(executor) = self.executor_mut(run) else { return };
        executor.reported = true;
        let status = executor.exit_status;
        if executor.kind.is_command() {
            return;
        }
        self.effects.push(Effect::Destroy { container: run.container.clone() });
        if !is_terminating {
            self.send_executor_end(&run.framework, &run.executor, status);
        }
    }

    /// Reports that an executor's resources are free. `status` is its wait status, if it ever ran.
    pub(super) fn send_executor_end(
        &mut self,
        framework: &FrameworkId,
        executor: &ExecutorId,
        status: Option<i32>,
    ) {
        // Mesos: an agent that leaves causes one FAILURE, and none for its executors. The master sends none without a status.
        let status = if self.is_leaving() { None } else { status };
        let message = link::ExecutorEnded {
            framework_id: framework.as_str().to_owned(),
            executor_id: executor.as_str().to_owned(),
            status,
        };
        match self.registered_link() {
            Some(link) => self.send_to_master(link, link::from_agent::Body::ExecutorEnded(message)),
            // The registration in progress may have listed this executor, so its exit is sent afterwards.
            None if self.link().is_some() => self.unsent_ends.push(message),
            None => {}
        }
    }
}

/// Status of an executor's exit, as from wait(2).
fn exit_status(kind: &ExecutorKind, state: &ContainerState) -> i32 {
    match state {
        // A default executor normally stops this way.
        ContainerState::Exited(exit) if kind.is_default() && exit.killed == Some(KillCause::Requested) => 0,
        ContainerState::Exited(exit) => exit.wait_status(),
        ContainerState::Failed(failure) if failure.kind == LaunchFailureKind::Killed && kind.is_default() => {
            0
        }
        ContainerState::Failed(failure) if failure.kind == LaunchFailureKind::Killed => KILLED,
        ContainerState::Failed(_) => NOT_STARTED,
        ContainerState::Running | ContainerState::Lost(_) => UNKNOWN_STATUS,
    }
}
