//! Measures how much memory an input uses. This needs the fuzzing engine's allocator; without it, the result is always
//! zero.

use std::sync::atomic::{AtomicUsize, Ordering};

static LIVE: AtomicUsize = AtomicUsize::new(0);
static PEAK: AtomicUsize = AtomicUsize::new(0);

/// Records an allocated block of this many bytes.
pub fn on_alloc(size: usize) {
    let live = LIVE.fetch_add(size, Ordering::Relaxed) + size;
    PEAK.fetch_max(live, Ordering::Relaxed);
}

/// Records a freed block of this many bytes.
pub fn on_free(size: usize) {
    LIVE.fetch_sub(size, Ordering::Relaxed);
}

/// Runs `work`.
///
/// # Panics
/// If `work` has more than `limit` bytes allocated at any moment.
pub fn run_within<R>(limit: usize, work: impl FnOnce() -> R) -> R {
    let before = LIVE.load(Ordering::Relaxed);
    PEAK.store(before, Ordering::Relaxed);
    let result = work();
    let cost = PEAK.load(Ordering::Relaxed).saturating_sub(before);
    assert!(cost <= limit, "the input cost {cost} bytes of memory, {limit} are allowed");
    result
}
