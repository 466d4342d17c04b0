//! Load of an upstream: its open requests, and whether connections to it fail.

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

/// For this many seconds after a failed connection, an instance gets requests only if all others have failed
/// too.
const FAILURE_PAUSE: u64 = 5;

/// Origin of the clock in [`seconds`].
static START: LazyLock<Instant> = LazyLock::new(Instant::now);

/// Seconds since the first call, plus 1, so that 0 can stand for "never".
fn seconds() -> u64 {
    START.elapsed().as_secs() + 1
}

/// Whether a time from [`seconds`] is within [`FAILURE_PAUSE`]. Zero means never.
fn is_recent(time: &AtomicU64) -> bool {
    let time = time.load(Ordering::Relaxed);
    time != 0 && seconds() < time + FAILURE_PAUSE
}

#[derive(Debug, Default)]
pub(crate) struct UpstreamLoad {
    open: AtomicUsize,
    /// Those of the open requests that may never finish.
    endless: AtomicUsize,
    /// Until when it takes no new requests; 0 if it was never closed.
    closed_until: AtomicU64,
    /// Time of the last failed connection; 0 if none has failed.
    failed_at: AtomicU64,
    /// Time of the last probe, and of the last one without an answer of the host.
    probed_at: AtomicU64,
    lost_at: AtomicU64,
}

/// Counts a request as open until it is dropped.
#[derive(Debug)]
pub(crate) struct OpenRequest {
    load: Arc<UpstreamLoad>,
    is_endless: AtomicBool,
}

impl OpenRequest {
    /// Keeps a drain from waiting for it, as for a WebSocket.
    pub(crate) fn set_endless(&self) {
        if !self.is_endless.swap(true, Ordering::Relaxed) {
            self.load.endless.fetch_add(1, Ordering::SeqCst);
        }
    }
}

impl Drop for OpenRequest {
    fn drop(&mut self) {
        if *self.is_endless.get_mut() {
            self.load.endless.fetch_sub(1, Ordering::SeqCst);
        }
        self.load.open.fetch_sub(1, Ordering::SeqCst);
    }
}

impl UpstreamLoad {
    /// Counts a request as open. Keep the guard until the response, stream or upgraded connection is
    /// finished.
    pub(crate) fn begin(self: &Arc<Self>) -> OpenRequest {
        self.open.fetch_add(1, Ordering::SeqCst);
        OpenRequest { load: self.clone(), is_endless: AtomicBool::default() }
    }

    /// Refuses new requests for some time.
    pub(crate) fn close_for(&self, time: Duration) {
        self.closed_until.store(seconds() + time.as_secs() + 1, Ordering::SeqCst);
    }

    /// A request that checks this after its [`Self::begin`] is either refused, or seen by [`Self::is_busy`].
    pub(crate) fn is_closed(&self) -> bool {
        let until = self.closed_until.load(Ordering::SeqCst);
        until != 0 && seconds() < until
    }

    /// Whether it has open requests that will finish.
    pub(crate) fn is_busy(&self) -> bool {
        self.open.load(Ordering::SeqCst) > self.endless.load(Ordering::SeqCst)
    }

    /// Records that a connection could not be opened.
    pub(crate) fn connection_failed(&self) {
        self.failed_at.store(seconds(), Ordering::Relaxed);
    }

    /// Whether the caller should probe the upstream's host. Only one caller in two seconds does.
    pub(crate) fn claim_probe(&self) -> bool {
        let now = seconds();
        let claim = |last: u64| (last == 0 || now >= last + 2).then_some(now);
        self.probed_at.fetch_update(Ordering::Relaxed, Ordering::Relaxed, claim).is_ok()
    }

    /// Records that the upstream's host didn't answer a probe.
    pub(crate) fn host_lost(&self) {
        self.lost_at.store(seconds(), Ordering::Relaxed);
        self.connection_failed();
    }

    /// Whether the host didn't answer a probe within the last seconds.
    pub(crate) fn is_host_lost(&self) -> bool {
        is_recent(&self.lost_at)
    }

    pub(crate) fn open_requests(&self) -> usize {
        self.open.load(Ordering::Relaxed)
    }

    /// Whether a connection failed within the last seconds.
    pub(crate) fn has_failed(&self) -> bool {
        is_recent(&self.failed_at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_count_as_load_until_they_finish() {
        let load = Arc::new(UpstreamLoad::default());
        let (first, second) = (load.begin(), load.begin());
        assert_eq!(load.open_requests(), 2);
        drop(first);
        assert_eq!(load.open_requests(), 1);
        drop(second);
        assert_eq!(load.open_requests(), 0);
        assert!(!load.has_failed());
        load.connection_failed();
        assert!(load.has_failed());
    }
}
