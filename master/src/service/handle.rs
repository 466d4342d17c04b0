//! Handle to the event loop for connections and HTTP handlers: a bounded queue, and ids for links, streams and calls.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use model::AgentId;
use model::problems::Problem;
use prost::Message as _;
use security::Caller;
use security::access::AccessPolicy;
use serving::Revocation;
use serving::server::ConnectionHandle;
use tokio::sync::{mpsc, oneshot, watch};
use wire::link::{FromMaster, OpenTunnel};

use super::operator_stream::OperatorStreamItem;
use super::outbox::{Budget, Full, Growth, Limits, MemorySize, Outbox, OutboxReceiver, outbox};
use super::resolutions::Resolved;
use super::service_metrics::ServiceMetrics;
use super::tunnels::TunnelError;
use super::view_reclaimer::SharedView;
use crate::config::Config;
use crate::logic::{
    CallError, CallId, Event, ExplainRequest, ExplainedPart, LinkId, PullError, PullKey, PullOutcome,
    ResolveRequest, SchedulerEvent, StreamId,
};

/// Capacity of the event loop's queue. When it is full, senders wait.
const QUEUE_CAPACITY: usize = 4096;
/// Time that a peer has to read the rest of a closed stream.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(30);

/// Limits of the outbox of one agent.
pub const LINK_LIMITS: Limits =
    Limits { bytes: 64 << 20, bytes_when_tight: 1 << 20, all: 512 << 20, age: Duration::from_secs(60) };

/// Limits of the outbox of one scheduler. They have room for a reconciliation of all of its tasks.
pub const STREAM_LIMITS: Limits =
    Limits { bytes: 128 << 20, bytes_when_tight: 1 << 20, all: 256 << 20, age: Duration::from_secs(60) };

/// Limits of the outbox of one operator. All operators share the events, so the sum of the outboxes is more than the
/// memory used.
pub const WATCH_LIMITS: Limits =
    Limits { bytes: 64 << 20, bytes_when_tight: 256 << 10, all: 512 << 20, age: Duration::from_secs(60) };

/// Error: the event loop has stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stopped;

#[derive(Debug)]
pub enum Input {
    Event(Event),
    /// A new link of an agent, with its first event.
    Link(LinkId, AgentConnection, Event),
    /// A new stream of a scheduler, with its first event.
    Stream(StreamId, PeerConnection<SchedulerEvent>, Event),
    Watch(StreamId, PeerConnection<OperatorStreamItem>, Caller),
    /// A call that waits for its result.
    Call(CallId, oneshot::Sender<Result<(), CallError>>, Event),
    /// A request for a view of the tables.
    View(oneshot::Sender<Arc<SharedView>>),
    /// A request for a part of an explanation of offers.
    Explain(Box<ExplainRequest>, oneshot::Sender<ExplainedPart>),
    /// A request for the list of problems.
    Problems(oneshot::Sender<Vec<Problem>>),
    /// A request to have an agent resolve an image name.
    ResolveImage(Box<ResolveRequest>, oneshot::Sender<Resolved>),
    /// A request to pull an image on agents.
    PullImage(Box<PullKey>, Vec<AgentId>, oneshot::Sender<Result<PullOutcome, PullError>>),
    /// A request for a connection to an agent's HTTP API.
    OpenTunnel(AgentId, Box<OpenTunnel>, oneshot::Sender<Result<(), TunnelError>>),
}

/// The loop's sending side to a peer.
#[derive(Debug)]
pub struct PeerConnection<T> {
    /// None once the loop has closed it.
    pub outbox: Option<Outbox<T>>,
    pub connection: ConnectionHandle,
}

/// The loop's sending side to an agent. Messages are boxed because their size varies widely, and each place of a queue
/// has room for the largest.
#[derive(Debug)]
pub struct AgentConnection {
    pub peer: PeerConnection<Box<FromMaster>>,
    pub features: LinkFeatures,
}

/// The features that an agent announces when it opens its link.
#[derive(Clone, Copy, Debug)]
pub struct LinkFeatures {
    /// Whether the agent can exchange images with others.
    pub shares_images: bool,
    /// Whether the agent pulls images ahead of tasks, resolves their names, and lists those that it has.
    pub pulls_images: bool,
}

impl<T> PeerConnection<T> {
    /// Whether the peer is gone.
    pub fn is_closed(&self) -> bool {
        self.outbox.as_ref().is_some_and(Outbox::is_closed)
    }

    /// Closes the outbox and the connection. The peer doesn't get what is queued.
    pub fn force_close(self) {
        if let Some(outbox) = self.outbox {
            outbox.force_close();
        }
        self.connection.force_close();
    }
}

