//! Garbage collection: decides when the directories of finished tasks are deleted.
//!
//! Mesos: after `--gc_delay` (1 week), sooner when the disk fills: age = gc_delay * max(0, 1 - headroom - used).
//! By that rule, one crash loop would erase everyone's logs. So the logs of apps and jobs stay for the whole delay, unless
//! [their space is needed](super::reclaim).

use std::collections::{BTreeSet, VecDeque};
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

/// The sandboxes that wait for their deletion, in one queue for each retention. The oldest are first.
#[derive(Clone, Debug, Default)]
pub(super) struct GarbageQueues {
    with_logs: VecDeque<Garbage>,
    others: VecDeque<Garbage>,
}

impl GarbageQueues {
    pub(super) fn push_back(&mut self, garbage: Garbage) {
        let queue = if garbage.logs.is_some() { &mut self.with_logs } else { &mut self.others };
        queue.push_back(garbage);
    }

    pub(super) fn len(&self) -> usize {
        self.with_logs.len() + self.others.len()
    }

    pub(super) fn iter(&self) -> impl DoubleEndedIterator<Item = &Garbage> {
        self.others.iter().chain(&self.with_logs)
    }

    pub(super) fn retain(&mut self, mut is_kept: impl FnMut(&Garbage) -> bool) {
        self.with_logs.retain(&mut is_kept);
        self.others.retain(is_kept);
    }

    pub(super) fn sort(&mut self) {
        for queue in [&mut self.with_logs, &mut self.others] {
            queue.make_contiguous().sort_by_key(|garbage| garbage.finished);
        }
    }
}

impl Garbage {
    fn deletion(&self) -> Effect {
        if self.run.is_of_client() {
            Effect::DeleteSandbox { container: self.run.container.clone() }
        } else {
            Effect::Collect { run: self.run.clone() }
        }
    }
}

impl State {
    /// How long Mesos keeps a finished task's sandbox, at the current disk usage.
    pub(super) fn garbage_age(&self) -> Duration {
        let free = (1.0 - self.settings.gc_disk_headroom - self.disk_used).clamp(0.0, 1.0);
        self.settings.gc_delay.mul_f64(free)
    }

    /// When the next queued sandbox is to be deleted.
    pub(super) fn garbage_due(&self) -> Option<Instant> {
        let with_logs =
            self.garbage.with_logs.front().map(|garbage| garbage.finished + self.settings.gc_delay);
        let other = self.garbage.others.front().map(|garbage| garbage.finished + self.garbage_age());
        with_logs.into_iter().chain(other).min()
    }

    /// Deletes all queued sandboxes that are due.
    pub(super) fn collect(&mut self) {
        let shortened = self.garbage_age();
        let GarbageQueues { with_logs, others } = &mut self.garbage;
        for (queue, age) in [(with_logs, self.settings.gc_delay), (others, shortened)] {
            while let Some(garbage) = queue.front().filter(|garbage| garbage.finished + age <= self.now) {
                self.effects.push(garbage.deletion());
                queue.pop_front();
            }
        }
    }

    /// Deletes those of the sandboxes that are queued, whether or not they are due.
    pub(super) fn collect_early(&mut self, runs: &BTreeSet<Arc<RunId>>) {
        for garbage in self.garbage.iter().filter(|garbage| runs.contains(&garbage.run)) {
            self.effects.push(garbage.deletion());
        }
        self.garbage.retain(|garbage| !runs.contains(&garbage.run));
    }
}
