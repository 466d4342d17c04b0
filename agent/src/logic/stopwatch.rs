//! Measures the age of something that outlasts the process, such as an entry of the trash, whatever the wall clock does.

use std::time::Duration;

use model::{Instant, Moment, Timestamp};

/// Runs on the monotonic clock. Its owner stores the age from time to time, so only time without a process is lost.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Stopwatch {
    /// The date of its start, which tells it from a later one.
    date: Timestamp,
    start: Instant,
}

impl Stopwatch {
    /// Returns `running` if it was started at `date`. Otherwise creates a stopwatch that continues from the stored `age`,
    /// in seconds. Earlier versions stored no age; then the wall clock's time since `date` is used.
    pub(crate) fn resume(
        now: Moment,
        running: Option<Stopwatch>,
        date: Timestamp,
        age: Option<f64>,
    ) -> Stopwatch {
        if let Some(running) = running.filter(|running| running.date == date) {
            return running;
        }
        let age = match age {
            Some(seconds) => Duration::try_from_secs_f64(seconds).unwrap_or_default(),
            None => now.wall.since(date),
        };
        Stopwatch { date, start: now.instant - age }
    }

    pub(crate) fn age(self, now: Moment) -> Duration {
        now.since(self.start)
    }
}

#[cfg(test)]
mod tests {
    use model::random::SeededRng;

    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);

    #[test]
    fn only_time_with_a_process_counts_across_jumps_and_restarts() {
        for seed in 0..100 {
            let mut random = SeededRng::new(seed);
            let mut now = Moment::from_micros(1_700_000_000_000_000);
            let date = now.wall;
            let mut watch = Stopwatch::resume(now, None, date, Some(0.0));
            let mut expected = Duration::ZERO;
            for _ in 0..40 {
                let length = [Duration::from_secs(2), HOUR, 2000 * HOUR][random.below(3) as usize];
                let stored = Some(watch.age(now).as_secs_f64());
                let mut running = Some(watch);
                match random.below(4) {
                    0 => now.wall = now.wall + length,
                    1 => now.wall = now.wall - length,
                    2 => {
                        running = None;
                        now = Moment { instant: Instant::from_micros(1 << 52), wall: now.wall + length };
                    }
                    _ => {
                        now = now.after(length);
                        expected += length;
                    }
                }
                watch = Stopwatch::resume(now, running, date, stored);
                assert_eq!(watch.age(now), expected, "seed {seed}");
            }
        }
    }

    #[test]
    fn a_record_of_an_earlier_version_begins_with_the_age_of_its_date() {
        let now = Moment::ZERO.after(10 * HOUR);
        let watch = Stopwatch::resume(now, None, now.wall - HOUR, None);
        assert_eq!(watch.age(now), HOUR);
        assert_eq!(Stopwatch::resume(now, Some(watch), now.wall, Some(0.0)).age(now), Duration::ZERO);
    }
}
