//! Follows a container through the connection to its keeper: forwards kills, and reports events.

use std::io;
use std::time::{Duration, Instant};

use model::ContainerId;
use runtime::protocol::{Command, Report};
use runtime::{ContainerOutcome, Statistics};

use super::keeper::KeeperConnection;
use super::{KillReceiver, KillRequest, LOST, RuntimeContainerizer, failure_of};
use crate::containerizer::EventSink;
use crate::logic::Event;

/// Timeout for a keeper's statistics.
const STATISTICS_TIMEOUT: Duration = Duration::from_secs(1);
/// Consecutive reconnections to a keeper, after which its container counts as ended.
const MAX_RECONNECTS: u32 = 5;
/// A connection that lasted this long resets the count, since a task may run for years.
const STABLE_AFTER: Duration = Duration::from_secs(60);

/// Limits consecutive reconnections.
#[derive(Default)]
struct ReconnectLimit(u32);

impl ReconnectLimit {
    /// Whether to reconnect after a connection that lasted this long.
    fn allow(&mut self, lasted: Duration) -> bool {
        self.0 = if lasted < STABLE_AFTER { self.0 + 1 } else { 1 };
        self.0 <= MAX_RECONNECTS
    }
}

impl RuntimeContainerizer {
    /// Reports a keeper's events, and returns the last one. If the keeper is gone, its exit record is used.
    pub(super) async fn follow(
        &self,
        container: &ContainerId,
        mut connection: Option<KeeperConnection>,
        kill: &mut KillReceiver,
        reports: &EventSink,
    ) -> Event {
        let mut reconnects = ReconnectLimit::default();
        while let Some(mut keeper) = connection.take() {
            let began = Instant::now();
            match self.forward(container, &mut keeper, kill, reports).await {
                Ok(last) => return last,
                Err(error) => tracing::debug!(%container, "the connection to the keeper ended: {error}"),
            }
            drop(keeper);
            if reconnects.allow(began.elapsed()) {
                connection = self.connect(container).await;
            }
        }
        self.ending(container).await
    }

    /// The last event, from the exit record of a keeper that is gone.
    async fn ending(&self, container: &ContainerId) -> Event {
        let id = runtime::ContainerId::new(container.as_str());
        let ending = self.blocking(move |shared| id.ok().and_then(|id| shared.runtime.outcome(&id))).await;
        let container = container.clone();
        match ending.ok().flatten() {
            Some(ContainerOutcome::Exited(record)) => {
                Event::ContainerExited { container, exit: self.exit(&record) }
            }
            Some(ContainerOutcome::Failed(failure)) => {
                Event::ContainerFailed { container, failure: failure_of(&failure) }
            }
            None => Event::ContainerLost { container, why: LOST.to_owned() },
        }
    }

    /// Statistics that only the keeper has: on a hybrid host, how often memory was short.
    pub(super) async fn keeper_statistics(&self, container: &ContainerId) -> Option<Statistics> {
        let request = async {
            let (mut keeper, _guard) = self.connect_locked(container).await?;
            keeper.send(&Command::Statistics {}).await.ok()?;
            loop {
                if let Report::Statistics { usage, .. } = keeper.report().await.ok()? {
                    return Some(usage);
                }
            }
        };
        tokio::time::timeout(STATISTICS_TIMEOUT, request).await.ok()?
    }

    /// Forwards kills to the keeper, and its events to `reports`, until the last one, which it returns. Fails if the
    /// connection broke before.
    async fn forward(
        &self,
        container: &ContainerId,
        keeper: &mut KeeperConnection,
        kill: &mut KillReceiver,
        reports: &EventSink,
    ) -> io::Result<Event> {
        // Also forwards a kill that was requested before the connection.
        kill.mark_changed();
        let mut can_kill = true;
        loop {
            let report = tokio::select! {
                biased;
                report = keeper.report() => report?,
                changed = kill.changed(), if can_kill => {
                    can_kill = changed.is_ok();
                    let request = *kill.borrow_and_update();
                    if let Some(KillRequest { grace, why }) = request {
                        let grace_ms = Some(u64::try_from(grace.as_millis()).unwrap_or(u64::MAX));
                        keeper.send(&Command::Kill { grace_ms, why }).await?;
                    }
                    continue;
                }
            };
            let container = container.clone();
            match report {
                Report::Started { pid, .. } => reports.send(Event::ContainerStarted { container, pid }),
                Report::Checked(results) => reports.send(Event::ContainerChecked { container, results }),
                Report::Exited(record) => {
                    return Ok(Event::ContainerExited { container, exit: self.exit(&record) });
                }
                Report::Failed(failure) => {
                    return Ok(Event::ContainerFailed { container, failure: failure_of(&failure) });
                }
                _ => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connection_that_breaks_now_and_then_is_always_made_again() {
        let mut reconnects = ReconnectLimit::default();
        assert!((0..100).all(|_| reconnects.allow(STABLE_AFTER)));
        let mut reconnects = ReconnectLimit::default();
        let allowed = (0..100).take_while(|_| reconnects.allow(Duration::ZERO)).count();
        assert_eq!(allowed, 5);
    }
}
