//! Logs why messages are dropped. The protocol has no way to report that to the sender, and drivers repeat their
//! messages, so the number of lines is limited.

use std::fmt::Display;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

/// Maximum number of warnings in one [`PERIOD`]. Further ones are logged at the debug level.
const MAX_WARNINGS: u32 = 10;
const PERIOD: Duration = Duration::from_secs(60);

/// A log of warnings with a rate limit.
#[derive(Debug, Default)]
pub struct Warnings(Mutex<Option<(Instant, u32)>>);

impl Warnings {
    /// Logs a problem with a driver.
    pub fn warn(&self, driver: impl Display, problem: impl Display) {
        let mut period = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let (start, count) =
            period.filter(|(start, _)| start.elapsed() < PERIOD).unwrap_or_else(|| (Instant::now(), 0));
        *period = Some((start, count.saturating_add(1)));
        drop(period);
        // Problems may quote a message.
        let problem: String = problem.to_string().chars().take(1000).filter(|c| !c.is_control()).collect();
        if count < MAX_WARNINGS {
            tracing::warn!("libmesos at {driver}: {problem}");
        } else {
            tracing::debug!("libmesos at {driver}: {problem}");
        }
    }
}
