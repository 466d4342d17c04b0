//! Launch timeout: kills and replaces instances that don't start in time.
//!
//! This concerns launches that the master still reports as staging or starting. If it reports nothing, [`State::sweep`]
//! requests the task's state. If the master doesn't answer either, it waits for the agent, which may come back with the
//! instance.

use std::time::Duration;

use model::{Instant, Moment, TaskState};

use super::Effect;
use super::instance_tasks::InstanceTask;
use super::reconcile::STATUS_TIMEOUT;
use super::state::{InstanceState, Phase, State};
use super::task_ends::TaskEnd;

/// Agents give up pulling an image after this time.
const MAX_PULL_TIME: Duration = Duration::from_secs(3600);
/// Mesos: an agent repeats unacknowledged statuses at least this often. Until then a running instance may seem to be
/// starting, if no scheduler was connected when it started.
const MAX_STATUS_INTERVAL: Duration = Duration::from_secs(600);

impl State {
    /// Kills instances that should run by now.
    pub(super) fn give_up_launches(&mut self, now: Moment, out: &mut Vec<Effect>) {
        let is_late =
            |instance: &InstanceState| instance.is_starting(now) && now >= self.launch_deadline(instance);
        let late = self.instances.iter().filter(|(_, instance)| is_late(instance));
        let late: Vec<_> = late.map(|(id, instance)| (id.clone(), instance.clone())).collect();
        for (id, instance) in late {
            let seconds = now.since(instance.launched_at).as_secs();
            let message = format!("The task was killed because it did not run {seconds} s after its launch");
            self.dirty.insert(id.app.clone());
            self.stop(now, &id, out);
            if instance.record.stand_in.is_some() {
                continue;
            }

            self.replicas.on_failure(&id.app, &instance.record, false);
            let end = TaskEnd {
                task: instance.late_task(),
                state: TaskState::Killed,
                message,
                is_unhealthy: false,
                is_refused: false,
                is_interrupted: false,
            };
            self.note_failure(now, &id, &instance, end, true, out);
        }
    }

    /// The deadline for an instance to start. The image pull doesn't count.
    fn launch_deadline(&self, instance: &InstanceState) -> Instant {
        let pull = if instance.spec.images().next().is_some() { MAX_PULL_TIME } else { Duration::ZERO };
        let prepared = instance.prepared.unwrap_or(instance.launched_at + pull);
        let is_confirmed = instance.is_confirmed(self.session);
        // Without a status in this session, wait until the agent must have repeated its last one.
        let repeated_by = self.offer_demand.session_began + MAX_STATUS_INTERVAL;
        let from = if is_confirmed { prepared } else { prepared.max(repeated_by) };
        from + self.settings.launch_timeout
    }
}

impl InstanceState {
    /// The index of the first task that doesn't run yet; 0 if there is none.
    fn late_task(&self) -> usize {
        let is_late = |task: &InstanceTask| matches!(task.state, TaskState::Staging | TaskState::Starting);
        self.tasks.iter().position(is_late).unwrap_or_default()
    }

    /// Whether the master still reports the task as staging or starting.
    fn is_starting(&self, now: Moment) -> bool {
        let is_new = self.phase == Phase::Launching && !self.has_started() && !self.record.is_stopping();
        is_new && now.since(self.last_status) <= STATUS_TIMEOUT
    }
}
