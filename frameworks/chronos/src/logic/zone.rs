//! Time zones.

use std::fmt;

use jiff::civil::DateTime;
use jiff::tz::{Offset, TimeZone};
use serde::{Deserialize, Serialize};

use super::time::Time;

/// Abbreviations that only Java knows. Chronos accepts them, and its manual uses `PST`.
const SHORT_NAMES: [(&str, &str); 25] = [
    ("ACT", "Australia/Darwin"),
    ("AET", "Australia/Sydney"),
    ("AGT", "America/Argentina/Buenos_Aires"),
    ("ART", "Africa/Cairo"),
    ("AST", "America/Anchorage"),
    ("BET", "America/Sao_Paulo"),
    ("BST", "Asia/Dhaka"),
    ("CAT", "Africa/Harare"),
    ("CNT", "America/St_Johns"),
    ("CST", "America/Chicago"),
    ("CTT", "Asia/Shanghai"),
    ("EAT", "Africa/Addis_Ababa"),
    ("ECT", "Europe/Paris"),
    ("IET", "America/Indiana/Indianapolis"),
    ("IST", "Asia/Kolkata"),
    ("JST", "Asia/Tokyo"),
    ("MIT", "Pacific/Apia"),
    ("NET", "Asia/Yerevan"),
    ("NST", "Pacific/Auckland"),
    ("PLT", "Asia/Karachi"),
    ("PNT", "America/Phoenix"),
    ("PRT", "America/Puerto_Rico"),
    ("PST", "America/Los_Angeles"),
    ("SST", "Pacific/Guadalcanal"),
    ("VST", "Asia/Ho_Chi_Minh"),
];

/// A time zone. Its rules are loaded when it is parsed, so they don't change while it is used.
#[derive(Clone, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub struct Zone {
    name: String,
    rules: TimeZone,
}

impl Zone {
    pub fn utc() -> Zone {
        Zone { name: "UTC".to_owned(), rules: TimeZone::UTC }
    }

    /// Finds a zone by a name such as `Europe/Berlin`, `UTC`, `+02:00` or `GMT+2`.
    pub fn named(name: &str) -> Result<Zone, String> {
        let name = name.trim();
        let offset_text = ["GMT", "UTC"].iter().find_map(|prefix| name.strip_prefix(prefix)).unwrap_or(name);
        if let Some(offset) = offset(offset_text) {
            return Ok(Zone::fixed(offset));
        }
        let expected = "a name such as America/Los_Angeles or UTC";
        let unknown = || format!("'{name}' is not a valid time zone; expected {expected}");
        let short = SHORT_NAMES.iter().find(|(short, _)| short.eq_ignore_ascii_case(name));
        let rules = model::time_zone::find(short.map_or(name, |&(_, long)| long)).ok_or_else(unknown)?;
        Ok(Zone { name: rules.iana_name().unwrap_or(name).to_owned(), rules })
    }

