//! Sends large responses within a shared memory budget. A client that reads nothing of its response for some seconds is
//! disconnected, and sooner if other responses wait for memory.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};

/// Responses up to this size don't count: the kernel and the connection buffer that much for a client anyway.
pub const SMALL_RESPONSE: usize = 256 << 10;
/// Chunk size in bytes.
const CHUNK_SIZE: usize = 64 << 10;

/// Memory budget, and timeouts of clients that stop reading.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Size of the budget in kilobytes. A larger response is sent when no other is.
    pub kilobytes: u32,
    /// A client that reads nothing for this long is disconnected.
    pub stalled: Duration,
    /// The same timeout while other responses wait for memory.
    pub stalled_when_tight: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Limits {
            kilobytes: 256 << 10,
            stalled: Duration::from_secs(10),
            stalled_when_tight: Duration::from_secs(1),
        }
    }
}

/// Memory budget of large responses. Clones share it.
#[derive(Clone, Debug)]
pub struct ResponseBudget {
    free: Arc<Semaphore>,
    /// Number of responses that wait for memory.
    waiting: watch::Sender<usize>,
    limits: Limits,
}

/// Memory that is reserved for a response until this and its clones are dropped.
#[derive(Clone, Debug)]
pub struct BudgetPermit {
    _permit: Option<Arc<OwnedSemaphorePermit>>,
}

/// Counts a waiting response until it is dropped.
struct Waiting<'a>(&'a watch::Sender<usize>);

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.send_modify(|count| *count -= 1);
    }
}

impl ResponseBudget {
    pub fn new(limits: Limits) -> ResponseBudget {
        let free = Semaphore::new(usize::try_from(limits.kilobytes).unwrap_or(Semaphore::MAX_PERMITS));
        ResponseBudget { free: Arc::new(free), waiting: watch::Sender::default(), limits }
    }

    /// Waits until the budget has room for `bytes` bytes.
    pub async fn reserve(&self, bytes: usize) -> BudgetPermit {
        if let Some(permit) = self.try_reserve(bytes) {
            return permit;
        }
        self.waiting.send_modify(|count| *count += 1);
        let _waiting = Waiting(&self.waiting);
        // The semaphore is never closed.
        let permit = self.free.clone().acquire_many_owned(self.kilobytes_of(bytes)).await;
        BudgetPermit { _permit: permit.ok().map(Arc::new) }
    }

    /// Reserves `bytes` bytes if the budget has room for them now.
    pub(crate) fn try_reserve(&self, bytes: usize) -> Option<BudgetPermit> {
        let permit = self.free.clone().try_acquire_many_owned(self.kilobytes_of(bytes)).ok()?;
        Some(BudgetPermit { _permit: Some(permit.into()) })
    }

    /// The number of permits for a response. It never exceeds the budget, so that even a larger response can be sent.
    fn kilobytes_of(&self, bytes: usize) -> u32 {
        u32::try_from(bytes >> 10).unwrap_or(u32::MAX).clamp(1, self.limits.kilobytes.max(1))
    }

    /// Returns as soon as a response waits for memory.
    pub(crate) async fn until_tight(&self) {
        // The channel is open as long as this budget exists.
        let _ = self.waiting.subscribe().wait_for(|count| *count > 0).await;
    }

    /// Sends a response. If the client stalls, `disconnect` is called, and must close its connection in any state.
    pub fn send(
        &self,
        permit: BudgetPermit,
        bytes: Bytes,
        disconnect: impl FnOnce() + Send + 'static,
    ) -> LargeBody {
        let taken = Arc::new(AtomicU64::new(0));
        background::spawn(watch_progress(Arc::downgrade(&taken), self.clone(), disconnect));
        LargeBody { rest: bytes, taken, _permit: permit }
    }
}

impl Default for ResponseBudget {
    fn default() -> Self {
        ResponseBudget::new(Limits::default())
    }
}

