//! Kills tasks: on request, because their group has lost a task, or because their framework is shut down.

use std::time::Duration;

use model::{ContainerId, FrameworkId, TaskState, scheduler_name};
use security::Caller;
use wire::v1::container_info::Type as ContainerType;
use wire::v1::framework_info::capability::Type as Capability;
use wire::v1::task_status::Reason;
use wire::{link, v1};

use super::effect::Effect;
use super::state::{Framework, Kill, LaunchKey, Settings, Stage, State, TaskKey};
use super::status::StatusDraft;
use super::tasks::killed_before_delivery;

/// Time between SIGTERM and SIGKILL unless the kill or the task sets another. Mesos: 3 s.
pub const DEFAULT_GRACE: Duration = Duration::from_secs(3);

impl State {
    /// Handles the master's KILL. An unknown task is reported as dropped, unless updates for it are still queued.
    pub(super) fn kill_task(&mut self, message: &link::KillTask) {
        let key = self.launch_of(&message.framework_id, &message.task_id, &message.launch_id);
        let grace = message.grace_period_seconds.and_then(|s| Duration::try_from_secs_f64(s).ok());
        if self.task(&key).is_some() {
            let scheduler = self.scheduler_of(&key.0);
            self.kill(&key, grace, scheduler);
        } else if !self.streams.contains_key(&key) {
            let why = "The agent was asked to kill a task that it does not know";
            let draft = StatusDraft::agent(TaskState::Dropped, Reason::ExecutorTerminated, why);
            self.report_unknown_task(&key, draft);
        }
    }

    /// The name of a framework's scheduler, for logs.
    pub(super) fn scheduler_of(&self, framework: &FrameworkId) -> String {
        self.frameworks.get(framework).map_or_else(String::new, |f| scheduler_name(&f.info))
    }

    /// Kills the task that runs in a container, or the executor.
    pub(super) fn kill_container(&mut self, id: &ContainerId, grace: Option<Duration>, caller: Caller) {
        if let Some(key) = self.task_in(id) {
            return self.kill(&key, grace, caller.name);
        }
        // The container may have exited since the request.
        if self.containers.get(id).is_some_and(|container| !container.has_ended()) {
            let grace = grace.unwrap_or(DEFAULT_GRACE);
            self.effects.push(Effect::Kill { container: id.clone(), grace });
        }
    }

    /// Kills a task. Mesos: the grace period of the call, else the task's; a repeated kill overrides the running one.
    pub(super) fn kill(&mut self, key: &TaskKey, grace: Option<Duration>, by: String) {
        let Some(task) = self.task_mut(key).filter(|t| t.stage != Stage::Ended) else { return };
        // A repeated kill keeps the first requester. Schedulers repeat kills without a grace period, which must not cut
        // a container's short. Mesos: a custom executor gets each call as it is.
        let kill = task.kill.get_or_insert(Kill { grace, by });
        kill.grace = if task.container.is_some() { grace.or(kill.grace) } else { grace };
        match task.stage {
            // The task is terminated once its checkpoint is written.
            Stage::Saving | Stage::Ended => {}
            Stage::Queued => {
                let draft = killed_before_delivery(task);
                self.end(key, draft);
            }
            Stage::Launching | Stage::Running => self.kill_delivered(key),
        }
    }

    /// Kills the container of a launched task. A task without its own container is killed through its custom executor.
    fn kill_delivered(&mut self, key: &TaskKey) {
        let Some(task) = self.task(key).cloned() else { return };
        if task.container.is_none() {
            return self.send_kill(key);
        }

        if task.stage == Stage::Running {
            self.report_killing(key);
        }
        if !self.kill_guests(key) {
            self.signal_container(key);
        }
    }

    /// Begins the grace period of a task that is to be killed.
    pub(super) fn signal_container(&mut self, key: &TaskKey) {
        let Some(task) = self.task(key) else { return };
        let Some(container) = task.container.clone() else { return };
        let requested_grace = task.kill.as_ref().and_then(|kill| kill.grace);
        let grace = requested_grace.unwrap_or_else(|| grace_of(&task.info, &self.settings));
        self.effects.push(Effect::Kill { container, grace });
    }

