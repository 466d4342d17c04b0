//! Cron lines such as `30 2 * * 1-5`. The number of a run is the minute of universal time at which it is due.
//!
//! A run at a fixed hour is due once a day: at the first of two equal local times in autumn, and as soon as the clock
//! has been set forward if its time is skipped in spring. If the hour begins with `*`, it is due whenever the clock
//! shows a matching time, so that a run every 15 minutes doesn't pause for an hour. Debian's cron does nearly the same.
//!
//! `croner` parses the fields and `jiff` has the time zones. The rules above are our own, since the manual promises
//! them.

use std::fmt;
use std::ops::Range;
use std::str::FromStr as _;

use croner::Cron;
use jiff::tz::TimeZone;
use serde::{Deserialize, Serialize};

use super::time::Time;
use super::zone::Zone;

/// No zone sets its clock back by more minutes than this.
const MAX_CLOCK_CHANGE: i64 = 180;
const DAY: i64 = 24 * 60;
/// Bounds the work of a count after a clock has jumped by centuries. It suffices for three years of any line.
const MAX_COUNT_STEPS: usize = 25_000;

const NICKNAMES: [(&str, &str); 7] = [
    ("@yearly", "0 0 1 1 *"),
    ("@annually", "0 0 1 1 *"),
    ("@monthly", "0 0 1 * *"),
    ("@weekly", "0 0 * * 0"),
    ("@daily", "0 0 * * *"),
    ("@midnight", "0 0 * * *"),
    ("@hourly", "0 * * * *"),
];

/// The fields of a line, with their allowed values.
const FIELDS: [(&str, &str); 5] = [
    ("minute", "0 to 59"),
    ("hour", "0 to 23"),
    ("day of month", "1 to 31"),
    ("month", "1 to 12 or JAN to DEC"),
    ("day of week", "0 to 7 or SUN to SAT"),
];

/// The error message for the first invalid field of a line. Each field is parsed alone, with `*` for the others.
fn explain(line: &str) -> Option<String> {
    line.split(' ').zip(FIELDS).enumerate().find_map(|(index, (field, (name, values)))| {
        let mut test_line = ["*"; 5];
        test_line[index] = field;
        let is_valid = Cron::from_str(&test_line.join(" ")).is_ok();
        let why = format!(
            "'{field}' is not a valid {name}: expected {values}, or a list, a range or a step such as */5"
        );
        (!is_valid).then_some(why)
    })
}

/// The serialized form of a [`CronLine`].
#[derive(Serialize, Deserialize)]
struct Form {
    cron: String,
    zone: Zone,
}

/// A cron line in a time zone.
#[derive(Clone, Serialize, Deserialize)]
#[serde(try_from = "Form", into = "Form")]
pub struct CronLine {
    line: String,
    zone: Zone,
    cron: Box<Cron>,
    /// Whether the field for the hour begins with `*`.
    any_hour: bool,
}

impl CronLine {
    /// Parses a line of five fields, or a name such as `@daily`.
    pub fn new(line: &str, zone: Zone) -> Result<CronLine, String> {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let line = fields.join(" ");
        let nickname = NICKNAMES.iter().find(|(name, _)| name.eq_ignore_ascii_case(&line));
        let expanded = nickname.map_or(line.as_str(), |(_, fields)| fields);
        if expanded.split(' ').count() != 5 {
            return Err(format!(
                "'{line}' is not a valid cron expression: it needs minute, hour, day of month, month and day of week"
            ));
        }
        let cron = Cron::from_str(expanded).map_err(|error| {
            let why = explain(expanded).unwrap_or_else(|| error.to_string());
            format!("'{line}' is not a valid cron expression: {why}")
        })?;
        let any_hour = expanded.split(' ').nth(1).is_some_and(|hour| hour.starts_with('*'));
        let cron = CronLine { line: line.clone(), zone, cron: Box::new(cron), any_hour };
        match cron.next(0) {
            Some(_) => Ok(cron),
            None => Err(format!("'{line}' never matches any date")),
        }
    }

    pub fn line(&self) -> &str {
        &self.line
    }

    pub fn zone(&self) -> &Zone {
        &self.zone
    }

