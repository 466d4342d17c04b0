//! Compares the times that have no peer with those of the last release, which runs the same benchmark.

use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::{env, fs};

use anyhow::{Context as _, Result, ensure};

use crate::figures::Figures;

/// How often each binary is measured before a time counts as a regression.
const MAX_RUNS: usize = 3;

#[derive(Clone, Copy)]
pub enum Binary {
    UnderTest,
    Released,
}

/// The optimised binary of the last release. It is built once. `TEST_RELEASED_BIN` replaces it.
pub fn released_binary() -> Result<PathBuf> {
    if let Some(path) = env::var_os("TEST_RELEASED_BIN") {
        return fs::canonicalize(path).context("finding TEST_RELEASED_BIN");
    }
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../scripts/released_binary.sh");
    let output = Command::new(script).stderr(Stdio::inherit()).output().context(script)?;
    ensure!(output.status.success(), "{script} failed with {}", output.status);
    Ok(PathBuf::from(String::from_utf8(output.stdout)?.trim()))
}

/// Judges the times of a first run. While one is beyond its bound, both binaries run again, and their best times count.
pub fn compare(figures: &mut Figures, mut rerun: impl FnMut(Binary) -> Result<Figures>) -> Result<()> {
    if !figures.has_times() {
        return Ok(());
    }
    let mut release = rerun(Binary::Released)?;
    let mut slower = figures.compare_times(&release)?;
    for run in 2..=MAX_RUNS {
        if slower.is_empty() {
            break;
        }
        println!("measuring both again, run {run} of {MAX_RUNS}");
        figures.keep_shorter_times(&rerun(Binary::UnderTest)?);
        release.keep_shorter_times(&rerun(Binary::Released)?);
        slower = figures.compare_times(&release)?;
    }
    figures.broken_bounds.extend(slower);
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// The broken bounds, given the seconds that each binary takes in its runs.
    fn broken_bounds(ours: &[u64], released: &[u64]) -> Vec<String> {
        let mut runs = [ours.iter(), released.iter()];
        let mut run = |binary: Binary| {
            let time = Duration::from_secs(*runs[binary as usize].next().unwrap());
            let mut figures = Figures::default();
            figures.time("median", time, Duration::from_secs(1));
            figures.peak("longest", time, Duration::from_secs(1));
            Ok(figures)
        };
        let mut figures = run(Binary::UnderTest).unwrap();
        compare(&mut figures, run).unwrap();
        figures.broken_bounds
    }

    #[test]
    fn a_slow_processor_or_a_stall_breaks_no_bound() {
        assert!(broken_bounds(&[50], &[48]).is_empty());
        assert!(broken_bounds(&[50, 10], &[10, 10]).is_empty());
    }

    #[test]
    fn a_lasting_regression_breaks_its_bound_even_if_the_release_stalls_later() {
        assert_eq!(broken_bounds(&[20, 20, 20], &[10, 30, 30]), ["median"]);
        assert_eq!(broken_bounds(&[40, 40, 40], &[10, 10, 10]), ["longest", "median"]);
    }
}
