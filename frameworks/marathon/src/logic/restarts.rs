//! Counts the restarts of an app's instances, detects crash loops, and remembers the last terminated instances, whose
//! output commands and the console show.

use std::sync::Arc;
use std::time::Duration;

use api::{InstanceId, Version};
use model::{Instant, Moment};
use serde::{Deserialize, Serialize};

use super::Effect;
use super::event::Agent;
use super::losses::counted_instances;
use super::spec::Count;
use super::state::{AppState, ConfigId, InstanceState, State};
use super::task_ends::TaskEnd;

/// A crash loop is over when no instance has failed for this long, not counting the launch delay.
pub const STABLE_AFTER: Duration = Duration::from_secs(300);
/// Number of failures that make a crash loop.
const LOOP_FAILURES: u32 = 3;
const MAX_ENDED: usize = 5;

/// The failures of an app's current definition. They aren't stored: a crash loop shows again soon after a failover.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Restarts {
    /// Number of instances that have failed.
    pub count: u32,
    /// Whether the last of them had started.
    pub(super) has_exited: bool,
    /// The number of them since the app was last stable, without those that a reboot ended, and the time of the first.
    series: u32,
    series_began: Instant,
    /// The launches in the series that an agent has refused. They say nothing about the program.
    refusals: u32,
    /// An instance that was launched during the series has failed, too. Instances that fail together are no loop.
    has_repeated: bool,
    stable_at: Instant,
}

impl Restarts {
    /// Counts the failure of an instance that was `launched` then. Its replacement is launched at `next_launch`.
    fn add(&mut self, now: Moment, launched: Instant, next_launch: Instant, is_interrupted: bool) {
        // After a stable period a new series begins; only the total count is kept.
        if now >= self.stable_at {
            *self = Restarts { count: self.count, series_began: now.instant, ..Restarts::default() };
        } else if launched >= self.series_began && !is_interrupted {
            self.has_repeated = true;
        }
        self.count = self.count.saturating_add(1);
        if !is_interrupted {
            self.series = self.series.saturating_add(1);
        }
        self.stable_at = next_launch.max(now.instant) + STABLE_AFTER;
    }

    /// Whether an instance has failed in the last minutes.
    pub fn is_recent(&self, now: Moment) -> bool {
        now < self.stable_at
    }
}

/// An instance that has terminated.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct EndedInstance {
    /// The ids of its tasks.
    pub tasks: Vec<String>,
    /// Its definition.
    pub config: ConfigId,
    /// The agent that has its sandbox.
    #[serde(with = "super::records::shared")]
    pub agent: Arc<Agent>,
    /// The name of its last state, such as `TASK_FAILED`.
    pub state: String,
    /// The message of its last status.
    pub message: String,
    /// It exited or was killed as unhealthy, as opposed to being stopped or lost.
    pub is_failure: bool,
    /// When it terminated.
    pub at: Version,
}

impl AppState {
    /// Whether instances have failed repeatedly in the last minutes, whether or not one runs now.
    pub fn keeps_failing(&self, now: Moment) -> bool {
        let restarts = &self.restarts;
        restarts.is_recent(now)
            && restarts.has_repeated
            && restarts.series >= LOOP_FAILURES
            && !self.is_suspended()
            && self.record.exits.failed() == 0
    }

    /// Whether it keeps failing even without its refused launches.
    pub fn is_crash_looping(&self, now: Moment) -> bool {
        self.keeps_failing(now)
            && self.restarts.series.saturating_sub(self.restarts.refusals) >= LOOP_FAILURES
    }

    /// The last instances that have terminated, newest first.
    pub fn ended_instances(&self) -> impl Iterator<Item = &EndedInstance> {
        let stored = if self.ended.is_empty() { self.record.last_instance.as_deref() } else { None };
        self.ended.iter().map(|ended| &**ended).chain(stored)
    }

    fn is_suspended(&self) -> bool {
        self.record.desired.as_ref().is_some_and(|goal| goal.count == Count::Number(0))
    }
}

impl State {
    /// Records the end of an instance, unless that was done when it failed. The launch delay must be up to date.
    pub(super) fn note_end(
        &mut self,
        now: Moment,
        id: &InstanceId,
        instance: &InstanceState,
        end: &TaskEnd,
        is_failure: bool,
    ) {
        let Some(app) = self.apps.get_mut(&id.app) else { return };
        let record = &instance.record;
        let names = instance.spec.tasks().map(|container| container.map(|container| container.name.as_str()));
        let tasks: Vec<String> = names.map(|name| id.task_id_of(name).as_str().to_owned()).collect();
        let is_recorded = app.ended.iter().any(|ended| ended.tasks == tasks);
        // An instance that was stopped before it ran has no output.
        let was_stopped_before_start = !is_failure && record.started.is_none();
        if is_recorded || was_stopped_before_start {
            return;
        }

        if is_failure && app.record.is_up_to_date(record.config) {
            app.restarts.add(now, instance.launched_at, app.backoff.until, end.is_interrupted);
            app.restarts.has_exited = record.started.is_some();
            if end.is_refused && record.started.is_none() {
                app.restarts.refusals = app.restarts.refusals.saturating_add(1);
            }
        }

        let ended = EndedInstance {
            tasks,
            config: record.config,
            agent: record.agent.clone(),
            state: end.state.name().to_owned(),
            message: end.message.clone(),
            is_failure,
            at: Version::default().next(now.wall),
        };
        app.ended.truncate(MAX_ENDED - 1);
        app.ended.insert(0, Arc::new(ended));
    }

    /// Stores the last instance of a suspended or finished app, whose output is all that a later leader can show.
    pub(super) fn store_last_instance(&mut self, id: &InstanceId, out: &mut Vec<Effect>) {
        let is_last = counted_instances(&self.instances, &id.app).next().is_none();
        if let Some(app) = self
            .apps
            .get_mut(&id.app)
            .filter(|app| (is_last && app.is_suspended()) || app.record.exits.finished() > 0)
            && let Some(last) = app.ended.first()
        {
            app.record.last_instance = Some(Box::new((**last).clone()));
            self.store_app(&id.app, out);
        }
    }
}
