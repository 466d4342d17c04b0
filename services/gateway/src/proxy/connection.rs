//! An HTTP/1.1 connection to an upstream server. It has no task of its own: the request's task polls it.

use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use bytes::Bytes;
use futures_util::task::AtomicWaker;
use http::{Request, Response};
use hyper::body::Incoming;
use hyper::client::conn::TrySendError;
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use security::Stream;
use serving::server::notice_lost_peer;
use tokio::net::TcpStream;
use tokio::task::unconstrained;
use tokio::time::{Instant, Sleep, sleep, timeout};

use super::body::{OutgoingBody, Progress};
use super::error::UpstreamError;
use super::pool::Shard;
use super::{ProxySettings, Upstream};

/// Largest head of a response in bytes, and largest part of a body that is read at a time.
const MAX_BUFFER: usize = 64 << 10;

/// Reads and writes HTTP/1.1.
type Driver = http1::Connection<TokioIo<Stream>, OutgoingBody>;

/// A connection to an upstream server, for one request at a time.
#[derive(Debug)]
pub(super) struct Connection {
    address: SocketAddr,
    /// Name by which the server's certificate was verified.
    tls: Option<String>,
    sender: SendRequest<OutgoingBody>,
    /// `None` once the connection is closed.
    driver: Option<Driver>,
    task: Arc<CurrentTask>,
    /// The driver's waker, which wakes `task`.
    waker: Waker,
    /// The response timeout. It is reused across requests, because resetting a timer is cheaper than creating
    /// one.
    timer: Pin<Box<Sleep>>,
    idle_since: Instant,
    home: Weak<Shard>,
}

/// Wakes the task that uses a connection, and none while it is idle. The driver keeps its waker between requests, so with
/// a task's own waker each request would also wake the task of the one before.
#[derive(Debug, Default)]
struct CurrentTask(AtomicWaker);

impl Wake for CurrentTask {
    fn wake(self: Arc<Self>) {
        self.0.wake();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.0.wake();
    }
}

/// Why a request got no response.
pub(super) enum SendError {
    /// The connection was closed before it. Nothing of the request was sent.
    Unsent(Box<Request<OutgoingBody>>, hyper::Error),
    /// The connection broke.
    Broken(hyper::Error),
    /// The timeout expired.
    Late(Duration),
}

impl From<SendError> for UpstreamError {
    fn from(error: SendError) -> UpstreamError {
        match error {
            SendError::Unsent(_, error) | SendError::Broken(error) => UpstreamError::Broken(error),
            SendError::Late(limit) => UpstreamError::Late(limit),
        }
    }
}

impl From<TrySendError<Request<OutgoingBody>>> for SendError {
    fn from(mut error: TrySendError<Request<OutgoingBody>>) -> SendError {
        match error.take_message() {
            Some(request) => SendError::Unsent(request.into(), error.into_error()),
            None => SendError::Broken(error.into_error()),
        }
    }
}

/// Opens a TCP connection, with TLS if the server expects that.
pub(super) async fn connect(upstream: &Upstream, settings: &ProxySettings) -> Result<Stream, UpstreamError> {
    let connecting = async {
        let stream = TcpStream::connect(upstream.address).await?;
        stream.set_nodelay(true)?;
        notice_lost_peer(&stream);
        match (&upstream.tls, &settings.tls) {
            (None, _) => Ok(Stream::Plain(stream)),
            (Some(name), Some(tls)) => tls.connect(name, stream).await,
            (Some(_), None) => Err(io::Error::other("it uses TLS, and this gateway has no --ssl_ca_file")),
        }
    };
    let connected = timeout(settings.connect_timeout, connecting).await;
    connected.unwrap_or_else(|late| Err(late.into())).map_err(UpstreamError::Unreachable)
}

impl Connection {
    /// Opens a connection, which becomes idle in `home` after each request.
    pub(super) async fn open(
        upstream: &Upstream,
        settings: &ProxySettings,
        home: Weak<Shard>,
    ) -> Result<Box<Connection>, UpstreamError> {
        let stream = connect(upstream, settings).await?;
        let builder = http1::Builder::new().max_buf_size(MAX_BUFFER).clone();
        let (sender, driver) =
            builder.handshake(TokioIo::new(stream)).await.map_err(UpstreamError::Broken)?;
        let task = Arc::new(CurrentTask::default());
        Ok(Box::new(Connection {
            address: upstream.address,
            tls: upstream.tls.clone(),
            sender,
            driver: Some(driver),
            waker: task.clone().into(),
            task,
            timer: Box::pin(sleep(settings.response_timeout)),
            idle_since: Instant::now(),
            home,
        }))
    }

