//! Subscribes to the leading master's events: first its whole state, then each change.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use background::JoinSet;
use backoff::Backoff;
use coordination::{HostPort, Leader, LeaderDetector, MasterLocator};
use http_client::HttpClient;
use http_client::client::ClientError;
use http_client::{OperatorClient, OperatorEvents};
use model::error_chain;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, interval_at, sleep, sleep_until, timeout};
use wire::v1;
use wire::v1::master::call::Type;

use crate::logic::Event;
use crate::messages;
use crate::virtual_addresses::{FrameworkNames, VirtualAddressPoller};

/// Timeout for subscribing and receiving the full state, which may be large.
const SUBSCRIBE_TIMEOUT: Duration = Duration::from_secs(60);
/// Timeout for a single call.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Mesos: a connection counts as broken after this many missed heartbeats.
const MAX_MISSED_HEARTBEATS: f64 = 5.0;
/// Mesos: default heartbeat interval in seconds, unless the master announces another.
const DEFAULT_HEARTBEAT: f64 = 15.0;
const RECONNECT: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(1));
/// Shorter interruptions aren't logged: a new leader refuses the first calls.
const LOG_DELAY: Duration = Duration::from_secs(1);
/// Interval at which a new leader is queried for the agents that have not reregistered.
const RECOVERED_INTERVAL: Duration = Duration::from_secs(30);
/// ZooKeeper session timeout; the default of masters.
const ZOOKEEPER_SESSION: Duration = Duration::from_secs(10);

/// Ways to find the leading master.
pub enum Masters {
    /// By a leader detector. Its session lasts as long as the detector.
    Detected { detector: Arc<dyn LeaderDetector>, leader: watch::Receiver<Option<Leader>> },
    /// By a list of masters, which are tried in turn. Each redirects to the leader.
    Listed(Vec<HostPort>),
}

impl Masters {
    /// Starts a leader detector. Must be called within a tokio runtime.
    pub fn detected(master: &MasterLocator) -> Masters {
        let detector = master.detector(ZOOKEEPER_SESSION);
        let leader = detector.leader();
        Masters::Detected { detector, leader }
    }

    /// All masters that take part in the election, as far as a detector knows them.
    pub fn candidates(&self) -> watch::Receiver<Vec<Leader>> {
        match self {
            Masters::Detected { detector, .. } => detector.candidates(),
            Masters::Listed(_) => watch::channel(Vec::new()).1,
        }
    }

    /// The master to try next: the detected leader, once there is one, or the next of the list in turn.
    async fn next(&mut self) -> HostPort {
        match self {
            Masters::Detected { leader, .. } => {
                let detected =
                    leader.wait_for(Option::is_some).await.ok().and_then(|detected| detected.clone());
                match detected {
                    Some(leader) => leader.address,
                    // The detector has stopped, so there will be no leader.
                    None => std::future::pending().await,
                }
            }
            Masters::Listed(addresses) => {
                addresses.rotate_left(1);
                addresses[addresses.len() - 1].clone()
            }
        }
    }

    /// Waits until the detector reports a leader other than `current`. Without a detector it never returns.
    async fn other_leads(&mut self, current: &HostPort) {
        if let Masters::Detected { leader, .. } = self {
            let is_other =
                |leader: &Option<Leader>| leader.as_ref().is_some_and(|leader| leader.address != *current);
            if leader.wait_for(is_other).await.is_ok() {
                return;
            }
        }
        std::future::pending::<()>().await;
    }
}

/// A subscription that has received the state.
struct Connection {
    events: OperatorEvents,
    /// Time without any event after which the connection counts as broken.
    event_timeout: Duration,
    /// Whether some agents have not reregistered with this master yet.
    is_waiting: bool,
    frameworks: FrameworkNames,
    /// Receives the VIP names of each new task.
    virtual_names: mpsc::UnboundedSender<Vec<String>>,
    /// The VIP poller, which stops with the connection.
    _poller: JoinSet<()>,
}

impl Connection {
    /// Passes a new task's VIP names to the poller.
    fn notice_names(&mut self, message: &v1::master::Event, event: &Event) {
        self.frameworks.follow(event);
        let names = message.task_added.iter().flat_map(|added| self.frameworks.virtual_names(&added.task));
        let names: Vec<String> = names.collect();
        if !names.is_empty() {
            // Sending can't fail: the poller lives as long as the connection.
            let _ = self.virtual_names.send(names);
        }
    }
}

/// Keeps a subscription to the leading master, and sends its events to an event loop.
pub struct MasterLink {
    pub masters: Masters,
    pub client: HttpClient,
    pub events: mpsc::Sender<Event>,
    /// Poll interval for VIPs.
    pub refresh: Duration,
    /// Whether there is a subscription at present.
    pub is_connected: Arc<AtomicBool>,
    /// Publishes the master of the last subscription.
    pub leader: watch::Sender<Option<Leader>>,
}

