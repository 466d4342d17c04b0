//! Measures ages in running time, so that a jump of the wall clock expires nothing.
//!
//! The catalog has two counters: the registry's uptime, and the time since the last restore. Each server continues them
//! with its monotonic clock, and a merge takes the greater value. So they survive restarts, and several servers don't
//! count the same time twice.

use std::sync::Arc;
use std::time::Instant;

use locking::lock;

use crate::catalog::{Catalog, Pause};
use crate::error::Result;
use crate::{HOUR, Registry, now};

/// Continues a counter of microseconds.
pub(crate) struct Stopwatch {
    base: i64,
    since: Instant,
}

impl Stopwatch {
    pub fn starting_at(base: i64) -> Stopwatch {
        Stopwatch { base, since: Instant::now() }
    }

    /// The counter's current value. It first catches up with `stored` if another server is ahead.
    fn read(&mut self, stored: i64) -> i64 {
        let counted = self.base.saturating_add(self.since.elapsed().as_micros().try_into().unwrap_or(0));
        if stored > counted {
            *self = Stopwatch::starting_at(stored);
        }
        counted.max(stored)
    }
}

/// Continues the pause after the restore with this time.
pub(crate) type PauseWatch = Option<(i64, Stopwatch)>;

impl Registry {
    pub(crate) fn uptime(&self) -> i64 {
        let stored = self.catalog().uptime;
        lock(&self.stopwatch).read(stored)
    }

    /// Stores the counters once an hour. A registry that was never used writes nothing.
    pub(crate) async fn store_uptime(self: &Arc<Self>, watch: &mut PauseWatch) -> Result<()> {
        let catalog = self.catalog();
        let mut change = Catalog::default();
        let uptime = self.uptime();
        if !catalog.repositories.is_empty() && uptime - catalog.uptime >= HOUR {
            change.uptime = uptime;
        }
        if let Some(Pause { restored, elapsed }) = catalog.pause
            && catalog.is_paused(now())
        {
            // Another restore starts a new stopwatch.
            watch.take_if(|(watched, _)| *watched != restored);
            let (_, stopwatch) = watch.get_or_insert_with(|| (restored, Stopwatch::starting_at(elapsed)));
            let counted = stopwatch.read(elapsed);
            if counted - elapsed >= HOUR {
                change.pause = Some(Pause { restored, elapsed: counted });
            }
        }
        if change == Catalog::default() { Ok(()) } else { self.merge(change).await }
    }
}
