//! Sizes and durations in the notations of Docker and Go.

use std::time::Duration;

const SECOND: u128 = 1_000_000_000;
const TIME_UNITS: [(&str, u128); 7] = [
    ("h", 3600 * SECOND),
    ("m", 60 * SECOND),
    ("s", SECOND),
    ("ms", 1_000_000),
    ("µs", 1000),
    ("us", 1000),
    ("ns", 1),
];

/// Multiplies a decimal number, such as `1.5`, by a unit, without rounding errors.
fn scale(number: &str, unit: u128) -> Option<u128> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let digits: u128 = format!("{whole}{fraction}").parse().ok()?;
    Some(digits.checked_mul(unit)? / 10u128.checked_pow(fraction.len().try_into().ok()?)?)
}

fn is_numeric(c: char) -> bool {
    c.is_ascii_digit() || c == '.'
}

/// Parses a size such as `512m` or `1.5 GiB`. All units are powers of 1024, and `-1` means unlimited.
pub(crate) fn parse_size(text: &str) -> Option<i64> {
    let text = text.trim().to_ascii_lowercase();
    if text == "-1" {
        return Some(-1);
    }
    let (number, unit) = text.split_at(text.find(|c| !is_numeric(c)).unwrap_or(text.len()));
    let unit = unit.trim_start();
    let prefix = unit.strip_suffix("ib").or_else(|| unit.strip_suffix('b')).unwrap_or(unit);
    let power = ["", "k", "m", "g", "t", "p"].iter().position(|known| *known == prefix)?;
    scale(number, 1 << (10 * power))?.try_into().ok()
}

/// Parses a duration such as `1m30s`. As in Go, it has at most 63 bits of nanoseconds.
pub(crate) fn parse_duration(text: &str) -> Option<Duration> {
    let mut rest = text.trim();
    if rest == "0" {
        return Some(Duration::ZERO);
    }
    let mut nanos: u128 = 0;
    loop {
        let (number, tail) = rest.split_at(rest.find(|c| !is_numeric(c))?);
        let (unit, tail) = tail.split_at(tail.find(is_numeric).unwrap_or(tail.len()));
        let (_, unit_nanos) = TIME_UNITS.iter().find(|(name, _)| *name == unit)?;
        nanos = nanos.checked_add(scale(number, *unit_nanos)?)?;
        if tail.is_empty() {
            return Some(Duration::from_nanos(i64::try_from(nanos).ok()?.cast_unsigned()));
        }
        rest = tail;
    }
}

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