impl MasterLink {
    /// Reconnects whenever the connection is lost. Never returns.
    pub async fn run(mut self) {
        let mut pause = RECONNECT.first();
        let mut logged_reasons = BTreeSet::new();
        let mut disconnected_at = Instant::now();
        loop {
            let master = self.masters.next().await;
            let why = match self.connect(&master).await {
                Err(why) => why,
                Ok(connection) => {
                    tracing::info!(master = %connection.events.leader(), "following the master's events");
                    (pause, logged_reasons) = (RECONNECT.first(), BTreeSet::new());
                    self.leader.send_replace(Some(connection.events.leader().clone().into()));
                    self.is_connected.store(true, Ordering::Relaxed);
                    let why = self.follow(&master, connection).await;
                    self.is_connected.store(false, Ordering::Relaxed);
                    disconnected_at = Instant::now();
                    why
                }
            };

            if disconnected_at.elapsed() > LOG_DELAY && !logged_reasons.contains(&why) {
                tracing::warn!(%master, why, "no connection to the master; serving the last known state");
                logged_reasons.insert(why);
            }
            sleep(pause).await;
            pause = RECONNECT.after(pause);
        }
    }

    /// Subscribes, and sends the state to the event loop.
    async fn connect(&self, master: &HostPort) -> Result<Connection, String> {
        let client = OperatorClient::new(self.client.clone());
        let work = async {
            let mut events = client.subscribe_to_endpoints(master).await?;
            let subscribed = events.next().await?.and_then(|event| event.subscribed);
            let answer = client.call(events.leader(), Type::GetMaster).await?;
            Ok::<_, ClientError>((events, subscribed, answer.get_master))
        };
        let timed_out = |_| format!("no state within {} seconds", SUBSCRIBE_TIMEOUT.as_secs());
        let outcome = timeout(SUBSCRIBE_TIMEOUT, work).await.map_err(timed_out)?;
        let (events, subscribed, info) = outcome.map_err(|error| error_chain(&error))?;

        let subscribed = subscribed.ok_or("the master's event stream did not start with its state")?;
        let leader =
            info.as_ref().and_then(messages::leader).ok_or("the master did not report its address")?;

        let state = subscribed.get_state.unwrap_or_default();
        let read = move || {
            let snapshot = messages::snapshot(&state);
            let frameworks = FrameworkNames::new(&snapshot);
            let tasks = state.get_tasks.iter().flat_map(|task_list| &task_list.tasks);
            let names: BTreeSet<String> = tasks.flat_map(|task| frameworks.virtual_names(task)).collect();
            (Box::new(snapshot), frameworks, names)
        };
        let read = background::spawn_blocking(read).await;
        let (state, frameworks, names) = read.map_err(|error| error.to_string())?;

        let heartbeat_seconds = subscribed.heartbeat_interval_seconds.unwrap_or(DEFAULT_HEARTBEAT).max(1.0);
        let event_timeout = Duration::try_from_secs_f64(heartbeat_seconds * MAX_MISSED_HEARTBEATS)
            .unwrap_or(SUBSCRIBE_TIMEOUT);
        let is_waiting = !state.recovered.is_empty();

        self.send(Event::Subscribed { leader, state }).await;
        let (virtual_names, poller) = self.poll_virtual_addresses(events.leader());
        // Sending can't fail: the poller lives as long as the connection.
        let _ = virtual_names.send(names.into_iter().collect());
        Ok(Connection { events, event_timeout, is_waiting, frameworks, virtual_names, _poller: poller })
    }

    /// Starts the VIP poller. Returns the sender for the names that it should wait for, and its task, which stops when dropped.
    fn poll_virtual_addresses(&self, leader: &HostPort) -> (mpsc::UnboundedSender<Vec<String>>, JoinSet<()>) {
        let (sender, names) = mpsc::unbounded_channel();
        let poller = VirtualAddressPoller {
            client: self.client.clone(),
            leader: leader.clone(),
            events: self.events.clone(),
            refresh: self.refresh,
            names,
        };
        let mut running = JoinSet::new();
        running.spawn(poller.run());
        (sender, running)
    }

    /// Forwards changes to the event loop until the connection is lost. Returns the reason.
    async fn follow(&mut self, master: &HostPort, mut connection: Connection) -> String {
        let leader = connection.events.leader().clone();
        let event_timeout = connection.event_timeout;
        let mut recovered = interval_at(Instant::now() + RECOVERED_INTERVAL, RECOVERED_INTERVAL);
        let mut last_event = Instant::now();

        loop {
            tokio::select! {
                event = connection.events.next() => match event {
                    Ok(Some(message)) => {
                        last_event = Instant::now();
                        if let Some(event) = messages::event(&message) {
                            connection.notice_names(&message, &event);
                            self.send(event).await;
                        }
                    }
                    Ok(None) => return "the master closed the connection".to_owned(),
                    Err(error) => return error_chain(&error),
                },
                () = sleep_until(last_event + event_timeout) => {
                    return format!("no event for {} seconds", event_timeout.as_secs());
                }
                () = self.masters.other_leads(master) => return "another master is the leader".to_owned(),
                _ = recovered.tick(), if connection.is_waiting => {
                    connection.is_waiting = self.fetch_recovered(&leader).await;
                }
            }
        }
    }

    /// Queries the agents that have not reregistered, since no event reports that the master has given one up. Returns
    /// whether there are any left.
    async fn fetch_recovered(&self, leader: &HostPort) -> bool {
        let client = OperatorClient::new(self.client.clone());
        let answer = timeout(REQUEST_TIMEOUT, client.call(leader, Type::GetAgents)).await;
        let Some(agents) = answer.ok().and_then(|answer| answer.ok()?.get_agents) else { return true };
        let recovered = messages::recovered(&agents);
        let is_waiting = !recovered.is_empty();
        self.send(Event::AgentsRecovered(recovered)).await;
        is_waiting
    }

    async fn send(&self, event: Event) {
        // This fails only if the event loop has exited, and the server with it.
        let _ = self.events.send(event).await;
    }
}
