//! Runs a scheduler's session in a background task. The [`Scheduler`] is the handle for its events and calls.

use std::collections::VecDeque;
use std::future::{Future, pending};
use std::pin::Pin;
use std::time::Instant;

use background::{AbortHandle, JoinSet};
use coordination::{HostPort, Leader, LeaderDetector};
use model::Timestamp;
pub use model::error_chain;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::sleep_until;
use wire::v1::TaskStatus;
use wire::v1::scheduler::Call;

use crate::client::{Client, ClientError, Subscription};
use crate::http::HttpError;
use crate::launch;
use crate::session::{Effect, Event, Notification, Session, SessionOptions};

/// Capacity of the event queue. When it is full the stream isn't read, which applies backpressure to the master.
const MAX_WAITING_EVENTS: usize = 256;
/// Capacity of the call queue. When it is full, [`Scheduler::call`] blocks.
const MAX_WAITING_CALLS: usize = 1024;

/// Event for a scheduler: a notification of its session, or a call that failed.
#[derive(Debug)]
pub enum SchedulerEvent {
    /// A notification of the session.
    Notice(Notification),
    /// The master refused a call, or the call didn't reach it.
    Refused {
        /// The call that failed.
        call: Box<Call>,
        /// The reason.
        error: ClientError,
    },
}

enum Command {
    Call(Box<Call>),
    Flush(oneshot::Sender<()>),
}

/// Handle of a scheduler's session, which runs in the background until this is dropped.
#[derive(Debug)]
pub struct Scheduler {
    commands: mpsc::Sender<Command>,
    scheduler_events: mpsc::Receiver<SchedulerEvent>,
    task: AbortHandle,
}

impl Drop for Scheduler {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Scheduler {
    /// Starts a session with the leading master that `detector` reports. Must be called within a tokio runtime.
    pub fn start(detector: &dyn LeaderDetector, client: Client, options: SessionOptions) -> Scheduler {
        let (commands, commands_in) = mpsc::channel(MAX_WAITING_CALLS);
        let (scheduler_events_out, scheduler_events) = mpsc::channel(MAX_WAITING_EVENTS);
        let (events_out, events) = mpsc::channel(MAX_WAITING_EVENTS);
        let driver = Driver {
            session: Session::new(options),
            client,
            events: events_out,
            stream: None,
            queue: VecDeque::new(),
            in_flight: None,
            former_calls: JoinSet::new(),
            backlog: VecDeque::new(),
            alarm: None,
            clock: Clock::new(),
            has_failed: false,
        };
        let inputs = Inputs { leader: detector.leader(), events, commands: commands_in };
        let task = background::spawn(driver.run(inputs, scheduler_events_out)).abort_handle();
        Scheduler { commands, scheduler_events, task }
    }

    /// The next event; none after the session has failed and all events were received.
    pub async fn next(&mut self) -> Option<SchedulerEvent> {
        self.scheduler_events.recv().await
    }

    /// Sends a call to the master. As with Mesos, later events show whether it had an effect.
    pub async fn call(&self, call: Call) {
        // The background task ends only after sending `Failed`, which the caller receives.
        let _ = self.commands.send(Command::Call(Box::new(call))).await;
    }

    /// Acknowledges a status update after it has been processed.
    pub async fn acknowledge(&self, status: &TaskStatus) {
        if let Some(call) = launch::acknowledge(status) {
            self.call(call).await;
        }
    }

    /// Waits until all calls made so far were answered or have failed.
    pub async fn flush(&self) {
        self.flushed().await;
    }

    /// As [`Scheduler::flush`], but this future doesn't borrow the handle, so that the caller can go on receiving
    /// events.
    pub fn flushed(&self) -> impl Future<Output = ()> + Send + use<> {
        let commands = self.commands.clone();
        async move {
            let (done, wait) = oneshot::channel();
            if commands.send(Command::Flush(done)).await.is_ok() {
                let _ = wait.await;
            }
        }
    }
}

/// Wall-clock time of the start, advanced by the monotonic clock.
#[derive(Debug)]
struct Clock {
    start: Timestamp,
    since: Instant,
}

impl Clock {
    fn new() -> Clock {
        let wall = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
        Clock { start: Timestamp::ZERO + wall, since: Instant::now() }
    }

