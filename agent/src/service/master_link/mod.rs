//! The link to the leading master: finds the master through the detector, and reconnects whenever the link breaks.

mod heartbeats;
mod pulls;
mod volumes;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use backoff::Backoff;
use coordination::{HostPort, Leader, LeaderDetector};
use hyper_util::rt::TokioIo;
use model::random::SeededRng;
use security::{AuthHeader, ClientTls};
use tokio::net::TcpStream;
use tokio::sync::{Notify, mpsc, watch};
use tokio::time::MissedTickBehavior;
use tokio_stream::wrappers::ReceiverStream;
use tokio_stream::{Stream, StreamExt as _};
use tonic::Request;
use tonic::metadata::AsciiMetadataValue;
use tonic::transport::{Channel, Endpoint};
use wire::level_1;
use wire::link::agent_link_client::AgentLinkClient;
use wire::link::{self, FromAgent, from_agent, from_master};

use self::pulls::LinkImages;
use self::volumes::LinkVolumes;
use super::containerizer::Prepuller;
use super::image_sharing::TrackerClient;
use super::named_volumes::VolumeReports;
use super::random::random;
use super::tunnels::{TunnelConnection, Tunnels, WINDOW_SIZES};
use crate::logic::{Event, LinkId};

/// Maximum number of messages that wait for the master. If more are queued, the agent reconnects.
const MAX_QUEUED: usize = 4096;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Connect timeout for a leader that another master names: that master may not know yet that the leader is gone.
const REDIRECT_CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Idle time after which a master is pinged, and timeout for its response.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(20);
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(20);
/// Delays between attempts to connect.
const RECONNECT: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(5));
/// Pause after a working link broke and the next attempt failed: the master has exited, and needs a moment to restart.
/// Mesos' agents wait up to a second there.
const PAUSE_AFTER_END: Duration = Duration::from_millis(700);
/// After a link that lasted this long, the next try comes soon. The same applies if the master sent a message, unless
/// the agent closed the link.
const STABLE_AFTER: Duration = Duration::from_secs(10);
/// Timeout for sending the last messages when the agent stops.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) enum LinkCommand {
    /// Start to connect to the leading master.
    Connect,
    /// Close this link and connect again.
    Reconnect(LinkId),
    /// Send a message on this link.
    Send(LinkId, Box<from_agent::Body>),
}

/// TLS, credentials and other options of the connection to the master.
pub(crate) struct ConnectOptions {
    pub(crate) tls: Option<ClientTls>,
    pub(crate) auth_header: Option<AuthHeader>,
    /// Each try waits for a random time in [0, this]. Mesos: `--registration_backoff_factor`, so that a new master is
    /// not overloaded. The wait comes before the connection, because a master waits only seconds for the first message
    /// on a link. The first try after a working link broke doesn't wait, unless another master leads.
    pub(crate) spread: Duration,
    /// Handles API requests of clients that connect through the master.
    pub(crate) tunnels: Option<Tunnels>,
    /// Finds other agents to pull images from.
    pub(crate) tracker: Option<Arc<TrackerClient>>,
    /// Pulls images ahead of their tasks.
    pub(crate) prepuller: Option<Arc<Prepuller>>,
    pub(crate) volumes: Option<VolumeReports>,
}

/// Maintains the link. When the command channel closes, it sends the remaining messages and exits.
pub(crate) struct MasterLink {
    detector: Arc<dyn LeaderDetector>,
    options: ConnectOptions,
    commands: mpsc::UnboundedReceiver<LinkCommand>,
    events: mpsc::Sender<Event>,
    links: u64,
    address: watch::Sender<Option<HostPort>>,
    /// The detected leader at the last try.
    tried: Option<HostPort>,
    /// The leader that a master named instead of itself.
    redirect: Option<HostPort>,
    random: SeededRng,
}

/// State of the receiving half of a link.
#[derive(Default)]
struct LinkProgress {
    has_received: AtomicBool,
    /// Notified when the master responds. Heartbeats wait for that, since the registration must be the first message.
    attached: Notify,
}

