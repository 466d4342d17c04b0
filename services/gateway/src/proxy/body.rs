//! Streaming request and response bodies. Nothing is buffered.

use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use bytes::Bytes;
use http::{Request, StatusCode};
use http_body::{Body, Frame, SizeHint};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use locking::lock;
use serving::server::{BodyError, RequestBody};
use tokio::time::{Instant, Sleep, sleep, timeout};

use super::connection::Connection;
use crate::ingress::OpenRequest;

/// How long a body waits for `100 Continue`. Some servers never send it, and most clients wait no longer either.
const CONTINUE_TIMEOUT: Duration = Duration::from_secs(1);
/// How long the rest of a body is read after the upstream server has stopped reading it.
const DISCARD_TIMEOUT: Duration = Duration::from_secs(10);

/// The state of a request's body, which stays visible while a connection owns the body.
pub(super) type Progress = Arc<BodyState>;

#[derive(Debug, Default)]
pub(super) struct BodyState {
    /// When a part was last sent.
    advanced_at: Mutex<Option<Instant>>,
    is_held: AtomicBool,
    waits_for_client: AtomicBool,
    has_failed: AtomicBool,
    wants_rest: AtomicBool,
    rest: Mutex<RequestBody>,
}

impl BodyState {
    /// Whether the client still waits for `100 Continue`.
    pub(super) fn is_held(&self) -> bool {
        self.is_held.load(Ordering::Relaxed)
    }

    /// Whether the body is unfinished, and all that has arrived of it was passed on.
    pub(super) fn waits_for_client(&self) -> bool {
        self.waits_for_client.load(Ordering::Relaxed)
    }

    /// Whether the client has broken off the body, or sent a malformed one.
    pub(super) fn has_failed(&self) -> bool {
        self.has_failed.load(Ordering::Relaxed)
    }

    pub(super) fn set_failed(&self) {
        self.has_failed.store(true, Ordering::Relaxed);
    }

    /// Keeps the unread rest for [`Self::take_rest`] when the connection drops the body.
    pub(super) fn keep_rest(&self) {
        self.wants_rest.store(true, Ordering::Relaxed);
    }

    pub(super) fn take_rest(&self) -> RequestBody {
        std::mem::take(&mut *lock(&self.rest))
    }
}

/// Ready when the timer has expired, and the body has made no progress for `limit` either.
pub(super) fn poll_timeout(
    mut timer: Pin<&mut Sleep>,
    cx: &mut Context<'_>,
    limit: Duration,
    progress: Option<&Progress>,
) -> Poll<()> {
    while timer.as_mut().poll(cx).is_ready() {
        let advanced_at = progress.and_then(|progress| lock(&progress.advanced_at).take());
        let Some(advanced_at) = advanced_at else { return Poll::Ready(()) };
        timer.as_mut().reset(advanced_at + limit);
    }
    Poll::Pending
}

/// Reads the rest of an answered request for a while, because many clients don't read a response while they are sending.
pub(super) async fn discard(mut rest: RequestBody) {
    let reading = async { while let Some(Ok(_)) = rest.frame().await {} };
    let _ = timeout(DISCARD_TIMEOUT, reading).await;
}

/// Body of a request to an upstream server; empty by default.
#[derive(Debug, Default)]
pub(super) struct OutgoingBody {
    body: RequestBody,
    /// None for empty bodies.
    progress: Option<Progress>,
    held: Option<Box<HeldBody>>,
    returned: Option<Box<ReturnedFrame>>,
}

/// A frame that was read and is to be sent again, before those of `next`.
#[derive(Debug)]
struct ReturnedFrame {
    frame: Frame<Bytes>,
    next: Option<Box<ReturnedFrame>>,
}

/// A body that waits for the upstream server's `100 Continue`.
#[derive(Debug)]
struct HeldBody {
    is_accepted: Arc<AtomicBool>,
    /// Starts when the head of the request has been sent.
    timer: Option<Pin<Box<Sleep>>>,
}

/// Lets the upstream server decide about `Expect: 100-continue` (RFC 9110, 10.1.1). The client gets `100 Continue` when its
/// body is first read.
pub(super) fn hold_until_continue(request: &mut Request<OutgoingBody>) {
    let is_accepted = Arc::<AtomicBool>::default();
    request.body_mut().held = Some(Box::new(HeldBody { is_accepted: is_accepted.clone(), timer: None }));
    if let Some(progress) = &request.body().progress {
        progress.is_held.store(true, Ordering::Relaxed);
    }
    // No waker is needed: the connection polls the body after each read.
    hyper::ext::on_informational(request, move |response| {
        is_accepted.fetch_or(response.status() == StatusCode::CONTINUE, Ordering::Relaxed);
    });
}

