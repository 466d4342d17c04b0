//! Points in time, and durations as text.

use std::fmt;
use std::ops::{Add, Sub};
use std::time::Duration;

use jiff::SignedDuration;
use jiff::civil::{self, DateTime};
use jiff::fmt::temporal::Pieces;
use wire::InvalidInput;

use crate::size::{is_decimal, scale, split_number};

const SECOND: u64 = 1_000_000_000;

/// The units of durations in nanoseconds, largest first. The first name of each is the one of Mesos.
const UNITS: [(u64, &[&str]); 8] = [
    (604_800 * SECOND, &["weeks", "week", "w"]),
    (86_400 * SECOND, &["days", "day", "d"]),
    (3600 * SECOND, &["hrs", "hr", "h"]),
    (60 * SECOND, &["mins", "min", "m"]),
    (SECOND, &["secs", "sec", "s"]),
    (1_000_000, &["ms"]),
    (1000, &["us", "µs"]),
    (1, &["ns"]),
];

/// The Unix epoch in UTC. `jiff::Timestamp` isn't used, because it lacks the last day of 9999, a common "never".
const EPOCH: DateTime = civil::datetime(1970, 1, 1, 0, 0, 0, 0);

/// A time on the wall clock, in microseconds since the Unix epoch. That clock may be set, so timeouts use an
/// [`Instant`](crate::Instant).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Timestamp(i64);

impl Timestamp {
    /// The Unix epoch.
    pub const ZERO: Timestamp = Timestamp(0);

    /// Creates a time from microseconds since the epoch.
    pub const fn from_micros(micros: i64) -> Self {
        Timestamp(micros)
    }

    /// Microseconds since the epoch.
    pub const fn micros(self) -> i64 {
        self.0
    }

    /// Seconds since the epoch, as in Mesos' messages (`TaskStatus.timestamp`, `registered_time`).
    #[allow(clippy::cast_precision_loss)]
    pub fn as_secs_f64(self) -> f64 {
        self.0 as f64 / 1e6
    }

    /// Creates a time from seconds since the epoch. NaN becomes the epoch, and too large values saturate.
    #[allow(clippy::cast_possible_truncation)]
    pub fn from_secs_f64(seconds: f64) -> Self {
        Timestamp((seconds * 1e6).round() as i64)
    }

    /// Time since `earlier`; zero if `earlier` is in the future.
    pub fn since(self, earlier: Timestamp) -> Duration {
        Duration::from_micros(u64::try_from(self.0.saturating_sub(earlier.0)).unwrap_or(0))
    }
}

impl Add<Duration> for Timestamp {
    type Output = Timestamp;
    fn add(self, by: Duration) -> Timestamp {
        Timestamp(self.0.saturating_add(i64::try_from(by.as_micros()).unwrap_or(i64::MAX)))
    }
}

impl Sub<Duration> for Timestamp {
    type Output = Timestamp;
    fn sub(self, by: Duration) -> Timestamp {
        Timestamp(self.0.saturating_sub(i64::try_from(by.as_micros()).unwrap_or(i64::MAX)))
    }
}

impl fmt::Debug for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{:06}", self.0.div_euclid(1_000_000), self.0.rem_euclid(1_000_000))
    }
}

/// Formats the time in UTC, with seconds: `2026-02-28T23:59:59Z`.
impl fmt::Display for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:.0}Z", utc(SignedDuration::from_micros(self.0)))
    }
}

/// The date and time in UTC, limited to the years up to 9999.
fn utc(since_epoch: SignedDuration) -> DateTime {
    EPOCH.saturating_add(since_epoch)
}

/// Formats milliseconds since the epoch in UTC, with three decimals: `2017-06-23T16:39:35.297Z`.
pub fn format_millis(millis: i64) -> String {
    format!("{:.3}Z", utc(SignedDuration::from_millis(millis)))
}

/// Parses an RFC 3339 time such as `2017-06-23T16:39:35.297Z` or `2017-06-23T17:39:35+01:00` to milliseconds since the
/// epoch. The offset is required.
pub fn parse_millis(text: &str) -> Option<i64> {
    let text = zero_padded(text);
    let pieces = Pieces::parse(&text).ok()?;
    let local = pieces.date().to_datetime(pieces.time()?);
    let utc = local.checked_sub(SignedDuration::from(pieces.to_numeric_offset()?)).ok()?;
    utc.duration_since(EPOCH).as_millis().try_into().ok()
}

