//! The request bodies of an HTTP/2 connection, and the bounds on what is unread of them.
//!
//! An unread body must not block another stream (RFC 9113, 5.2), so the connection's window has room for those of all streams. A
//! stream's window never shrinks: Chromium still sends a frame after it has acknowledged that, and h2 resets the stream.
//!
//! h2 spends 256 bytes on each frame, and ends a connection with too many small ones. So frames are moved out at once and joined,
//! but the client may send more only when they have been read.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use h2::RecvStream;
use http::Request;
use http::header::CONTENT_LENGTH;
use http_body::{Body, Frame, SizeHint};
use locking::lock;

use crate::server::connection::MAX_STREAMS;
use crate::server::request_body::BodyError;

/// Flow-control windows in bytes. That of a stream allows 40 MB/s with a round trip of 50 ms.
pub(super) const STREAM_WINDOW: u32 = 2 << 20;
/// h2 renews a window only when half of it was read, so this is more than all streams can hold.
pub(super) const CONNECTION_WINDOW: u32 = 2 * MAX_STREAMS * STREAM_WINDOW;
/// Largest chunk of joined frames, in bytes.
const MAX_CHUNK: usize = 64 << 10;
/// Unread bytes of the whole process from which a body fails if its connection holds more than [`SMALL_BACKLOG`]. No single
/// connection reaches it.
const MAX_UNREAD: usize = 384 << 20;
const SMALL_BACKLOG: usize = 64 << 10;

static UNREAD: AtomicUsize = AtomicUsize::new(0);

/// The unfinished bodies of a connection.
#[derive(Default)]
pub(super) struct Uploads(Vec<Weak<Mutex<Inbox>>>);

impl Uploads {
    pub(super) fn accept(&mut self, request: Request<RecvStream>) -> Request<Upload> {
        if request.body().is_end_stream() {
            return request.map(|_| Upload { inbox: None, remaining: Some(0) });
        }

        let length = request.headers().get(CONTENT_LENGTH);
        let remaining = length.and_then(|length| length.to_str().ok()?.parse().ok());
        request.map(|stream| {
            let inbox = Arc::new(Mutex::new(Inbox::new(stream)));
            self.0.push(Arc::downgrade(&inbox));
            Upload { inbox: Some(inbox), remaining }
        })
    }

    /// Takes what h2 has received.
    pub(super) fn receive(&mut self) {
        let mut unread = 0;
        self.0.retain(|inbox| {
            let Some(inbox) = inbox.upgrade() else { return false };
            let mut inbox = lock(&inbox);
            let has_grown = inbox.receive();
            if has_grown && is_over_limit(unread + inbox.unread, UNREAD.load(Ordering::Relaxed)) {
                inbox.fail(BodyError::Overloaded);
            }

            unread += inbox.unread;
            true
        });
    }
}

impl Drop for Uploads {
    fn drop(&mut self) {
        self.receive();
    }
}

fn is_over_limit(unread_of_connection: usize, unread_in_process: usize) -> bool {
    unread_in_process > MAX_UNREAD && unread_of_connection > SMALL_BACKLOG
}

/// What has arrived of a body.
#[derive(Debug)]
struct Inbox {
    /// None after a failure, so that h2 discards what follows.
    stream: Option<RecvStream>,
    chunks: VecDeque<Vec<u8>>,
    /// The length of all chunks.
    unread: usize,
    has_ended: bool,
    /// The trailers or the error, which follow the chunks.
    last: Option<Result<Frame<Bytes>, BodyError>>,
    reader: Option<Waker>,
}

impl Inbox {
    fn new(stream: RecvStream) -> Inbox {
        Inbox {
            stream: Some(stream),
            chunks: VecDeque::new(),
            unread: 0,
            has_ended: false,
            last: None,
            reader: None,
        }
    }

    /// Returns whether there is new data.
    fn receive(&mut self) -> bool {
        // Only the connection's task adds frames, and it calls this afterwards.
        let mut quiet = Context::from_waker(Waker::noop());
        let unread_before = self.unread;
        while !self.has_ended
            && let Some(stream) = &mut self.stream
        {
            match stream.poll_data(&mut quiet) {
                Poll::Ready(Some(Ok(data))) => self.add(&data),
                Poll::Ready(Some(Err(error))) => self.fail(error.into()),
                Poll::Ready(None) => {
                    let Poll::Ready(trailers) = stream.poll_trailers(&mut quiet) else { break };
                    self.has_ended = true;
                    self.last = trailers.transpose().map(|trailers| Ok(Frame::trailers(trailers?)));
                }
                Poll::Pending => break,
            }
        }

        if (self.has_ended || self.unread > 0)
            && let Some(reader) = self.reader.take()
        {
            reader.wake();
        }
        self.unread > unread_before
    }

    /// Copies the data, since a small slice could keep a large buffer alive.
    fn add(&mut self, data: &[u8]) {
        match self.chunks.back_mut() {
            Some(chunk) if chunk.len() + data.len() <= MAX_CHUNK => chunk.extend_from_slice(data),
            _ if data.is_empty() => {}
            _ => self.chunks.push_back(data.to_vec()),
        }
        self.unread += data.len();
        UNREAD.fetch_add(data.len(), Ordering::Relaxed);
    }

    /// Lets the client send this many more bytes.
    fn release(&mut self, length: usize) {
        self.unread -= length;
        UNREAD.fetch_sub(length, Ordering::Relaxed);
        if let Some(stream) = &mut self.stream {
            // This fails only if the stream was reset, which has released everything.
            let _ = stream.flow_control().release_capacity(length);
        }
    }

    fn fail(&mut self, error: BodyError) {
        self.chunks.clear();
        self.release(self.unread);
        self.stream = None;
        self.has_ended = true;
        self.last = Some(Err(error));
    }
}

impl Drop for Inbox {
    fn drop(&mut self) {
        self.release(self.unread);
    }
}

/// The body of a request.
#[derive(Debug)]
pub(in crate::server) struct Upload {
    /// None if the head has ended the stream.
    inbox: Option<Arc<Mutex<Inbox>>>,
    /// Bytes that `Content-Length` still announces.
    remaining: Option<u64>,
}

impl Body for Upload {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let this = self.get_mut();
        let Some(inbox) = &this.inbox else { return Poll::Ready(None) };
        let mut inbox = lock(inbox);

        if let Some(chunk) = inbox.chunks.pop_front() {
            inbox.release(chunk.len());
            this.remaining = this.remaining.map(|remaining| remaining.saturating_sub(chunk.len() as u64));
            return Poll::Ready(Some(Ok(Frame::data(chunk.into()))));
        }
        if inbox.has_ended {
            return Poll::Ready(inbox.last.take());
        }
        inbox.reader = Some(cx.waker().clone());
        Poll::Pending
    }

    fn is_end_stream(&self) -> bool {
        self.inbox.as_ref().is_none_or(|inbox| {
            let inbox = lock(inbox);
            inbox.has_ended && inbox.chunks.is_empty() && inbox.last.is_none()
        })
    }

    fn size_hint(&self) -> SizeHint {
        self.remaining.map_or_else(SizeHint::default, SizeHint::with_exact)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn neither_a_single_connection_nor_a_small_backlog_is_over_the_limit() {
        let full_connection = (MAX_STREAMS * STREAM_WINDOW) as usize;

        assert!(!is_over_limit(full_connection, full_connection));
        assert!(!is_over_limit(SMALL_BACKLOG, usize::MAX));
        assert!(is_over_limit(SMALL_BACKLOG + 1, MAX_UNREAD + 1));
    }
}
