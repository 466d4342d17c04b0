//! The streamed body of a response.

use std::error::Error;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use hyper::body::{Body, Frame, Incoming};
use tokio::time::Sleep;

/// The streamed body of a response. It fails if no more data arrives for some time. Its length is known from the header
/// only, and not reported by `size_hint`: servers would buffer the whole body otherwise.
#[derive(Debug)]
pub struct StreamedBody {
    body: Incoming,
    timeout: Duration,
    /// Timeout of the next part.
    sleep: Option<Pin<Box<Sleep>>>,
}

impl StreamedBody {
    pub(crate) fn new(body: Incoming, timeout: Duration) -> StreamedBody {
        StreamedBody { body, timeout, sleep: None }
    }
}

impl Body for StreamedBody {
    type Data = Bytes;
    type Error = Box<dyn Error + Send + Sync>;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        let this = self.get_mut();
        if let Poll::Ready(frame) = Pin::new(&mut this.body).poll_frame(cx) {
            this.sleep = None;
            return Poll::Ready(frame.map(|frame| frame.map_err(Into::into)));
        }
        // The timeout starts when the body first has no data ready. Each frame resets it.
        let sleep = this.sleep.get_or_insert_with(|| Box::pin(tokio::time::sleep(this.timeout)));
        sleep.as_mut().poll(cx).map(|()| Some(Err("the rest of the response did not arrive".into())))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }
}
