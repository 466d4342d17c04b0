//! Bounded queue of messages for one peer. A peer that doesn't read them is disconnected, so that slow readers use a
//! bounded amount of memory and never block the event loop.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use futures_util::Stream;
use locking::lock;

#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Maximum number of bytes queued for one peer.
    pub bytes: usize,
    /// Maximum number of bytes queued for one peer while all peers together exceed [`Limits::all`].
    pub bytes_when_tight: usize,
    /// Number of bytes queued for all peers above which [`Limits::bytes_when_tight`] applies.
    pub all: usize,
    /// Maximum age of the oldest item.
    pub age: Duration,
}

/// Memory budget that all outboxes of one kind share: their limits, and the total of queued bytes.
#[derive(Clone, Debug)]
pub struct Budget {
    limits: Limits,
    queued: Arc<AtomicUsize>,
    growth: Growth,
}

impl Budget {
    pub fn new(limits: Limits) -> Budget {
        Budget { limits, queued: Arc::default(), growth: Growth::default() }
    }

    /// Counter for items that grow while they are queued.
    pub fn growth(&self) -> &Growth {
        &self.growth
    }
}

/// Counter of the bytes by which queued items grew after they were added. An outbox that may exceed its limit because
/// of them measures its items again. So the code that makes an item grow needn't know which outboxes contain it.
#[derive(Clone, Debug, Default)]
pub struct Growth(Arc<AtomicUsize>);

impl Growth {
    /// Adds the bytes by which an item has grown.
    pub fn add(&self, bytes: usize) {
        self.0.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Sum of all bytes that were added.
    pub fn total(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }
}

/// Memory that a queued item takes.
pub trait MemorySize {
    /// Estimated size in bytes. An item that grows later reports that to the budget's [`Growth`].
    fn memory_size(&self) -> usize;
}

/// Error: the peer has too many bytes queued, or for too long.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Full;

#[derive(Debug)]
struct Queue<T> {
    items: VecDeque<(Instant, usize, T)>,
    size: usize,
    /// Value of the budget's [`Growth`] when the items were last measured.
    grown: usize,
    closed: bool,
    force_closed: bool,
    waker: Option<Waker>,
}

impl<T: MemorySize> Queue<T> {
    /// Whether `size` more bytes would exceed `limit`. Items are measured again only if their growth could cause that.
    fn has_no_room(&mut self, size: usize, limit: usize, budget: &Budget) -> bool {
        let grown = budget.growth.total();
        if self.size.saturating_add(size).saturating_add(grown.wrapping_sub(self.grown)) > limit {
            self.measure_again(&budget.queued);
            self.grown = grown;
        }
        self.size + size > limit && !self.items.is_empty()
    }