    fn now(&self) -> Timestamp {
        self.start + self.since.elapsed()
    }

    fn alarm(&self, at: Timestamp) -> tokio::time::Instant {
        tokio::time::Instant::from_std(self.since + at.since(self.start))
    }
}

struct Inputs {
    leader: watch::Receiver<Option<Leader>>,
    events: mpsc::Receiver<Event>,
    commands: mpsc::Receiver<Command>,
}

enum Outgoing {
    Call { leader: HostPort, stream_id: String, call: Box<Call> },
    Flush(oneshot::Sender<()>),
}

type InFlight = Pin<Box<dyn Future<Output = Option<SchedulerEvent>> + Send>>;

/// Background task of a session. It sends calls one after another, in order.
struct Driver {
    session: Session,
    client: Client,
    events: mpsc::Sender<Event>,
    /// Number of the connection, and the task that reads its events. It is aborted when this is replaced.
    stream: Option<(u64, JoinSet<()>)>,
    queue: VecDeque<Outgoing>,
    in_flight: Option<InFlight>,
    /// Unanswered calls of former streams. They delay no other calls, since such a master may not answer for long.
    former_calls: JoinSet<Option<SchedulerEvent>>,
    backlog: VecDeque<SchedulerEvent>,
    alarm: Option<tokio::time::Instant>,
    clock: Clock,
    has_failed: bool,
}

fn address(leader: &Option<Leader>) -> Option<HostPort> {
    leader.as_ref().map(|leader| leader.address.clone())
}

impl Driver {
    async fn run(mut self, mut inputs: Inputs, scheduler_events: mpsc::Sender<SchedulerEvent>) {
        let leader = address(&inputs.leader.borrow_and_update());
        self.step(Event::Leader(leader));

        let mut detecting = true;
        while !(self.has_failed && self.backlog.is_empty()) {
            self.send_next();
            let alarm = self.alarm;
            tokio::select! {
                permit = scheduler_events.reserve(), if !self.backlog.is_empty() => {
                    let (Ok(permit), Some(next)) = (permit, self.backlog.pop_front()) else { return };
                    permit.send(next);
                }
                changed = inputs.leader.changed(), if detecting => {
                    detecting = changed.is_ok();
                    let leader = address(&inputs.leader.borrow_and_update());
                    self.step(Event::Leader(leader));
                }
                Some(event) = inputs.events.recv(), if self.backlog.len() < MAX_WAITING_EVENTS => self.step(event),
                command = inputs.commands.recv(), if self.queue.len() < MAX_WAITING_CALLS => {
                    let Some(command) = command else { return };
                    self.on_command(command);
                }
                failed = in_flight(&mut self.in_flight) => {
                    self.in_flight = None;
                    self.on_call_end(failed);
                }
                Some(Ok(failed)) = self.former_calls.join_next() => self.backlog.extend(failed),
                () = sleep_until(alarm.unwrap_or_else(tokio::time::Instant::now)), if alarm.is_some() => {
                    self.alarm = None;
                    self.step(Event::Timer);
                }
            }
        }
    }

    /// Handles a call's result. After a timeout the call may still sit in the socket buffer of a stalled master. A
    /// later call on another connection would overtake it, and the master might launch a task after reporting that it
    /// doesn't exist. So the stream is reopened, which makes the master refuse calls of the old one. The same happens
    /// if a call couldn't connect: otherwise the offers that it should have declined would stay with this framework for
    /// the stream's lifetime.
    fn on_call_end(&mut self, failed: Option<SchedulerEvent>) {
        let has_no_answer = |error: &ClientError| {
            error.may_still_arrive() || matches!(error, ClientError::Http(HttpError::Connect { .. }))
        };
        let is_lost = matches!(&failed, Some(SchedulerEvent::Refused { error, .. }) if has_no_answer(error));
        self.backlog.extend(failed);
        if is_lost && let Some((connection, _)) = &self.stream {
            let why = "a call was not answered".to_owned();
            self.step(Event::Closed { connection: *connection, why, for_good: false });
        }
    }

    fn on_command(&mut self, command: Command) {
        match command {
            Command::Call(call) => self.step(Event::Call(call)),
            Command::Flush(done) => self.queue.push_back(Outgoing::Flush(done)),
        }
    }