    /// Kills the rest of a group after one of its tasks has failed. Once a custom executor has the group, it decides
    /// that itself.
    pub(super) fn kill_group(&mut self, failed_task: &TaskKey, group: &[LaunchKey]) {
        let (framework, failed_launch) = failed_task;
        let (failed_id, _) = failed_launch;
        for member in group.iter().filter(|member| *member != failed_launch) {
            let key = (framework.clone(), member.clone());
            let Some(task) = self.task(&key) else { continue };
            let is_queued = matches!(task.stage, Stage::Saving | Stage::Queued);
            // A task that has exited keeps its own status, and one whose executor has exited gets that reason.
            let own_container_runs =
                task.container.as_ref().is_some_and(|container| !self.has_container_ended(container));
            let task_runs = task.stage.is_delivered() && own_container_runs && task.kill.is_none();
            let executor_runs = !self.has_container_ended(&task.run.container);
            if is_queued || (task_runs && executor_runs) {
                self.kill(&key, None, format!("the exit of task '{failed_id}' of its group"));
            }
        }
    }

    /// Reports that a running task is being killed, if its framework supports that state.
    pub(super) fn report_killing(&mut self, key: &TaskKey) {
        let accepts_killing =
            |f: &Framework| has_capability(&f.info, Capability::TaskKillingState) && !f.terminating;
        let is_running = self.task(key).is_some_and(|task| task.state == TaskState::Running);
        if is_running && self.frameworks.get(&key.0).is_some_and(accepts_killing) {
            self.report_status(key, StatusDraft::executor(TaskState::Killing));
        }
    }

    /// Handles a framework's removal: drops the updates of its terminated tasks, completes these, and stops its executors.
    pub(super) fn shut_down_framework(&mut self, framework: &str) {
        let id = FrameworkId::new(framework);
        // Updates of tasks that never ran here are no longer needed either.
        let stream_keys = self.streams.keys().filter(|(f, _)| *f == id).cloned().collect::<Vec<_>>();
        let Some(framework) = self.frameworks.get_mut(&id) else {
            stream_keys.iter().for_each(|key| drop(self.streams.remove(key)));
            return;
        };

        framework.terminating = true;
        let runs = framework.executors.values().map(|executor| executor.run.clone()).collect::<Vec<_>>();
        for key in stream_keys {
            if self.task(&key).is_some_and(|t| t.stage != Stage::Ended) {
                continue;
            }
            // A container is destroyed once its task's last update is saved. A dropped stream never gets that far.
            if self.streams.remove(&key).is_some_and(|stream| stream.is_unsaved()) {
                self.destroy_ended(&key);
            }
        }

        for run in runs {
            let tasks = self.executor(&run).map(|executor| executor.tasks.clone()).unwrap_or_default();
            for key in tasks.into_iter().map(|key| (id.clone(), key)) {
                if self.ended(&key) {
                    self.complete(&key);
                }
            }
            self.shut_down_executor(&run, "the removal of its framework");
        }
    }
}

/// The grace period of a task. Mesos: the Docker executor's default is the larger of two flags.
pub(super) fn grace_of(task: &v1::TaskInfo, settings: &Settings) -> Duration {
    let default = match task.container.as_ref().map(v1::ContainerInfo::r#type) {
        Some(ContainerType::Docker) => settings.shutdown_grace.max(settings.docker_stop_timeout),
        Some(ContainerType::Mesos) | None => DEFAULT_GRACE,
    };
    kill_policy(task).unwrap_or(default)
}

/// The grace period of a task's own kill policy, else its Docker parameter `stop-timeout`.
fn kill_policy(task: &v1::TaskInfo) -> Option<Duration> {
    match task.kill_policy.as_ref().and_then(|policy| policy.grace_period.as_ref()) {
        Some(grace) => u64::try_from(grace.nanoseconds).ok().map(Duration::from_nanos),
        None => model::docker::Parameters::of(task.container.as_ref()).ok()?.stop_timeout,
    }
}

fn has_capability(info: &v1::FrameworkInfo, capability: Capability) -> bool {
    info.capabilities.iter().any(|c| c.r#type() == capability)
}
