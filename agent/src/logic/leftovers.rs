//! Orphans: containers of an earlier agent process whose frameworks don't checkpoint.
//!
//! The agent no longer knows their executors. Such an executor learns this when its next call is rejected, and can exit
//! cleanly within the reregistration timeout; then its container is destroyed. Mesos leaves these executors alone (with
//! the launcher `posix`). But the master offers their resources again, so nothing new is started here until they are
//! gone.

use std::collections::BTreeMap;

use model::{ContainerId, Instant};

use super::effect::Effect;
use super::event::ContainerState;
use super::state::State;

/// Running containers without a checkpoint.
#[derive(Clone, Debug)]
pub(super) struct Leftovers {
    /// When they are destroyed.
    pub(super) due: Instant,
    pub(super) containers: Vec<ContainerId>,
}

impl State {
    /// Destroys containers without a checkpoint: exited ones at once, running ones later.
    pub(super) fn keep_leftovers(&mut self, orphans: BTreeMap<ContainerId, ContainerState>) {
        let mut containers = Vec::new();
        for (container, state) in orphans {
            if state == ContainerState::Running {
                containers.push(container);
            } else {
                self.effects.push(Effect::Destroy { container });
            }
        }
        if !containers.is_empty() {
            let count = containers.len();
            let timeout = self.settings.executor_reregistration_timeout;
            tracing::info!(
                count,
                ?timeout,
                "containers without a checkpoint have survived an agent restart; they will be destroyed \
                 after the timeout, and new tasks wait until then"
            );
            self.leftovers = Some(Leftovers { due: self.now + timeout, containers });
        }
    }

    /// Whether containers of an earlier process still use resources that the master offers.
    pub fn has_leftovers(&self) -> bool {
        self.leftovers.is_some()
    }

    /// Destroys the leftover containers if their timeout has expired.
    pub(super) fn check_leftovers(&mut self) {
        if self.leftovers.as_ref().is_some_and(|leftovers| leftovers.due <= self.now) {
            self.destroy_leftovers();
        }
    }

    /// Destroys the running containers without a checkpoint, and starts what has waited for that.
    pub(super) fn destroy_leftovers(&mut self) {
        let Some(leftovers) = self.leftovers.take() else { return };
        let destroy = |container| Effect::Destroy { container };
        self.effects.extend(leftovers.containers.into_iter().map(destroy));
        for run in self.executors().map(|executor| executor.run.clone()).collect::<Vec<_>>() {
            self.advance(&run);
        }
    }
}