enum DisconnectReason {
    /// Reconnect after a longer pause.
    Lost,
    /// The link worked before: reconnect soon.
    Broken,
    /// The master named the leader: connect to it after the shortest pause.
    Redirected,
    /// The agent is stopping.
    Closed,
}

impl MasterLink {
    pub(crate) fn new(
        detector: Arc<dyn LeaderDetector>,
        options: ConnectOptions,
        commands: mpsc::UnboundedReceiver<LinkCommand>,
        events: mpsc::Sender<Event>,
        address: watch::Sender<Option<HostPort>>,
    ) -> MasterLink {
        let random = SeededRng::new(u64::from_le_bytes(random()));
        Self { detector, options, commands, events, links: 0, address, tried: None, redirect: None, random }
    }

    /// Waits for [`LinkCommand::Connect`], and then connects and reconnects with back-off until the agent stops.
    pub(crate) async fn run(mut self) {
        loop {
            match self.commands.recv().await {
                Some(LinkCommand::Connect) => break,
                Some(_) => {}
                None => return,
            }
        }

        let mut pause = RECONNECT.first();
        let mut was_broken = false;
        let mut is_immediate = false;
        loop {
            let started_at = tokio::time::Instant::now();
            let reason = self.connect_and_run(is_immediate).await;
            pause = match reason {
                DisconnectReason::Closed => return,
                DisconnectReason::Broken | DisconnectReason::Redirected => RECONNECT.first(),
                DisconnectReason::Lost if started_at.elapsed() > STABLE_AFTER => RECONNECT.first(),
                DisconnectReason::Lost => RECONNECT.after(pause),
            };

            // An immediate attempt shows whether only the connection broke.
            // A link that breaks again right away gets the normal pause.
            is_immediate = matches!(reason, DisconnectReason::Broken)
                && (!was_broken || started_at.elapsed() > PAUSE_AFTER_END);
            let wait_time = if is_immediate {
                Duration::ZERO
            } else if was_broken && matches!(reason, DisconnectReason::Lost) {
                PAUSE_AFTER_END
            } else {
                pause
            };
            was_broken = matches!(reason, DisconnectReason::Broken);

            // The pause protects a master that was tried; a new leader is tried at once.
            let new_leader = new_leader(self.detector.leader(), self.tried.iter().cloned().collect());
            // `Ok` means that a new leader appeared, and `Err` that the pause is over.
            match self.wait(tokio::time::timeout(wait_time, new_leader)).await {
                None => return,
                Some(Ok(())) => pause = RECONNECT.first(),
                Some(Err(_)) => {}
            }
        }
    }

    /// Waits for a future, and drops commands for closed links meanwhile; none if the agent stops.
    async fn wait<T>(&mut self, future: impl Future<Output = T>) -> Option<T> {
        tokio::pin!(future);
        loop {
            tokio::select! {
                done = &mut future => return Some(done),
                command = self.commands.recv() => { command?; }
            }
        }
    }

    /// The random wait before a try. An immediate try has none if it goes to the same leader as the last one.
    fn random_wait(&mut self, is_immediate: bool) -> Duration {
        let leader = self.detector.leader().borrow().as_ref().map(|leader| leader.address.clone());
        if is_immediate && leader == self.tried {
            return Duration::ZERO;
        }
        self.options.spread.mul_f64(self.random.unit())
    }

