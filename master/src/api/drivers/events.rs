//! The session of a subscribed driver, and the task that sends it the events of its stream.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use background::JoinHandle;
use futures_util::StreamExt as _;
use libmesos::scheduler::{Context, error, from_event};
use libmesos::{AuthenticatedPrincipal, Link, Message, Peer};
use locking::lock;
use model::FrameworkId;
use serving::server::ConnectionHandle;
use tokio::time::{sleep, timeout};

use super::Drivers;
use crate::api::audit::SubscriptionAudit;
use crate::api::{messages, stream};
use crate::logic::{SchedulerAction, SchedulerEvent};
use crate::service::StreamReceiver;

/// Timeout for the last calls of a driver whose link has ended, and the interval of checks.
const LAST_CALLS_TIMEOUT: Duration = Duration::from_secs(10);
const LAST_CALLS_INTERVAL: Duration = Duration::from_millis(20);
/// Maximum number of agents whose PIDs are remembered.
const MAX_AGENTS: usize = 100_000;

/// The result of a subscription.
#[derive(Debug)]
pub(super) struct SessionStart {
    pub(super) framework: FrameworkId,
    /// The stream id, which the driver never sees.
    pub(super) token: String,
    pub(super) login: Option<AuthenticatedPrincipal>,
    pub(super) epoch: u64,
    /// The framework's principal, which selects its rate limit.
    pub(super) principal: Option<String>,
    pub(super) audit: SubscriptionAudit,
}

/// A subscribed driver.
#[derive(Debug)]
pub(super) struct Session {
    start: SessionStart,
    /// The connection of its latest call.
    incoming: Mutex<ConnectionHandle>,
    /// The handle by which its link is closed.
    outgoing: ConnectionHandle,
    /// Whether the same driver has subscribed again.
    is_replaced: AtomicBool,
    has_command_tasks: AtomicBool,
    has_executors: AtomicBool,
    /// The error with which the session was aborted.
    error: OnceLock<String>,
    /// The last call that was queued by a rate limit. It waits for the one before it.
    pub(super) last_queued: Mutex<Option<JoinHandle<()>>>,
}

impl std::ops::Deref for Session {
    type Target = SessionStart;

    fn deref(&self) -> &SessionStart {
        &self.start
    }
}

impl Session {
    pub(super) fn new(
        start: SessionStart,
        incoming: ConnectionHandle,
        outgoing: ConnectionHandle,
    ) -> Session {
        incoming.keep_when_idle();
        Session {
            start,
            incoming: Mutex::new(incoming),
            outgoing,
            is_replaced: AtomicBool::new(false),
            has_command_tasks: AtomicBool::new(false),
            has_executors: AtomicBool::new(false),
            error: OnceLock::new(),
            last_queued: Mutex::default(),
        }
    }

    pub(super) fn set_replaced(&self, is_replaced: bool) {
        self.is_replaced.store(is_replaced, Ordering::SeqCst);
    }

    fn is_replaced(&self) -> bool {
        self.is_replaced.load(Ordering::SeqCst)
    }

    /// Disconnects the framework, and sends its driver an error.
    pub(super) fn abort(&self, why: &str) {
        self.error.get_or_init(|| why.to_owned());
        self.outgoing.force_close();
    }

    /// Notes the connection of a call, and the kinds of tasks that it launches.
    pub(super) fn on_call(&self, connection: ConnectionHandle, action: &SchedulerAction) {
        connection.keep_when_idle();
        *lock(&self.incoming) = connection;
        let SchedulerAction::Accept { operations, .. } = action else { return };
        for task in
            operations.iter().flat_map(|operation| &operation.launch).flat_map(|launch| &launch.task_infos)
        {
            let flag = if task.executor.is_some() { &self.has_executors } else { &self.has_command_tasks };
            flag.store(true, Ordering::Relaxed);
        }
    }

    /// Whether offers may name this master as the receiver of messages for executors. Without a receiver the driver logs a
    /// warning for each offer. Mesos names the agent, but that can't check the sender.
    ///
    /// The driver keeps this PID after a failover, so with standbys it goes only to frameworks that run just command tasks.
    fn may_name_master(&self, has_standbys: bool) -> bool {
        !has_standbys
            || (self.has_command_tasks.load(Ordering::Relaxed) && !self.has_executors.load(Ordering::Relaxed))
    }

    /// Waits for the calls that the driver sent before it closed its connections, such as TEARDOWN.
    async fn wait_for_last_calls(&self) {
        let ended = async {
            loop {
                sleep(LAST_CALLS_INTERVAL).await;
                let is_queue_empty = lock(&self.last_queued).as_ref().is_none_or(JoinHandle::is_finished);
                if lock(&self.incoming).has_ended() && is_queue_empty {
                    return;
                }
            }
        };
        // A timeout means that the driver is still connected, and only the link to it has broken.
        let _ = timeout(LAST_CALLS_TIMEOUT, ended).await;
    }
}