    fn measure_again(&mut self, total_queued: &AtomicUsize) {
        let old_size = self.size;
        for (_, size, item) in &mut self.items {
            *size = item.memory_size() + entry_size::<T>();
        }
        self.size = self.items.iter().map(|(_, size, _)| size).sum();
        // If the queue has shrunk, the wrapped difference subtracts.
        total_queued.fetch_add(self.size.wrapping_sub(old_size), Ordering::Relaxed);
    }
}

/// Size of a queue entry without the memory that its item points to.
const fn entry_size<T>() -> usize {
    size_of::<(Instant, usize, T)>()
}

#[derive(Debug)]
struct Shared<T> {
    queue: Mutex<Queue<T>>,
    budget: Budget,
}

/// Treatment of queued items when an outbox is closed.
#[derive(Clone, Copy, PartialEq, Eq)]
enum QueuedItems {
    Keep,
    Drop,
    /// Items are dropped, and the stream gets no regular end, so that the peer notices the loss.
    DropWithoutEnd,
}

impl<T> Shared<T> {
    fn close(&self, items: QueuedItems) {
        let mut queue = lock(&self.queue);
        queue.closed = true;
        queue.force_closed |= items == QueuedItems::DropWithoutEnd;
        if items != QueuedItems::Keep {
            self.budget.queued.fetch_sub(queue.size, Ordering::Relaxed);
            queue.size = 0;
            queue.items.clear();
        }
        if let Some(waker) = queue.waker.take() {
            waker.wake();
        }
    }
}

/// Sending half of an outbox. When it is dropped, the peer still gets what is queued.
#[derive(Debug)]
pub struct Outbox<T>(Arc<Shared<T>>);

/// Remaining items of a closed outbox.
#[derive(Debug)]
pub struct ClosedOutbox<T>(Arc<Shared<T>>);

impl<T> ClosedOutbox<T> {
    /// Whether the peer has not taken all items yet.
    pub fn is_left(&self) -> bool {
        !lock(&self.0.queue).items.is_empty()
    }
}

/// Receiving half of an outbox, for the peer's connection.
#[derive(Debug)]
pub struct OutboxReceiver<T>(Arc<Shared<T>>);

pub fn outbox<T>(budget: &Budget) -> (Outbox<T>, OutboxReceiver<T>) {
    let grown = budget.growth.total();
    let queue =
        Queue { items: VecDeque::new(), size: 0, grown, closed: false, force_closed: false, waker: None };
    let shared = Arc::new(Shared { queue: Mutex::new(queue), budget: budget.clone() });
    (Outbox(shared.clone()), OutboxReceiver(shared))
}

impl<T: MemorySize> Outbox<T> {
    /// Adds an item. After an error the caller must disconnect the peer, which doesn't read.
    pub fn push(&self, item: T) -> Result<(), Full> {
        let limits = &self.0.budget.limits;
        let total_queued = &self.0.budget.queued;
        let size = item.memory_size() + entry_size::<T>();
        let now = Instant::now();
        let mut queue = lock(&self.0.queue);
        if queue.closed {
            // The peer is gone, and the event loop will get a report of that.
            return Ok(());
        }

        let is_tight = total_queued.load(Ordering::Relaxed) > limits.all;
        let limit = if is_tight { limits.bytes_when_tight } else { limits.bytes };
        let is_stale = queue.items.front().is_some_and(|(since, ..)| now.duration_since(*since) > limits.age);
        // An empty outbox accepts a single message that is larger than the limit.
        if is_stale || queue.has_no_room(size, limit, &self.0.budget) {
            return Err(Full);
        }

        queue.size += size;
        total_queued.fetch_add(size, Ordering::Relaxed);
        queue.items.push_back((now, size, item));
        if let Some(waker) = queue.waker.take() {
            waker.wake();
        }
        Ok(())
    }
}

impl<T> Outbox<T> {
    /// Takes over the duty to wake a waiting receiver, so that it gets the next items together.
    pub fn take_waker(&self) -> Option<Waker> {
        lock(&self.0.queue).waker.take()
    }

    /// Whether the peer is gone.
    pub fn is_closed(&self) -> bool {
        lock(&self.0.queue).closed
    }

    /// Closes the outbox. The peer still gets the queued items.
    pub fn close(self) -> ClosedOutbox<T> {
        // Dropping `self` closes the queue.
        ClosedOutbox(self.0.clone())
    }