    /// Finds the master, connects, and returns when the link closes.
    async fn connect_and_run(&mut self, is_immediate: bool) -> DisconnectReason {
        let jitter = self.random_wait(is_immediate);
        let mut leader = self.detector.leader();
        let address = match self.wait(find_leader(&mut leader, jitter)).await {
            None => return DisconnectReason::Closed,
            Some(None) => return DisconnectReason::Lost,
            Some(Some(address)) => address,
        };

        self.tried = Some(address.clone());
        let (address, timeout) = match self.redirect.take() {
            Some(named_leader) => (named_leader, REDIRECT_CONNECT_TIMEOUT),
            None => (address, CONNECT_TIMEOUT),
        };

        // Connecting to the host of a dead leader may take until the timeout, so a new leader cancels it.
        let new_leader = new_leader(self.detector.leader(), self.tried.iter().cloned().collect());
        let connecting = connect(address.clone(), timeout, self.options.tls.clone(), None);
        let connected = async {
            tokio::select! {
                connected = connecting => Some(connected),
                () = new_leader => None,
            }
        };

        // The outer `None` means that the agent stops, the inner one that the leader changed.
        let channel = match self.wait(connected).await {
            None => return DisconnectReason::Closed,
            Some(Some(Ok(channel))) => channel,
            Some(None) => {
                tracing::info!(master = %address, "the leading master changed");
                return DisconnectReason::Lost;
            }
            Some(Some(Err(error))) => {
                tracing::warn!(master = %address, "can't connect to the master: {}", model::error_chain(&error));
                return DisconnectReason::Lost;
            }
        };

        self.links += 1;
        let link = LinkId(self.links);
        tracing::info!(master = %address, "connected to the master");
        self.address.send_replace(Some(address.clone()));
        let reason = self.run_link(link, address, channel, leader).await;

        self.address.send_replace(None);
        if self.events.send(Event::LinkLost { link }).await.is_err() {
            return DisconnectReason::Closed;
        }
        reason
    }

    /// Relays messages on an open link, and sends heartbeats, until the link closes or another master leads.
    async fn run_link(
        &mut self,
        link: LinkId,
        address: HostPort,
        channel: Channel,
        leader: watch::Receiver<Option<Leader>>,
    ) -> DisconnectReason {
        let (outbox, outgoing) = mpsc::channel::<FromAgent>(MAX_QUEUED);
        let client = AgentLinkClient::new(channel)
            .max_decoding_message_size(link::MAX_FROM_MASTER)
            .max_encoding_message_size(link::MAX_FROM_AGENT);
        if self.events.send(Event::LinkUp { link }).await.is_err() {
            return DisconnectReason::Closed;
        }

        let progress = LinkProgress::default();
        let mut is_attached = false;
        let mut heartbeats = heartbeats::Heartbeats::default();
        let mut heartbeat = tokio::time::interval(link::HEARTBEAT_INTERVAL);
        heartbeat.set_missed_tick_behavior(MissedTickBehavior::Delay);

        let handle_outside_logic = self.service_handler(address.clone(), &outbox);
        let request = self.attach_request(outgoing);
        let receiving =
            receive_messages(link, client, request, self.events.clone(), &progress, handle_outside_logic);
        tokio::pin!(receiving);

        // Without a detected leader the link is kept: the agent may only have lost its connection to ZooKeeper. A
        // master that loses its leadership closes its links itself.
        let known_leaders = self.tried.iter().chain([&address]).cloned().collect();
        let new_leader = new_leader(leader, known_leaders);
        tokio::pin!(new_leader);

        loop {
            tokio::select! {
                (why, redirect) = &mut receiving => {
                    tracing::warn!(master = %address, "lost the connection to the master: {why}; reconnecting");
                    self.redirect = redirect.filter(|leader| *leader != address);
                    return match self.redirect {
                        Some(_) => DisconnectReason::Redirected,
                        None if progress.has_received.load(Ordering::Relaxed) => DisconnectReason::Broken,
                        None => DisconnectReason::Lost,
                    };
                }
                () = &mut new_leader => {
                    tracing::info!(master = %address, "the leading master changed");
                    return DisconnectReason::Lost;
                }
                () = progress.attached.notified() => is_attached = true,
                _ = heartbeat.tick(), if is_attached => heartbeats.send(&outbox),
                command = self.commands.recv() => match command {
                    None => {
                        // Sends the queued messages before the link closes.
                        drop(outbox);
                        let _ = tokio::time::timeout(FLUSH_TIMEOUT, receiving).await;
                        return DisconnectReason::Closed;
                    }
                    Some(LinkCommand::Send(target, body)) if target == link => {
                        if outbox.try_send(FromAgent { body: Some(*body) }).is_err() {
                            tracing::warn!(master = %address, "the master doesn't read this agent's messages; reconnecting");
                            return DisconnectReason::Lost;
                        }
                    }
                    Some(LinkCommand::Reconnect(target)) if target == link => return DisconnectReason::Lost,
                    Some(_) => {}
                }
            }
        }
    }

