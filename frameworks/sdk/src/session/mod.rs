//! State machine of a scheduler's session with the leading master. It does no I/O: it takes events and returns effects.
//!
//! ```text
//!            a leader is known              SUBSCRIBED
//!  Waiting ─────────────────────▶ Connecting ──────────▶ Subscribed
//!     ▲ ▲                             │                      │
//!     │ └── after the back-off ───────┘ refused for now,     │ stream ended, silence,
//!     │                                 no connection        │ another leader
//!     └──────────────────────────────────────────────────────┘
//!  Failed: an ERROR event, or a refusal that another try can't change.
//! ```
//!
//! Each connection has a number, so that late events of an older one can't disturb a newer one.

use std::time::Duration;

use backoff::{Backoff, jitter};
use coordination::HostPort;
use model::random::SeededRng;
use model::{FrameworkId, Timestamp};
use wire::v1::FrameworkInfo;
use wire::v1::scheduler::{Call, Event as Message, call, event};

/// Mesos: a scheduler reconnects after about five missed heartbeats.
const MISSED_HEARTBEATS: u32 = 5;
/// Heartbeat interval if the master announces none. Mesos announces 15 seconds.
const DEFAULT_HEARTBEAT: Duration = Duration::from_secs(15);
/// Timeout between opening a connection and the event SUBSCRIBED.
const SUBSCRIBE_TIMEOUT: Duration = Duration::from_secs(30);

/// Settings of a scheduler's session.
#[derive(Clone, Debug)]
pub struct SessionOptions {
    /// The framework. With an id the session begins with a reregistration.
    pub info: FrameworkInfo,
    /// Roles that get no offers at first.
    pub suppressed_roles: Vec<String>,
    /// Maximum initial backoff after a failed connection. It doubles with each further failure.
    pub backoff: Duration,
    /// Upper limit of the backoff.
    pub max_backoff: Duration,
    /// Seed for the backoff's jitter.
    pub seed: u64,
}

impl SessionOptions {
    /// Default settings, with a backoff from half a second to 15 seconds.
    pub fn new(info: FrameworkInfo, seed: u64) -> SessionOptions {
        SessionOptions {
            info,
            suppressed_roles: Vec::new(),
            backoff: Duration::from_millis(500),
            max_backoff: Duration::from_secs(15),
            seed,
        }
    }
}

/// An input of [`Session::step`].
#[derive(Debug)]
pub enum Event {
    /// The detector reports a leader, or that there is none.
    Leader(Option<HostPort>),
    /// The master answered SUBSCRIBE with status 200.
    Opened {
        /// Number of the connection.
        connection: u64,
        /// Address of the master after redirects.
        leader: HostPort,
        /// Header `Mesos-Stream-Id` of the response.
        stream_id: String,
    },
    /// An event has arrived from the master.
    Received {
        /// Number of the connection.
        connection: u64,
        /// The master's event.
        message: Box<Message>,
    },
    /// The connection could not be opened, or has ended.
    Closed {
        /// Number of the connection.
        connection: u64,
        /// The reason, as a text for users.
        why: String,
        /// Whether a retry can't succeed (401, 403, 400).
        for_good: bool,
    },
    /// The time requested by [`Effect::Wake`] has come.
    Timer,
    /// The scheduler wants to send a call.
    Call(Box<Call>),
}

/// An action that the caller of [`Session::step`] has to carry out.
#[derive(Debug, PartialEq)]
pub enum Effect {
    /// Send `subscribe` to `leader` over a dedicated connection.
    Connect {
        /// Number of the connection, for the events about it.
        connection: u64,
        /// Address of the master.
        leader: HostPort,
        /// The SUBSCRIBE call.
        subscribe: Box<Call>,
    },
    /// Close a connection.
    Close {
        /// Number of the connection.
        connection: u64,
    },
    /// Send a call.
    Send {
        /// Address of the master.
        leader: HostPort,
        /// Value of its `Mesos-Stream-Id` header.
        stream_id: String,
        /// The call, with the framework's id in it.
        call: Box<Call>,
    },
    /// Notify the scheduler.
    Notify(Notification),
    /// Send [`Event::Timer`] at that time; this replaces an earlier request.
    Wake(Timestamp),
}

/// Notification for the scheduler: subscribed, disconnected, an event of the master, or failed.
#[derive(Debug, PartialEq)]
pub enum Notification {
    /// The master has registered the framework under this id. Earlier offers are void.
    Subscribed {
        /// Id of the framework.
        framework_id: FrameworkId,
        /// Whether this is a reregistration: status updates may have been missed, so reconcile.
        again: bool,
    },
    /// The session is interrupted. It reconnects by itself.
    Disconnected {
        /// The reason, as a text for users.
        why: String,
    },
    /// A connection could not be opened; another attempt follows.
    Unreachable {
        /// Address of the master.
        leader: Option<HostPort>,
        /// The reason, as a text for users.
        why: String,
    },
    /// Any event of the master besides SUBSCRIBED, HEARTBEAT and ERROR.
    Event(Box<Message>),
    /// A call was not sent because there is no session. The scheduler decides whether to repeat it.
    NotSent(Box<Call>),
    /// The session has failed and won't reconnect.
    Failed {
        /// The master's message.
        why: String,
    },
}

