//! Prints measurements as they come, and sums up at the end. A bound guards against regressions, and breaking it fails the
//! run. An aim is a goal that may not have been reached yet.

use std::process::ExitCode;
use std::time::Duration;

use anyhow::Result;

/// All measurements of a run.
#[derive(Default)]
pub struct Figures {
    broken_bounds: Vec<String>,
    unmet_aims: Vec<String>,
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

    /// Prints a measurement that should be at most `aim`.
    pub fn aim_at_most(&mut self, what: &str, value: f64, unit: &str, aim: f64) {
        let verdict = if value <= aim { "met" } else { "not met" };
        println!("{what:<58} {value:.2}{unit} (aim {aim}{unit}: {verdict})");
        if value > aim {
            self.unmet_aims.push(what.to_owned());
        }
    }

    fn check(&mut self, what: &str, is_within: bool) {
        if !is_within {
            self.broken_bounds.push(what.to_owned());
        }
    }

    /// The broken bounds and unmet aims, for [`Figures::add_json`] in another process.
    pub fn to_json(&self) -> Result<Vec<u8>> {
        Ok(serde_json::to_vec(&[&self.broken_bounds, &self.unmet_aims])?)
    }

    pub fn add_json(&mut self, json: &[u8]) -> Result<()> {
        let [broken_bounds, unmet_aims]: [Vec<String>; 2] = serde_json::from_slice(json)?;
        self.broken_bounds.extend(broken_bounds);
        self.unmet_aims.extend(unmet_aims);
        Ok(())
    }

    /// Prints the summary, and returns the exit code.
    pub fn finish(&self) -> ExitCode {
        if !self.unmet_aims.is_empty() {
            println!("unmet aims: {}", self.unmet_aims.join("; "));
        }
        if self.broken_bounds.is_empty() {
            return ExitCode::SUCCESS;
        }
        eprintln!("error: broken bounds: {}", self.broken_bounds.join("; "));
        ExitCode::FAILURE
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
    fn only_an_exceeded_bound_fails_the_run() {
        let mut sandboxed = Figures::default();
        sandboxed.aim_at_most("takeover", 3.0, " s", 2.0);
        let mut figures = Figures::default();
        figures.add_json(&sandboxed.to_json().unwrap()).unwrap();
        assert_eq!(figures.unmet_aims, ["takeover"]);
        assert_eq!(figures.finish(), ExitCode::SUCCESS);
        sandboxed.at_most("pull", 0.5, "", 0.33);
        figures.add_json(&sandboxed.to_json().unwrap()).unwrap();
        assert_eq!(figures.finish(), ExitCode::FAILURE);
    }
}