    /// Returns the handler of the master's messages that concern images, volumes and tunnels instead of the logic.
    fn service_handler(
        &self,
        master: HostPort,
        outbox: &mpsc::Sender<FromAgent>,
    ) -> impl FnMut(from_master::Body) + use<> {
        let tunnels = self.options.tunnels.clone();
        let tls = self.options.tls.clone();
        let mut connection = TunnelConnection::default();
        let answers = outbox.downgrade();
        let mut images = LinkImages::new(self.options.prepuller.clone(), outbox);
        let mut volumes = LinkVolumes::new(self.options.volumes.clone(), outbox);
        let tracker = self.options.tracker.clone();

        move |message| match message {
            from_master::Body::FromTracker(message) => {
                if let Some(tracker) = &tracker {
                    tracker.receive(*message, &answers, tls.as_ref());
                }
            }
            from_master::Body::TeamDiskQuotas(quotas) => images.set_disk_quotas(quotas),
            from_master::Body::PullImage(request) => images.pull(request),
            from_master::Body::WatchImages(_) => images.watch(),
            from_master::Body::Registered(_) => volumes.watch(),
            from_master::Body::OpenTunnel(request) => {
                if let Some(tunnels) = &tunnels {
                    let connecting =
                        connect(master.clone(), CONNECT_TIMEOUT, tls.clone(), Some(WINDOW_SIZES));
                    tunnels.open(*request, &mut connection, connecting);
                }
            }
            from_master::Body::Grants(grants) => {
                if let Some(tunnels) = &tunnels
                    && let Some(copy) = tunnels.set_grants(&grants)
                    && let Some(outbox) = answers.upgrade()
                {
                    // A full queue closes the link, and the master sends its grants again on the next one.
                    let _ = outbox.try_send(copy.into());
                }
            }
            _ => {}
        }
    }
}

/// Waits for a leader and for `min_wait`, and returns the latest leader's address; none if the detector is gone without one.
async fn find_leader(leader: &mut watch::Receiver<Option<Leader>>, min_wait: Duration) -> Option<HostPort> {
    let due = tokio::time::sleep(min_wait);
    tokio::pin!(due);
    loop {
        // If the detector is gone, its last result is kept.
        let address =
            leader.wait_for(Option::is_some).await.ok()?.as_ref().map(|leader| leader.address.clone());
        tokio::select! {
            () = &mut due => return address,
            Ok(()) = leader.changed() => {}
        }
    }
}

/// Waits until a master leads that is not among the `known` ones.
async fn new_leader(mut leader: watch::Receiver<Option<Leader>>, known: Vec<HostPort>) {
    let is_new =
        |current: &Option<Leader>| current.as_ref().is_some_and(|leader| !known.contains(&leader.address));
    if leader.wait_for(is_new).await.is_err() {
        // If the detector is gone, its last result is kept.
        std::future::pending::<()>().await;
    }
}

impl MasterLink {
    /// The request that opens a link, with the agent's credentials and the stream of its messages.
    fn attach_request(
        &self,
        outgoing: mpsc::Receiver<FromAgent>,
    ) -> Request<impl Stream<Item = FromAgent> + use<>> {
        let mut request = Request::new(ReceiverStream::new(outgoing).map(level_1::with_agent_flags));
        let header = self.options.auth_header.as_ref().map(AuthHeader::header);
        if let Some(Ok(mut value)) = header.map(|header| AsciiMetadataValue::try_from(header.as_bytes())) {
            value.set_sensitive(true);
            request.metadata_mut().insert("authorization", value);
        }

        for key in level_1::AGENT_KEYS {
            request.metadata_mut().insert(key, AsciiMetadataValue::from_static("1"));
        }
        if self.options.prepuller.is_some() {
            request.metadata_mut().insert(link::IMAGE_PULLS, AsciiMetadataValue::from_static("1"));
        }
        if self.options.tracker.is_some() {
            request.metadata_mut().insert(link::IMAGE_SHARING, AsciiMetadataValue::from_static("1"));
        }
        request
    }
}

