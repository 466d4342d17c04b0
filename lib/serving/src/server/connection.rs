//! Serves one connection: its limits, and the handle that requests have of it.

use std::convert::Infallible;
use std::error::Error;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use background::Executor;
use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::task::AtomicWaker;
use http::{Request, Response};
use http_body::{Body, Frame, SizeHint};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use hyper_util::server::graceful::Watcher;
use locking::lock;
use security::TlsPeer;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::Notify;

use super::client_socket::ClientSocket;
use super::public_client::PublicClient;
use super::request_body::{RequestBody, Source, UnreadBody, track};
use super::table::{OpenConnection, Shared};
use super::{BoxFuture, Clients, ServerLimits, http2};

/// Largest head of a request in bytes.
pub(super) const MAX_HEAD: usize = 64 << 10;
/// Maximum number of headers in an HTTP/1.1 request of a public client; others have hyper's 100. For each request hyper
/// allocates two uninitialized arrays of 32 bytes per header, which at this size still come from the allocator's free lists.
const MAX_PUBLIC_HEADERS: usize = 1000;
/// An HTTP/2 client of the cluster that sends nothing for [`KEEP_ALIVE_INTERVAL`] gets a ping, and is disconnected without a response
/// within [`KEEP_ALIVE_TIMEOUT`].
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(20);
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(20);
/// Maximum number of concurrent streams of an HTTP/2 connection. An agent may have 144 tunnels to its master on one
/// connection.
pub(super) const MAX_STREAMS: u32 = 160;
/// Flow-control window of a stream. It is small, because a master has one connection for each of 50,000 agents, and so
/// that a small response doesn't wait long behind the data of large ones.
const WINDOW_SIZE: u32 = 64 << 10;
/// Flow-control window of a connection. It has room for the windows of all streams, so that streams whose data isn't
/// read don't block the others.
const CONNECTION_WINDOW_SIZE: u32 = MAX_STREAMS * WINDOW_SIZE;
/// Time without reading after which a public client's connection counts as idle, even during a request. Otherwise paused
/// downloads could occupy all connections.
const PAUSE_UNTIL_IDLE: Duration = Duration::from_secs(10);

type BoxError = Box<dyn Error + Send + Sync>;

/// The part of a server's limits that each connection keeps.
#[derive(Clone, Copy)]
pub(super) struct ConnectionSettings {
    first_request: Duration,
    clients: Clients,
}

impl From<ServerLimits> for ConnectionSettings {
    fn from(limits: ServerLimits) -> ConnectionSettings {
        ConnectionSettings { first_request: limits.first_request, clients: limits.clients }
    }
}

/// Handle of a connection, with the client's identity and a way to close it. Clones are the same connection.
#[derive(Clone, Debug)]
pub struct ConnectionHandle(Arc<ConnectionInner>);

#[derive(Debug)]
struct ConnectionInner {
    peer: SocketAddr,
    tls_peer: TlsPeer,
    close: Notify,
    /// Requests without a complete response.
    requests: AtomicU32,
    /// Order of its last use among all connections, from [`Shared::uses`].
    last_use: AtomicU64,
    has_requested: AtomicBool,
    is_kept: AtomicBool,
    /// Whether the client of the latest request may close the connection without waiting for the response.
    is_one_way: AtomicBool,
    /// Reader of a one-way connection, which waits for the end of a request.
    reader: AtomicWaker,
    /// Since when a write has been waiting for a public client to read.
    paused_since: Mutex<Option<Instant>>,
    has_ended: AtomicBool,
    /// Whether a public client has closed at least its sending side.
    has_client_closed: AtomicBool,
    shared: Arc<Shared>,
}

impl ConnectionInner {
    fn note_use(&self) {
        self.last_use.store(self.shared.uses.fetch_add(1, Ordering::Relaxed), Ordering::Relaxed);
    }
}

impl ConnectionHandle {
    pub(super) fn new(peer: SocketAddr, tls_peer: TlsPeer, shared: Arc<Shared>) -> ConnectionHandle {
        let last_use = AtomicU64::new(shared.uses.fetch_add(1, Ordering::Relaxed));
        ConnectionHandle(Arc::new(ConnectionInner {
            peer,
            tls_peer,
            close: Notify::new(),
            requests: AtomicU32::default(),
            last_use,
            has_requested: AtomicBool::default(),
            is_kept: AtomicBool::default(),
            is_one_way: AtomicBool::default(),
            reader: AtomicWaker::new(),
            paused_since: Mutex::default(),
            has_ended: AtomicBool::default(),
            has_client_closed: AtomicBool::default(),
            shared,
        }))
    }

