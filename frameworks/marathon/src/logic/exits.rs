//! Restart policies: decides whether an instance that has exited is launched again.
//!
//! A finished instance keeps its place in the app's count until the app is changed or scaled, or its delay is reset.

use std::collections::{BTreeMap, BTreeSet};

use api::labels::WORKER_LABEL;
use api::{InstanceId, PathId, Uuid, Version};
use model::{Moment, TaskState};
use serde::{Deserialize, Serialize};

use super::Effect;
use super::event::Status;
use super::losses::counted_instances;
use super::state::{InstanceState, State};

/// The exit codes by which a shell or a runtime reports SIGABRT, SIGKILL, SIGSEGV and SIGTERM.
const SIGNAL_CODES: [&str; 4] = ["134", "137", "139", "143"];

/// The stored exits of the instances of an app's active goal.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Exits {
    /// Whether each finished instance succeeded. The key keeps a repeated status from counting twice.
    finished: BTreeMap<Uuid, bool>,
    /// The replica numbers of the finished instances, which no other instance takes over.
    pub(super) replicas: BTreeSet<u32>,
    /// The number of restarts, and the time of the first.
    attempts: u32,
    since: Version,
}

impl Exits {
    pub fn is_empty(&self) -> bool {
        self.finished.is_empty() && self.attempts == 0
    }

    pub(super) fn has_finished(&self, instance: &InstanceId) -> bool {
        self.finished.contains_key(&instance.uuid)
    }

    /// The number of instances that aren't restarted.
    pub fn finished(&self) -> u32 {
        u32::try_from(self.finished.len()).unwrap_or(u32::MAX)
    }

    /// How many of them have succeeded.
    pub fn succeeded(&self) -> usize {
        self.finished.len() - self.failed()
    }

    /// How many of them have failed.
    pub fn failed(&self) -> usize {
        self.finished.values().filter(|has_succeeded| !**has_succeeded).count()
    }
}

/// Whether a program has chosen to end. Mesos tells an exit code from a signal only in the message.
fn is_voluntary(status: &Status) -> bool {
    let rest = status.message.strip_prefix("Command exited with status ");
    let code = rest.and_then(|rest| rest.split(|c: char| !c.is_ascii_digit()).next());
    !status.is_oom_kill && !status.is_refused && code.is_some_and(|code| !SIGNAL_CODES.contains(&code))
}

impl State {
    /// Whether another app of its group depends on an app. The definition doesn't say so, since a new dependent would then
    /// restart it.
    fn has_dependent(&self, id: &PathId) -> bool {
        let Some(group) = id.parent() else { return false };
        let mut goals = self.apps.range(group.below()).filter_map(|(_, app)| app.record.desired.as_ref());
        goals.any(|goal| goal.spec.dependencies.contains(id))
    }

    /// Applies the restart policy to a terminal status that ends an instance. Returns whether the instance is finished.
    pub(super) fn record_exit(
        &mut self,
        now: Moment,
        id: &InstanceId,
        instance: &InstanceState,
        status: &Status,
        out: &mut Vec<Effect>,
    ) -> bool {
        let options = instance.spec.options();
        let record = &instance.record;
        let has_succeeded = status.state == TaskState::Finished;
        // A kill, a lost agent and a failed launch don't count as exits of the program.
        let has_exited = has_succeeded || (status.state == TaskState::Failed && record.started.is_some());
        let is_worker = instance.spec.labels.contains_key(WORKER_LABEL);
        let is_done = (has_succeeded && options.restart.is_success_final)
            || (is_worker && is_voluntary(status) && !self.has_dependent(&id.app));
        let restarts_without_limit = !is_done && options.restart.max_attempts.is_none();
        if !has_exited || record.is_stopping() || restarts_without_limit {
            return false;
        }

        let Some(app) = self.apps.get_mut(&id.app) else { return false };
        // Exits don't count during an update: a broken one would use up the app's count, and stop the serving instances.
        let is_replacing = counted_instances(&self.instances, &id.app)
            .any(|(_, other)| !app.record.is_up_to_date(other.record.config) && !other.record.is_stopping());
        if is_replacing {
            return false;
        }

        let count = app.record.active.as_ref().and_then(|goal| goal.count.number()).unwrap_or(app.agents);
        let exits = &mut app.record.exits;
        let began = app.exits_began.unwrap_or_else(|| super::tasks::instant_of(now, exits.since));
        // The first exit, and one after the window is over, start a new window.
        if exits.attempts == 0 || options.restart_window.is_some_and(|window| now > began + window) {
            app.exits_began = Some(now.instant);
            exits.attempts = 0;
            exits.since = Version::default().next(now.wall);
        }

        // The limit is per instance, but attempts are counted for the app as a whole.
        let is_exhausted =
            options.restart.max_attempts.is_some_and(|limit| exits.attempts >= limit.saturating_mul(count));
        let is_final = is_done || is_exhausted;
        if is_final {
            exits.finished.insert(id.uuid, has_succeeded);
            exits.replicas.extend(record.replica);
        } else {
            exits.attempts += 1;
        }
        self.store_app(&id.app, out);
        is_final
    }
}
