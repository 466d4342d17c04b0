//! Parses `--since`: a time, or a duration before now.

use jiff::civil::DateTime;
use jiff::tz::TimeZone;

use crate::time::parse_duration;

/// Parses `10m`, `1h30m`, `2026-01-31T08:00:00Z` or seconds since 1970 into milliseconds since 1970. A time without a
/// zone is in UTC, like the times in the output.
pub fn parse(text: &str, now: i64) -> Option<i64> {
    let text = text.trim();
    if let Ok(seconds) = text.parse::<f64>() {
        #[allow(clippy::cast_possible_truncation)]
        return (seconds >= 0.0 && seconds.is_finite()).then_some((seconds * 1000.0) as i64);
    }
    if let Ok(ago) = parse_duration(text) {
        return now.checked_sub(ago.as_millis().try_into().ok()?);
    }
    if let Ok(time) = text.parse::<jiff::Timestamp>() {
        return Some(time.as_millisecond());
    }
    let time = text.parse::<DateTime>().ok()?.to_zoned(TimeZone::UTC).ok()?;
    Some(time.timestamp().as_millisecond())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn since_accepts_times_and_durations() {
        let now = 1_800_000_000_000;
        for (text, millis) in [
            ("10m", Some(now - 600_000)),
            (" 1h30m ", Some(now - 5_400_000)),
            ("1.5s", Some(now - 1500)),
            ("2days", Some(now - 172_800_000)),
            ("10mins", Some(now - 600_000)),
            ("1700000000", Some(1_700_000_000_000)),
            ("2023-11-14T22:13:20Z", Some(1_700_000_000_000)),
            ("2023-11-14T23:13:20+01:00", Some(1_700_000_000_000)),
            ("2023-11-14 22:13:20", Some(1_700_000_000_000)),
            ("2023-11-14", Some(1_699_920_000_000)),
            ("", None),
            ("m", None),
            ("-5m", None),
            ("10 parsecs", None),
            ("yesterday", None),
            ("inf", None),
        ] {
            assert_eq!(parse(text, now), millis, "{text}");
        }
    }
}
