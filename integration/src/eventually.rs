//! Waits for conditions by polling them, so that tests never sleep for a fixed time.

use std::fmt::Display;
use std::time::{Duration, Instant};

/// Default timeout of every wait in the tests, before scaling. It is long, because test machines are slow and shared.
const BASE_TIMEOUT: Duration = Duration::from_secs(30);

/// Minimum and maximum interval between two polls.
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(10);
const MAX_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Maximum interval after a slow poll, such as a command.
const MAX_SLOW_POLL_INTERVAL: Duration = Duration::from_millis(300);

/// The default timeout, scaled by [`testkit::timeout`].
#[must_use]
pub fn default_timeout() -> Duration {
    testkit::timeout(BASE_TIMEOUT)
}

/// Waits until there is a value, at most [`default_timeout`].
#[track_caller]
pub fn eventually<T>(what: impl Display, condition: impl FnMut() -> Option<T>) -> T {
    within(BASE_TIMEOUT, what, condition)
}

/// [`eventually`] for long waits. Scales the limit, and never waits less than the default timeout.
#[track_caller]
pub fn within<T>(limit: Duration, what: impl Display, mut condition: impl FnMut() -> Option<T>) -> T {
    let limit = testkit::timeout(limit.max(BASE_TIMEOUT));
    let start = Instant::now();
    loop {
        let polled = Instant::now();
        if let Some(value) = condition() {
            return value;
        }
        assert!(start.elapsed() < limit, "not within {limit:?}: {what}");
        pause_after(start, polled.elapsed());
    }
}

/// Checks for this long that a condition stays true.
#[track_caller]
pub fn assert_stays(span: Duration, what: impl Display, mut condition: impl FnMut() -> bool) {
    let start = Instant::now();
    while start.elapsed() < span {
        assert!(condition(), "did not stay so for {span:?}: {what}");
        pause(start);
    }
}

/// Pauses between two polls. The pause grows with the time since the first poll, since each one takes processor time
/// from the processes under test.
pub(crate) fn pause(start: Instant) {
    pause_after(start, Duration::ZERO);
}

/// [`pause`] after a poll that took this long. Slow polls get longer pauses.
#[expect(
    clippy::disallowed_methods,
    reason = "`park_timeout` returns at once after a scoped thread has exited"
)]
pub(crate) fn pause_after(start: Instant, poll: Duration) {
    let longest = (3 * poll).clamp(MAX_POLL_INTERVAL, MAX_SLOW_POLL_INTERVAL);
    std::thread::sleep((start.elapsed() / 16).clamp(MIN_POLL_INTERVAL, longest));
}
