//! Event streams of executors: a queue for each, between the event loop and the response to SUBSCRIBE. An executor that
//! doesn't read its events is disconnected.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::task::{Context, Poll};
use std::time::Duration;

use locking::lock;
use prost::Message as _;
use serving::server::ConnectionHandle;
use tokio::sync::mpsc;
use tokio_stream::Stream;
use wire::v1::executor::Event as Message;

use crate::containerizer::EventSink;
use crate::logic::{ConnectionId, Event};

/// Maximum number of bytes that wait for one executor: there is room for ten thousand tasks.
const MAX_QUEUED: usize = 64 << 20;
/// Time that an executor has to read the rest of a closed stream.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(30);

/// The open streams. Clones are the same table.
#[derive(Clone, Debug)]
pub(crate) struct ExecutorStreams {
    table: Arc<Table>,
    reports: EventSink,
}

#[derive(Debug, Default)]
struct Table {
    /// Number of the next stream.
    next: AtomicU64,
    open: Mutex<BTreeMap<u64, Outbox>>,
}

/// Sending end of a stream. When it is dropped, the executor still gets what is queued.
#[derive(Debug)]
struct Outbox {
    queue: Queue,
    connection: ConnectionHandle,
}

#[derive(Debug)]
struct Queue {
    events: mpsc::UnboundedSender<Box<Message>>,
    /// Number of queued bytes, as long as the receiving end exists.
    bytes: Weak<AtomicUsize>,
}

/// Receiving end of a stream. Dropping it reports the executor as disconnected.
#[derive(Debug)]
pub(crate) struct ExecutorEvents {
    pub(crate) id: ConnectionId,
    events: mpsc::UnboundedReceiver<Box<Message>>,
    /// Number of queued bytes.
    bytes: Arc<AtomicUsize>,
    streams: ExecutorStreams,
}

impl ExecutorStreams {
    /// `reports` gets an event for each stream that closes.
    pub(crate) fn new(reports: EventSink) -> ExecutorStreams {
        ExecutorStreams { table: Arc::default(), reports }
    }

    /// Opens a stream on this connection.
    pub(crate) fn open(&self, connection: ConnectionHandle) -> ExecutorEvents {
        let number = self.table.next.fetch_add(1, Ordering::Relaxed);
        let (sender, events) = mpsc::unbounded_channel();
        let bytes = Arc::default();
        let queue = Queue { events: sender, bytes: Arc::downgrade(&bytes) };
        lock(&self.table.open).insert(number, Outbox { queue, connection });
        ExecutorEvents { id: ConnectionId(number), events, bytes, streams: self.clone() }
    }

    /// Whether a stream is open. If it closes later, that is reported later, too.
    pub(crate) fn is_open(&self, id: ConnectionId) -> bool {
        lock(&self.table.open).contains_key(&id.0)
    }

    /// Queues an event, unless the stream is closed. An executor whose queue is full is disconnected.
    pub(crate) fn send(&self, id: ConnectionId, event: Box<Message>) {
        let mut open = lock(&self.table.open);
        let Some(outbox) = open.get(&id.0) else { return };
        if outbox.queue.push(event, MAX_QUEUED) {
            return;
        }
        let peer = outbox.connection.peer();
        tracing::warn!(%peer, "disconnected an executor that does not read its events; it may subscribe again");
        outbox.connection.force_close();
        open.remove(&id.0);
    }

    /// Closes a stream after the queued events.
    pub(crate) fn close(&self, id: ConnectionId) {
        let Some(Outbox { queue, connection }) = lock(&self.table.open).remove(&id.0) else { return };
        let bytes = queue.bytes;
        background::spawn(async move {
            tokio::time::sleep(FLUSH_TIMEOUT).await;
            // The receiving end still exists, so the executor has not read the rest in time.
            if bytes.strong_count() > 0 {
                connection.force_close();
            }
        });
    }
}

impl Queue {
    /// Adds an event; false if more than `max_bytes` would wait. A single event may be larger.
    fn push(&self, event: Box<Message>, max_bytes: usize) -> bool {
        // Without a receiver the stream is closed, which is reported already.
        let Some(bytes) = self.bytes.upgrade() else { return true };
        let size = event.encoded_len();
        let queued_before = bytes.fetch_add(size, Ordering::Relaxed);
        let fits = queued_before == 0 || queued_before + size <= max_bytes;
        if fits {
            // Fails if the stream has just closed.
            let _ = self.events.send(event);
        }
        fits
    }
}

impl Stream for ExecutorEvents {
    type Item = Box<Message>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Box<Message>>> {
        let Some(event) = std::task::ready!(self.events.poll_recv(context)) else { return Poll::Ready(None) };
        self.bytes.fetch_sub(event.encoded_len(), Ordering::Relaxed);
        Poll::Ready(Some(event))
    }
}

impl Drop for ExecutorEvents {
    fn drop(&mut self) {
        lock(&self.streams.table.open).remove(&self.id.0);
        self.streams.reports.send(Event::ExecutorDisconnected { connection: self.id });
    }
}

#[cfg(test)]
mod tests {
    use wire::v1::executor::event;

    use super::*;

    #[test]
    fn executor_event_queue_is_bounded() {
        let (events, mut receiver) = mpsc::unbounded_channel();
        let bytes = Arc::default();
        let queue = Queue { events, bytes: Arc::downgrade(&bytes) };
        let event = || {
            let message = event::Message { data: vec![0; 1000].into() };
            Box::new(Message { message: Some(message), ..Message::default() })
        };
        assert!(queue.push(event(), 10), "a single event may be larger");
        assert!(!queue.push(event(), 1500));
        bytes.store(0, Ordering::Relaxed);
        assert!(queue.push(event(), 1500));
        assert_eq!(std::iter::from_fn(|| receiver.try_recv().ok()).count(), 2);
        drop(bytes);
        assert!(queue.push(event(), 0), "the stream has ended");
    }
}