impl<T: MemorySize + Send + 'static> PeerConnection<T> {
    /// Queues an item, unless the outbox is closed. After an error the caller must disconnect the peer.
    pub fn send(&self, item: T) -> Result<(), Full> {
        self.outbox.as_ref().map_or(Ok(()), |outbox| outbox.push(item))
    }

    /// Closes the outbox. If the peer doesn't read the rest in time, its connection is closed by force.
    pub fn close(&mut self) {
        let Some(rest) = self.outbox.take().map(Outbox::close) else { return };
        let connection = self.connection.clone();
        if rest.is_left() {
            background::spawn(async move {
                tokio::time::sleep(FLUSH_TIMEOUT).await;
                if rest.is_left() {
                    connection.force_close();
                }
            });
        }
    }
}

impl MemorySize for Box<FromMaster> {
    fn memory_size(&self) -> usize {
        size_of::<FromMaster>() + self.encoded_len()
    }
}

impl MemorySize for SchedulerEvent {
    fn memory_size(&self) -> usize {
        match self {
            // Estimated size of an offer's resources; the agent's description is shared.
            SchedulerEvent::Offers(offers) => offers.len() * 1024,
            SchedulerEvent::InverseOffers(offers) => size_of_val(offers.as_slice()),
            SchedulerEvent::Update(status, _) => size_of_val(&**status) + status.encoded_len(),
            SchedulerEvent::UpdateOperation(status) => size_of_val(&**status) + status.encoded_len(),
            SchedulerEvent::Message(message) => size_of_val(&**message) + message.data.len(),
            SchedulerEvent::Error(why) => why.to_string().len(),
            _ => 64,
        }
    }
}

/// Receivers of the event loop's queues.
#[derive(Debug)]
pub struct EventSources {
    /// Inputs for the event loop. Bounded.
    pub inputs: mpsc::Receiver<Input>,
    /// Closed streams. Unbounded, but with at most one message for each stream.
    pub lost_streams: mpsc::UnboundedReceiver<LostStream>,
}

#[derive(Debug)]
pub struct LostStream {
    pub stream: StreamId,
    /// Whether the credentials with which it was opened are no longer valid.
    pub is_revoked: bool,
}

/// Handle to the event loop; cheap to clone.
#[derive(Clone, Debug)]
pub struct Handle {
    inputs: mpsc::Sender<Input>,
    lost_streams: mpsc::UnboundedSender<LostStream>,
    numbers: Arc<AtomicU64>,
    epoch: Arc<AtomicU64>,
    policy: watch::Sender<AccessPolicy>,
    link_budget: Budget,
    stream_budget: Budget,
    watch_budget: Budget,
    service_metrics: Arc<ServiceMetrics>,
}

/// Creates a handle and the receivers of its queues.
pub fn channel(config: &Config) -> (Handle, EventSources) {
    let (inputs, input_receiver) = mpsc::channel(QUEUE_CAPACITY);
    let (lost_streams, lost_receiver) = mpsc::unbounded_channel();
    let handle = Handle {
        inputs,
        lost_streams,
        numbers: Arc::default(),
        epoch: Arc::default(),
        policy: watch::Sender::default(),
        link_budget: Budget::new(config.link_limits),
        stream_budget: Budget::new(config.stream_limits),
        watch_budget: Budget::new(config.watch_limits),
        service_metrics: Arc::default(),
    };
    (handle, EventSources { inputs: input_receiver, lost_streams: lost_receiver })
}

impl Handle {
    /// Timings of the event loop, the registry and the allocator.
    pub fn service_metrics(&self) -> &Arc<ServiceMetrics> {
        &self.service_metrics
    }

    /// Counter of the bytes by which operator events grew when they were encoded while queued.
    pub fn watch_growth(&self) -> Growth {
        self.watch_budget.growth().clone()
    }

    /// Number of inputs that wait for the event loop.
    pub fn queued(&self) -> usize {
        self.inputs.max_capacity() - self.inputs.capacity()
    }

    /// The epoch of this leadership; none while the master doesn't lead.
    pub fn epoch(&self) -> Option<u64> {
        Some(self.epoch.load(Ordering::Acquire)).filter(|epoch| *epoch > 0)
    }

    /// Sets the epoch of a new leadership; zero ends the leadership.
    pub fn set_epoch(&self, epoch: u64) {
        self.epoch.store(epoch, Ordering::Release);
    }

    /// The policy of the leading master, which the event loop publishes.
    pub fn policy(&self) -> &watch::Sender<AccessPolicy> {
        &self.policy
    }

    /// The next id for a link, stream or call.
    fn number(&self) -> u64 {
        self.numbers.fetch_add(1, Ordering::Relaxed)
    }

    async fn send_input(&self, input: Input) -> Result<(), Stopped> {
        // Reserves a place first: the future of `send` would have the input twice while it waits.
        let permit = self.inputs.reserve().await.map_err(|_| Stopped)?;
        permit.send(input);
        Ok(())
    }

    /// Sends an input with a channel for the loop's reply, and waits for that.
    async fn request<T>(&self, input: impl FnOnce(oneshot::Sender<T>) -> Input) -> Result<T, Stopped> {
        let (answer, answered) = oneshot::channel();
        self.send_input(input(answer)).await?;
        answered.await.map_err(|_| Stopped)
    }