    /// A zone with a fixed offset from UTC.
    pub fn fixed(offset: Offset) -> Zone {
        // Zones are stored by name, and the name has no seconds.
        let minutes = offset.seconds() / 60;
        if minutes == 0 {
            return Zone::utc();
        }
        let (magnitude, sign) = (minutes.unsigned_abs(), if minutes < 0 { '-' } else { '+' });
        let name = format!("{sign}{:02}:{:02}", magnitude / 60, magnitude % 60);
        Zone { name, rules: TimeZone::fixed(Offset::from_seconds(minutes * 60).unwrap_or(offset)) }
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    pub fn is_utc(&self) -> bool {
        self.name == "UTC"
    }

    /// Whether this host lacks the rules of a stored zone, which then has the times of UTC.
    pub(super) fn is_unknown(&self) -> bool {
        self.rules.is_unknown()
    }

    pub(super) fn local(&self, time: Time) -> Option<DateTime> {
        Some(self.rules.to_datetime(jiff::Timestamp::from_millisecond(time.millis()).ok()?))
    }

    /// Converts a local time. One that is skipped in spring is moved by the length of the gap. One that occurs twice in
    /// autumn means the first occurrence.
    pub(super) fn time(&self, local: DateTime) -> Option<Time> {
        Some(Time::from_millis(self.rules.to_timestamp(local).ok()?.as_millisecond()))
    }

    /// How many seconds the local time is ahead of UTC.
    pub(super) fn offset(&self, time: Time) -> i64 {
        let at = jiff::Timestamp::from_millisecond(time.millis());
        at.map_or(0, |at| i64::from(self.rules.to_offset(at).seconds()))
    }

    /// Formats a time in this zone, with its offset: `2026-03-29T12:00:00.000+02:00`.
    pub fn format(&self, time: Time) -> String {
        if self.is_utc() {
            return time.to_string();
        }
        let Some(local) = self.local(time) else { return time.to_string() };
        let (seconds, sign) = (self.offset(time), if self.offset(time) < 0 { '-' } else { '+' });
        let offset = seconds.unsigned_abs();
        let (hours, minutes) = (offset / 3600, offset / 60 % 60);
        let (date, clock) = (local.date(), local.time());
        format!("{date}T{}{sign}{hours:02}:{minutes:02}", clock.strftime("%H:%M:%S%.3f"))
    }
}

/// Parses `+02:00`, `-0330` or `+2`.
fn offset(text: &str) -> Option<Offset> {
    let sign = if text.starts_with('-') { -1 } else { 1 };
    let digits: String = text.strip_prefix(['+', '-'])?.chars().filter(|c| *c != ':').collect();
    if !digits.bytes().all(|digit| digit.is_ascii_digit()) {
        return None;
    }
    // One or two digits are hours. With more, the last two are minutes.
    let (hours, minutes) = if digits.len() > 2 { digits.split_at(digits.len() - 2) } else { (&*digits, "0") };
    let (hours, minutes): (i32, i32) = (hours.parse().ok()?, minutes.parse().ok()?);
    // The start of an interval may have such an offset, and stored values must be readable again.
    if hours > 25 || minutes > 59 {
        return None;
    }
    Offset::from_seconds(sign * (hours * 3600 + minutes * 60)).ok()
}

impl PartialEq for Zone {
    fn eq(&self, other: &Zone) -> bool {
        self.name == other.name
    }
}

impl Eq for Zone {}

impl fmt::Debug for Zone {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}

/// Reads a stored name. That never fails, since the host that accepted the name may have had other zones.
impl From<String> for Zone {
    fn from(name: String) -> Zone {
        Zone::named(&name).unwrap_or(Zone { name, rules: TimeZone::unknown() })
    }
}

impl From<Zone> for String {
    fn from(zone: Zone) -> String {
        zone.name
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_zones_are_parsed_by_name_or_offset() {
        for (text, name) in [
            ("Europe/Berlin", "Europe/Berlin"),
            (" europe/berlin ", "Europe/Berlin"),
            ("UTC", "UTC"),
            ("+00:00", "UTC"),
            ("+2", "+02:00"),
            ("-0330", "-03:30"),
            ("GMT+2", "+02:00"),
            ("PST", "America/Los_Angeles"),
        ] {
            assert_eq!(Zone::named(text).unwrap().name(), name, "{text}");
        }
        for seconds in [-93_599, -30, 45, 7215, 93_599] {
            let zone = Zone::fixed(Offset::from_seconds(seconds).unwrap());
            let stored = Zone::named(zone.name()).unwrap();
            assert_eq!((stored.name(), stored.offset(Time::ZERO)), (zone.name(), zone.offset(Time::ZERO)));
        }
        for bad in ["", "Mars/Olympus", "+26:00", "+1:75", "+é1", "../passwd"] {
            assert!(Zone::named(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn a_stored_zone_that_nobody_knows_keeps_its_name_and_has_the_times_of_utc() {
        let zone: Zone = serde_json::from_str(r#""Mars/Olympus""#).unwrap();

        assert!(zone.is_unknown() && !Zone::utc().is_unknown());
        assert_eq!(zone.offset(Time::ZERO), 0);
        assert_eq!(serde_json::to_string(&zone).unwrap(), r#""Mars/Olympus""#);
    }

    #[test]
    fn times_are_shown_with_their_offset() {
        let summer = Time::from_millis(1_782_900_000_000);
        assert_eq!(Zone::utc().format(summer), "2026-07-01T10:00:00.000Z");
        let shown = |name| Zone::named(name).unwrap().format(summer);
        assert_eq!(shown("Europe/Berlin"), "2026-07-01T12:00:00.000+02:00");
        assert_eq!(shown("-03:30"), "2026-07-01T06:30:00.000-03:30");
    }
}
