//! Reads the wall clock and the monotonic clock for the logic.

use std::sync::LazyLock;
use std::time::{Duration, UNIX_EPOCH};

use model::{Instant, Moment, Timestamp};
use rustix::time::{ClockId, clock_gettime};

/// The monotonic time at the first reading: a century after [`Instant::ZERO`], so that all stored times are later.
const ORIGIN: Instant = Instant::from_micros(100 * 365 * 86_400 * 1_000_000);

static FIRST_READING: LazyLock<std::time::Instant> = LazyLock::new(std::time::Instant::now);

/// The current time on both clocks.
pub fn now() -> Moment {
    Moment {
        instant: ORIGIN + FIRST_READING.elapsed(),
        wall: Timestamp::ZERO + UNIX_EPOCH.elapsed().unwrap_or_default(),
    }
}

/// Time until `when`; zero if that has passed.
pub fn until(when: Instant) -> Duration {
    when.since(ORIGIN + FIRST_READING.elapsed())
}

/// Sleeps until `when`, or forever if there is none.
pub async fn sleep_until(when: Option<Instant>) {
    match when {
        Some(when) => tokio::time::sleep(until(when)).await,
        None => std::future::pending().await,
    }
}

/// CPU time of the calling thread.
pub fn thread_cpu_time() -> Duration {
    Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default()
}
