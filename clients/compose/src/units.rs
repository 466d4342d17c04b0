//! Durations as Docker prints them.

use std::time::Duration;

const SECOND: u128 = 1_000_000_000;

/// Formats a duration as Go does: `2m0s`, `1.5s`, `500ms`.
pub(crate) fn format_duration(duration: Duration) -> String {
    let minutes = duration.as_secs() / 60;
    let seconds = (duration.as_nanos() % (60 * SECOND)) as f64 / 1e9;
    // Below a minute, the `Debug` form of a `Duration` is used, such as `1.5s`.
    match minutes {
        0 if duration.is_zero() => "0s".to_owned(),
        0 => format!("{duration:?}"),
        1..60 => format!("{minutes}m{seconds}s"),
        _ => format!("{}h{}m{seconds}s", minutes / 60, minutes % 60),
    }
}
