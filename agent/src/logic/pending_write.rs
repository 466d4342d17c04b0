//! Tells a hung disk from a busy one. A synced write can take long on both, but a busy one completes others meanwhile.

use std::time::Duration;

/// A disk that takes longer for one write counts as failed, whatever else it does.
pub(crate) const WRITE_TIMEOUT: Duration = Duration::from_secs(120);
/// A disk hangs if it completes no write at all for this long. Snapshots freeze a file system for less.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);

/// A test write that has not finished.
#[derive(Default)]
pub(crate) struct PendingWrite {
    waited: Duration,
    /// For how long `completed_writes` has stayed the same.
    stalled: Duration,
    completed_writes: Option<u64>,
}

impl PendingWrite {
    /// Adds to the wait. `completed_writes` is the disk's counter, if it has one.
    pub(crate) fn observe(&mut self, elapsed: Duration, completed_writes: Option<u64>) {
        let is_stalled = completed_writes.is_some() && completed_writes == self.completed_writes;
        self.waited += elapsed;
        self.stalled = if is_stalled { self.stalled + elapsed } else { Duration::ZERO };
        self.completed_writes = completed_writes;
    }

    pub(crate) fn is_hung(&self) -> bool {
        self.stalled >= STALL_TIMEOUT || self.waited >= WRITE_TIMEOUT
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seconds_until_hung(counter: fn(u64) -> Option<u64>) -> Option<u64> {
        let mut write = PendingWrite::default();
        (1..1000).find(|second| {
            write.observe(Duration::from_secs(1), counter(*second));
            write.is_hung()
        })
    }

    #[test]
    fn only_a_disk_that_completes_nothing_is_reported_early() {
        assert_eq!(seconds_until_hung(|_| Some(7)), Some(31));
        assert_eq!(seconds_until_hung(|second| Some(second.min(20))), Some(50));
        assert_eq!(seconds_until_hung(|second| Some(second / 25)), Some(120));
        assert_eq!(seconds_until_hung(|_| None), Some(120));
    }
}
