//! Prints measurements as they come, and checks their limits at the end.

use std::time::Duration;

use anyhow::{Result, bail};

/// All measurements of a run.
#[derive(Default)]
pub struct Figures {
    exceeded: Vec<String>,
}

impl Figures {
    /// Prints a measurement without a limit.
    pub fn note(&self, what: &str, value: &str) {
        println!("{what:<58} {value}");
    }

    /// Prints a measurement that must be at most `bound`.
    pub fn at_most(&mut self, what: &str, value: f64, unit: &str, bound: f64) {
        let verdict = if value <= bound { "ok" } else { "TOO MUCH" };
        println!("{what:<58} {value:.2}{unit} (at most {bound}{unit}: {verdict})");
        self.check(what, value <= bound);
    }

    /// Prints a measurement that must be at least `bound`.
    pub fn at_least(&mut self, what: &str, value: f64, unit: &str, bound: f64) {
        let verdict = if value >= bound { "ok" } else { "TOO LITTLE" };
        println!("{what:<58} {value:.2}{unit} (at least {bound}{unit}: {verdict})");
        self.check(what, value >= bound);
    }

    fn check(&mut self, what: &str, is_within: bool) {
        if !is_within {
            self.exceeded.push(what.to_owned());
        }
    }

    /// Fails if a measurement exceeded its limit.
    pub fn finish(self) -> Result<()> {
        if self.exceeded.is_empty() {
            return Ok(());
        }
        bail!("these figures are beyond their bounds: {}", self.exceeded.join("; "))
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