    /// A handle for a connection that this process opens itself. Its owner waits for [`Self::close_requested`].
    pub fn outgoing(peer: SocketAddr) -> ConnectionHandle {
        ConnectionHandle::new(peer, TlsPeer::Unknown, Arc::default())
    }

    /// Waits for [`Self::force_close`] of an outgoing connection.
    pub async fn close_requested(&self) {
        self.0.close.notified().await;
    }

    /// The client's identity by TLS.
    pub fn tls_peer(&self) -> &TlsPeer {
        &self.0.tls_peer
    }

    /// Address of the client.
    pub fn peer(&self) -> SocketAddr {
        self.0.peer
    }

    /// Identifies the connection as long as any of its handles exists.
    pub fn id(&self) -> usize {
        Arc::as_ptr(&self.0).addr()
    }

    /// Closes the connection, even during a request.
    pub fn force_close(&self) {
        self.0.close.notify_one();
    }

    /// Protects the idle connection: when there are too many connections, unprotected idle ones are closed first.
    pub fn keep_when_idle(&self) {
        self.0.is_kept.store(true, Ordering::Relaxed);
    }

    /// Lets the present request finish even if the client closes the connection. Call this before the handler's future
    /// is first polled, and only for a request with a short response.
    pub fn set_one_way(&self) {
        self.0.is_one_way.store(true, Ordering::Relaxed);
    }

    pub(super) fn is_one_way(&self) -> bool {
        self.0.is_one_way.load(Ordering::Relaxed)
    }

    pub(super) fn has_request(&self) -> bool {
        self.0.requests.load(Ordering::Relaxed) != 0
    }

    /// Records that the client has stopped reading, or has resumed.
    pub(super) fn set_paused(&self, is_paused: bool) {
        *lock(&self.0.paused_since) = is_paused.then(Instant::now);
        self.0.note_use();
    }

    /// Ready while no request is running.
    pub(super) fn poll_requests_handled(&self, cx: &Context<'_>) -> Poll<()> {
        self.0.reader.register(cx.waker());
        if self.has_request() { Poll::Pending } else { Poll::Ready(()) }
    }

    /// Whether the connection is closed, so that no further request comes on it.
    pub fn has_ended(&self) -> bool {
        self.0.has_ended.load(Ordering::Acquire)
    }

    pub(super) fn set_ended(&self) {
        self.0.has_ended.store(true, Ordering::Release);
    }

    /// Whether a public client has closed or half-closed the connection during a request.
    pub async fn has_client_closed(&self) -> bool {
        // With HTTP/1.1 the handler shares its task with the connection, which looks at the socket after each poll.
        tokio::task::yield_now().await;
        self.0.has_client_closed.load(Ordering::Relaxed) || self.has_ended()
    }

    pub(super) fn set_client_closed(&self) {
        self.0.has_client_closed.store(true, Ordering::Relaxed);
    }

    /// Waits until the server shuts down. Endless streams must end then.
    pub async fn server_ends(&self) {
        // This can't fail: the sender belongs to this handle.
        let _ = self.0.shared.ending.subscribe().wait_for(|ending| *ending).await;
    }

    /// Sort key by which idle connections are closed, lowest first; none while it has a request that isn't paused.
    pub(super) fn idle_order(&self, now: Instant) -> Option<(bool, u64)> {
        let is_paused = lock(&self.0.paused_since).is_some_and(|since| since + PAUSE_UNTIL_IDLE <= now);
        let is_idle = is_paused || !self.has_request();
        is_idle.then(|| (self.0.is_kept.load(Ordering::Relaxed), self.0.last_use.load(Ordering::Relaxed)))
    }

    /// Counts a request as running until the guard is dropped. Each request begins as not one-way.
    fn begin_request(&self) -> RequestGuard {
        self.0.has_requested.store(true, Ordering::Relaxed);
        self.0.is_one_way.store(false, Ordering::Relaxed);
        self.0.requests.fetch_add(1, Ordering::Relaxed);
        RequestGuard(self.clone())
    }
}

