//! Sends a request's body on an HTTP/2 stream. Until the response begins it keeps a copy, because the server may declare
//! the request unprocessed after it has received a part of the body.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use h2::{Reason, SendStream};
use http::HeaderMap;
use http_body::{Body as _, Frame};
use tokio::sync::oneshot;
use tokio::time::sleep;

use super::OpenStream;
use crate::proxy::body::{OutgoingBody, discard, poll_timeout};

/// Largest copy in bytes. A server gets at most its initial window before it has accepted a stream, and few have a
/// larger one.
const MAX_COPY: usize = 1 << 20;

pub(super) struct Upload {
    body: OutgoingBody,
    stream: SendStream<Bytes>,
    /// Data from `body` that waits for the server's window.
    unsent: Bytes,
    /// None if too much was sent.
    copy: Option<SentCopy>,
    state: State,
}

/// The data is copied, because a small slice could keep a large buffer alive.
#[derive(Default)]
struct SentCopy {
    data: Vec<u8>,
    trailers: Option<HeaderMap>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Sending,
    Complete,
    /// One side has reset the stream.
    Aborted,
}

impl Upload {
    /// `is_complete` tells that the request's head has ended the stream.
    pub(super) fn new(body: OutgoingBody, stream: SendStream<Bytes>, is_complete: bool) -> Upload {
        let state = if is_complete { State::Complete } else { State::Sending };
        Upload { body, stream, unsent: Bytes::new(), copy: Some(SentCopy::default()), state }
    }

    pub(super) fn is_complete(&self) -> bool {
        self.state == State::Complete
    }

    /// Sends as much as it can. Ready once the upload is complete or aborted.
    pub(super) fn poll_send(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        while self.state == State::Sending {
            self.state = if self.stream.poll_reset(cx).is_ready() {
                State::Aborted
            } else if self.unsent.is_empty() {
                ready!(self.poll_client(cx))
            } else {
                ready!(self.poll_unsent(cx))
            };
        }
        Poll::Ready(())
    }

    /// Takes the next frame of the client.
    fn poll_client(&mut self, cx: &mut Context<'_>) -> Poll<State> {
        let state = match ready!(Pin::new(&mut self.body).poll_frame(cx)) {
            None => self.send_data(Bytes::new(), true),
            Some(Err(_)) => self.abort(),
            Some(Ok(frame)) => match frame.into_data().map_err(Frame::into_trailers) {
                Ok(data) => {
                    self.unsent = data;
                    State::Sending
                }
                Err(Ok(trailers)) => self.send_trailers(trailers, cx),
                Err(Err(_)) => State::Sending,
            },
        };
        Poll::Ready(state)
    }

    /// Sends only what fits the server's window. With more in h2's buffer, the stream would outlive its slot.
    fn poll_unsent(&mut self, cx: &mut Context<'_>) -> Poll<State> {
        self.stream.reserve_capacity(self.unsent.len());
        let capacity = self.stream.capacity();
        if capacity == 0 {
            let is_open = matches!(ready!(self.stream.poll_capacity(cx)), Some(Ok(_)));
            return Poll::Ready(if is_open { State::Sending } else { State::Aborted });
        }
        let part = self.unsent.split_to(capacity.min(self.unsent.len()));
        let is_last = self.unsent.is_empty() && self.body.is_end_stream();
        Poll::Ready(self.send_data(part, is_last))
    }

    fn send_data(&mut self, data: Bytes, is_last: bool) -> State {
        self.copy.take_if(|copy| copy.data.len() + data.len() > MAX_COPY);
        if let Some(copy) = &mut self.copy {
            copy.data.extend_from_slice(&data);
        }
        match self.stream.send_data(data, is_last) {
            Ok(()) if is_last => State::Complete,
            Ok(()) => State::Sending,
            Err(_) => State::Aborted,
        }
    }

    fn send_trailers(&mut self, trailers: HeaderMap, cx: &mut Context<'_>) -> State {
        if let Some(copy) = &mut self.copy {
            copy.trailers = Some(trailers.clone());
        }
        if self.stream.send_trailers(trailers).is_ok() {
            return State::Complete;
        }
        // Unless the stream was reset meanwhile, the client has sent a trailer that HTTP/2 forbids.
        if self.stream.poll_reset(cx).is_pending()
            && let Some(progress) = self.body.progress()
        {
            progress.set_failed();
        }
        self.abort()
    }

    /// Resets the stream, so that the server can't take a part of the body for the whole.
    fn abort(&mut self) -> State {
        self.stream.send_reset(Reason::CANCEL);
        State::Aborted
    }

    /// The body from its beginning, unless too much of it was sent.
    pub(super) fn rewind(self) -> Option<OutgoingBody> {
        let Upload { mut body, unsent, copy, .. } = self;
        let copy = copy?;
        if let Some(trailers) = copy.trailers {
            body.put_back(Frame::trailers(trailers));
        }
        for data in [unsent, Bytes::from(copy.data)] {
            if !data.is_empty() {
                body.put_back(Frame::data(data));
            }
        }
        Some(body)
    }

    /// Sends the rest after the response has begun. A message on `accepted` tells that a successful response has ended:
    /// the upload then continues while it makes progress within each `limit`. It stops if the sender is dropped instead.
    pub(super) async fn finish(
        mut self,
        accepted: oneshot::Receiver<()>,
        limit: Duration,
        open_stream: Arc<OpenStream>,
    ) {
        self.copy = None;
        let continues = tokio::select! {
            () = poll_fn(|cx| self.poll_send(cx)) => false,
            accepted = accepted => accepted.is_ok(),
        };

        if continues {
            let progress = self.body.progress();
            let mut timer = pin!(sleep(limit));
            poll_fn(|cx| match self.poll_send(cx) {
                Poll::Ready(()) => Poll::Ready(()),
                Poll::Pending => poll_timeout(timer.as_mut(), cx, limit, progress.as_ref()),
            })
            .await;
        }
        if self.is_complete() {
            return;
        }

        let Upload { body, stream, .. } = self;
        // h2 resets an unfinished stream when its last handle is dropped.
        drop(stream);
        drop(open_stream);
        discard(body.into_rest()).await;
    }
}
