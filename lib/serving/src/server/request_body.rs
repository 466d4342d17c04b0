//! Body of a request. If the handler leaves a part of it unread, the server reads that before it sends the response:
//! otherwise HTTP/2 resets the stream right after the response, and some clients report the reset instead of the
//! response.

use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http::Request;
use http::header::{CONTENT_TYPE, EXPECT, HeaderValue};
use http_body::{Body, Frame, SizeHint};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};

use super::http2::Upload;

/// Largest unread rest of a body that is read, and the timeout for that.
const MAX_UNREAD: u64 = 8 << 20;
const READ_TIMEOUT: Duration = Duration::from_secs(10);
/// If a client sends nothing for this long, it is waiting for the response.
const IDLE_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a larger rest is kept unread after the response.
const LINGER: Duration = Duration::from_secs(5);
/// Places for such rests, each of which can fill an HTTP/2 stream's window of 2 MiB. Further ones are dropped at once.
static LINGERING: Semaphore = Semaphore::const_new(32);

/// Body of a request; empty by default.
#[derive(Debug, Default)]
pub struct RequestBody {
    body: Option<Source>,
    unread: Option<UnreadBody>,
}

/// Why the body of a request can't be read.
#[derive(Debug, thiserror::Error)]
pub enum BodyError {
    #[error(transparent)]
    Hyper(#[from] hyper::Error),
    #[error("error reading a body from connection")]
    Http2(#[from] h2::Error),
    #[error("too many uploads wait to be read")]
    Overloaded,
}

/// A body as one of the two HTTP libraries receives it.
#[derive(Debug)]
pub(super) enum Source {
    Hyper(Incoming),
    Http2(Upload),
}

impl Body for Source {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        match self.get_mut() {
            Source::Hyper(body) => Pin::new(body).poll_frame(cx).map_err(BodyError::from),
            Source::Http2(body) => Pin::new(body).poll_frame(cx),
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Source::Hyper(body) => body.is_end_stream(),
            Source::Http2(body) => body.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Source::Hyper(body) => body.size_hint(),
            Source::Http2(body) => body.size_hint(),
        }
    }
}

/// Receives the body of a request whose handler has dropped it before its end.
#[derive(Clone, Debug, Default)]
pub(super) struct UnreadBody(Arc<Mutex<Option<Source>>>);

/// Wraps the body of a request. The second value is none if no rest of it will have to be read.
pub(super) fn track(request: Request<Source>) -> (Request<RequestBody>, Option<UnreadBody>) {
    // A client that waits for `100 Continue` sends no body after an error response. A gRPC client accepts the response
    // at any time, and its stream of messages may have no end.
    let is_grpc = |kind: &HeaderValue| kind.as_bytes().starts_with(b"application/grpc");
    let may_leave_rest = !request.body().is_end_stream()
        && !request.headers().contains_key(EXPECT)
        && !request.headers().get(CONTENT_TYPE).is_some_and(is_grpc);
    let unread = may_leave_rest.then(UnreadBody::default);
    (request.map(|body| RequestBody { body: Some(body), unread: unread.clone() }), unread)
}

impl UnreadBody {
    /// Reads the rest of the body, if the handler has dropped it.
    pub(super) async fn read(self) {
        // No code can panic while it is locked.
        let Some(mut body) = self.0.lock().unwrap_or_else(PoisonError::into_inner).take() else { return };

        let mut left = MAX_UNREAD;
        // Yields whether the body has ended.
        let reading = async {
            while left > 0 && body.size_hint().lower() <= left {
                match timeout(IDLE_TIMEOUT, body.frame()).await {
                    Ok(Some(Ok(frame))) => {
                        let read = frame.data_ref().map_or(0, |data| data.len() as u64);
                        left = left.saturating_sub(read);
                    }
                    Ok(Some(Err(_)) | None) => return true,
                    Err(_) => return false,
                }
            }
            false
        };

        if timeout(READ_TIMEOUT, reading).await != Ok(true)
            && let Ok(place) = LINGERING.try_acquire()
        {
            // Dropping the unfinished body now would reset the stream before the client has read the response.
            background::spawn(async move {
                sleep(LINGER).await;
                drop((body, place));
            });
        }
    }
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        match &mut self.body {
            Some(body) => Pin::new(body).poll_frame(cx),
            None => Poll::Ready(None),
        }
    }

    fn is_end_stream(&self) -> bool {
        self.body.as_ref().is_none_or(Body::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.body.as_ref().map(Body::size_hint).unwrap_or_default()
    }
}

impl Drop for RequestBody {
    fn drop(&mut self) {
        // Hand an unfinished body to the server, which reads the rest before it responds.
        if let (Some(body), Some(unread)) =
            (self.body.take().filter(|body| !body.is_end_stream()), &self.unread)
        {
            *unread.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(body);
        }
    }
}
