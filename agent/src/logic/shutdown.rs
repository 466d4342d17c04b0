//! Shuts the agent down permanently: stops its executors and tasks, waits for the acknowledgements, and exits.

use std::time::Duration;

use model::problems::Unreadiness;
use model::{ContainerId, TaskState};
use wire::link;
use wire::v1::task_status::Reason;

use super::effect::Effect;
use super::state::{ExecutorStage, ShutdownState, State, TaskKey};
use super::status::StatusDraft;

/// How long an agent that shuts down waits for its tasks beyond their grace period.
const SHUTDOWN_MARGIN: Duration = Duration::from_secs(30);
/// The origin of the kills, for the log.
const BY: &str = "the shutdown of the agent";

/// The origin of a shutdown request.
#[derive(Clone, Copy)]
pub(super) enum Initiator {
    /// The agent unregisters from the master.
    Operator,
    /// With `keeps_id`, the next start registers with the same id.
    Master { keeps_id: bool, is_gone: bool },
}

impl State {
    /// The operator shuts the agent down. A second request kills the tasks without a grace period.
    pub(super) fn shutdown_requested(&mut self) {
        if self.shutdown.is_none() {
            return self.start_shutdown(Initiator::Operator, "the operator asked for it".to_owned());
        }
        for container in self.containers.keys().cloned().collect::<Vec<_>>() {
            match self.task_in(&container) {
                Some(key) => self.kill(&key, Some(Duration::ZERO), BY.to_owned()),
                None if self.is_running_executor(&container) => {
                    self.effects.push(Effect::Kill { container, grace: Duration::ZERO });
                }
                None => {}
            }
        }
    }

    /// Whether this is a running container of an executor. API containers die with their parent, and standalone ones
    /// outlive the agent.
    fn is_running_executor(&self, container: &ContainerId) -> bool {
        let record = self.containers.get(container);
        record.is_some_and(|record| !record.is_of_client() && !record.has_ended())
    }

    /// Whether the master has ordered the shutdown because the agent was marked gone.
    pub fn is_marked_gone(&self) -> bool {
        self.shutdown.as_ref().is_some_and(|shutdown| shutdown.is_gone)
    }

    /// Whether the agent is shutting down in order to unregister.
    pub(super) fn is_leaving(&self) -> bool {
        self.shutdown.as_ref().is_some_and(|shutdown| shutdown.unregister)
    }

    /// The status that replaces a task's terminal state because the agent leaves the cluster. Mesos: such tasks are LOST,
    /// so that schedulers don't count them as failures. Here they are reported only after they have exited.
    pub(super) fn lost_by_leaving(&self, key: &TaskKey, state: TaskState) -> Option<StatusDraft> {
        let is_stopped = self.is_leaving() && matches!(state, TaskState::Killed | TaskState::Failed);
        let is_caused_by_shutdown =
            is_stopped && self.task(key)?.kill.as_ref().is_none_or(|kill| kill.by == BY);
        is_caused_by_shutdown.then(|| {
            let message = format!("Agent {} removed: the agent unregistered", self.settings.info.hostname);
            StatusDraft::agent(TaskState::Lost, Reason::AgentRemoved, message)
        })
    }

    /// Stops all executors and tasks, then exits.
    pub(super) fn start_shutdown(&mut self, initiator: Initiator, why: String) {
        if self.shutdown.is_some() {
            return;
        }
        let deadline = self.now + self.settings.shutdown_grace + SHUTDOWN_MARGIN;
        let unregister = matches!(initiator, Initiator::Operator);
        let keeps_id = matches!(initiator, Initiator::Master { keeps_id: true, .. });
        let is_gone = matches!(initiator, Initiator::Master { is_gone: true, .. });
        self.shutdown = Some(ShutdownState { keeps_id, is_gone, unregister, why, deadline, ended: None });
        for run in self.executors().map(|executor| executor.run.clone()).collect::<Vec<_>>() {
            self.shut_down_executor(&run, BY);
        }
        self.destroy_leftovers();
    }

    /// Exits once all executors have exited, all writes are on disk and schedulers have acknowledged the last updates,
    /// or at the deadline.
    pub(super) fn finish_shutdown(&mut self) {
        let has_running_executors = self.executors().any(|executor| executor.stage != ExecutorStage::Ended);
        let is_busy = has_running_executors || !self.tickets.is_empty();
        let is_unacknowledged = self.registered_link().is_some() && !self.streams.is_empty();
        let Some(shutdown) = &mut self.shutdown else { return };

        let awaits_acknowledgements = is_unacknowledged && shutdown.unregister;
        if !is_busy && awaits_acknowledgements {
            // Only acknowledgements are missing, and the wait for those has a shorter deadline.
            let acknowledgement_deadline = self.now + self.settings.last_acknowledgements;
            // `ended` keeps the first such deadline, so later calls don't extend the wait.
            shutdown.deadline =
                shutdown.deadline.min(*shutdown.ended.get_or_insert(acknowledgement_deadline));
        }

        if (is_busy || awaits_acknowledgements) && self.now < shutdown.deadline {
            if shutdown.unregister {
                // Reporting a problem makes the master stop offering this agent, where launches would be dropped.
                self.problem.get_or_insert_with(|| Unreadiness::new("it is leaving the cluster"));
                self.report_problem();
            }
            return;
        }

        let ShutdownState { unregister, keeps_id, why, .. } = shutdown.clone();
        if unregister && let Some(link) = self.registered_link() {
            self.send_to_master(link, link::Unregister {});
        }
        // Mesos: an agent that was marked gone, or whose machine is down, keeps its id.
        if !keeps_id {
            self.effects.push(Effect::ForgetAgent);
        }
        self.exit(true, why);
    }
}
