//! HTTP/2 connections to upstream servers, shared by all threads. A request gets a connection that is below the server's
//! limit of streams, because h2 would queue it behind streams that may never end.
//!
//! If all connections are full, requests wait for a free stream while one more connection is opened. A burst therefore
//! opens only as many as it needs.

use std::collections::HashMap;
use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use bytes::Bytes;
use h2::client::{Builder, SendRequest};
use locking::lock;
use security::ClientTls;
use tokio::sync::Notify;
use tokio::time::timeout;

use crate::proxy::connection::{MAX_HEAD, MAX_HEADERS, connect};
use crate::proxy::error::UpstreamError;
use crate::proxy::{ProxySettings, Upstream};

/// Connections to one server that take new requests.
const MAX_CONNECTIONS: usize = 1_000;
/// Streams of a connection, even if the server allows more.
const MAX_STREAMS: usize = 250;
/// A connection without streams is closed this long after its last request began.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// Flow-control windows in bytes. The connection window has room for all streams, even if their clients don't read.
const STREAM_WINDOW_SIZE: u32 = 256 << 10;
const CONNECTION_WINDOW_SIZE: u32 = 1 << 30;
/// HTTP/2 counts 32 more bytes for each header.
const MAX_HEADER_LIST: u32 = (MAX_HEAD + 32 * MAX_HEADERS) as u32;

#[derive(Debug, Default)]
pub(in crate::proxy) struct Http2Pool(Mutex<HashMap<ServerKey, Arc<Server>>>);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct ServerKey {
    address: SocketAddr,
    is_encrypted: bool,
}

impl From<&Upstream> for ServerKey {
    fn from(upstream: &Upstream) -> ServerKey {
        ServerKey { address: upstream.address, is_encrypted: upstream.tls.is_some() }
    }
}

/// The connections to one server.
#[derive(Debug, Default)]
struct Server {
    state: Mutex<ServerState>,
    /// Wakes one waiting request when a stream may be free, which wakes the next if it got one. A failure wakes all.
    changed: Notify,
}

#[derive(Debug, Default)]
struct ServerState {
    connections: Vec<PooledConnection>,
    is_opening: bool,
    last_failure: Option<FailedOpening>,
}

#[derive(Debug)]
struct FailedOpening {
    at: Instant,
    error: UpstreamError,
}

/// Dropping it closes the connection after its last stream.
#[derive(Debug)]
struct PooledConnection {
    sender: SendRequest<Bytes>,
    usage: Arc<Usage>,
    was_used: bool,
    last_use: Instant,
}

#[derive(Debug, Default)]
struct Usage {
    streams: AtomicUsize,
    is_retired: AtomicBool,
}

/// The right to open one stream.
pub(in crate::proxy) struct Lease {
    pub(super) sender: SendRequest<Bytes>,
    pub(super) slot: Slot,
    pub was_reused: bool,
}

impl Lease {
    /// Opens a connection outside the pool, which closes after this stream.
    pub(in crate::proxy) async fn exclusive(
        upstream: &Upstream,
        settings: &ProxySettings,
        limit: Duration,
    ) -> Result<Lease, UpstreamError> {
        let sender = open(upstream, settings, limit).await?;
        let usage = Arc::new(Usage { streams: AtomicUsize::new(1), ..Usage::default() });
        Ok(Lease { sender, slot: Slot { server: Arc::default(), usage }, was_reused: false })
    }
}

/// Counts a stream against its connection's limit until it is dropped.
pub(super) struct Slot {
    server: Arc<Server>,
    usage: Arc<Usage>,
}

impl Slot {
    /// Keeps further requests off the connection.
    pub(super) fn retire_connection(&self) {
        self.usage.is_retired.store(true, Ordering::Relaxed);
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.usage.streams.fetch_sub(1, Ordering::Relaxed);
        self.server.changed.notify_one();
    }
}

impl Http2Pool {
    /// Waits up to `limit` for a connection with a free stream.
    pub(in crate::proxy) async fn take(
        &self,
        upstream: &Upstream,
        settings: &Arc<ProxySettings>,
        limit: Duration,
    ) -> Result<Lease, UpstreamError> {
        let server = lock(&self.0).entry(upstream.into()).or_default().clone();
        let since = Instant::now();
        let waiting = async {
            loop {
                let mut changed = pin!(server.changed.notified());
                changed.as_mut().enable();
                if let Some(lease) = server.try_take(since)? {
                    server.changed.notify_one();
                    return Ok::<_, UpstreamError>(lease);
                }
                server.start_opening(upstream, settings, limit);
                changed.await;
            }
        };
        timeout(limit, waiting).await.unwrap_or(Err(UpstreamError::Late(limit)))
    }

    /// Keeps further requests off all present connections to a server.
    pub(in crate::proxy) fn retire(&self, upstream: &Upstream) {
        lock(&self.0).remove(&ServerKey::from(upstream));
    }

    /// The same for all kinds of connections to an address.
    pub(in crate::proxy) fn retire_at(&self, address: SocketAddr) {
        lock(&self.0).retain(|key, _| key.address != address);
    }

