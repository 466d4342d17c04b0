//! The wall clocks of simulated processes. Virtual time is their monotonic clock.

use model::random::SeededRng;
use model::{Instant, Moment, Timestamp};

use crate::world::World;

/// The errors of a wall clock, in seconds: none, seconds, a day and months.
pub const ERRORS: [i64; 10] = [0, 0, 2, -2, 90, -90, 86_400, -86_400, 8_000_000, -8_000_000];
/// A wrong clock is set again after this many microseconds.
const JUMP_INTERVAL: i64 = 20_000_000;

/// A wall clock that is right.
pub fn steady(now: Instant) -> Moment {
    Moment::from_micros(now.micros())
}

/// A wall clock that is ahead by `error` seconds.
pub fn wrong(now: Instant, error: i64) -> Moment {
    Moment { instant: now, wall: Timestamp::from_micros(now.micros() + error * 1_000_000) }
}

/// A wall clock that keeps jumping, differently for each seed.
pub fn jumping(now: Instant, seed: u64) -> Moment {
    let period = (now.micros() / JUMP_INTERVAL).unsigned_abs();
    let mut random = SeededRng::new(seed ^ period.rotate_left(32));
    wrong(now, ERRORS[random.below(ERRORS.len() as u64) as usize])
}

/// A process with a wall clock of its own.
#[derive(Clone, Copy)]
pub enum Process {
    Master(u64),
    Agent(usize),
    Scheduler(u64),
}

impl World {
    /// The clocks of a process. Its wall clock jumps while faults are injected.
    pub fn clocks(&self, process: Process) -> Moment {
        if !self.chaotic {
            return steady(self.now);
        }
        let number = match process {
            Process::Master(instance) => 3 * instance,
            Process::Agent(index) => 3 * index as u64 + 1,
            Process::Scheduler(id) => 3 * id + 2,
        };
        jumping(self.now, self.seed.wrapping_mul(1009).wrapping_add(number))
    }
}
