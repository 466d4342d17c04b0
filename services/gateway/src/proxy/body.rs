//! Streaming request and response bodies. Nothing is buffered.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use bytes::Bytes;
use http::{Request, StatusCode};
use http_body::{Body, Frame, SizeHint};
use hyper::body::Incoming;
use serving::server::RequestBody;
use tokio::time::{Sleep, sleep};

use super::connection::Connection;
use crate::ingress::OpenRequest;

/// How long a body waits for `100 Continue`. Some servers never send it, and most clients wait no longer either.
const CONTINUE_TIMEOUT: Duration = Duration::from_secs(1);

/// Whether a part of a request's body was sent since the last check.
pub(super) type Progress = Arc<AtomicBool>;

/// Body of a request to an upstream server; empty by default.
#[derive(Debug, Default)]
pub(super) struct OutgoingBody {
    body: RequestBody,
    /// None for empty bodies.
    progress: Option<Progress>,
    held: Option<Box<HeldBody>>,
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
    // No waker is needed: the connection polls the body after each read.
    hyper::ext::on_informational(request, move |response| {
        is_accepted.fetch_or(response.status() == StatusCode::CONTINUE, Ordering::Relaxed);
    });
}

impl OutgoingBody {
    pub(super) fn new(body: RequestBody) -> OutgoingBody {
        let progress = (!body.is_end_stream()).then(Progress::default);
        OutgoingBody { body, progress, held: None }
    }

    /// Whether there is no body at all.
    pub(super) fn is_empty(&self) -> bool {
        self.progress.is_none()
    }

    pub(super) fn progress(&self) -> Option<Progress> {
        self.progress.clone()
    }
}

impl Body for OutgoingBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        if let Some(held) = &mut self.held {
            if !held.is_accepted.load(Ordering::Relaxed) {
                ready!(held.timer.get_or_insert_with(|| Box::pin(sleep(CONTINUE_TIMEOUT))).as_mut().poll(cx));
            }
            self.held = None;
        }
        let frame = Pin::new(&mut self.body).poll_frame(cx);
        if frame.is_ready()
            && let Some(progress) = &self.progress
        {
            progress.store(true, Ordering::Relaxed);
        }
        frame
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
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

    /// Returns the connection to the pool if possible, and stops counting the request as open.
    fn finish(&mut self) {
        // A connection that isn't idle now can't be used again.
        drop(self.connection.take().and_then(Connection::keep_if_idle));
        self.open = None;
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