    /// Drops the queued items. The stream has no regular end then, so the caller must close the peer's connection by
    /// force, too.
    pub fn force_close(self) {
        self.0.close(QueuedItems::DropWithoutEnd);
    }
}

impl<T> Drop for Outbox<T> {
    fn drop(&mut self) {
        self.0.close(QueuedItems::Keep);
    }
}

impl<T> OutboxReceiver<T> {
    /// Waits until the outbox has an item or is closed.
    pub async fn filled(&mut self) {
        poll_fn(|context| {
            let mut queue = lock(&self.0.queue);
            if queue.closed || !queue.items.is_empty() {
                return Poll::Ready(());
            }
            queue.waker = Some(context.waker().clone());
            Poll::Pending
        })
        .await;
    }
}

impl<T> Stream for OutboxReceiver<T> {
    type Item = T;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<T>> {
        let mut queue = lock(&self.0.queue);
        if let Some((_, size, item)) = queue.items.pop_front() {
            queue.size -= size;
            self.0.budget.queued.fetch_sub(size, Ordering::Relaxed);
            return Poll::Ready(Some(item));
        }
        if queue.closed && !queue.force_closed {
            return Poll::Ready(None);
        }
        queue.waker = Some(cx.waker().clone());
        Poll::Pending
    }
}

impl<T> Drop for OutboxReceiver<T> {
    fn drop(&mut self) {
        self.0.close(QueuedItems::Drop);
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::Wake;

    use futures_util::{FutureExt as _, StreamExt as _};

    use super::*;

    impl MemorySize for u32 {
        fn memory_size(&self) -> usize {
            1000
        }
    }

    fn budget(bytes: usize, all: usize, age: Duration) -> Budget {
        Budget::new(Limits { bytes, bytes_when_tight: 1, all, age })
    }

    #[tokio::test]
    async fn queued_items_are_delivered_before_close() {
        let (outbox, receiver) = outbox(&budget(1 << 20, 1 << 20, Duration::from_secs(60)));
        for n in 0..3u32 {
            outbox.push(n).unwrap();
        }
        drop(outbox);
        assert_eq!(receiver.collect::<Vec<_>>().await, [0, 1, 2]);
    }

    /// Counts how often it was woken.
    struct Woken(AtomicUsize);

    impl Wake for Woken {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    #[test]
    fn waiting_receiver_wakes_on_an_item_or_close() {
        let budget = budget(1 << 20, 1 << 20, Duration::from_secs(60));
        let (outbox, mut receiver) = outbox(&budget);
        let woken = Arc::new(Woken(AtomicUsize::new(0)));
        let waker = Waker::from(woken.clone());
        let context = &mut Context::from_waker(&waker);
        let mut look = |receiver: &mut OutboxReceiver<u32>| pin!(receiver.filled()).poll(context).is_ready();
        assert!(!look(&mut receiver));
        outbox.push(1).unwrap();
        assert_eq!(woken.0.load(Ordering::Relaxed), 1);
        assert!(look(&mut receiver) && look(&mut receiver), "nothing is taken out by it");
        assert_eq!(receiver.next().now_or_never(), Some(Some(1)));
        assert!(!look(&mut receiver));
        drop(outbox);
        assert_eq!(woken.0.load(Ordering::Relaxed), 2);
        assert!(look(&mut receiver));
    }

    #[tokio::test]
    async fn stalled_reader_is_disconnected() {
        let budget = budget(5000, 1 << 20, Duration::from_secs(60));
        let (outbox, mut receiver) = outbox(&budget);
        let fitted = (0..100u32).take_while(|n| outbox.push(*n).is_ok()).count();
        assert_eq!(fitted, 4);
        assert_eq!(receiver.next().await, Some(0));
        assert_eq!(outbox.push(7), Ok(()));
        outbox.force_close();
        // The stream must not have a regular end.
        let mut context = Context::from_waker(Waker::noop());
        assert_eq!(Pin::new(&mut receiver).poll_next(&mut context), Poll::Pending);
        assert_eq!(budget.queued.load(Ordering::Relaxed), 0);
    }

    #[tokio::test]
    async fn one_message_may_be_larger_than_the_limit() {
        let (outbox, mut receiver) = outbox(&budget(10, 1 << 20, Duration::from_secs(60)));
        assert_eq!(outbox.push(1u32), Ok(()));
        assert_eq!(outbox.push(2), Err(Full));
        assert_eq!(receiver.next().await, Some(1));
        assert_eq!(outbox.push(3), Ok(()));
    }

    /// Item that grows while it is queued, in all outboxes that contain it.
    struct Growing(Arc<AtomicUsize>);

    impl MemorySize for Growing {
        fn memory_size(&self) -> usize {
            self.0.load(Ordering::Relaxed)
        }
    }

    #[test]
    fn items_that_grow_in_the_queue_count_with_their_new_size() {
        let budget = budget(5000, 1 << 20, Duration::from_secs(60));
        let (first, second) = (outbox(&budget), outbox(&budget));
        let size = Arc::new(AtomicUsize::new(100));
        assert_eq!(first.0.push(Growing(size.clone())), Ok(()));
        assert_eq!(second.0.push(Growing(Arc::default())), Ok(()));
        size.store(6000, Ordering::Relaxed);
        budget.growth().add(5900);
        assert_eq!(first.0.push(Growing(Arc::default())), Err(Full));
        assert!(budget.queued.load(Ordering::Relaxed) > 6000);
        // This outbox contains no item that grew. It is measured once because of the others.
        assert_eq!(second.0.push(Growing(Arc::default())), Ok(()));
        assert_eq!(lock(&second.0.0.queue).grown, 5900);
        drop((first, second));
        assert_eq!(budget.queued.load(Ordering::Relaxed), 0);
    }

    #[test]
    fn outbox_limits_shrink_when_the_global_limit_is_exceeded() {
        let budget = budget(1 << 20, 4000, Duration::from_secs(60));
        let boxes: Vec<_> = (0..5).map(|_| outbox::<u32>(&budget)).collect();
        for (outbox, _) in &boxes {
            assert_eq!(outbox.push(1), Ok(()));
        }
        assert_eq!(boxes[0].0.push(2), Err(Full));
    }

    #[test]
    fn outbox_with_an_overdue_message_counts_as_full() {
        let (outbox, _drain) = outbox(&budget(1 << 20, 1 << 20, Duration::ZERO));
        assert_eq!(outbox.push(1u32), Ok(()));
        assert_eq!(outbox.push(2), Err(Full));
    }

    #[test]
    fn disconnected_peer_uses_no_memory() {
        let budget = budget(5000, 1 << 20, Duration::from_secs(60));
        let (outbox, receiver) = outbox(&budget);
        outbox.push(1u32).unwrap();
        drop(receiver);
        for n in 0..100 {
            assert_eq!(outbox.push(n), Ok(()));
        }
        assert_eq!(budget.queued.load(Ordering::Relaxed), 0);
    }
}