impl OutgoingBody {
    pub(super) fn new(body: RequestBody) -> OutgoingBody {
        let progress = (!body.is_end_stream()).then(Progress::default);
        OutgoingBody { body, progress, held: None, returned: None }
    }

    /// Whether there is no body at all.
    pub(super) fn is_empty(&self) -> bool {
        self.progress.is_none()
    }

    pub(super) fn progress(&self) -> Option<Progress> {
        self.progress.clone()
    }

    /// Makes a frame the next one again. The size hint, which HTTP/2 doesn't use, leaves it out.
    pub(super) fn put_back(&mut self, frame: Frame<Bytes>) {
        self.returned = Some(Box::new(ReturnedFrame { frame, next: self.returned.take() }));
    }

    /// What hasn't been read from the client yet.
    pub(super) fn into_rest(mut self) -> RequestBody {
        std::mem::take(&mut self.body)
    }
}

impl Drop for OutgoingBody {
    fn drop(&mut self) {
        if let Some(progress) = &self.progress
            && progress.wants_rest.load(Ordering::Relaxed)
        {
            *lock(&progress.rest) = std::mem::take(&mut self.body);
        }
    }
}

impl Body for OutgoingBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        if let Some(held) = &mut self.held {
            if !held.is_accepted.load(Ordering::Relaxed) {
                ready!(held.timer.get_or_insert_with(|| Box::pin(sleep(CONTINUE_TIMEOUT))).as_mut().poll(cx));
            }
            self.held = None;
        }

        let frame = match self.returned.take() {
            Some(returned) => {
                let ReturnedFrame { frame, next } = *returned;
                self.returned = next;
                Poll::Ready(Some(Ok(frame)))
            }
            None => Pin::new(&mut self.body).poll_frame(cx),
        };

        if let Some(progress) = &self.progress {
            progress.is_held.store(false, Ordering::Relaxed);
            progress.waits_for_client.store(frame.is_pending(), Ordering::Relaxed);
            match &frame {
                Poll::Ready(Some(Err(_))) => progress.set_failed(),
                Poll::Ready(_) => *lock(&progress.advanced_at) = Some(Instant::now()),
                Poll::Pending => {}
            }
        }
        frame
    }

    fn is_end_stream(&self) -> bool {
        self.returned.is_none() && self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// Body of an upstream server's response. Reading it drives the connection. At its end the connection becomes idle.
pub(super) struct UpstreamBody {
    incoming: Incoming,
    /// None once the whole response has been received.
    connection: Option<Box<Connection>>,
    open: Option<OpenRequest>,
}

impl UpstreamBody {
    pub(super) fn new(
        incoming: Incoming,
        connection: Box<Connection>,
        open: Option<OpenRequest>,
    ) -> UpstreamBody {
        // A short response has arrived with its head.
        UpstreamBody { incoming, connection: connection.keep_if_idle(), open }
    }

    /// Releases the connection, and stops counting the request as open.
    fn finish(&mut self) {
        let open = self.open.take();
        if let Some(connection) = self.connection.take() {
            connection.release(open);
        }
    }
}

impl Body for UpstreamBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        let this = self.get_mut();
        let frame = match &mut this.connection {
            Some(connection) => {
                // Only the connection produces the next frame, and it wakes this task.
                let mut quiet = Context::from_waker(Waker::noop());
                let mut frame = Pin::new(&mut this.incoming).poll_frame(&mut quiet);
                if frame.is_pending() {
                    connection.drive(cx);
                    frame = Pin::new(&mut this.incoming).poll_frame(&mut quiet);
                }
                frame
            }
            None => Pin::new(&mut this.incoming).poll_frame(cx),
        };

        let is_last = match &frame {
            Poll::Ready(Some(Ok(_))) => this.incoming.is_end_stream(),
            Poll::Ready(_) => true,
            Poll::Pending => false,
        };
        if is_last {
            this.finish();
        }
        frame
    }

    fn is_end_stream(&self) -> bool {
        self.incoming.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.incoming.size_hint()
    }
}