    /// Sends a request and waits for the response head. The timeout restarts whenever the request body makes
    /// progress.
    pub(super) async fn send(
        mut self: Box<Self>,
        request: Request<OutgoingBody>,
        limit: Duration,
    ) -> Result<(Response<Incoming>, Box<Connection>), SendError> {
        let progress = request.body().progress();
        // Only the driver completes the response, and wakes this task for it. So the response needs no waker, and must not
        // wait for tokio's budget.
        let mut response = pin!(unconstrained(self.sender.try_send_request(request)));
        let quiet = Waker::noop();
        self.timer.as_mut().reset(Instant::now() + limit);
        let answered = poll_fn(|cx| {
            let has_ended = self.poll_driver(cx).is_ready();
            if let Poll::Ready(answer) = response.as_mut().poll(&mut Context::from_waker(quiet)) {
                return Poll::Ready(Some(answer));
            }
            if has_ended {
                // Dropping the driver hands back the request if it was not sent yet.
                self.driver = None;
                return response.as_mut().poll(cx).map(Some);
            }
            self.poll_timer(cx, limit, progress.as_ref()).map(|()| None)
        });
        match answered.await {
            Some(Ok(response)) => Ok((response, self)),
            Some(Err(error)) => Err(error.into()),
            None => Err(SendError::Late(limit)),
        }
    }

    /// Does the connection's I/O on behalf of the current task. Ready once the connection has closed or was upgraded.
    fn poll_driver(&mut self, cx: &Context<'_>) -> Poll<()> {
        let Some(driver) = &mut self.driver else { return Poll::Ready(()) };
        self.task.0.register(cx.waker());
        // The driver's errors surface in the response or its body.
        driver.poll_without_shutdown(&mut Context::from_waker(&self.waker)).map(drop)
    }

    /// Ready when nothing was sent for the time `limit`.
    fn poll_timer(&mut self, cx: &mut Context<'_>, limit: Duration, progress: Option<&Progress>) -> Poll<()> {
        while self.timer.as_mut().poll(cx).is_ready() {
            if !progress.is_some_and(|progress| progress.swap(false, Ordering::Relaxed)) {
                return Poll::Ready(());
            }
            self.timer.as_mut().reset(Instant::now() + limit);
        }
        Poll::Pending
    }

    /// Reads the next part of a response's body, and writes the rest of the request's.
    pub(super) fn drive(&mut self, cx: &Context<'_>) {
        if self.poll_driver(cx).is_ready() {
            self.driver = None;
        }
    }

    /// Returns the connection to the pool if the last response is complete, and to the caller otherwise.
    pub(super) fn keep_if_idle(mut self: Box<Self>) -> Option<Box<Connection>> {
        if !self.is_idle() {
            return Some(self);
        }
        self.idle_since = Instant::now();
        self.task.0.take();
        if let Some(home) = self.home.upgrade() {
            home.put(self);
        }
        None
    }

    /// Whether the last request has been sent and its response received.
    pub(super) fn is_idle(&self) -> bool {
        self.sender.is_ready()
    }

    pub(super) fn address(&self) -> SocketAddr {
        self.address
    }

    /// Whether this is a connection to that server.
    pub(super) fn leads_to(&self, upstream: &Upstream) -> bool {
        self.address == upstream.address && self.tls == upstream.tls
    }

    /// Time since the last response.
    pub(super) fn idle_time(&self) -> Duration {
        self.idle_since.elapsed()
    }

    /// Whether an idle connection has been closed by the server.
    pub(super) fn is_closed(&mut self, cx: &Context<'_>) -> bool {
        self.poll_driver(cx).is_ready()
    }

    /// Returns the raw stream after a protocol upgrade, with any bytes already received.
    pub(super) async fn into_stream(mut self: Box<Self>) -> Option<(Stream, Bytes)> {
        poll_fn(|cx| self.poll_driver(cx)).await;
        let parts = self.driver.take()?.into_parts();
        Some((parts.io.into_inner(), parts.read_buf))
    }
}
