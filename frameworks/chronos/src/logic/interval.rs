//! Repeating intervals of ISO 8601: `R5/2026-03-01T12:00:00Z/P1D`. The due time of run `n` is computed from `n`, so
//! past runs needn't be enumerated.

use std::time::Duration;

use jiff::Span;
use jiff::civil::{DateTime, Time as Clock};
use jiff::fmt::temporal::Pieces;
use serde::{Deserialize, Serialize};

use super::time::Time;
use super::zone::Zone;

/// Milliseconds of an average month, and of a day.
const MONTH: i64 = 2_629_746_000;
const DAY: i64 = 86_400_000;

/// The period between two runs. Days and longer units are added to the local time, hours and shorter ones are elapsed
/// time.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Period {
    text: String,
    months: i64,
    days: i64,
    elapsed: i64,
}

impl Period {
    /// Parses `P1M`, `P1DT12H` or `PT30S`. Negative periods are refused.
    pub fn new(text: &str) -> Result<Period, String> {
        let text = text.trim().to_ascii_uppercase();
        // Chronos: a period without fields is zero, and is written as `PT0S`.
        let text = if text == "P" { "PT0S".to_owned() } else { text };

        let bad = || format!("'{text}' is not a valid period; expected one such as PT24H, P1D or P1M");
        let span: Span = text.parse().map_err(|_| bad())?;
        if span.is_negative() || !text.starts_with('P') {
            return Err(bad());
        }
        let months = i64::from(span.get_years()) * 12 + i64::from(span.get_months());
        let days = i64::from(span.get_weeks()) * 7 + i64::from(span.get_days());
        let seconds = i64::from(span.get_hours()) * 3600 + span.get_minutes() * 60 + span.get_seconds();
        let elapsed = seconds.saturating_mul(1000).saturating_add(span.get_milliseconds());
        Ok(Period { months, days, elapsed, text })
    }

    /// Its length, with months of average length.
    pub fn length(&self) -> Duration {
        Duration::from_millis(u64::try_from(self.average()).unwrap_or(0))
    }

    /// The length in milliseconds, with months of average length.
    fn average(&self) -> i64 {
        let calendar = self.months.saturating_mul(MONTH).saturating_add(self.days.saturating_mul(DAY));
        calendar.saturating_add(self.elapsed)
    }
}

impl TryFrom<String> for Period {
    type Error = String;

    fn try_from(text: String) -> Result<Period, String> {
        Period::new(&text)
    }
}

impl From<Period> for String {
    fn from(period: Period) -> String {
        period.text
    }
}

/// `R[count]/start/period`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Interval {
    /// The number of runs from the start on; `None` if unlimited.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    count: Option<u64>,
    /// The number of runs that the user set: runs before the job was created don't count.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    wanted: Option<u64>,
    /// Whether the user gave no start.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    starts_now: bool,
    /// The local time of run 0.
    #[serde(with = "local_time")]
    start: DateTime,
    period: Period,
    zone: Zone,
}

/// For `#[serde(with = …)]`: a local time as text.
mod local_time {
    use jiff::civil::DateTime;
    use serde::{Deserialize as _, Deserializer, Serializer, de::Error as _};

    pub(super) fn serialize<S: Serializer>(time: &DateTime, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(time)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<DateTime, D::Error> {
        String::deserialize(from)?.parse().map_err(D::Error::custom)
    }
}

impl Interval {
    /// Parses an interval. An empty start means `now`. Chronos: with `zone`, the start keeps its local time, and its
    /// own offset is ignored.
    pub fn new(text: &str, zone: Option<Zone>, now: Time) -> Result<Interval, String> {
        let expected = "expected one such as R/2026-03-01T12:00:00Z/PT24H";
        let parts: Vec<&str> = text.trim().split('/').collect();
        let [repeat, start, period] = parts[..] else {
            return Err(format!("'{text}' is not a valid repeating interval; {expected}"));
        };

        let no_number = |_| format!("'{repeat}' is not a valid number of runs; {expected}");
        let count: Option<u64> = match repeat.trim().strip_prefix(['R', 'r']) {
            Some("") => None,
            Some(count) => Some(count.parse().map_err(no_number)?),
            None => return Err(format!("'{text}' doesn't begin with R; {expected}")),
        };

        let period = Period::new(period)?;
        if period.average() == 0 && count.is_none_or(|count| count > 1) {
            return Err(format!("the period '{}' must be greater than zero", period.text));
        }

        let starts_now = start.trim().is_empty();
        let (start, zone) = read_start(start.trim(), zone, now)?;
        let interval = Interval { count, wanted: count, starts_now, start, period, zone };
        // Chronos refuses a start at the epoch.
        match interval.time(0) {
            Some(first) if first >= Time::from_millis(1000) => Ok(interval),
            Some(_) => Err(format!("'{text}' must begin after 1970")),
            None => Err(format!("'{text}' must begin before the year 9999")),
        }
    }

