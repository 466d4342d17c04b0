//! Follows the health of the side that an app moves to.

use tokio::time::Instant;

use super::status::{Failure, Status};

/// Routes normally answer within this many polls after an instance has started.
const QUIET_POLLS: u32 = 15;

pub(super) struct Watch {
    last_failure: Option<Failure>,
    pub failures: u32,
    pub ready_since: Option<Instant>,
    silent_polls: u32,
}

impl Watch {
    pub fn new(target: &Status) -> Watch {
        Watch { last_failure: target.last_failure.clone(), failures: 0, ready_since: None, silent_polls: 0 }
    }

    /// Counts a new failure, and tracks since when the target has been ready without one.
    pub fn update(&mut self, target: &Status) {
        let has_failed = target.last_failure.is_some() && target.last_failure != self.last_failure;
        if has_failed {
            self.last_failure.clone_from(&target.last_failure);
            self.failures += 1;
        }
        if has_failed || target.state.count == 0 || !target.state.is_ready {
            self.ready_since = None;
        } else {
            self.ready_since.get_or_insert_with(Instant::now);
        }
    }

    /// Returns a route that doesn't answer, once that has lasted long enough to tell the user.
    pub fn news_of<'a>(&mut self, silent_route: Option<&'a str>) -> Option<&'a str> {
        let why = silent_route?;
        self.silent_polls += 1;
        (self.silent_polls == QUIET_POLLS).then_some(why)
    }
}
