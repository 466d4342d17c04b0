//! Kills the whole container after an OOM kill on a hybrid host, which has no `memory.oom.group`.
//!
//! Mesos: with cgroup v1, the memory isolator listens for the OOM event, and destroys the container.

use std::os::fd::OwnedFd;
use std::time::Duration;

use plain_text::error_chain;

use super::EventLoop;

/// The event comes before the kernel chooses its victim, and also when a parent cgroup is full. So the container's own
/// counter is read this often, and for this long.
const CHECK_INTERVAL: Duration = Duration::from_millis(1);
const CHECK_TIME: Duration = Duration::from_millis(500);

#[derive(Default)]
pub(super) struct GroupKill {
    pub(super) events: Option<OwnedFd>,
    /// A time since the start of the loop.
    checked_until: Option<Duration>,
}

impl GroupKill {
    pub(super) fn wake_at(&self, now: Duration) -> Option<Duration> {
        self.checked_until.map(|_| now + CHECK_INTERVAL)
    }
}

impl EventLoop<'_> {
    /// Whether the container has lost a process without which it must not go on, or succeed.
    pub(super) fn is_incomplete(&self) -> bool {
        !self.survives_oom_kills && self.cgroups.has_partial_oom_kill()
    }

    pub(super) fn watch_oom_events(&mut self) {
        if self.survives_oom_kills {
            return;
        }

        match self.cgroups.watch_oom_events() {
            Ok(events) => self.group_kill.events = events,
            Err(error) => {
                tracing::warn!(error = error_chain(&error), "an OOM kill will take only one process");
            }
        }
        // Checks once for an earlier kill.
        self.group_kill.checked_until = Some(Duration::ZERO);
    }

    pub(super) fn on_oom_event(&mut self) {
        if let Some(events) = &self.group_kill.events {
            let _ = rustix::io::read(events, &mut [0; 8]);
        }
        self.group_kill.checked_until = Some(self.begin.elapsed() + CHECK_TIME);
    }

    pub(super) fn check_group_kill(&mut self) {
        let Some(until) = self.group_kill.checked_until else { return };
        if self.is_incomplete() {
            self.group_kill = GroupKill::default();
            if let Err(error) = self.kill_all() {
                tracing::warn!(%error, "failed to kill the container after an OOM kill");
            }
        } else if self.begin.elapsed() >= until {
            self.group_kill.checked_until = None;
        }
    }
}