    /// The number of runs; `None` if unlimited.
    pub fn count(&self) -> Option<u64> {
        self.count
    }

    pub fn zone(&self) -> &Zone {
        &self.zone
    }

    /// When run `n` is due; `None` after the last run.
    pub(super) fn due(&self, n: u64) -> Option<Time> {
        if self.count.is_some_and(|count| n >= count) {
            return None;
        }
        self.time(n)
    }

    /// The due time of run `n`, regardless of the number of runs. It is always counted from the first start: 31 January
    /// plus a month is 28 February, then 31 March.
    fn time(&self, n: u64) -> Option<Time> {
        let n = i64::try_from(n).ok()?;
        let months = Span::new().try_months(self.period.months.checked_mul(n)?).ok()?;
        let calendar = months.try_days(self.period.days.checked_mul(n)?).ok()?;
        let at = self.zone.time(self.start.checked_add(calendar).ok()?)?;
        Some(Time::from_millis(at.millis().checked_add(self.period.elapsed.checked_mul(n)?)?))
    }

    /// How many runs are due at `now`.
    pub(super) fn due_count(&self, now: Time) -> u64 {
        let endless = self.endless_count(now);
        self.count.map_or(endless, |count| count.min(endless))
    }

    /// How many runs would be due if their number were unlimited.
    fn endless_count(&self, now: Time) -> u64 {
        let Some(first) = self.time(0).filter(|first| *first <= now) else { return 0 };
        let average = self.period.average();
        if average == 0 {
            return 1;
        }
        let mut last = u64::try_from((now.millis() - first.millis()) / average).unwrap_or(0);
        // The estimate is wrong by a few runs, since months and days have different lengths.
        while last > 0 && self.time(last).is_none_or(|due| due > now) {
            last -= 1;
        }
        while self.time(last + 1).is_some_and(|due| due <= now) {
            last += 1;
        }
        last + 1
    }

    /// Raises `count` by the runs that have passed, so that the requested number of runs is still to come.
    /// Chronos: for a new job the last run that is already due is one of those to come.
    pub(super) fn count_from(&mut self, now: Time, is_new: bool) {
        let passed = self.endless_count(now).saturating_sub(u64::from(is_new));
        self.count = self.count.map(|count| if count == 0 { 0 } else { count.saturating_add(passed) });
    }

    /// The same interval with the runs that are left from run `n` on. These are counted as in [`Interval::count_from`].
    pub(super) fn rest(&self, n: u64) -> Interval {
        let count = self.count.map(|count| count.saturating_sub(n));
        Interval { count, wanted: count, starts_now: false, ..self.clone() }
    }

    /// Whether the user gave no start, so that the first run is due as soon as the job is sent.
    pub(super) fn starts_now(&self) -> bool {
        self.starts_now
    }

    /// Whether `other` means the same interval: either it is equal, or a client sent back the API's response, which
    /// begins with the next run.
    pub(super) fn is_continued_by(&self, other: &Interval) -> bool {
        if other.runs_when_sent() || self.period != other.period || self.zone != other.zone {
            return false;
        }
        let has_same_start = self.start == other.start || (self.starts_now && other.starts_now);
        if has_same_start && self.wanted == other.wanted {
            return true;
        }
        if other.starts_now {
            return false;
        }
        // Otherwise `other` must start at one of this interval's runs, and have the number of runs that is left from there.
        let Some(begin) = other.time(0) else { return false };
        let passed_runs = self.endless_count(begin).saturating_sub(1);
        self.time(passed_runs) == Some(begin)
            && other.count == self.count.map(|count| count.saturating_sub(passed_runs))
    }

    /// Chronos: a job that is to run once and immediately runs each time that it is sent.
    pub fn runs_when_sent(&self) -> bool {
        self.starts_now && self.wanted == Some(1)
    }