    /// The number of the first run at or after run `from`.
    pub(super) fn next(&self, from: u64) -> Option<u64> {
        let from = i64::try_from(from).ok()?;
        // A local time that was skipped just before `from` is due as well.
        let local = if self.any_hour { self.local(from) } else { self.local(from - 1) + 1 };
        let mut earliest = self.first(local, from);
        // If the clock is set back soon, some local times occur again before all later ones.
        let soon = from + MAX_CLOCK_CHANGE;
        if self.any_hour && self.offset(soon) < self.offset(from) {
            let set_back_at = self.change(from, soon);
            earliest = earliest.into_iter().chain(self.first(self.local(set_back_at), set_back_at)).min();
        }
        u64::try_from(earliest?).ok()
    }

    /// The number of runs in `from..end`. All ordinary days with runs have equally many, so only one is searched.
    pub(super) fn count(&self, mut from: u64, end: u64) -> u64 {
        let mut count = 0;
        let mut runs_per_day = None;
        for _ in 0..MAX_COUNT_STEPS {
            let Some(run) = self.next(from).filter(|run| *run < end) else { break };
            if let Some(day) = self.ordinary_day(run)
                && from <= day.start
                && day.end <= end
            {
                count += *runs_per_day.get_or_insert_with(|| self.count_each(run, day.end));
                from = day.end;
            } else {
                count += 1;
                from = run + 1;
            }
        }
        count
    }

    fn count_each(&self, from: u64, end: u64) -> u64 {
        let runs = std::iter::successors(self.next(from), |run| self.next(run + 1));
        runs.take_while(|run| *run < end).count() as u64
    }

    /// The minutes of a run's local day; `None` if a clock change may affect that day.
    fn ordinary_day(&self, run: u64) -> Option<Range<u64>> {
        let run = i64::try_from(run).ok()?;
        let start = run - self.local(run).rem_euclid(DAY);
        let end = start + DAY;
        if self.offset(start - MAX_CLOCK_CHANGE) != self.offset(end + MAX_CLOCK_CHANGE) {
            return None;
        }
        Some(u64::try_from(start).ok()?..u64::try_from(end).ok()?)
    }

    /// The first run at or after `from` whose local time is at or after `local`.
    fn first(&self, mut local: i64, from: i64) -> Option<i64> {
        loop {
            let matching = self.matching(local)?;
            let mut minutes = self.minutes(matching).into_iter().flatten();
            if let Some(minute) = minutes.find(|minute| *minute >= from) {
                return Some(minute);
            }
            local = matching + 1;
        }
    }

    /// The first matching local minute. The cron library calculates in UTC, which has no gaps.
    fn matching(&self, local: i64) -> Option<i64> {
        let from = jiff::Timestamp::from_second(local.checked_mul(60)?).ok()?.to_zoned(TimeZone::UTC);
        let occurrence = self.cron.find_next_occurrence(&from, true).ok()?;
        Some(occurrence.timestamp().as_second().div_euclid(60))
    }

    /// The minutes in which a run with this local time is due, in order.
    fn minutes(&self, local: i64) -> [Option<i64>; 2] {
        // The UTC offsets on either side of a possible clock change.
        let (before, after) = (self.offset(local - DAY), self.offset(local + DAY));
        let minute_with_offset =
            |offset: i64| Some(local - offset).filter(|minute| self.offset(*minute) == offset);
        match (minute_with_offset(before), minute_with_offset(after)) {
            _ if before == after => [Some(local - before), None],
            // Twice in autumn.
            (Some(first), Some(second)) => [Some(first), self.any_hour.then_some(second)],
            (None, None) if self.any_hour => [None, None],
            // Skipped in spring.
            (None, None) => [Some(self.change(local - after, local - before)), None],
            (first, second) => [first.or(second), None],
        }
    }

    /// The first minute with another UTC offset than `from`. At `until` it has already changed.
    fn change(&self, from: i64, until: i64) -> i64 {
        let (mut unchanged, mut changed) = (from, until);
        while changed - unchanged > 1 {
            let middle = unchanged + (changed - unchanged) / 2;
            if self.offset(middle) == self.offset(from) { unchanged = middle } else { changed = middle }
        }
        changed
    }

    /// Converts a minute of UTC to local time. Both count from the epoch.
    fn local(&self, minute: i64) -> i64 {
        minute + self.offset(minute)
    }

    /// How many minutes the local time is ahead of UTC.
    fn offset(&self, minute: i64) -> i64 {
        self.zone.offset(Time::from_millis(minute.saturating_mul(60_000))).div_euclid(60)
    }
}

impl PartialEq for CronLine {
    fn eq(&self, other: &CronLine) -> bool {
        (&self.line, &self.zone) == (&other.line, &other.zone)
    }
}

