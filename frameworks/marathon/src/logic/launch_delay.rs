//! Launch backoff after failures.

use std::time::Duration;

use api::PathId;
use backoff::Backoff;
use model::{Instant, Milli, Moment};

use super::spec::Spec;
use super::state::State;
use super::{Accepted, Effect, RequestError};

/// If a task ran for this long before it failed, the delay starts again at its first value.
const RESET_AFTER: Duration = Duration::from_secs(60);

/// An app's launch delay. It isn't stored: after a failover there is one early launch.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct LaunchDelay {
    pub delay: Duration,
    last_failure: Instant,
    /// The app's next launch is at this time or later.
    pub until: Instant,
}

impl LaunchDelay {
    /// Lengthens the delay. Instances that fail together count as one failure: only those launched after the last failure
    /// count. Returns whether it was a new one.
    pub(super) fn on_failure(
        &mut self,
        now: Moment,
        launched: Instant,
        started: Instant,
        spec: &Spec,
    ) -> bool {
        if launched < self.last_failure {
            return false;
        }
        let backoff = Backoff::new(seconds(spec.backoff_seconds), seconds(spec.max_launch_delay_seconds))
            .with_factor(u64::try_from(spec.backoff_factor.millis()).unwrap_or(1000));
        let ran_long = now >= started + RESET_AFTER;
        self.delay = if ran_long { backoff.first() } else { backoff.after(self.delay) };
        (self.last_failure, self.until) = (now.instant, now + self.delay);
        true
    }
}

fn seconds(number: Milli) -> Duration {
    Duration::from_millis(u64::try_from(number.millis()).unwrap_or_default())
}

impl State {
    /// Resets the delay of an app, or of all apps in a group. Finished instances of that one app are launched again.
    pub(super) fn reset_delay(
        &mut self,
        id: &PathId,
        out: &mut Vec<Effect>,
    ) -> Result<Accepted, RequestError> {
        // This also clears the app's note of a rollback, even if the app isn't queued.
        if self.apps.get_mut(id).is_some_and(|app| app.record.rolled_back.take().is_some()) {
            self.store_app(id, out);
        }

        let exact_match = self.apps.get(id).map(|app| (id, app));
        let waiting = exact_match.into_iter().chain(self.apps.range(id.below())).filter(|(app_id, app)| {
            let relaunches_finished = *app_id == id && app.record.exits.finished() > 0;
            app.missing.is_some() || relaunches_finished
        });
        let waiting: Vec<PathId> = waiting.map(|(id, _)| id.clone()).collect();
        if waiting.is_empty() {
            return Err(RequestError::NotQueued(id.clone()));
        }

        // The user may have fixed the cause on an agent, so failing agents are tried again, too.
        self.failing_agents = Default::default();
        for id in &waiting {
            if let Some(app) = self.apps.get_mut(id) {
                app.backoff = LaunchDelay::default();
                if !std::mem::take(&mut app.record.exits).is_empty() {
                    self.store_app(id, out);
                }
            }
        }
        self.dirty.extend(waiting);
        Ok(Accepted { deployment: None, version: self.last_version })
    }
}