    /// The interval in ISO 8601, starting with run `n`.
    pub(super) fn text(&self, n: u64) -> String {
        // After the end of the calendar there is no run to start with.
        let n = if self.time(n).is_some() { n } else { 0 };
        let count = self.count.map(|count| count.saturating_sub(n).to_string()).unwrap_or_default();
        let start = self.time(n).map(|time| self.zone.format(time)).unwrap_or_default();
        format!("R{count}/{start}/{}", self.period.text)
    }
}

/// Writes `2014-3-8T5` as `2014-03-08T05:00`. Joda, Chronos' time library, accepts single digits and missing parts at
/// the end.
fn full_time(text: &str) -> String {
    // Pads each number to two digits, and appends `filler` until there are `min_parts` numbers.
    let numbers = |text: &str, separator: char, min_parts: usize, filler: &str| {
        let mut parts: Vec<String> = text.split(separator).map(|part| format!("{part:0>2}")).collect();
        parts.resize(parts.len().max(min_parts), filler.to_owned());
        parts.join(&separator.to_string())
    };
    let (date, time) = text.split_once(['T', 't']).unwrap_or((text, ""));
    let date = numbers(date, '-', 3, "01");
    if time.is_empty() {
        return date;
    }
    let (clock, offset) = time.split_at(time.find(['Z', 'z', '+', '-']).unwrap_or(time.len()));
    let (clock, fraction) = clock.split_at(clock.find('.').unwrap_or(clock.len()));
    let offset = match offset.split_at_checked(1) {
        Some((sign @ ("+" | "-"), hours)) => format!("{sign}{}", numbers(hours, ':', 1, "00")),
        _ => offset.to_owned(),
    };
    format!("{date}T{}{fraction}{offset}", numbers(clock, ':', 2, "00"))
}

/// Parses the start. As in Joda, the time of day or only its seconds may be missing.
fn read_start(text: &str, zone: Option<Zone>, now: Time) -> Result<(DateTime, Zone), String> {
    if text.is_empty() {
        let zone = zone.unwrap_or_else(Zone::utc);
        let start = zone.local(now).ok_or("the system time is out of range")?;
        return Ok((start, zone));
    }
    let full = full_time(text);
    let pieces = Pieces::parse(text)
        .or_else(|_| Pieces::parse(&full))
        .map_err(|_| format!("'{text}' is not a valid time; expected one such as 2026-03-01T12:00:00Z"))?;
    let start = pieces.date().to_datetime(pieces.time().unwrap_or_else(Clock::midnight));
    let zone_in_text = || pieces.to_numeric_offset().map_or_else(Zone::utc, Zone::fixed);
    Ok((start, zone.unwrap_or_else(zone_in_text)))
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Time = Time::from_millis(1_782_900_000_000);

    fn interval(text: &str, zone: &str) -> Interval {
        let zone = Some(zone).filter(|zone| !zone.is_empty()).map(|zone| Zone::named(zone).unwrap());
        Interval::new(text, zone, NOW).unwrap()
    }

    fn due(text: &str, zone: &str, runs: &[u64]) -> Vec<String> {
        let interval = interval(text, zone);
        runs.iter().map(|n| interval.due(*n).unwrap().to_string()[5..16].to_owned()).collect()
    }

    #[test]
    fn run_times_are_computed_from_the_first_start_without_drift() {
        let months = due("R/2026-01-31T10:00:00Z/P1M", "", &[0, 1, 2, 3]);
        assert_eq!(months, ["01-31T10:00", "02-28T10:00", "03-31T10:00", "04-30T10:00"]);
        assert_eq!(due("R/2026-01-01T00:00:00Z/PT36H", "", &[1, 2]), ["01-02T12:00", "01-04T00:00"]);
        assert_eq!(due("R/2026-01-01/P1W", "", &[1]), ["01-08T00:00"]);
    }

    #[test]
    fn daily_intervals_keep_the_local_time() {
        // 02:30 doesn't exist on 29 March, and occurs twice on 25 October.
        let spring = due("R/2026-03-28T02:30:00Z/P1D", "Europe/Berlin", &[0, 1, 2]);
        assert_eq!(spring, ["03-28T01:30", "03-29T01:30", "03-30T00:30"]);
        let autumn = due("R/2026-03-28T02:30:00Z/P1D", "Europe/Berlin", &[210, 211, 212]);
        assert_eq!(autumn, ["10-24T00:30", "10-25T00:30", "10-26T01:30"]);
        let hours = due("R/2026-03-28T02:30:00Z/PT24H", "Europe/Berlin", &[1, 2]);
        assert_eq!(hours, ["03-29T01:30", "03-30T01:30"]);
        assert_eq!(due("R/2026-03-28T02:30:00+02:00/P1D", "", &[1]), ["03-29T00:30"]);
    }

    #[test]
    fn due_runs_are_counted_without_iterating() {
        for (text, zone) in [
            ("R/2026-01-31T10:00:00Z/P1M", ""),
            ("R/2026-03-28T02:30:00Z/P1D", "Europe/Berlin"),
            ("R/2026-03-28T02:30:00Z/P1DT1H", "America/New_York"),
            ("R/1996-02-29T02:30:00Z/P1Y", "Europe/Berlin"),
            ("R/2026-03-28T02:30:00Z/PT1S", "Europe/Berlin"),
        ] {
            let interval = interval(text, zone);
            for n in (0..40).chain(390..400) {
                let due = interval.due(n).unwrap();
                let before = interval.due_count(due - Duration::from_millis(1));
                assert_eq!((before, interval.due_count(due)), (n, n + 1), "{text} {n}");
            }
        }
        let three = interval("R3/2026-01-01T00:00:00Z/PT1H", "");
        assert_eq!((three.due_count(NOW), three.due(2).is_some(), three.due(3)), (3, true, None));
        assert_eq!(interval("R1/2026-01-01T00:00:00Z/PT0S", "").due_count(NOW), 1);
        assert_eq!(interval("R0/2026-01-01T00:00:00Z/P1D", "").due_count(NOW), 0);
    }

    #[test]
    fn displayed_interval_continues_the_same_schedule() {
        let monthly = interval("R6/2026-01-31T10:00:00Z/P1M", "");
        let shown = monthly.text(2);
        assert_eq!(shown, "R4/2026-03-31T10:00:00.000Z/P1M");
        assert!(monthly.is_continued_by(&interval(&shown, "")));
        for other in ["R5/2026-03-31T10:00:00Z/P1M", "R4/2026-03-31T10:00:01Z/P1M", "R4/2026-03-31/P1M"] {
            assert!(!monthly.is_continued_by(&interval(other, "")), "{other}");
        }
        assert!(monthly.is_continued_by(&monthly));
        assert!(interval("R//PT2S", "").is_continued_by(&interval("R//PT2S", "")));
        let finished = monthly.text(6);
        assert_eq!(finished, "R0/2026-07-31T10:00:00.000Z/P1M");
        assert!(monthly.is_continued_by(&interval(&finished, "")));
        let mut late = monthly.clone();
        late.count_from(NOW, true);
        assert_eq!((late.count(), late.is_continued_by(&monthly)), (Some(11), true));
        let rare = interval("R/2026-01-31T10:00:00Z/P9000Y", "");
        assert!(rare.is_continued_by(&interval(&rare.text(1), "")));
        let local = interval("R/2026-03-28T02:30:00Z/P1D", "Europe/Berlin");
        assert!(local.is_continued_by(&interval(&local.text(9), "Europe/Berlin")));
    }

    #[test]
    fn invalid_intervals_are_reported() {
        let why = |text: &str| Interval::new(text, None, NOW).unwrap_err();
        for (text, expect) in [
            ("", "not a valid repeating interval"),
            ("2026-01-01T00:00:00Z/P1D", "not a valid repeating interval"),
            ("5/2026-01-01T00:00:00Z/P1D", "begin with R"),
            ("Rx/2026-01-01T00:00:00Z/P1D", "number of runs"),
            ("R/tomorrow/P1D", "'tomorrow' is not a valid time"),
            ("R/2026-01-01T00:00:00Z/1D", "not a valid period"),
            ("R/2026-01-01T00:00:00Z/PT0S", "greater than zero"),
            ("R//P", "greater than zero"),
            ("R2//P", "greater than zero"),
            ("R/1969-01-01T00:00:00Z/P1D", "after 1970"),
            ("R/9999-12-31T12:00:00Z/P1D", "before the year 9999"),
        ] {
            assert!(why(text).contains(expect), "{text}: {}", why(text));
        }
        assert_eq!(interval("R//PT2S", "").due(0), Some(NOW));
    }

    #[test]
    fn single_run_may_have_an_empty_period() {
        assert_eq!(interval("R1//P", ""), interval("R1//PT0S", ""));
        assert_eq!(interval("R1/2030-01-01/P", "").text(0), "R1/2030-01-01T00:00:00.000Z/PT0S");
    }

    /// Joda accepts all of these.
    #[test]
    fn start_times_accept_unpadded_numbers() {
        for (start, full) in [
            ("2014-3-8T5:00:00Z", "2014-03-08T05:00:00Z"),
            ("2014-03-08T20:0:0.5+2:00", "2014-03-08T20:00:00.5+02:00"),
            ("2014-3-8", "2014-03-08T00:00:00Z"),
            ("2014-3", "2014-03-01T00:00:00Z"),
            ("2014-3-8T5", "2014-03-08T05:00:00Z"),
            ("2014-3-8t5z", "2014-03-08T05:00:00Z"),
        ] {
            let read = |start| interval(&format!("R/{start}/P1D"), "").due(0);
            assert_eq!(read(start), read(full), "{start}");
        }
    }
}
