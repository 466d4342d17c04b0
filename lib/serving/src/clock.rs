//! Wall-clock time that never goes back: the wall clock is read once, and then advanced by the monotonic clock.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use model::Timestamp;
use rustix::time::{ClockId, clock_gettime};

/// Wall-clock time of the start, and the monotonic clock since.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    wall: Timestamp,
    start: Instant,
}

impl Clock {
    /// Starts a clock with the current wall-clock time.
    pub fn start() -> Clock {
        let wall = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        Clock { wall: Timestamp::ZERO + wall, start: Instant::now() }
    }

    /// The current time.
    pub fn now(&self) -> Timestamp {
        self.wall + self.start.elapsed()
    }

    pub fn started(&self) -> Timestamp {
        self.wall
    }

    /// Time until `when`; zero if that has passed.
    pub fn until(&self, when: Timestamp) -> Duration {
        when.since(self.now())
    }
}

/// CPU time of the calling thread.
pub fn thread_cpu_time() -> Duration {
    Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default()
}