/// Calls `disconnect` if the count of sent chunks stops growing. Returns once the response has been sent or dropped.
async fn watch_progress(sent_chunks: Weak<AtomicU64>, budget: ResponseBudget, disconnect: impl FnOnce()) {
    let ResponseBudget { waiting, limits, .. } = budget;
    let check_interval = limits.stalled_when_tight / 4;
    let mut last_count = 0;
    let mut idle_time = Duration::ZERO;
    loop {
        tokio::time::sleep(check_interval).await;
        let Some(chunk_count) = sent_chunks.upgrade().map(|sent_chunks| sent_chunks.load(Ordering::Relaxed))
        else {
            return;
        };
        idle_time = if chunk_count == last_count { idle_time + check_interval } else { Duration::ZERO };
        last_count = chunk_count;
        let is_tight = *waiting.borrow() > 0;
        let stall_timeout = if is_tight { limits.stalled_when_tight } else { limits.stalled };
        if idle_time >= stall_timeout {
            return disconnect();
        }
    }
}

/// The rest of a response, which is sent in chunks.
#[derive(Debug)]
pub struct LargeBody {
    rest: Bytes,
    taken: Arc<AtomicU64>,
    _permit: BudgetPermit,
}

impl LargeBody {
    /// Bytes that are still to be sent.
    pub fn left(&self) -> usize {
        self.rest.len()
    }
}

impl Iterator for LargeBody {
    type Item = Bytes;

    fn next(&mut self) -> Option<Bytes> {
        if self.rest.is_empty() {
            return None;
        }
        self.taken.fetch_add(1, Ordering::Relaxed);
        Some(self.rest.split_to(CHUNK_SIZE.min(self.rest.len())))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicBool;
    use std::time::Instant;

    use super::*;

    fn room(stalled: Duration, stalled_when_tight: Duration) -> ResponseBudget {
        ResponseBudget::new(Limits { kilobytes: 100, stalled, stalled_when_tight })
    }

    async fn sending(room: &ResponseBudget, bytes: usize) -> (LargeBody, Arc<AtomicBool>) {
        let cut = Arc::new(AtomicBool::new(false));
        let notified = cut.clone();
        let place = room.reserve(bytes).await;
        (room.send(place, vec![7; bytes].into(), move || notified.store(true, Ordering::Relaxed)), cut)
    }

    async fn until(what: impl Fn() -> bool) {
        let start = Instant::now();
        while !what() {
            assert!(start.elapsed() < testkit::timeout_secs(60));
            tokio::task::yield_now().await;
        }
    }

    #[tokio::test]
    async fn large_body_is_sent_completely_in_chunks() {
        let (mut sending, _) = sending(&ResponseBudget::default(), 200_000).await;
        assert_eq!(sending.left(), 200_000);
        let parts: Vec<usize> = sending.by_ref().map(|part| part.len()).collect();
        assert_eq!((parts.len(), parts.iter().sum::<usize>(), sending.left()), (4, 200_000, 0));
    }

    #[tokio::test]
    async fn stalled_reader_is_disconnected_but_a_slow_one_is_not() {
        let room = room(Duration::from_millis(200), Duration::from_millis(40));
        let (stalled, cut) = sending(&room, 10_000).await;
        until(|| cut.load(Ordering::Relaxed)).await;
        drop(stalled);
        let (mut taking, cut) = sending(&room, 100 * CHUNK_SIZE).await;
        let start = Instant::now();
        let mut next = start;
        while start.elapsed() < Duration::from_millis(600) {
            if Instant::now() >= next {
                assert!(taking.next().is_some());
                next += Duration::from_millis(10);
            }
            tokio::task::yield_now().await;
        }
        assert!(!cut.load(Ordering::Relaxed), "it took a part every ten milliseconds");
    }

    #[tokio::test]
    async fn stalled_readers_are_evicted_when_others_wait_for_memory() {
        let room = room(Duration::from_secs(3600), Duration::from_millis(40));
        let (stalled, cut) = sending(&room, 90 << 10).await;
        // There is room for this one.
        let small = room.reserve(5 << 10).await;
        assert!(!cut.load(Ordering::Relaxed));
        let waiting = tokio::spawn({
            let room = room.clone();
            async move { room.reserve(1 << 30).await }
        });
        until(|| cut.load(Ordering::Relaxed)).await;
        assert!(!waiting.is_finished(), "the room is taken as long as the answer is there");
        drop((stalled, small));
        waiting.await.unwrap();
        assert_eq!((room.free.available_permits(), *room.waiting.borrow()), (100, 0));
    }
}
