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
    if let Some(ago) = ago(text) {
        return now.checked_sub(ago);
    }
    if let Ok(time) = text.parse::<jiff::Timestamp>() {
        return Some(time.as_millisecond());
    }
    let time = text.parse::<DateTime>().ok()?.to_zoned(TimeZone::UTC).ok()?;
    Some(time.timestamp().as_millisecond())
}

/// Parses a duration of one or more parts, such as `10m` or `1h30m`, into milliseconds.
fn ago(text: &str) -> Option<i64> {
    let (mut rest, mut sum) = (text, 0);
    while !rest.is_empty() {
        let unit_start = rest.find(|c: char| !(c.is_ascii_digit() || c == '.'))?;
        let part_end = rest[unit_start..]
            .find(|c: char| c.is_ascii_digit())
            .map_or(rest.len(), |next| unit_start + next);
        let duration = parse_duration(&rest[..part_end]).ok()?;
        sum = i64::try_from(duration.as_millis()).ok()?.checked_add(sum)?;
        rest = &rest[part_end..];
    }
    (!text.is_empty()).then_some(sum)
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
