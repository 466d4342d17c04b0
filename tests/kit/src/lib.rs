//! Helpers for the tests of all crates: scaled timeouts, reserved ports, and checks of what a test needs from its host.
//!
//! A test that needs more than the Rust toolchain is marked `#[ignore = "needs …"]`, so the test runner reports it as
//! skipped unless it is selected, as `make test-system` does. A test never returns early: if it runs and the host lacks
//! something, it fails.

#![forbid(unsafe_code)]

pub mod constraints;
mod ports;

use std::sync::LazyLock;
use std::time::Duration;

pub use ports::{PortBlock, reserve_port};

/// The variable that multiplies every timeout of the tests, for slow or busy machines.
pub const TIMEOUT_SCALE_VARIABLE: &str = "TEST_TIMEOUT_SCALE";
const MAX_TIMEOUT_SCALE: u32 = 100;

/// Scales the time after which a test gives up waiting. A passing test never reaches it.
#[must_use]
pub fn timeout(base: Duration) -> Duration {
    static SCALE: LazyLock<u32> = LazyLock::new(|| {
        let text = std::env::var(TIMEOUT_SCALE_VARIABLE).unwrap_or_default();
        parse_scale(&text).unwrap_or_else(|| {
            panic!(
                "{TIMEOUT_SCALE_VARIABLE} must be a whole number from 1 to {MAX_TIMEOUT_SCALE}, not '{text}'"
            )
        })
    });
    base * *SCALE
}

/// [`timeout`] for whole seconds.
#[must_use]
pub fn timeout_secs(seconds: u64) -> Duration {
    timeout(Duration::from_secs(seconds))
}

fn parse_scale(text: &str) -> Option<u32> {
    match text.trim() {
        "" => Some(1),
        number => number.parse().ok().filter(|scale| (1..=MAX_TIMEOUT_SCALE).contains(scale)),
    }
}

/// Whether `make soak` runs the tests, which selects their long forms.
#[must_use]
pub fn is_soak() -> bool {
    std::env::var_os("SOAK").is_some()
}

/// A test's number of repetitions: `usual`, or in `make soak` `SOAK_PERCENT` (100) of the way from there to `soak`.
#[must_use]
pub fn rounds<T: TryInto<u64> + TryFrom<u64>>(usual: T, soak: T) -> T {
    if !is_soak() {
        return usual;
    }
    let text = std::env::var("SOAK_PERCENT").unwrap_or_else(|_| "100".to_owned());
    interpolate(usual, soak, &text)
        .unwrap_or_else(|| panic!("SOAK_PERCENT must be a whole number from 0 to 100, not '{text}'"))
}

fn interpolate<T: TryInto<u64> + TryFrom<u64>>(from: T, to: T, percent: &str) -> Option<T> {
    let percent: u64 = percent.trim().parse().ok().filter(|percent| *percent <= 100)?;
    let (from, to): (u64, u64) = (from.try_into().ok()?, to.try_into().ok()?);
    (from + (to.saturating_sub(from) * percent).div_ceil(100)).try_into().ok()
}

/// Fails the test unless it runs as root.
#[track_caller]
pub fn require_root() {
    assert!(rustix::process::geteuid().is_root(), "this test needs root");
}

/// Fails the test unless these programs are on the `PATH`.
#[track_caller]
pub fn require_programs(programs: &[&str]) {
    let path = std::env::var_os("PATH").unwrap_or_default();
    for program in programs {
        let is_installed = std::env::split_paths(&path).any(|dir| dir.join(program).exists());
        assert!(is_installed, "this test needs {program}; `make deps` installs it");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeout_scale_must_be_a_small_integer() {
        assert_eq!(["", " 3\n", "100"].map(parse_scale), [Some(1), Some(3), Some(100)]);
        assert_eq!(["0", "101", "1.5", "x"].map(parse_scale), [None; 4]);
    }

    #[test]
    fn soak_percent_selects_a_count_between_the_short_and_the_long_form() {
        let counts = ["0", "1", " 50\n", "100", "101", "x"].map(|percent| interpolate(2, 20, percent));
        assert_eq!(counts, [Some(2), Some(3), Some(11), Some(20), None, None]);
    }

    #[test]
    #[should_panic(expected = "needs no-such-program")]
    fn a_missing_program_fails_the_test() {
        require_programs(&["sh", "no-such-program"]);
    }
}
