//! Notifications: posts the changes of the list of problems to `--notify_url`, and requests `--heartbeat_url`.
//!
//! Every server with a URL follows the list by itself, so a missing leader is reported too. Nothing is stored.

pub(super) mod api;
mod message;
mod observation;
mod receiver;
#[cfg(test)]
mod tests;
mod tracker;

use std::convert::Infallible;
use std::future::pending;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;
use std::time::{Duration, Instant};

use background::Loops;
use cluster::Handle;
use model::flags::BadFlag;
use model::problems::{Problem, ProblemKind, Subject};
use observation::Observation;
use receiver::{DeliveryError, Receiver};
use tokio::sync::watch;
use tokio::time::MissedTickBehavior;
use tracker::{Change, PeerState, Tracker};

use super::probe::Collector;
use crate::commands::server::ensemble::Access;

const MIN_DELAY: Duration = Duration::from_secs(1);
const MAX_DELAY: Duration = Duration::from_secs(86_400);
/// The list is read eight times per delay, within these bounds.
const MIN_POLL_INTERVAL: Duration = Duration::from_secs(1);
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(10);
/// Polls from a failed delivery to the next attempt.
const RETRY_POLLS: u32 = 3;
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(60);

model::flags! {
    pub struct NotifyFlags {
        /// Webhook that is told when a problem of `tepui status` begins and ends, such as one of Slack, Mattermost,
        /// Discord or ntfy. Set it on all servers.
        notify_url: Option<String>,
        /// Time for which a problem must last, or be gone, before --notify_url is told: 1 second to 24 hours.
        notify_delay: Duration = "2mins",
        /// URL that this server requests every minute, for a monitor that alerts when the requests stop.
        heartbeat_url: Option<String>,
    }
}

/// A server's receivers, and the state that it shows to the other servers.
#[derive(Clone)]
pub struct Notifier(Arc<Shared>);

struct Shared {
    webhook: Option<Receiver>,
    heartbeat: Option<Receiver>,
    delay: Duration,
    /// The value of `--cluster`.
    cluster_name: Option<String>,
    /// None without a webhook.
    state: watch::Sender<Option<PeerState>>,
}

/// When dropped, shows the other servers that this one sends no notifications.
struct Withdrawal(Notifier);

impl Drop for Withdrawal {
    fn drop(&mut self) {
        self.0.0.state.send_replace(None);
    }
}

impl Notifier {
    pub fn from_flags(flags: &NotifyFlags, cluster_name: Option<&str>) -> Result<Notifier, BadFlag> {
        let delay = flags.notify_delay.get()?;
        if !(MIN_DELAY..=MAX_DELAY).contains(&delay) {
            return Err(flags.notify_delay.invalid("expected 1secs to 24hrs"));
        }
        Ok(Notifier(Arc::new(Shared {
            webhook: Receiver::from_flag(&flags.notify_url)?,
            heartbeat: Receiver::from_flag(&flags.heartbeat_url)?,
            delay,
            cluster_name: cluster_name.filter(|name| !name.is_empty()).map(str::to_owned),
            state: watch::Sender::default(),
        })))
    }

    /// A notifier that has no receivers.
    pub fn silent() -> Notifier {
        Notifier(Arc::new(Shared {
            webhook: None,
            heartbeat: None,
            delay: MAX_DELAY,
            cluster_name: None,
            state: watch::Sender::default(),
        }))
    }

    pub fn start(self, loops: &mut Loops, handle: Handle, zookeeper: Access) {
        let notifier = self.clone();
        self.start_with(loops, async move {
            let Some(webhook) = &notifier.0.webhook else { return pending().await };
            notifier.follow_problems(webhook, handle, zookeeper).await
        });
    }

    /// Notifications and heartbeats are one loop. If it crashes, the monitor misses the heartbeats, and another server
    /// takes over the notifications.
    fn start_with(self, loops: &mut Loops, notifications: impl Future<Output = Infallible> + Send + 'static) {
        if self.0.webhook.is_none() && self.0.heartbeat.is_none() {
            return;
        }

        loops.start("notifier", async move {
            let _withdrawal = Withdrawal(self.clone());
            tokio::select! {
                never = Box::pin(notifications) => never,
                never = Box::pin(self.send_heartbeats()) => never,
            }
        });
    }

    async fn follow_problems(&self, webhook: &Receiver, handle: Handle, zookeeper: Access) -> Infallible {
        let interval = (self.0.delay / 8).clamp(MIN_POLL_INTERVAL, MAX_POLL_INTERVAL);
        // A random ID of this process: `RandomState` has random keys.
        let process = RandomState::new().hash_one(handle.address());
        let collector = Collector::default();
        let mut tracker = Tracker::new(handle.address(), self.0.delay, Instant::now());
        // Set while a change is undelivered.
        let mut retry_at: Option<Instant> = None;
        loop {
            let state = PeerState { process, is_failing: retry_at.is_some(), announced: tracker.announced() };
            self.0.state.send_replace(Some(state));
            tokio::time::sleep(interval).await;

            let facts = collector.collect(&handle, &zookeeper).await;
            // This comes last, so that it includes what a peer has sent during the probes.
            let peers = api::fetch_peer_states(&handle).await;
            let now = Instant::now();
            tracker.update(now, Observation::new(&facts, authority::now()), &peers);

            let outcome = match tracker.due(now) {
                None => Ok(()),
                Some(_) if retry_at.is_some_and(|time| now < time) => continue,
                Some(change) => {
                    let outcome = self.deliver(webhook, &handle, &change).await;
                    tracker.record_delivery(&change, outcome.is_ok());
                    outcome
                }
            };
            retry_at = outcome.is_err().then(|| Instant::now() + interval * RETRY_POLLS);

            let problem = outcome.err().map(|error| {
                receiver_problem(
                    ProblemKind::NotifyFailed,
                    format!("a notification is pending, since --notify_url {error}"),
                )
            });
            serving::problems::set("notifications", problem);
        }
    }

    async fn deliver(
        &self,
        webhook: &Receiver,
        handle: &Handle,
        change: &Change,
    ) -> Result<(), DeliveryError> {
        let message = message::of_change(&self.sender_name(handle), change);
        let mut outcome = webhook.post(&message).await;
        // Receivers refuse a large body in different ways, including a closed connection.
        if outcome.is_err()
            && let Some(shortened) = message.shortened()
        {
            outcome = webhook.post(&shortened).await;
        }
        outcome?;
        tracing::info!(
            problems = change.problems.len(),
            resolved = change.resolved.len(),
            "sent a notification"
        );
        Ok(())
    }

    async fn send_heartbeats(&self) -> Infallible {
        let Some(heartbeat) = &self.0.heartbeat else { return pending().await };
        let mut ticks = tokio::time::interval(HEARTBEAT_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            let error = heartbeat.get().await.err();
            let problem = error.map(|error| {
                receiver_problem(ProblemKind::HeartbeatFailed, format!("--heartbeat_url {error}"))
            });
            serving::problems::set("heartbeat", problem);
        }
    }

    /// The cluster and the server, as the heading of a message names them.
    fn sender_name(&self, handle: &Handle) -> String {
        let server = api::server_name(handle, handle.address());
        format!("{} ({server})", self.0.cluster_name.as_deref().unwrap_or("tepui"))
    }
}

fn receiver_problem(kind: ProblemKind, cause: String) -> Problem {
    let remedy = "check the URL and its service with `tepui status --notify_test`";
    Problem::warning(kind, Subject::this_host(), cause, remedy)
}
