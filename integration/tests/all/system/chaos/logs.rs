//! Parses log lines with their times and fields.

use std::fs;
use std::path::Path;

use integration::OrFail;

/// A log line with its time, in microseconds since 1970.
pub struct Line {
    pub at: u64,
    pub text: String,
}

impl Line {
    pub fn contains(&self, what: &str) -> bool {
        self.text.contains(what)
    }

    /// A field that must exist and be a number.
    #[track_caller]
    pub fn number(&self, name: &str) -> u64 {
        field(&self.text, name)
            .and_then(|text| text.parse().ok())
            .or_fail(format!("{name} in: {}", self.text))
    }
}

#[track_caller]
pub fn read(log: &Path) -> Vec<Line> {
    let text = fs::read_to_string(log).or_fail(log.display());
    text.lines().filter_map(|line| Some(Line { at: parse_time(line)?, text: line.to_owned() })).collect()
}

/// Number of lines in a log that contain a text.
pub fn count(log: &Path, what: &str) -> usize {
    let text = fs::read_to_string(log).unwrap_or_default();
    text.lines().filter(|line| line.contains(what)).count()
}

/// The epoch in the last line that contains a text.
pub fn epoch(log: &Path, what: &str) -> Option<u64> {
    let text = fs::read_to_string(log).ok()?;
    let line = text.lines().rev().find(|line| line.contains(what))?;
    field(line, "epoch")?.parse().ok()
}

/// Converts `2026-01-31T12:00:00.000001Z …` into microseconds since 1970.
fn parse_time(line: &str) -> Option<u64> {
    let number = |from: usize, to: usize| line.get(from..to)?.parse::<u64>().ok();
    if line.get(19..20) != Some(".") || line.get(26..27) != Some("Z") {
        return None;
    }
    let (year, month, day) = (number(0, 4)?, number(5, 7)?, number(8, 10)?);
    // Years begin in March here, so that the leap day is the last one.
    let (year, month) = if month > 2 { (year, month - 3) } else { (year - 1, month + 9) };
    let days = 365 * year + year / 4 - year / 100 + year / 400 + (153 * month + 2) / 5 + day - 1 - 719_468;
    let seconds = (days * 24 + number(11, 13)?) * 3600 + number(14, 16)? * 60 + number(17, 19)?;
    Some(seconds * 1_000_000 + number(20, 26)?)
}

/// The value of `name=` in a line.
pub fn field<'a>(line: &'a str, name: &str) -> Option<&'a str> {
    let rest = line.split_once(&format!(" {name}="))?.1;
    Some(rest.split(' ').next().unwrap_or(rest).trim_matches('"'))
}

#[test]
fn times_and_fields_are_parsed() {
    let line = "2026-11-27T13:36:23.123456Z  INFO master::service: task launched task_id=t1 epoch=7 resources=cpus:1 mem:2";
    assert_eq!(parse_time(line), Some(1_795_786_583_123_456));
    assert_eq!(parse_time("1970-01-01T00:00:00.000000Z x"), Some(0));
    assert_eq!(parse_time("2024-02-29T00:00:00.000000Z x"), Some(1_709_164_800_000_000));
    assert_eq!(parse_time("thread 'main' panicked at src/main.rs:1:2"), None);
    assert_eq!(
        (field(line, "task_id"), field(line, "epoch"), field(line, "x")),
        (Some("t1"), Some("7"), None)
    );
}
