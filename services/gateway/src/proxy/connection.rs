//! An HTTP/1.1 connection to an upstream server. It has no task of its own: the request's task polls it.

use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use bytes::Bytes;
use futures_util::task::AtomicWaker;
use http::{Request, Response};
use hyper::client::conn::TrySendError;
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use security::Stream;
use serving::server::notice_lost_peer;
use tokio::task::unconstrained;
use tokio::time::{Instant, Sleep, sleep, timeout};

use super::answer::Received;
use super::body::{OutgoingBody, Progress, discard, poll_timeout};
use super::error::{SendError, UpstreamError};
use super::pool::Shard;
use super::{Origin, ProxySettings, Upstream, connect_from};
use crate::ingress::OpenRequest;

/// Largest head of a response in bytes, and largest part of a body that is read at a time.
pub(super) const MAX_HEAD: usize = 64 << 10;
/// Most headers of a response. For each response hyper allocates 64 bytes per possible header, but doesn't initialize
/// them.
pub(super) const MAX_HEADERS: usize = 1_000;

/// Reads and writes HTTP/1.1.
type Driver = http1::Connection<TokioIo<Stream>, OutgoingBody>;

/// A connection to an upstream server, for one request at a time.
#[derive(Debug)]
pub(super) struct Connection {
    address: SocketAddr,
    /// Name by which the server's certificate was verified.
    tls: Option<String>,
    origin: Option<Origin>,
    sender: SendRequest<OutgoingBody>,
    /// `None` once the connection is closed.
    driver: Option<Driver>,
    task: Arc<CurrentTask>,
    /// The driver's waker, which wakes `task`.
    waker: Waker,
    /// The response timeout. It is reused across requests, because resetting a timer is cheaper than creating
    /// one.
    timer: Pin<Box<Sleep>>,
    /// The state of the current request's body, if it has one.
    progress: Option<Progress>,
    /// Set if the current request's body may outlast the response: the timeout for its progress.
    upload_timeout: Option<Duration>,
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

impl From<TrySendError<Request<OutgoingBody>>> for SendError {
    fn from(mut error: TrySendError<Request<OutgoingBody>>) -> SendError {
        match error.take_message() {
            Some(request) => SendError::Unsent(request.into(), error.into_error().into()),
            None => SendError::Broken(error.into_error().into()),
        }
    }
}

/// Opens a TCP connection, with TLS if the server expects that.
pub(super) async fn connect(upstream: &Upstream, settings: &ProxySettings) -> Result<Stream, UpstreamError> {
    let connecting = async {
        let stream = connect_from(upstream.origin, upstream.address).await?;
        stream.set_nodelay(true)?;
        notice_lost_peer(&stream);
        match (&upstream.tls, &settings.tls) {
            (None, _) => Ok(Stream::Plain(stream)),
            (Some(name), Some(tls)) => tls.connect(name, stream).await,
            (Some(_), None) => Err(io::Error::other("it uses TLS, and this gateway has no --ssl_ca_file")),
        }
    };
    let connected = timeout(settings.connect_timeout, connecting).await;
    connected.unwrap_or_else(|late| Err(late.into())).map_err(UpstreamError::from)
}

/// Moves this task behind the other ready ones of its thread, so that all of them read before any writes. Working in such
/// batches serves more requests per second. tokio's `yield_now` would add a system call to each batch.
async fn let_others_catch_up() {
    let mut has_yielded = false;
    poll_fn(|cx| {
        if has_yielded {
            return Poll::Ready(());
        }

        has_yielded = true;
        cx.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

impl Connection {
    /// Opens a connection, which becomes idle in `home` after each request.
    pub(super) async fn open(
        upstream: &Upstream,
        settings: &ProxySettings,
        home: Weak<Shard>,
    ) -> Result<Box<Connection>, UpstreamError> {
        let stream = connect(upstream, settings).await?;
        let mut builder = http1::Builder::new();
        // `Content-Type`, as Caddy and Traefik write it: some apps compare header names case-sensitively.
        builder.max_buf_size(MAX_HEAD).max_headers(MAX_HEADERS).title_case_headers(true);
        let (sender, driver) = builder.handshake(TokioIo::new(stream)).await?;

        let task = Arc::new(CurrentTask::default());
        Ok(Box::new(Connection {
            address: upstream.address,
            tls: upstream.tls.clone(),
            origin: upstream.origin,
            sender,
            driver: Some(driver),
            waker: task.clone().into(),
            task,
            timer: Box::pin(sleep(settings.response_timeout)),
            progress: None,
            upload_timeout: None,
            idle_since: Instant::now(),
            home,
        }))
    }

    /// Sends a request and waits for the response head. The timeout restarts whenever the request body makes
    /// progress.
    pub(super) async fn send(
        mut self: Box<Self>,
        request: Box<Request<OutgoingBody>>,
        limit: Duration,
        open: Option<OpenRequest>,
    ) -> Result<Response<Received>, SendError> {
        let_others_catch_up().await;

        self.progress = request.body().progress();
        // Only the driver completes the response, and wakes this task for it. So the response needs no waker, and must not
        // wait for tokio's budget.
        let mut response = pin!(unconstrained(self.sender.try_send_request(*request)));
        let quiet = Waker::noop();
        self.timer.as_mut().reset(Instant::now() + limit);

        let answered = poll_fn(|cx| {
            let has_ended = self.poll_driver(cx).is_ready();
            if let Poll::Ready(answer) = response.as_mut().poll(&mut Context::from_waker(quiet)) {
                // A server that has answered with success may still be reading the body.
                let may_read_on = !has_ended
                    && self.progress.as_ref().is_some_and(|progress| !progress.is_held())
                    && answer.as_ref().is_ok_and(|response| response.status().is_success());
                self.upload_timeout = may_read_on.then_some(limit);
                return Poll::Ready(Some(answer));
            }

            if has_ended {
                // Dropping the driver hands back the request if it was not sent yet.
                self.driver = None;
                return response.as_mut().poll(cx).map(Some);
            }
            poll_timeout(self.timer.as_mut(), cx, limit, self.progress.as_ref()).map(|()| None)
        });

        match answered.await {
            Some(Ok(response)) => {
                let_others_catch_up().await;
                Ok(response.map(|incoming| Received::Http1 { incoming, connection: self, open }))
            }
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
        self.progress = None;
        self.upload_timeout = None;
        self.task.0.take();
        if let Some(home) = self.home.upgrade() {
            home.put(self);
        }
        None
    }

    /// Ends the connection's use after the whole response: it becomes idle, finishes the upload, or is closed.
    pub(super) fn release(self: Box<Self>, open: Option<OpenRequest>) {
        if let Some(connection) = self.keep_if_idle()
            && connection.driver.is_some()
            && let Some(limit) = connection.upload_timeout
            && let Some(progress) = connection.progress()
        {
            progress.keep_rest();
            background::spawn(async move {
                connection.finish_upload(limit).await;
                drop(open);
                discard(progress.take_rest()).await;
            });
        }
    }

    /// Sends the rest of the request's body, as long as it makes progress within each `limit`.
    async fn finish_upload(mut self: Box<Self>, limit: Duration) {
        self.timer.as_mut().reset(Instant::now() + limit);
        poll_fn(|cx| {
            self.drive(cx);
            if self.driver.is_none() || self.is_idle() {
                return Poll::Ready(());
            }
            poll_timeout(self.timer.as_mut(), cx, limit, self.progress.as_ref())
        })
        .await;
        drop(self.keep_if_idle());
    }

    pub(super) fn progress(&self) -> Option<Progress> {
        self.progress.clone()
    }

    /// Whether the last request has been sent and its response received.
    pub(super) fn is_idle(&self) -> bool {
        self.sender.is_ready()
    }

    pub(super) fn address(&self) -> SocketAddr {
        self.address
    }

    /// Whether this is a connection to that server, from the same origin.
    pub(super) fn leads_to(&self, upstream: &Upstream) -> bool {
        self.address == upstream.address && self.tls == upstream.tls && self.origin == upstream.origin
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
