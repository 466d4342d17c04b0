//! Garbage collection: decides when the directories of finished tasks are deleted.
//!
//! Mesos: after `--gc_delay` (1 week), sooner when the disk fills: age = gc_delay * max(0, 1 - headroom - used).

use std::sync::Arc;
use std::time::Duration;

use model::Instant;

use super::effect::{Effect, RunId};
use super::state::State;
use super::stored_logs::RunLogs;

/// A sandbox that waits for its deletion.
#[derive(Clone, Debug)]
pub(super) struct Garbage {
    pub(super) finished: Instant,
    pub(super) run: Arc<RunId>,
    /// Set if it has the output of an app or a job.
    pub(super) logs: Option<Arc<RunLogs>>,
}

impl State {
    /// How long a finished task's sandbox is kept, at the current disk usage.
    pub(super) fn garbage_age(&self) -> Duration {
        let free = (1.0 - self.settings.gc_disk_headroom - self.disk_used).clamp(0.0, 1.0);
        self.settings.gc_delay.mul_f64(free)
    }

    /// When the oldest queued sandbox is to be deleted.
    pub(super) fn garbage_due(&self) -> Option<Instant> {
        self.garbage.front().map(|garbage| garbage.finished + self.garbage_age())
    }

    /// Deletes all queued sandboxes that are due.
    pub(super) fn collect(&mut self) {
        while self.garbage_due().is_some_and(|due| due <= self.now) {
            self.collect_oldest();
        }
    }

    /// Deletes the oldest queued sandbox, whether or not it is due.
    pub(super) fn collect_oldest(&mut self) {
        let Some(Garbage { run, .. }) = self.garbage.pop_front() else { return };
        if run.is_of_client() {
            self.effects.push(Effect::DeleteSandbox { container: run.container.clone() });
        } else {
            self.effects.push(Effect::Collect { run });
        }
    }
}
