//! Counts the failures of a health check as Mesos' health checker does. Pure functions.
use std::time::Duration;

use super::{Health, HealthCheck};
use crate::lifecycle::Uptime;

/// The failure counter and its settings.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FailureCount {
    grace: Duration,
    max_failures: u32,
    started: Uptime,
    failures: u32,
    has_passed: bool,
}

impl FailureCount {
    pub(crate) fn new(check: &HealthCheck) -> Self {
        let HealthCheck { grace, max_failures, .. } = *check;
        Self { grace, max_failures, started: Uptime::ZERO, failures: 0, has_passed: false }
    }

    /// Starts the grace period, when the container's command runs.
    pub(crate) fn begin(&mut self, now: Uptime) {
        self.started = now;
    }

    /// Records a result: `failure` is the reason if the check failed. Returns the state when it has to be reported.
    /// Mesos: each failure, the first success, and the first success after failures.
    pub(crate) fn record(&mut self, now: Uptime, failure: Option<String>) -> Option<Health> {
        let Some(why) = failure else {
            let is_change = !self.has_passed || self.failures > 0;
            (self.has_passed, self.failures) = (true, 0);
            return is_change.then_some(Health::Healthy);
        };
        let in_grace = !self.grace.is_zero() && now.saturating_sub(self.started) <= self.grace;
        if in_grace && !self.has_passed {
            return None;
        }
        self.failures = self.failures.saturating_add(1);
        Some(Health::Unhealthy { failures: self.failures, why, kills: self.failures >= self.max_failures })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::{Check, Probe};

    /// The reported states for a series of results, one a second (`.` succeeded, `x` failed): `-` for none, `ok`, or
    /// the number of consecutive failures, with `!` for the one that kills.
    fn reports(grace: u64, max_failures: u32, results: &str) -> String {
        let check = Check {
            probe: Probe::Tcp(([127, 0, 0, 1], 80).into()),
            delay: Duration::ZERO,
            interval: Duration::from_secs(1),
            timeout: None,
            other_address: None,
        };
        let mut count =
            FailureCount::new(&HealthCheck { check, grace: Duration::from_secs(grace), max_failures });
        count.begin(Duration::from_secs(10));
        let mut words = Vec::new();
        for (second, result) in (11..).zip(results.chars()) {
            let failure = (result == 'x').then(|| "why".to_owned());
            words.push(match count.record(Duration::from_secs(second), failure) {
                None => "-".to_owned(),
                Some(Health::Healthy) => "ok".to_owned(),
                Some(Health::Unhealthy { failures, kills, .. }) => {
                    format!("{failures}{}", if kills { "!" } else { "" })
                }
            });
        }
        words.join(" ")
    }

    #[test]
    fn failures_are_counted_as_in_mesos() {
        for (grace, most, results, expected) in [
            (0, 3, "...", "ok - -"),
            (0, 3, "xxx", "1 2 3!"),
            (0, 3, "xx.xxx", "1 2 ok 1 2 3!"),
            // The last moment of the grace period is part of it.
            (2, 3, "xxxxx", "- - 1 2 3!"),
            // One success ends the grace period.
            (9, 2, "x.xx", "- ok 1 2!"),
            (0, 1, "x", "1!"),
            (0, 0, ".x", "ok 1!"),
            (0, u32::MAX, "xxxx", "1 2 3 4"),
        ] {
            assert_eq!(reports(grace, most, results), expected, "{results} in {grace} s, at most {most}");
        }
    }
}
