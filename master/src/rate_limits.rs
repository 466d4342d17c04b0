//! `--rate_limits`: the pace at which the calls of schedulers are handled, by principal. Mesos: it applies to schedulers on
//! libmesos only, not to those on the HTTP API.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use locking::lock;
use model::flags::BadFlag;
use tokio::time::Instant;
use wire::v1;

use crate::Flags;

/// Maximum interval between two calls.
const MAX_INTERVAL: Duration = Duration::from_secs(86_400);

/// The limits of all principals. Clones share their queues.
#[derive(Clone, Debug, Default)]
pub struct RateLimits {
    /// Listed principals. A principal without `qps` has no limit.
    listed: BTreeMap<String, Option<Arc<Throttle>>>,
    /// One limit for all other frameworks together.
    others: Option<Arc<Throttle>>,
}

#[derive(Debug)]
pub struct Throttle {
    interval: Duration,
    /// Maximum number of calls that may wait.
    pub capacity: Option<u64>,
    /// The turn of the last call.
    last: Mutex<Option<Instant>>,
}

impl RateLimits {
    /// Reads the flag, which has Mesos' `RateLimits` as JSON.
    pub fn from_flags(flags: &Flags) -> Result<RateLimits, BadFlag> {
        let Some(text) = flags.rate_limits.non_empty() else { return Ok(RateLimits::default()) };
        let invalid = |why: String| flags.rate_limits.invalid(why);
        let config: v1::RateLimits = wire::json::from_slice(text.as_bytes()).map_err(|why| {
            invalid(format!(
                r#"expected {{"limits": [{{"principal": "p", "qps": 10, "capacity": 1000}}]}}: {why}"#
            ))
        })?;
        let throttle = |qps: Option<f64>, capacity| {
            qps.map(|qps| Throttle::new(qps, capacity)).transpose().map_err(invalid)
        };
        let mut listed = BTreeMap::new();
        for limit in &config.limits {
            if listed.insert(limit.principal.clone(), throttle(limit.qps, limit.capacity)?).is_some() {
                return Err(invalid(format!("the principal '{}' is listed twice", limit.principal)));
            }
        }
        Ok(RateLimits {
            listed,
            others: throttle(config.aggregate_default_qps, config.aggregate_default_capacity)?,
        })
    }

    /// The limit for the frameworks of a principal: its own if it is listed, or else the shared one. None means no limit.
    pub fn of(&self, principal: Option<&str>) -> Option<&Throttle> {
        principal.and_then(|principal| self.listed.get(principal)).unwrap_or(&self.others).as_deref()
    }
}

impl Throttle {
    fn new(qps: f64, capacity: Option<u64>) -> Result<Arc<Throttle>, String> {
        if qps.is_nan() || qps <= 0.0 {
            return Err(format!("qps must be a positive number, not {qps}"));
        }
        let interval = Duration::try_from_secs_f64(1.0 / qps).unwrap_or(MAX_INTERVAL);
        let interval = interval.clamp(Duration::from_nanos(1), MAX_INTERVAL);
        Ok(Arc::new(Throttle { interval, capacity, last: Mutex::new(None) }))
    }

    /// Returns the turn of a call that arrives now; none if too many wait already.
    pub fn reserve(&self, now: Instant) -> Option<Instant> {
        let mut last = lock(&self.last);
        // Turns are one interval apart, so the time until the last one tells how many calls wait.
        let backlog = last.map_or(Duration::ZERO, |last| last.saturating_duration_since(now));
        let waiting = backlog.as_nanos().div_ceil(self.interval.as_nanos());
        if self.capacity.is_some_and(|capacity| waiting >= u128::from(capacity)) {
            return None;
        }
        *last = Some(last.map_or(now, |last| now.max(last + self.interval)));
        *last
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<RateLimits, BadFlag> {
        let mut flags = Flags::default();
        flags.rate_limits.set(text);
        RateLimits::from_flags(&flags)
    }

    #[test]
    fn calls_are_queued_up_to_the_capacity() {
        let limits = r#"{"limits": [{"principal": "slow", "qps": 0.5, "capacity": 2}, {"principal": "free"}],
            "aggregate_default_qps": 1}"#;
        let (limits, start) = (read(limits).unwrap(), Instant::now());
        let turn = |principal, at| {
            let turn = limits.of(principal).unwrap().reserve(start + Duration::from_secs(at));
            turn.map(|turn| (turn - start).as_secs())
        };
        let turns = [0, 0, 0, 0, 2, 60].map(|at| turn(Some("slow"), at));
        assert_eq!(turns, [Some(0), Some(2), Some(4), None, Some(6), Some(60)]);
        assert!(limits.of(Some("free")).is_none() && read("").unwrap().of(None).is_none());
        assert_eq!(
            [None, Some("a"), Some("b")].map(|principal| turn(principal, 0)),
            [Some(0), Some(1), Some(2)]
        );
    }

    #[test]
    fn invalid_limits_are_refused() {
        for (text, why) in [
            (r#"{"x""#, "expected"),
            (r#"{"limits": [{"qps": 1}]}"#, "limits[0].principal"),
            (r#"{"limits": [{"principal": "p", "qps": 0}]}"#, "positive"),
            (r#"{"aggregate_default_qps": -1}"#, "positive"),
            (r#"{"limits": [{"principal": "p"}, {"principal": "p"}]}"#, "twice"),
        ] {
            assert!(read(text).unwrap_err().to_string().contains(why), "{text}");
        }
    }
}
