//! Follows a container through the connection to its keeper: forwards kills, and reports events.

use std::io;
use std::time::{Duration, Instant};

use locking::lock;
use runtime::protocol::{Command, Report};
use runtime::{ContainerOutcome, Shortage, Statistics};
use tokio::sync::broadcast;

use super::container::Container;
use super::keeper::KeeperConnection;
use super::kept_root::MountHold;
use super::outcome::{LOST, SharedMetrics, exit_of, failure_of};
use crate::containerizer::{EventSink, KillRequest};
use crate::logic::Event;
use crate::logic::shortages::HostOomExit;
use crate::service::paths::Paths;

/// Timeout for a keeper's statistics.
const STATISTICS_TIMEOUT: Duration = Duration::from_secs(1);
/// Consecutive reconnections to a keeper, after which its container counts as exited.
const MAX_RECONNECTS: u32 = 5;
/// A connection that lasted this long resets the count, since a task may run for years.
const STABLE_AFTER: Duration = Duration::from_secs(60);

/// Limits consecutive reconnections.
#[derive(Default)]
struct ReconnectLimit(u32);

impl ReconnectLimit {
    /// Counts a broken connection that lasted this long, and returns whether to reconnect. A stable one restarts the count.
    fn allow(&mut self, lasted: Duration) -> bool {
        self.0 = if lasted < STABLE_AFTER { self.0 + 1 } else { 1 };
        self.0 <= MAX_RECONNECTS
    }
}

/// Reports a keeper's events, and returns the last one. If the keeper is gone, its exit record is used.
pub(super) async fn follow(
    container: &Container,
    mut connection: Option<KeeperConnection>,
    reports: &EventSink,
    paths: &Paths,
    metrics: &SharedMetrics,
    oom_exits: &broadcast::Sender<HostOomExit>,
) -> Event {
    let mut mount = MountHold::new(paths, container.id());
    let mut reconnects = ReconnectLimit::default();
    let outcome = loop {
        let Some(keeper) = connection.take() else { break container.outcome().await };
        let connected_at = Instant::now();
        match forward(container, keeper, reports, &mut mount).await {
            Ok(outcome) => break Some(outcome),
            Err(error) => {
                tracing::debug!(container = %container.id(), "lost the connection to the keeper: {error}");
            }
        }

        if reconnects.allow(connected_at.elapsed()) {
            connection = container.connect().await;
        }
    };
    mount.release_later();

    let container = container.id().clone();
    match outcome {
        Some(ContainerOutcome::Exited(record)) => {
            lock(metrics).destroy_errors += u64::from(!record.left_behind.is_empty());
            if record.shortage == Some(Shortage::HostMemory) {
                // Fails when the agent stops.
                let _ = oom_exits.send(HostOomExit {
                    container: container.clone(),
                    kills: record.oom_kills,
                    peak_bytes: record.memory_peak_bytes,
                });
            }
            Event::ContainerExited { container, exit: exit_of(&record) }
        }
        Some(ContainerOutcome::Failed(failure)) => {
            Event::ContainerFailed { container, failure: failure_of(&failure) }
        }
        None => Event::ContainerLost { container, why: LOST.to_owned() },
    }
}

/// Reads the statistics that only the keeper has: the memory pressure counters on a hybrid host.
pub(super) async fn keeper_statistics(container: &Container) -> Option<Statistics> {
    let request = async {
        let (mut keeper, _guard) = container.connect_locked().await?;
        keeper.send(&Command::Statistics {}).await.ok()?;
        loop {
            if let Report::Statistics { usage, .. } = keeper.report().await.ok()? {
                return Some(usage);
            }
        }
    };
    tokio::time::timeout(STATISTICS_TIMEOUT, request).await.ok()?
}

/// Forwards kills to the keeper and its events to `reports`, until the container exits or the connection breaks.
async fn forward(
    container: &Container,
    mut keeper: KeeperConnection,
    reports: &EventSink,
    mount: &mut MountHold,
) -> io::Result<ContainerOutcome> {
    let mut kill = container.kill_requests();
    // Also forwards a kill that was requested before the connection.
    kill.mark_changed();

    loop {
        let report = tokio::select! {
            biased;
            report = keeper.report() => report?,
            Ok(()) = kill.changed() => {
                let request = *kill.borrow_and_update();
                if let Some(KillRequest { grace, why }) = request {
                    let grace_ms = Some(u64::try_from(grace.as_millis()).unwrap_or(u64::MAX));
                    keeper.send(&Command::Kill { grace_ms, why }).await?;
                }
                continue;
            }
        };

        let container = container.id().clone();
        match report {
            Report::Started { pid, .. } => {
                mount.acquire(pid);
                reports.send(Event::ContainerStarted { container, pid });
            }
            Report::Checked(results) => reports.send(Event::ContainerChecked { container, results }),
            Report::Exited(record) => return Ok(ContainerOutcome::Exited(record)),
            Report::Failed(failure) => return Ok(ContainerOutcome::Failed(failure)),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn intermittent_connection_is_always_reestablished() {
        let mut reconnects = ReconnectLimit::default();
        assert!((0..100).all(|_| reconnects.allow(STABLE_AFTER)));
        let mut reconnects = ReconnectLimit::default();
        let allowed = (0..100).take_while(|_| reconnects.allow(Duration::ZERO)).count();
        assert_eq!(allowed, 5);
    }
}