    /// Sends an event to the loop; waits while its queue is full.
    pub async fn send(&self, event: Event) -> Result<(), Stopped> {
        self.send_input(Input::Event(event)).await
    }

    /// Sends a call to the loop and waits for its result.
    pub async fn call(&self, event: impl FnOnce(CallId) -> Event) -> Result<Result<(), CallError>, Stopped> {
        let call = CallId(self.number());
        self.request(|answer| Input::Call(call, answer, event(call))).await
    }

    /// Returns a view of the current tables.
    pub async fn view(&self) -> Result<Arc<SharedView>, Stopped> {
        self.request(Input::View).await
    }

    /// Returns a part of an explanation of offers, which needs the allocator and so can't be made from a view.
    pub async fn explain(&self, request: ExplainRequest) -> Result<ExplainedPart, Stopped> {
        self.request(|answer| Input::Explain(request.into(), answer)).await
    }

    pub async fn problems(&self) -> Result<Vec<Problem>, Stopped> {
        self.request(Input::Problems).await
    }

    /// Waits until an agent has resolved an image name. The caller needs a timeout.
    pub async fn resolve_image(&self, request: ResolveRequest) -> Result<Resolved, Stopped> {
        self.request(|answer| Input::ResolveImage(request.into(), answer)).await
    }

    /// Starts the pull of an image on agents, or returns its state.
    pub async fn pull_image(
        &self,
        key: PullKey,
        agents: Vec<AgentId>,
    ) -> Result<Result<PullOutcome, PullError>, Stopped> {
        self.request(|answer| Input::PullImage(key.into(), agents, answer)).await
    }

    /// Has the loop ask an agent for a tunnel. Success means that the request is queued, not that the tunnel is open.
    pub async fn open_tunnel(&self, agent: AgentId, request: OpenTunnel) -> Result<(), TunnelError> {
        let opened = self.request(|answer| Input::OpenTunnel(agent, request.into(), answer)).await;
        opened.unwrap_or(Err(TunnelError::Stopped))
    }

    /// Registers a new link of an agent, with its first event.
    pub async fn link(
        &self,
        connection: ConnectionHandle,
        features: LinkFeatures,
        first: impl FnOnce(LinkId) -> Event,
    ) -> Result<(LinkId, OutboxReceiver<Box<FromMaster>>), Stopped> {
        let link = LinkId(self.number());
        let (outbox, receiver) = outbox(&self.link_budget);
        let peer = PeerConnection { outbox: Some(outbox), connection };
        self.send_input(Input::Link(link, AgentConnection { peer, features }, first(link))).await?;
        Ok((link, receiver))
    }

    /// Creates both ends of a new stream.
    fn new_stream<T>(
        &self,
        budget: &Budget,
        connection: ConnectionHandle,
    ) -> (StreamId, PeerConnection<T>, StreamReceiver<T>) {
        let stream = StreamId(self.number());
        let (outbox, receiver) = outbox(budget);
        let receiver = StreamReceiver {
            receiver: Some(receiver),
            stream,
            lost: self.lost_streams.clone(),
            revocation: Revocation::default(),
        };
        (stream, PeerConnection { outbox: Some(outbox), connection }, receiver)
    }

    /// Registers a new stream of a scheduler.
    pub async fn stream(
        &self,
        connection: ConnectionHandle,
        subscribe: impl FnOnce(StreamId) -> Event,
    ) -> Result<StreamReceiver<SchedulerEvent>, Stopped> {
        let (stream, peer, receiver) = self.new_stream(&self.stream_budget, connection);
        self.send_input(Input::Stream(stream, peer, subscribe(stream))).await?;
        Ok(receiver)
    }

    /// Registers a new stream of an operator.
    pub async fn watch(
        &self,
        connection: ConnectionHandle,
        caller: Caller,
    ) -> Result<StreamReceiver<OperatorStreamItem>, Stopped> {
        let (stream, peer, receiver) = self.new_stream(&self.watch_budget, connection);
        self.send_input(Input::Watch(stream, peer, caller)).await?;
        Ok(receiver)
    }
}

/// Receiving half of a scheduler's or an operator's event stream. Dropping it reports the stream as lost to the loop.
#[derive(Debug)]
pub struct StreamReceiver<T> {
    receiver: Option<OutboxReceiver<T>>,
    stream: StreamId,
    lost: mpsc::UnboundedSender<LostStream>,
    /// Tells whether the stream was closed because of its credentials.
    pub revocation: Revocation,
}

impl<T> futures_util::Stream for StreamReceiver<T> {
    type Item = T;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<T>> {
        match &mut self.receiver {
            Some(receiver) => Pin::new(receiver).poll_next(cx),
            None => Poll::Ready(None),
        }
    }
}

impl<T> Drop for StreamReceiver<T> {
    fn drop(&mut self) {
        // Closed before it is reported: if the loop gets the report before the subscription, it finds a closed outbox
        // there.
        self.receiver = None;
        // If the loop has stopped, nothing needs the report.
        let _ = self.lost.send(LostStream { stream: self.stream, is_revoked: self.revocation.is_revoked() });
    }
}
