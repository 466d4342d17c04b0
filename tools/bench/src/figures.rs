//! Prints measurements as they come, and judges them.
//!
//! A bound guards against regressions, and breaking it fails the run. It must hold on any processor, so only sizes, counts
//! and ratios have one. An aim is the result that we want on the machine of BENCHMARKS.md, and missing it is only reported.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, Result};
use serde::{Deserialize, Serialize};

/// Bound of a median or a total, as a multiple of the last release's.
const TIME_BOUND: f64 = 1.5;
/// Bound of a longest or a single short time, which one stall of the machine can double.
const PEAK_BOUND: f64 = 3.0;

/// The limits of a ratio to a peer.
#[derive(Clone, Copy)]
pub struct Limits {
    pub aim: f64,
    pub bound: f64,
}

/// A time without a peer, which is compared with the last release's.
#[derive(Serialize, Deserialize)]
struct Time {
    shortest: Duration,
    bound: f64,
}

/// The results of one or more runs.
#[derive(Default, Serialize, Deserialize)]
pub struct Figures {
    pub broken_bounds: Vec<String>,
    pub unmet_aims: Vec<String>,
    times: BTreeMap<String, Time>,
}

impl Figures {
    /// Prints a measurement without a limit.
    pub fn note(&self, what: &str, value: &str) {
        println!("{what:<58} {value}");
    }

    /// Prints a size or a count that must be at most `bound`.
    pub fn size(&mut self, what: &str, value: f64, unit: &str, bound: f64) {
        let verdict = self.check_bound(what, value <= bound);
        self.note(what, &format!("{value:.2}{unit} (at most {bound}{unit}: {verdict})"));
    }

    /// Prints a ratio to a peer, of which less is better.
    pub fn at_most(&mut self, what: &str, ratio: f64, Limits { aim, bound }: Limits) {
        let verdict = self.check_bound(what, ratio <= bound);
        let progress = self.check_aim(what, ratio <= aim);
        self.note(what, &format!("{ratio:.3} (at most {bound}: {verdict}; aim {aim}: {progress})"));
    }

    /// Prints a ratio to a peer, of which more is better.
    pub fn at_least(&mut self, what: &str, ratio: f64, Limits { aim, bound }: Limits) {
        let verdict = self.check_bound(what, ratio >= bound);
        let progress = self.check_aim(what, ratio >= aim);
        self.note(what, &format!("{ratio:.3} (at least {bound}: {verdict}; aim {aim}: {progress})"));
    }

    /// Prints a time with an aim, but no bound.
    pub fn aim(&mut self, what: &str, time: Duration, aim: Duration) {
        let progress = self.check_aim(what, time <= aim);
        self.note(what, &format!("{} (aim {aim:?}: {progress})", millis(time)));
    }

    /// Prints a median or a total, and keeps it for the comparison with the last release.
    pub fn time(&mut self, what: &str, time: Duration, aim: Duration) {
        self.aim(what, time, aim);
        self.times.insert(what.to_owned(), Time { shortest: time, bound: TIME_BOUND });
    }

    /// Like [`Figures::time`], for a longest or a single short time.
    pub fn peak(&mut self, what: &str, time: Duration, aim: Duration) {
        self.aim(what, time, aim);
        self.times.insert(what.to_owned(), Time { shortest: time, bound: PEAK_BOUND });
    }

    fn check_bound(&mut self, what: &str, is_within: bool) -> &'static str {
        if is_within {
            return "ok";
        }
        self.broken_bounds.push(what.trim().to_owned());
        "BROKEN"
    }

    fn check_aim(&mut self, what: &str, is_met: bool) -> &'static str {
        if is_met {
            return "met";
        }
        self.unmet_aims.push(what.trim().to_owned());
        "not met"
    }

    pub fn has_times(&self) -> bool {
        !self.times.is_empty()
    }

    /// Takes the shorter times of another run, since noise only adds time.
    pub fn keep_shorter_times(&mut self, other: &Figures) {
        for (what, time) in &mut self.times {
            if let Some(repeated) = other.times.get(what) {
                time.shortest = time.shortest.min(repeated.shortest);
            }
        }
    }

    /// Prints the ratio of each time to the release's, and returns the names of those beyond their bounds.
    pub fn compare_times(&self, release: &Figures) -> Result<Vec<String>> {
        let mut verdicts = Figures::default();
        for (what, Time { shortest, bound }) in &self.times {
            let released =
                release.times.get(what).with_context(|| format!("the release has no time for: {what}"))?;
            let ratio = shortest.div_duration_f64(released.shortest);
            let verdict = verdicts.check_bound(what, ratio <= *bound);
            let reference = millis(released.shortest);
            self.note(what, &format!("{ratio:.2} of the release's {reference} (at most {bound}: {verdict})"));
        }
        Ok(verdicts.broken_bounds)
    }
}

/// The value below which `percent` of the samples lie.
pub fn percentile(samples: &[Duration], percent: usize) -> Duration {
    let mut sorted = samples.to_vec();
    sorted.sort_unstable();
    let at = (sorted.len() * percent / 100).min(sorted.len().saturating_sub(1));
    sorted.get(at).copied().unwrap_or_default()
}

/// Milliseconds with two decimals.
pub fn millis(time: Duration) -> String {
    format!("{:.2} ms", time.as_secs_f64() * 1e3)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ratio_between_aim_and_bound_only_misses_the_aim() {
        let mut figures = Figures::default();
        for (what, ratio) in [("good", 0.25), ("noisy", 0.4), ("slow", 0.6), ("unknown", f64::NAN)] {
            figures.at_most(what, ratio, Limits { aim: 0.3, bound: 0.5 });
            figures.at_least(what, 1.0 / ratio, Limits { aim: 3.0, bound: 2.0 });
        }
        assert_eq!(figures.broken_bounds, ["slow", "slow", "unknown", "unknown"]);
        assert_eq!(figures.unmet_aims, ["noisy", "noisy", "slow", "slow", "unknown", "unknown"]);
    }
}