#[derive(Debug)]
enum Phase {
    Waiting { until: Option<Timestamp> },
    Connecting { connection: u64, leader: HostPort, since: Timestamp, stream: Option<String> },
    Subscribed { connection: u64, leader: HostPort, stream_id: String, last_event: Timestamp },
    Failed,
}

/// One framework's session with the leading master.
#[derive(Debug)]
pub struct Session {
    options: SessionOptions,
    leader: Option<HostPort>,
    phase: Phase,
    connections: u64,
    /// Consecutive failures.
    failures: u32,
    heartbeat: Duration,
    random: SeededRng,
}

impl Session {
    /// A session that connects when [`Event::Leader`] reports a leader.
    pub fn new(options: SessionOptions) -> Session {
        let random = SeededRng::new(options.seed);
        Session {
            options,
            leader: None,
            phase: Phase::Waiting { until: None },
            connections: 0,
            failures: 0,
            heartbeat: DEFAULT_HEARTBEAT,
            random,
        }
    }

    /// Applies an event, and appends the resulting effects to `out`.
    pub fn step(&mut self, now: Timestamp, event: Event, out: &mut Vec<Effect>) {
        match event {
            Event::Leader(leader) => self.on_leader(now, leader, out),
            Event::Opened { connection, leader, stream_id } => self.opened(connection, leader, stream_id),
            Event::Received { connection, message } if self.current() == Some(connection) => {
                self.received(now, *message, out);
            }
            Event::Closed { connection, why, for_good } if self.current() == Some(connection) => {
                if for_good {
                    self.fail(why, out);
                } else {
                    self.lost(now, why, out);
                }
            }
            Event::Received { .. } | Event::Closed { .. } => {}
            Event::Timer => self.timer(now, out),
            Event::Call(call) => self.call(call, out),
        }
    }

    /// Number of the connection in use.
    fn current(&self) -> Option<u64> {
        match self.phase {
            Phase::Connecting { connection, .. } | Phase::Subscribed { connection, .. } => Some(connection),
            Phase::Waiting { .. } | Phase::Failed => None,
        }
    }

    fn on_leader(&mut self, now: Timestamp, leader: Option<HostPort>, out: &mut Vec<Effect>) {
        if self.leader == leader || matches!(self.phase, Phase::Failed) {
            self.leader = leader;
            return;
        }
        // The detector may report no leader only because it can't reach the ZooKeeper ensemble. The session stays: a
        // master that has lost the leadership ends its streams itself.
        if leader.is_none() && self.current().is_some() {
            return;
        }
        self.leader = leader;
        if let Some(connection) = self.current() {
            out.push(Effect::Close { connection });
            self.note_end("the leading master changed".to_owned(), out);
        }
        self.failures = 0;
        self.connect(now, out);
    }

    fn connect(&mut self, now: Timestamp, out: &mut Vec<Effect>) {
        let Some(leader) = self.leader.clone() else {
            self.phase = Phase::Waiting { until: None };
            return;
        };
        self.connections += 1;
        let connection = self.connections;
        out.push(Effect::Connect {
            connection,
            leader: leader.clone(),
            subscribe: Box::new(self.subscribe()),
        });
        out.push(Effect::Wake(now + SUBSCRIBE_TIMEOUT));
        self.phase = Phase::Connecting { connection, leader, since: now, stream: None };
    }

    fn subscribe(&self) -> Call {
        Call {
            framework_id: self.options.info.id.clone(),
            r#type: Some(call::Type::Subscribe.into()),
            subscribe: Some(call::Subscribe {
                framework_info: self.options.info.clone(),
                suppressed_roles: self.options.suppressed_roles.clone(),
                ..call::Subscribe::default()
            }),
            ..Call::default()
        }
    }

    /// Notes the stream id, and the master's address after redirects. An earlier connection is ignored.
    fn opened(&mut self, opened_connection: u64, address: HostPort, stream_id: String) {
        if let Phase::Connecting { connection, leader, stream, .. } = &mut self.phase
            && *connection == opened_connection
        {
            *leader = address;
            *stream = Some(stream_id);
        }
    }