/// Why the forwarding of events stopped.
#[derive(Clone, Copy, PartialEq, Eq)]
enum End {
    /// The logic has closed the stream.
    Closed,
    /// The driver is gone, doesn't read, or was disconnected by force.
    Broken,
}

/// Sends the `first` messages and then the events, until the stream or the link closes. Then removes the session.
pub(super) async fn forward(
    drivers: Arc<Drivers>,
    peer: Peer,
    session: Arc<Session>,
    mut link: Link,
    first_messages: Vec<Message>,
    mut events: StreamReceiver<SchedulerEvent>,
) {
    let revocation = session.login.clone().map_or_else(serving::Revocation::default, |login| {
        let drivers = drivers.clone();
        serving::Revocation::new(move || drivers.logins().accepts(&login))
    });
    events.revocation = revocation.clone();

    let sending = async {
        let end = send_all(&drivers, &session, &mut link, first_messages, &mut events).await;
        if end == End::Broken {
            session.wait_for_last_calls().await;
        }
        end
    };
    let end = tokio::select! {
        // First, since nothing may be sent after this master's term.
        biased;
        () = session.outgoing.close_requested() => End::Broken,
        end = sending => end,
        () = revocation.revoked() => {
            session.abort(super::CREDENTIALS_REMOVED);
            End::Broken
        }
    };

    // Dropping the receiver reports the stream as lost.
    drop(events);
    {
        let mut sessions = lock(&drivers.sessions);
        if sessions.get(&peer).is_some_and(|current| Arc::ptr_eq(current, &session)) {
            sessions.remove(&peer);
        }
    }

    if end == End::Closed {
        return link.close().await;
    }

    drop(link);
    // Like Mesos, send an error in case the driver still runs. Not after this master's term: the error would abort the
    // driver, which has to find the next leader instead.
    if !session.is_replaced() && drivers.api.handle.epoch() == Some(session.epoch) {
        let why = session.error.get().map_or("Framework disconnected", String::as_str);
        // Sending usually fails, because the driver is gone.
        let _ = drivers.send(&peer, &error(why)).await;
    }
}

async fn send_all(
    drivers: &Drivers,
    session: &Session,
    link: &mut Link,
    first_messages: Vec<Message>,
    events: &mut StreamReceiver<SchedulerEvent>,
) -> End {
    for message in first_messages {
        if link.send(&message).await.is_err() {
            return End::Broken;
        }
    }

    loop {
        let event = tokio::select! {
            event = events.next() => event,
            () = link.ended() => return End::Broken,
        };
        let Some(event) = event else { return End::Closed };
        if let Some(message) = message(drivers, session, event)
            && link.send(&message).await.is_err()
        {
            return End::Broken;
        }
    }
}

/// Converts an event to the driver's message, if it gets one. Remembers the agents' PIDs from offers for later events.
fn message(drivers: &Drivers, session: &Session, event: SchedulerEvent) -> Option<Message> {
    session.audit.observe(&event);
    let about = &drivers.api.about;
    let agent = match &event {
        // The driver must not see the closing of its own earlier stream as a failover, nor that stream's offers.
        SchedulerEvent::Error(_) | SchedulerEvent::Offers(_) if session.is_replaced() => return None,
        SchedulerEvent::Offers(offers) => {
            let mut agents = lock(&drivers.agents);
            // Clearing is safe: an unknown agent gets the master's PID below.
            if agents.len() > MAX_AGENTS {
                agents.clear();
            }
            for out in offers {
                if !agents.contains_key(out.offer.agent.as_str()) {
                    agents.insert(out.offer.agent.to_string(), messages::agent_pid(&out.agent).into());
                }
            }
            None
        }
        SchedulerEvent::Update(status, _) => {
            status.agent_id.as_ref().and_then(|agent| lock(&drivers.agents).get(&agent.value).cloned())
        }
        SchedulerEvent::Message(message) => lock(&drivers.agents).get(&message.agent_id.value).cloned(),
        _ => None,
    };

    let master_pid = about.pid();
    let context = Context {
        framework: &(&session.framework).into(),
        message_receiver: session.may_name_master(about.config.zk.is_some()).then_some(&master_pid),
        // Drivers only check that there is a PID.
        agent: agent.as_deref().unwrap_or(&master_pid),
        latest_state: if let SchedulerEvent::Update(_, latest) = &event {
            latest.map(Into::into)
        } else {
            None
        },
    };
    from_event(stream::message(event, about), context)
}