/// Connects to a master. `windows` are the flow-control windows of a stream and of the connection, if not the defaults.
async fn connect(
    address: HostPort,
    timeout: Duration,
    tls: Option<ClientTls>,
    windows: Option<[u32; 2]>,
) -> Result<Channel, tonic::transport::Error> {
    let scheme = if tls.is_some() { "https" } else { "http" };
    let endpoint = Endpoint::from_shared(format!("{scheme}://{address}"))?
        .connect_timeout(timeout)
        .tcp_nodelay(true)
        .initial_stream_window_size(windows.map(|[stream, _]| stream))
        .initial_connection_window_size(windows.map(|[_, connection]| connection))
        .max_frame_size(windows.map(|[stream, _]| stream))
        .http2_keep_alive_interval(KEEP_ALIVE_INTERVAL)
        .keep_alive_timeout(KEEP_ALIVE_TIMEOUT)
        .keep_alive_while_idle(true);

    let Some(tls) = tls else { return endpoint.connect().await };
    let tls_connector = tower::service_fn(move |_: http::Uri| {
        let address = address.clone();
        let tls = tls.clone();
        async move {
            let stream = TcpStream::connect((address.host.as_str(), address.port)).await?;
            stream.set_nodelay(true)?;
            tls.connect(&address.host, stream).await.map(TokioIo::new)
        }
    });
    endpoint.connect_with_connector(tls_connector).await
}

/// Forwards the master's messages until the link closes. Returns the reason, and the leader if this master is a standby
/// that knows it.
async fn receive_messages(
    link: LinkId,
    mut client: AgentLinkClient<Channel>,
    outgoing: Request<impl Stream<Item = FromAgent> + Send + 'static>,
    events: mpsc::Sender<Event>,
    progress: &LinkProgress,
    mut handle_outside_logic: impl FnMut(from_master::Body),
) -> (String, Option<HostPort>) {
    let mut incoming = match client.attach(outgoing).await {
        Ok(response) => {
            progress.attached.notify_one();
            response.into_inner()
        }
        Err(status) => {
            let leader =
                status.metadata().get(link::LEADER).and_then(|leader| leader.to_str().ok()?.parse().ok());
            // A tepui master answers with a status. Mesos speaks no HTTP/2, and closes the connection.
            let is_unanswered = std::error::Error::source(&status).is_some();
            let hint =
                if is_unanswered { " (if that is a Mesos master, give --master one of tepui's)" } else { "" };
            return (format!("{}{hint}", describe(&status)), leader);
        }
    };

    loop {
        match incoming.message().await {
            Ok(Some(message)) => {
                progress.has_received.store(true, Ordering::Relaxed);
                let Some(body) = message.body else { continue };

                let bypasses_logic = matches!(
                    body,
                    from_master::Body::PullImage(_)
                        | from_master::Body::WatchImages(_)
                        | from_master::Body::FromTracker(_)
                        | from_master::Body::TeamDiskQuotas(_)
                        | from_master::Body::OpenTunnel(_)
                        | from_master::Body::Grants(_)
                );
                if bypasses_logic {
                    handle_outside_logic(body);
                    continue;
                }

                if let from_master::Body::Ping(ping) = &body {
                    heartbeats::compare_clocks(ping);
                }
                if matches!(body, from_master::Body::Registered(_)) {
                    handle_outside_logic(body.clone());
                }

                let event = Event::MasterMessage { link, epoch: message.epoch, body: Box::new(body) };
                // After the event loop has exited, messages are dropped. The link stays open for the agent's last ones.
                let _ = events.send(event).await;
            }
            Ok(None) => return ("the master closed it".to_owned(), None),
            Err(status) => return (describe(&status), None),
        }
    }
}

/// An error with its causes, which contain the reason for a TLS failure.
fn describe(status: &tonic::Status) -> String {
    let mut text = format!("{:?}: {}", status.code(), status.message());
    if let Some(source) = std::error::Error::source(status) {
        text.push_str(": ");
        text.push_str(&model::error_chain(source));
    }
    text
}

#[cfg(test)]
mod tests;