impl Eq for CronLine {}

impl fmt::Debug for CronLine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {:?}", self.line, self.zone)
    }
}

impl TryFrom<Form> for CronLine {
    type Error = String;

    fn try_from(form: Form) -> Result<CronLine, String> {
        CronLine::new(&form.cron, form.zone)
    }
}

impl From<CronLine> for Form {
    fn from(line: CronLine) -> Form {
        Form { cron: line.line, zone: line.zone }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first runs after a time, in UTC.
    fn runs(line: &str, zone: &str, from: &str, count: usize) -> Vec<String> {
        let line = CronLine::new(line, Zone::named(zone).unwrap()).unwrap();
        let from: jiff::Timestamp = from.parse().unwrap();
        let mut next = u64::try_from(from.as_second() / 60).unwrap();
        let mut runs = Vec::new();
        while runs.len() < count {
            let run = line.next(next).unwrap();
            runs.push(Time::from_millis(i64::try_from(run).unwrap() * 60_000).to_string()[5..16].to_owned());
            next = run + 1;
        }
        runs
    }

    #[test]
    fn counting_by_days_finds_every_run() {
        // Santiago changes its clocks at midnight, and Lord Howe by half an hour.
        for zone in ["Europe/Berlin", "America/Santiago", "Australia/Lord_Howe"] {
            for text in ["10,40 * * * *", "0,30 0,2,23 * * 0,6"] {
                let line = CronLine::new(text, Zone::named(zone).unwrap()).unwrap();
                for start in ["2026-03-25T11:20:00Z", "2026-09-03T00:15:00Z"] {
                    let start: jiff::Timestamp = start.parse().unwrap();
                    let from = u64::try_from(start.as_second() / 60).unwrap();
                    let end = from + 55 * 24 * 60;
                    assert_eq!(line.count(from, end), line.count_each(from, end), "{text} {zone} {start}");
                }
            }
        }
    }

    #[test]
    fn fixed_time_runs_once_a_day_across_dst_changes() {
        // 02:30 doesn't exist on 29 March 2026, and occurs twice on 25 October.
        let spring = runs("30 2 * * *", "Europe/Berlin", "2026-03-28T00:00:00Z", 3);
        assert_eq!(spring, ["03-28T01:30", "03-29T01:00", "03-30T00:30"]);
        let autumn = runs("30 2 * * *", "Europe/Berlin", "2026-10-24T00:00:00Z", 3);
        assert_eq!(autumn, ["10-24T00:30", "10-25T00:30", "10-26T01:30"]);
        let several = runs("0,20,40 2,3 * * *", "Europe/Berlin", "2026-03-29T00:00:00Z", 3);
        assert_eq!(several, ["03-29T01:00", "03-29T01:20", "03-29T01:40"]);
    }

    #[test]
    fn intervals_continue_across_clock_changes() {
        let autumn = runs("*/30 * * * *", "Europe/Berlin", "2026-10-25T00:30:00Z", 4);
        assert_eq!(autumn, ["10-25T00:30", "10-25T01:00", "10-25T01:30", "10-25T02:00"]);
        let late = runs("10 */2 * * *", "Europe/Berlin", "2026-10-25T00:11:00Z", 2);
        assert_eq!(late, ["10-25T01:10", "10-25T03:10"]);
        let spring = runs("*/30 * * * *", "Europe/Berlin", "2026-03-29T00:30:00Z", 3);
        assert_eq!(spring, ["03-29T00:30", "03-29T01:00", "03-29T01:30"]);
    }

    #[test]
    fn cron_expression_has_five_fields_or_an_alias() {
        let utc = |line| CronLine::new(line, Zone::utc());
        assert_eq!(utc(" 0  9 * * MON-FRI ").unwrap().line(), "0 9 * * MON-FRI");
        assert_eq!(runs("@Daily", "UTC", "2026-01-01T00:00:00Z", 2), ["01-01T00:00", "01-02T00:00"]);
        for (bad, why) in [
            ("", "needs minute"),
            ("* * * *", "needs minute"),
            ("0 0 2 * * *", "needs minute"),
            ("61 * * * *", "'61' is not a valid minute: expected 0 to 59"),
            ("0 0 * * FOO", "'FOO' is not a valid day of week"),
            ("@reboot", "needs minute"),
            ("0 0 31 2 *", "0 0 31 2"),
        ] {
            assert!(utc(bad).unwrap_err().contains(why), "{bad}");
        }
    }
}