/// Counts a request as running until it is dropped.
struct RequestGuard(ConnectionHandle);

impl Drop for RequestGuard {
    fn drop(&mut self) {
        let connection = &*self.0.0;
        connection.note_use();
        connection.requests.fetch_sub(1, Ordering::Relaxed);
        connection.reader.wake();
    }
}

/// Makes a request not count as running until this is dropped.
struct RequestPause(ConnectionHandle);

impl RequestPause {
    fn new(connection: ConnectionHandle) -> RequestPause {
        connection.0.requests.fetch_sub(1, Ordering::Relaxed);
        RequestPause(connection)
    }
}

impl Drop for RequestPause {
    fn drop(&mut self) {
        self.0.0.requests.fetch_add(1, Ordering::Relaxed);
    }
}

/// The body of a response, which is dropped after it was sent.
struct ResponseBody<B> {
    body: B,
    _request: RequestGuard,
}

impl<B: Body + Unpin> Body for ResponseBody<B> {
    type Data = B::Data;
    type Error = B::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<B::Data>, B::Error>>> {
        Pin::new(&mut self.body).poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// Delays a response until the rest of the request has been read. Meanwhile the connection may count as idle: otherwise
/// unauthenticated clients could occupy all connections with slow bodies.
async fn after<T>(unread: Option<UnreadBody>, connection: ConnectionHandle, response: T) -> T {
    if let Some(unread) = unread {
        // Boxed, since few requests have an unread rest.
        let mut reading = Box::pin(unread.read());
        if reading.as_mut().now_or_never().is_none() {
            let _pause = RequestPause::new(connection);
            reading.await;
        }
    }
    response
}

/// Serves the requests of a connection until it ends.
pub(super) async fn serve_connection<S, H, F, B>(
    stream: S,
    open: OpenConnection,
    handler: Arc<H>,
    end: Watcher,
    settings: ConnectionSettings,
) where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    H: Fn(Request<RequestBody>, ConnectionHandle) -> F + Send + Sync + 'static,
    F: Future<Output = Response<B>> + Send + 'static,
    B: Body<Data = Bytes> + Send + Unpin + 'static,
    B::Error: Into<Box<dyn Error + Send + Sync>>,
{
    let connection = open.handle.clone();
    let service = move |mut request: Request<Source>| {
        connection.tls_peer().annotate(&mut request);
        let guard = connection.begin_request();
        let (request, unread) = track(request);
        let answer = |response: Response<B>| response.map(|body| ResponseBody { body, _request: guard });
        let answered = handler(request, connection.clone());
        let connection_handle = connection.clone();
        answered.then(|response| after(unread, connection_handle, answer(response)))
    };

    let socket = ClientSocket {
        stream,
        connection: open.handle.clone(),
        public: (settings.clients == Clients::Public).then(PublicClient::default),
        unread: Bytes::new(),
    };
    let mut serving = if settings.clients == Clients::Cluster {
        serve_with_hyper(socket, service, end, settings.clients)
    } else {
        Box::pin(serve_browser(socket, service, end, settings.clients))
    };

    let connection = &*open.handle.0;
    let mut closed = pin!(connection.close.notified());
    // First serve until the timeout for the first request. Only a connection that has had a request goes on after that.
    let done = tokio::select! {
        done = &mut serving => Some(done),
        () = &mut closed => return,
        // The timeout for the first request. Boxed, so that it is freed afterwards: the connection may stay open for years.
        () = Box::pin(tokio::time::sleep(settings.first_request)) => None,
    };
    let done = match done {
        Some(done) => done,
        None if !connection.has_requested.load(Ordering::Relaxed) => {
            return tracing::debug!(peer = %connection.peer, "closed a connection without a request");
        }
        None => tokio::select! {
            done = serving => done,
            () = closed => return,
        },
    };

    if let Err(error) = done {
        tracing::debug!(peer = %connection.peer, %error, "a connection failed");
    }
}

/// Serves a browser or a public client. Its HTTP/2 has no pings: on a slow line they wait too long behind a download, and TCP
/// keepalive finds lost clients.
async fn serve_browser<S, H, F, B>(
    mut socket: ClientSocket<S>,
    service: H,
    end: Watcher,
    clients: Clients,
) -> Result<(), BoxError>
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    H: Fn(Request<Source>) -> F + Send + Sync + 'static,
    F: Future<Output = Response<B>> + Send + 'static,
    B: Body<Data = Bytes> + Send + Unpin + 'static,
    B::Error: Into<BoxError>,
{
    let connection = socket.connection.clone();
    let is_http2 = tokio::select! {
        biased;
        is_http2 = socket.starts_http2() => is_http2?,
        () = connection.server_ends() => return Ok(()),
    };

    if is_http2 {
        let service = move |request: Request<_>| service(request.map(Source::Http2));
        return Box::pin(http2::serve(socket, connection, service)).await;
    }
    serve_with_hyper(socket, service, end, clients).await
}

fn serve_with_hyper<S, H, F, B>(
    socket: ClientSocket<S>,
    service: H,
    end: Watcher,
    clients: Clients,
) -> BoxFuture<Result<(), BoxError>>
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    H: Fn(Request<Source>) -> F + Send + Sync + 'static,
    F: Future<Output = Response<B>> + Send + 'static,
    B: Body<Data = Bytes> + Send + Unpin + 'static,
    B::Error: Into<BoxError>,
{
    let service = service_fn(move |request: Request<Incoming>| {
        service(request.map(Source::Hyper)).map(Ok::<_, Infallible>)
    });
    let serving = builder(clients).serve_connection_with_upgrades(TokioIo::new(socket), service).into_owned();
    Box::pin(end.watch(serving))
}

fn builder(clients: Clients) -> Builder<Executor> {
    let mut builder = Builder::new(Executor);
    builder
        .http1()
        .timer(TokioTimer::new())
        // This timeout would apply to idle connections, too.
        .header_read_timeout(None)
        // `Content-Type`, as Mesos writes it: some clients compare header names case-sensitively.
        .title_case_headers(true)
        .max_buf_size(MAX_HEAD);

    builder
        .http2()
        .timer(TokioTimer::new())
        .initial_stream_window_size(WINDOW_SIZE)
        .initial_connection_window_size(CONNECTION_WINDOW_SIZE)
        .max_concurrent_streams(MAX_STREAMS)
        .max_header_list_size(16 << 10)
        .max_send_buf_size(WINDOW_SIZE as usize)
        .keep_alive_interval(KEEP_ALIVE_INTERVAL)
        .keep_alive_timeout(KEEP_ALIVE_TIMEOUT);

    if clients == Clients::Public {
        builder.http1().half_close(true).max_headers(MAX_PUBLIC_HEADERS);
    }
    builder
}

#[cfg(test)]
mod tests {
    use security::Stream;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    type Answer = std::future::Ready<Response<http_body_util::Empty<Bytes>>>;

    fn size<A, B, C, D, E, F>(_: impl Fn(A, B, C, D, E) -> F) -> usize {
        size_of::<F>()
    }

    #[tokio::test]
    async fn a_paused_download_counts_as_idle_until_it_resumes() {
        let connection = ConnectionHandle::outgoing(([127, 0, 0, 1], 1).into());
        let _request = connection.begin_request();
        let (stream, mut client) = tokio::io::duplex(1);
        let public = Some(PublicClient::default());
        let mut socket =
            ClientSocket { stream, connection: connection.clone(), public, unread: Bytes::new() };
        let start = Instant::now();
        let is_idle_later = || connection.idle_order(Instant::now() + PAUSE_UNTIL_IDLE).is_some();
        socket.write_all(b"a").await.unwrap();
        assert!(!is_idle_later());
        assert!(socket.write_all(b"b").now_or_never().is_none());
        assert!(connection.idle_order(start).is_none() && is_idle_later());
        client.read_u8().await.unwrap();
        socket.write_all(b"b").await.unwrap();
        assert!(!is_idle_later());
    }

    #[test]
    fn an_idle_connection_takes_little_memory() {
        let task =
            size(serve_connection::<Stream, fn(Request<RequestBody>, ConnectionHandle) -> Answer, _, _>);
        println!("{task} bytes for the task, {} for the handle", size_of::<ConnectionInner>());
        assert!(task <= 1024, "{task} bytes");
    }
}