/// Pads one-digit fields with a zero. Chronos and older versions of Marathon accept them, as in `2017-6-3T4:05:06Z`.
fn zero_padded(text: &str) -> String {
    let mut padded = String::with_capacity(text.len());
    for (index, field) in text.split_inclusive(|c: char| !c.is_ascii_digit()).enumerate() {
        // Fields 1 to 5 are the month to the seconds. Each includes its separator, so two bytes mean a single digit.
        if let (1..=5, [b'0'..=b'9', b'-' | b'T' | b':' | b'.' | b'Z' | b'+']) = (index, field.as_bytes()) {
            padded.push('0');
        }
        padded.push_str(field);
    }
    padded
}

/// Parses a duration as Mesos or Docker writes it, such as `1.5days` or `1m30s`: decimal numbers, each with a unit in any
/// case and after optional blanks. Only zero needs no unit. A fraction of a nanosecond is cut off, as Docker does.
///
/// # Errors
/// A message with examples.
pub fn parse_duration(text: &str) -> Result<Duration, InvalidInput> {
    parse_duration_or_number(text, if text.trim() == "0" { "secs" } else { "" })
}

/// Parses a duration, or a number of the given unit, such as `secs`.
///
/// # Errors
/// A message with examples.
pub fn parse_duration_or_number(text: &str, unit: &str) -> Result<Duration, InvalidInput> {
    let text = text.trim();
    let unsigned = text.strip_prefix('+').unwrap_or(text);
    let unit = if unsigned.chars().all(is_decimal) { unit } else { "" };

    let invalid = || format!("'{}' is not a duration such as 10secs, 500ms or 1h30m", text.escape_debug());
    Ok(sum_of_parts(&format!("{unsigned}{unit}").to_ascii_lowercase()).ok_or_else(invalid)?)
}

fn sum_of_parts(mut text: &str) -> Option<Duration> {
    let mut nanos: u128 = 0;
    loop {
        let (number, rest) = split_number(text);
        let (unit, rest) = rest.split_at(rest.find(is_decimal).unwrap_or(rest.len()));
        let (size, _) = UNITS.iter().find(|(_, names)| names.contains(&unit.trim()))?;
        nanos = nanos.checked_add(scale(number, *size)?)?;

        if rest.is_empty() {
            let second = u128::from(SECOND);
            return Some(Duration::new((nanos / second).try_into().ok()?, (nanos % second).try_into().ok()?));
        }
        text = rest;
    }
}

/// Formats a duration as Mesos' flags do, in the largest unit that divides it.
pub fn format_duration(duration: Duration) -> String {
    let nanos = duration.as_nanos();
    let exact = UNITS.iter().find(|(size, _)| nanos != 0 && nanos.is_multiple_of((*size).into()));
    exact.map_or("0ns".to_owned(), |(size, names)| format!("{}{}", nanos / u128::from(*size), names[0]))
}

/// Formats seconds for people, rounded down: `90 minutes`.
pub fn rounded_duration(seconds: u64) -> String {
    let (count, unit) = in_one_unit(seconds);
    format!("{count} {}", if count == 1 { "second" } else { unit })
}

/// The same for a column of a table: `90m`.
pub fn short_duration(seconds: u64) -> String {
    let (count, unit) = in_one_unit(seconds);
    format!("{count}{}", &unit[..1])
}

