//! Limits the rate of requests to an endpoint; excess requests wait.

use std::time::Duration;

use model::time::parse_duration;
use tokio::sync::Mutex;
use tokio::time::Instant;
use wire::InvalidInput;

/// Mesos' environment variable for the rate: `N/duration`, or empty for no limit.
pub const VARIABLE: &str = "LIBPROCESS_METRICS_SNAPSHOT_ENDPOINT_RATE_LIMIT";

/// Delays requests to keep a rate.
#[derive(Debug)]
pub struct RateLimiter {
    between: Duration,
    next: Mutex<Option<Instant>>,
}

impl Default for RateLimiter {
    /// Mesos: two requests a second.
    fn default() -> RateLimiter {
        RateLimiter::every(Duration::from_millis(500))
    }
}

impl RateLimiter {
    /// Allows one request per interval `between`; zero means no limit.
    pub fn every(between: Duration) -> RateLimiter {
        RateLimiter { between, next: Mutex::new(None) }
    }

    /// Reads Mesos' environment variable for `/metrics/snapshot`. Without it there is no limit: Mesos has one because
    /// its metrics are slow to collect.
    pub fn from_environment() -> Result<RateLimiter, InvalidInput> {
        RateLimiter::parse(&std::env::var(VARIABLE).unwrap_or_default())
    }

    /// Parses `N/duration`.
    pub fn parse(text: &str) -> Result<RateLimiter, InvalidInput> {
        if text.is_empty() {
            return Ok(RateLimiter::every(Duration::ZERO));
        }
        Ok(rate(text)
            .map(|(count, per)| RateLimiter::every(per / count))
            .map_err(|why| format!("{VARIABLE}={text}: {why}"))?)
    }

    /// Waits until the request may proceed. A request that is cancelled while it waits doesn't count.
    pub async fn acquire(&self) {
        let mut next = self.next.lock().await;
        if let Some(due) = *next {
            tokio::time::sleep_until(due).await;
        }
        *next = Some(Instant::now() + self.between);
    }
}

/// Parses a rate in the format of Mesos' flags: `N/duration`, such as `1/10mins`.
pub fn rate(text: &str) -> Result<(u32, Duration), InvalidInput> {
    let invalid = || "expected N/duration such as 1/10mins".to_owned();
    let (count, period) = text.split_once('/').ok_or_else(invalid)?;
    let count = count.trim().parse::<u32>().ok().filter(|count| *count > 0).ok_or_else(invalid)?;
    let period = parse_duration(period).map_err(|_| invalid())?;
    if period.is_zero() { Err(invalid().into()) } else { Ok((count, period)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_are_read() {
        assert_eq!(rate("1/10mins"), Ok((1, Duration::from_secs(600))));
        assert_eq!(rate("2/1secs"), Ok((2, Duration::from_secs(1))));
        for bad in ["", "1", "0/1secs", "1/0secs", "x/1secs", "1/soon", "-1/1secs"] {
            assert!(rate(bad).is_err(), "{bad}");
        }
        assert!(RateLimiter::parse("").unwrap().between.is_zero());
        assert!(RateLimiter::parse("nonsense").unwrap_err().to_string().contains(VARIABLE));
    }

    #[tokio::test]
    async fn requests_above_the_rate_wait() {
        let pace = RateLimiter::every(Duration::from_millis(40));
        let began = Instant::now();
        for _ in 0..4 {
            pace.acquire().await;
        }
        assert!(began.elapsed() >= Duration::from_millis(120), "{:?}", began.elapsed());
    }
}
