//! Formats times: exact for programs, relative for users. `console.js` has the same texts, and updates them in the
//! page.

use std::time::{SystemTime, UNIX_EPOCH};

use model::Timestamp;
use model::time::{parse_millis, rounded_duration};

/// Seconds since the epoch.
pub fn now() -> f64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs_f64()
}

/// `2026-11-12T09:42:07Z`
pub fn iso(at: f64) -> String {
    // Limited to the years 1 to 9999.
    Timestamp::from_secs_f64(at.clamp(-62_135_596_800.0, 253_402_300_799.0)).to_string()
}

/// `09:42:07`, in UTC.
pub fn clock(at: f64) -> String {
    iso(at)[11..19].to_owned()
}

/// Parses a time in Marathon's format, such as `2026-11-12T09:42:07.123Z`, which is always in UTC.
pub fn parse(text: &str) -> Option<f64> {
    parse_millis(text).map(|millis| Timestamp::from_micros(millis * 1000).as_secs_f64())
}

/// Formats a duration: `31 minutes`
#[allow(clippy::cast_sign_loss)]
pub fn words(seconds: f64) -> String {
    rounded_duration(seconds.abs() as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_written_and_read() {
        for (text, at) in [
            ("1970-01-01T00:00:00Z", 0.0),
            ("2000-02-29T23:59:59Z", 951_868_799.0),
            ("2026-11-12T09:42:07Z", 1_794_476_527.0),
            ("2100-03-01T00:00:00Z", 4_107_542_400.0),
        ] {
            assert_eq!((iso(at).as_str(), parse(text)), (text, Some(at)));
        }
        assert_eq!(parse("2026-11-12T09:42:07.500Z"), Some(1_794_476_527.5));
        assert_eq!(clock(1_794_476_527.9), "09:42:07");
        for bad in ["", "soon", "2026-11-12", "2026-11-12Täöü"] {
            assert_eq!(parse(bad), None, "{bad}");
        }
        assert_eq!(iso(f64::NAN).len() + iso(f64::INFINITY).len(), 40);
    }
}