    pub(in crate::proxy) fn close_idle(&self) {
        lock(&self.0).retain(|_, server| {
            let mut state = lock(&server.state);
            state.connections.retain_mut(|connection| connection.is_usable() && !connection.has_expired());
            !state.connections.is_empty() || Arc::strong_count(server) > 1
        });
    }
}

impl Server {
    /// A free stream, if there is one. Otherwise it fails if opening a connection has failed after `since`.
    fn try_take(self: &Arc<Self>, since: Instant) -> Result<Option<Lease>, UpstreamError> {
        let mut state = lock(&self.state);
        for connection in &mut state.connections {
            // Even a closed connection is handed out once. It then costs an attempt, so a server that closes each
            // connection at once doesn't get new ones without end.
            if !connection.was_used || (connection.has_free_stream() && connection.is_usable()) {
                connection.usage.streams.fetch_add(1, Ordering::Relaxed);
                connection.last_use = Instant::now();
                return Ok(Some(Lease {
                    sender: connection.sender.clone(),
                    slot: Slot { server: self.clone(), usage: connection.usage.clone() },
                    was_reused: std::mem::replace(&mut connection.was_used, true),
                }));
            }
        }
        match &state.last_failure {
            Some(failure) if failure.at >= since => Err(failure.error.clone()),
            _ => Ok(None),
        }
    }

    /// Opens another connection, unless one is on its way or there are too many. That runs in its own task, because
    /// the request may get another stream first, or be cancelled.
    fn start_opening(self: &Arc<Self>, upstream: &Upstream, settings: &Arc<ProxySettings>, limit: Duration) {
        let mut state = lock(&self.state);
        if state.is_opening || state.connections.iter().any(|connection| !connection.was_used) {
            return;
        }
        state.connections.retain_mut(PooledConnection::is_usable);
        if state.connections.len() >= MAX_CONNECTIONS {
            return;
        }
        state.is_opening = true;
        drop(state);
        let server = self.clone();
        let upstream = upstream.clone();
        let settings = settings.clone();
        background::spawn(async move {
            let opened = Box::pin(open(&upstream, &settings, limit)).await;
            server.finish_opening(opened);
        });
    }

    fn finish_opening(&self, opened: Result<SendRequest<Bytes>, UpstreamError>) {
        let now = Instant::now();
        let mut state = lock(&self.state);
        state.is_opening = false;
        match opened {
            Ok(sender) => {
                let usage = Arc::default();
                state.connections.push(PooledConnection { sender, usage, was_used: false, last_use: now });
                self.changed.notify_one();
            }
            Err(error) => {
                state.last_failure = Some(FailedOpening { at: now, error });
                self.changed.notify_waiters();
            }
        }
    }
}

impl PooledConnection {
    /// False after GOAWAY, and once the connection is closed or retired.
    fn is_usable(&mut self) -> bool {
        let readiness = self.sender.poll_ready(&mut Context::from_waker(Waker::noop()));
        matches!(readiness, Poll::Ready(Ok(()))) && !self.usage.is_retired.load(Ordering::Relaxed)
    }

    fn has_free_stream(&self) -> bool {
        self.usage.streams.load(Ordering::Relaxed) < self.sender.current_max_send_streams().min(MAX_STREAMS)
    }

    fn has_expired(&self) -> bool {
        self.usage.streams.load(Ordering::Relaxed) == 0 && self.last_use.elapsed() >= IDLE_TIMEOUT
    }
}

/// Opens a connection, and waits until the server's SETTINGS allow a stream. They come from the app and not from its
/// kernel, so `limit` is the timeout for a response.
async fn open(
    upstream: &Upstream,
    settings: &ProxySettings,
    limit: Duration,
) -> Result<SendRequest<Bytes>, UpstreamError> {
    let mut settings = settings.clone();
    settings.tls = settings.tls.as_ref().map(ClientTls::for_http2);
    let stream = connect(upstream, &settings).await?;

    let mut builder = Builder::new();
    builder
        .initial_window_size(STREAM_WINDOW_SIZE)
        .initial_connection_window_size(CONNECTION_WINDOW_SIZE)
        .max_header_list_size(MAX_HEADER_LIST)
        .initial_max_send_streams(0)
        .enable_push(false);
    let (sender, mut driver) = builder.handshake::<_, Bytes>(stream).await?;

    let allowed = poll_fn(|cx| match Pin::new(&mut driver).poll(cx) {
        Poll::Ready(Ok(())) => {
            Poll::Ready(Err(UpstreamError::Broken(Arc::new(io::Error::from(ErrorKind::UnexpectedEof)))))
        }
        Poll::Ready(Err(error)) => Poll::Ready(Err(UpstreamError::from(error))),
        Poll::Pending if driver.max_concurrent_send_streams() > 0 => Poll::Ready(Ok(())),
        Poll::Pending => Poll::Pending,
    });
    timeout(limit, allowed).await.unwrap_or(Err(UpstreamError::Late(limit)))?;

    // The driver's errors surface in the responses.
    background::spawn(driver);
    Ok(sender)
}