    fn received(&mut self, now: Timestamp, message: Message, out: &mut Vec<Effect>) {
        if let Phase::Subscribed { last_event, .. } = &mut self.phase {
            *last_event = now;
            out.push(Effect::Wake(now + self.heartbeat * MISSED_HEARTBEATS));
        }
        match message.r#type() {
            event::Type::Subscribed => {
                if let Some(subscribed) = message.subscribed {
                    self.subscribed(now, subscribed, out);
                }
            }
            event::Type::Heartbeat | event::Type::Unknown => {}
            event::Type::Error => {
                let why = message.error.map_or_else(|| "no reason given".to_owned(), |error| error.message);
                self.fail(why, out);
            }
            _ => out.push(Effect::Notify(Notification::Event(Box::new(message)))),
        }
    }

    fn subscribed(&mut self, now: Timestamp, subscribed: event::Subscribed, out: &mut Vec<Effect>) {
        let Phase::Connecting { connection, leader, stream: Some(stream_id), .. } = &self.phase else {
            return;
        };
        let (connection, leader, stream_id) = (*connection, leader.clone(), stream_id.clone());
        let again = self.options.info.id.is_some();
        let framework_id = FrameworkId::from(&subscribed.framework_id);
        self.options.info.id = Some(subscribed.framework_id);
        self.failures = 0;
        self.heartbeat = subscribed
            .heartbeat_interval_seconds
            .and_then(|seconds| Duration::try_from_secs_f64(seconds).ok())
            .filter(|interval| !interval.is_zero())
            .map_or(DEFAULT_HEARTBEAT, |interval| interval.min(Duration::from_secs(3600)));
        self.phase = Phase::Subscribed { connection, leader, stream_id, last_event: now };
        out.push(Effect::Wake(now + self.heartbeat * MISSED_HEARTBEATS));
        out.push(Effect::Notify(Notification::Subscribed { framework_id, again }));
    }

    /// Notifies the scheduler of the lost connection: as `Disconnected` if it was subscribed, otherwise as
    /// `Unreachable`.
    fn note_end(&mut self, why: String, out: &mut Vec<Effect>) {
        let notification = match &self.phase {
            Phase::Subscribed { .. } => Notification::Disconnected { why },
            Phase::Connecting { leader, .. } => {
                Notification::Unreachable { leader: Some(leader.clone()), why }
            }
            Phase::Waiting { .. } | Phase::Failed => return,
        };
        out.push(Effect::Notify(notification));
    }

    /// Reports the lost connection, and schedules a reconnect after the backoff.
    fn lost(&mut self, now: Timestamp, why: String, out: &mut Vec<Effect>) {
        self.note_end(why, out);
        let until = now + self.pause();
        self.failures = self.failures.saturating_add(1);
        self.phase = Phase::Waiting { until: Some(until) };
        out.push(Effect::Wake(until));
    }

    /// A jittered delay between half and all of the backoff, so that schedulers don't all reconnect at once.
    fn pause(&mut self) -> Duration {
        let backoff = Backoff::new(self.options.backoff, self.options.max_backoff);
        jitter(backoff.nth(self.failures), self.random.unit())
    }

    fn fail(&mut self, why: String, out: &mut Vec<Effect>) {
        if let Some(connection) = self.current() {
            out.push(Effect::Close { connection });
        }
        self.phase = Phase::Failed;
        out.push(Effect::Notify(Notification::Failed { why }));
    }

    /// Reconnects when the backoff is over, or closes a connection whose SUBSCRIBED or heartbeat is overdue.
    fn timer(&mut self, now: Timestamp, out: &mut Vec<Effect>) {
        let (connection, deadline, why) = match &self.phase {
            Phase::Failed | Phase::Waiting { until: None } => return,
            Phase::Waiting { until: Some(until) } => {
                if *until <= now {
                    self.connect(now, out);
                } else {
                    out.push(Effect::Wake(*until));
                }
                return;
            }
            Phase::Connecting { connection, since, .. } => {
                (*connection, *since + SUBSCRIBE_TIMEOUT, "no answer to SUBSCRIBE within 30 seconds")
            }
            Phase::Subscribed { connection, last_event, .. } => (
                *connection,
                *last_event + self.heartbeat * MISSED_HEARTBEATS,
                "no heartbeat from the master",
            ),
        };

        if deadline <= now {
            out.push(Effect::Close { connection });
            self.lost(now, why.to_owned(), out);
        } else {
            out.push(Effect::Wake(deadline));
        }
    }

    /// Sends a call with the framework's id filled in, or returns it as [`Notification::NotSent`] without a subscription.
    fn call(&mut self, mut call: Box<Call>, out: &mut Vec<Effect>) {
        // Later subscriptions send the updated description.
        if let Some(update) = &mut call.update_framework {
            update.framework_info.id.clone_from(&self.options.info.id);
            self.options.info = update.framework_info.clone();
            self.options.suppressed_roles.clone_from(&update.suppressed_roles);
        }
        let Phase::Subscribed { leader, stream_id, .. } = &self.phase else {
            out.push(Effect::Notify(Notification::NotSent(call)));
            return;
        };
        call.framework_id.clone_from(&self.options.info.id);
        // Mesos: the executor of a task group must name its framework.
        let operations = call.accept.iter_mut().flat_map(|accept| &mut accept.operations);
        let executors =
            operations.filter_map(|operation| Some(&mut operation.launch_group.as_mut()?.executor));
        for executor in executors.filter(|executor| executor.framework_id.is_none()) {
            executor.framework_id.clone_from(&self.options.info.id);
        }
        out.push(Effect::Send { leader: leader.clone(), stream_id: stream_id.clone(), call });
    }
}

#[cfg(test)]
mod tests;