    fn step(&mut self, event: Event) {
        let mut effects = Vec::new();
        self.session.step(self.clock.now(), event, &mut effects);
        for effect in effects {
            self.execute(effect);
        }
    }

    fn execute(&mut self, effect: Effect) {
        match effect {
            Effect::Connect { connection, leader, subscribe } => {
                let mut reader = JoinSet::new();
                reader.spawn(read(self.client.clone(), self.events.clone(), connection, leader, subscribe));
                self.stream = Some((connection, reader));
            }
            Effect::Close { connection } => {
                self.stream.take_if(|(current, _)| *current == connection);
            }
            Effect::Send { leader, stream_id, call } => {
                self.queue.push_back(Outgoing::Call { leader, stream_id, call });
            }
            Effect::Notify(notification) => self.notify(notification),
            Effect::Wake(at) => self.alarm = Some(self.clock.alarm(at)),
        }
    }

    /// Queues a notification. If the stream has ended, the calls that still wait are reported as not sent.
    fn notify(&mut self, notification: Notification) {
        let has_ended =
            matches!(notification, Notification::Disconnected { .. } | Notification::Failed { .. });
        self.has_failed |= matches!(notification, Notification::Failed { .. });
        self.backlog.push_back(SchedulerEvent::Notice(notification));
        if has_ended {
            if let Some(call) = self.in_flight.take() {
                self.former_calls.spawn(call);
            }
            // The master would refuse calls of a former stream.
            for outgoing in std::mem::take(&mut self.queue) {
                match outgoing {
                    Outgoing::Call { call, .. } => {
                        self.backlog.push_back(SchedulerEvent::Notice(Notification::NotSent(call)));
                    }
                    Outgoing::Flush(done) => {
                        let _ = done.send(());
                    }
                }
            }
        }
    }

    /// Starts the next queued call unless one is in flight, and completes the flushes ahead of it.
    fn send_next(&mut self) {
        while self.in_flight.is_none() {
            match self.queue.pop_front() {
                None => return,
                Some(Outgoing::Flush(done)) => {
                    let _ = done.send(());
                }
                Some(Outgoing::Call { leader, stream_id, call }) => {
                    let client = self.client.clone();
                    self.in_flight = Some(Box::pin(async move {
                        let error = client.call(&leader, &stream_id, &call).await.err()?;
                        Some(SchedulerEvent::Refused { call, error })
                    }));
                }
            }
        }
    }
}

/// Waits for the call in flight, and returns its failure if any. Never completes if there is no call.
async fn in_flight(call: &mut Option<InFlight>) -> Option<SchedulerEvent> {
    match call {
        Some(call) => call.await,
        None => pending().await,
    }
}

/// Subscribes, and forwards events until the stream ends.
async fn read(
    client: Client,
    events: mpsc::Sender<Event>,
    connection: u64,
    leader: HostPort,
    subscribe: Box<Call>,
) {
    let (why, for_good) = match client.subscribe(&leader, &subscribe).await {
        Ok(stream) => (forward_events(stream, &events, connection).await, false),
        Err(error) => {
            // A framework that has registered before keeps retrying after an authentication failure.
            let retries_login = subscribe.framework_id.is_some() && error.is_about_login();
            (error_chain(&error), error.is_final() && !retries_login)
        }
    };
    // This fails only if the background task has ended.
    let _ = events.send(Event::Closed { connection, why, for_good }).await;
}

/// Forwards the stream's events, and returns why it ended; an empty string if the driver is gone.
async fn forward_events(mut stream: Subscription, events: &mpsc::Sender<Event>, connection: u64) -> String {
    let leader = stream.leader().clone();
    let opened = Event::Opened { connection, leader, stream_id: stream.stream_id().to_owned() };
    if events.send(opened).await.is_err() {
        return String::new();
    }
    loop {
        let message = match stream.next().await {
            Ok(Some(message)) => Box::new(message),
            Ok(None) => return "the master ended the stream".to_owned(),
            Err(error) => {
                tracing::debug!(error = error_chain(&error), "the event stream broke");
                return error.to_string();
            }
        };
        if events.send(Event::Received { connection, message }).await.is_err() {
            return String::new();
        }
    }
}