/// Counts the largest unit that fits at least twice, so only seconds need a singular.
fn in_one_unit(seconds: u64) -> (u64, &'static str) {
    let units = [(86_400, "days"), (3600, "hours"), (60, "minutes")];
    let (size, unit) = units.into_iter().find(|(size, _)| seconds >= 2 * size).unwrap_or((1, "seconds"));
    (seconds / size, unit)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_read_and_written() {
        for text in ["10secs", "1mins", "2weeks", "500ms", "7ns", "36hrs"] {
            assert_eq!(format_duration(parse_duration(text).unwrap()), text);
        }
        assert_eq!(format_duration(parse_duration("0").unwrap()), "0ns");
    }

    #[test]
    fn durations_have_the_spellings_of_docker_and_mesos() {
        for text in
            ["90secs", " 90 Secs\n", "+90s", "1.5mins", "1m30s", "1M 30S", ".025h", "90000000µs", "90.s"]
        {
            assert_eq!(parse_duration(text).ok(), Some(Duration::from_secs(90)), "{text}");
        }
        for (text, duration) in [
            ("1.5days", Duration::from_hours(36)),
            ("4.1h", Duration::from_mins(246)),
            ("1.9ns", Duration::from_nanos(1)),
            (&format!("0.{}s", "3".repeat(60)), Duration::from_nanos(333_333_333)),
            ("100000weeks", Duration::from_hours(16_800_000)),
        ] {
            assert_eq!(parse_duration(text).ok(), Some(duration), "{text}");
        }
    }

    #[test]
    fn the_caller_says_what_a_number_means() {
        assert!(parse_duration("10").is_err());
        for (text, unit) in [("1.5", "secs"), ("1500", "ms"), ("1.5s", "ms")] {
            assert_eq!(
                parse_duration_or_number(text, unit).ok(),
                Some(Duration::from_millis(1500)),
                "{text}"
            );
        }
    }

    #[test]
    fn malformed_negative_and_huge_durations_are_refused() {
        let malformed = ["", "secs", ".s", "1m30", "1 5s", "1.2.3s", "1,5s", "1e5secs", "10 parsecs", "1é"];
        let huge = ["inf", "NaNs", "99999999999999999999weeks", &"9".repeat(400)];
        for text in malformed.into_iter().chain(["-1", "-1secs", "1h-5m"]).chain(huge) {
            assert!(parse_duration_or_number(text, "secs").is_err(), "{text}");
        }
    }

    #[test]
    fn durations_are_rounded_down_to_one_unit() {
        let seconds = [0, 1, 119, 120, 7199, 7200, 172_799, 172_800];
        assert_eq!(
            seconds.map(rounded_duration).join(", "),
            "0 seconds, 1 second, 119 seconds, 2 minutes, 119 minutes, 2 hours, 47 hours, 2 days"
        );
        assert_eq!(seconds.map(short_duration).join(" "), "0s 1s 119s 2m 119m 2h 47h 2d");
    }

    #[test]
    fn times_are_shown_in_utc() {
        for (seconds, text) in [
            (0, "1970-01-01T00:00:00Z"),
            (-1, "1969-12-31T23:59:59Z"),
            (951_782_400, "2000-02-29T00:00:00Z"),
            (4_107_542_400, "2100-03-01T00:00:00Z"),
        ] {
            assert_eq!(Timestamp::from_micros(seconds * 1_000_000 + 999).to_string(), text);
        }
    }

    #[test]
    fn milliseconds_are_formatted_and_parsed() {
        for (millis, text) in [
            (-1, "1969-12-31T23:59:59.999Z"),
            (0, "1970-01-01T00:00:00.000Z"),
            (951_782_400_000, "2000-02-29T00:00:00.000Z"),
            (1_498_235_975_297, "2017-06-23T16:39:35.297Z"),
            (4_107_542_399_999, "2100-02-28T23:59:59.999Z"),
            (4_107_542_400_000, "2100-03-01T00:00:00.000Z"),
            (253_402_300_799_999, "9999-12-31T23:59:59.999Z"),
        ] {
            assert_eq!((format_millis(millis).as_str(), parse_millis(text)), (text, Some(millis)));
        }
        assert_eq!(parse_millis("2017-06-23T16:39:35Z"), Some(1_498_235_975_000));
        assert_eq!(parse_millis("2017-06-23T16:39:35.29Z"), Some(1_498_235_975_290));
        for bad in ["", "latest", "2017-06-23", "2017-06-23T16:39:35", "-1-1-1T0:0:0Z"] {
            assert_eq!(parse_millis(bad), None, "{bad}");
        }
    }

    #[test]
    fn time_fields_need_no_leading_zero() {
        for (text, padded) in [
            ("2017-6-3T4:5:6Z", "2017-06-03T04:05:06.000Z"),
            ("2017-06-3T14:05:6.7Z", "2017-06-03T14:05:06.700Z"),
            ("2017-6-3T4:5:6+01:00", "2017-06-03T03:05:06.000Z"),
        ] {
            assert_eq!(parse_millis(text).map(format_millis).as_deref(), Some(padded), "{text}");
        }
        assert_eq!(parse_millis("2017-06-03T::Z"), None);
    }

    #[test]
    fn utc_offsets_are_applied() {
        for text in ["2017-06-23T17:39:35+01:00", "2017-06-24T02:09:35+09:30", "2017-06-23T11:39:35-05:00"] {
            assert_eq!(parse_millis(text), Some(1_498_235_975_000), "{text}");
        }
    }

    #[test]
    fn dates_that_do_not_exist_are_rejected() {
        for date in ["2026-02-31", "2026-02-29", "2100-02-29", "2026-04-31", "2026-13-01"] {
            assert_eq!(parse_millis(&format!("{date}T00:00:00Z")), None, "{date}");
        }
    }

    #[test]
    fn time_arithmetic_saturates() {
        let latest = Timestamp::from_micros(i64::MAX);
        assert_eq!(latest.to_string(), "9999-12-31T23:59:59Z");
        assert_eq!(latest + Duration::from_secs(1), latest);
        assert_eq!(Timestamp::ZERO.since(Timestamp::from_micros(5)), Duration::ZERO);
        assert_eq!(Timestamp::from_secs_f64(f64::NAN), Timestamp::ZERO);
        assert_eq!(Timestamp::from_secs_f64(1.5).as_secs_f64(), 1.5);
    }
}
