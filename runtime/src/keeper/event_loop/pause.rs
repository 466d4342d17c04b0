//! Freezes the container while its volumes are copied. The keeper thaws it at a deadline, even if the caller has died.

use std::time::Duration;

use plain_text::error_chain;

use super::EventLoop;
use crate::lifecycle::State;
use crate::outcome::{Failure, OrFailure, Stage};

/// How long processes that wait for a disk may delay the freeze.
const FREEZE_TIMEOUT: Duration = Duration::from_secs(3);

/// Times since the start of the loop.
#[derive(Clone, Copy)]
pub(super) struct Pause {
    since: Duration,
    pub(super) until: Duration,
}

impl EventLoop<'_> {
    /// Freezes a running container for at most `limit`. If it doesn't freeze in time, it is thawed again.
    pub(super) fn freeze(&mut self, limit: Duration) -> Result<(), Failure> {
        let refused = |why: &str| Failure::refused(Stage::Cgroup, why.to_owned());
        if self.pause.is_some() || !matches!(self.lifecycle.state(), State::Running { .. }) {
            return Err(refused("it is starting, stopping or already paused"));
        }
        let since = self.begin.elapsed();
        self.pause = Some(Pause { since, until: since.saturating_add(limit) });
        let frozen = self.cgroups.freeze(limit.min(FREEZE_TIMEOUT));
        if matches!(frozen, Ok(true)) {
            return Ok(());
        }
        self.thaw();
        frozen.or_failure(Stage::Cgroup, "can't freeze the container")?;
        Err(refused("its processes did not freeze in time"))
    }

    /// Ends a pause, if there is one. Returns whether the container was still frozen.
    pub(super) fn thaw(&mut self) -> bool {
        let Some(pause) = self.pause.take() else { return false };
        self.time_paused += self.begin.elapsed().saturating_sub(pause.since);
        if let Err(error) = self.cgroups.thaw() {
            tracing::error!(error = error_chain(&error), "can't thaw the container");
        }
        true
    }

    /// The clock of the checks. It skips pauses, so that no check times out because of one.
    pub(super) fn check_time(&self) -> Duration {
        self.begin.elapsed().saturating_sub(self.time_paused)
    }
}
