//! `--grep`: asks a task's agent for the lines that contain a text.

use std::ops::Range;

use client::Sandbox;
use command_line::print;
use model::log_search::{Limit, LogSearch, MAX_LINES, MAX_SCANNED, Match, Matches, Pattern, TIME_LIMIT};
use model::sandbox::FILES;

/// A search of both output files.
pub struct OutputSearch<'a> {
    pub pattern: &'a Pattern,
    /// The offsets to search in each file.
    pub ranges: [Range<u64>; 2],
    /// Maximum number of matching lines that the user wants.
    pub tail: Option<usize>,
}

impl OutputSearch<'_> {
    /// The matching lines in the order in which they were written, each with the index of its file. Reports a limit
    /// that has cut the search short; `label` names the task among several.
    pub async fn run(&self, sandbox: &Sandbox, label: &str) -> anyhow::Result<Vec<(usize, Match)>> {
        let mut matching_lines = Vec::new();
        for (file, range) in self.ranges.iter().enumerate() {
            if range.is_empty() {
                continue;
            }
            let search = LogSearch {
                pattern: self.pattern.clone(),
                range: range.clone(),
                lines: self.tail.unwrap_or(MAX_LINES),
                ..LogSearch::default()
            };
            let matches = sandbox.search(FILES[file], &search).await?;
            if let Some(limit) = reached_limit(&matches, self.tail) {
                print::note(format_args!(
                    "{label}the search of {} stopped at its limit of {limit}, so older lines may be missing; \
                     to search all of it, leave out --grep and pipe the output to grep",
                    FILES[file]
                ));
            }
            matching_lines.extend(matches.lines.into_iter().map(|line| (file, line)));
        }
        Ok(newest(matching_lines, self.tail))
    }
}

/// The limit that stopped a search before it had all lines that the user wants.
fn reached_limit(matches: &Matches, tail: Option<usize>) -> Option<String> {
    if tail.is_some_and(|tail| matches.lines.len() >= tail) {
        return None;
    }
    Some(match matches.stop?.limit {
        Limit::Lines => format!("{} matching lines", matches.lines.len()),
        Limit::Bytes => print::bytes(MAX_SCANNED),
        Limit::Time => format!("{} seconds", TIME_LIMIT.as_secs()),
    })
}

/// Sorts the lines of both files, and keeps the last `tail`.
fn newest(mut lines: Vec<(usize, Match)>, tail: Option<usize>) -> Vec<(usize, Match)> {
    lines.sort_by_key(|(file, line)| (line.order, *file, line.offset));
    // Without times it is unknown which file has the newest lines, so the last ones of both are shown.
    if let Some(tail) = tail
        && lines.iter().any(|(_, line)| line.order.is_some())
    {
        lines.drain(..lines.len().saturating_sub(tail));
    }
    lines
}

#[cfg(test)]
mod tests {
    use model::log_search::Stop;

    use super::*;

    #[test]
    fn tail_keeps_the_newest_matches_of_both_files() {
        let files = |orders: [Option<u64>; 3]| -> Vec<usize> {
            let lines = [0, 0, 1].into_iter().zip(orders);
            let lines = lines.map(|(file, order)| (file, Match { order, ..Match::default() }));
            newest(lines.collect(), Some(2)).iter().map(|(file, _)| *file).collect()
        };
        assert_eq!(files([Some(0), Some(40), Some(20)]), [1, 0]);
        assert_eq!(files([None; 3]), [0, 0, 1]);
    }

    #[test]
    fn limits_are_reported_if_wanted_lines_may_be_missing() {
        let reached = |limit: Option<Limit>, tail| {
            let stop = limit.map(|limit| Stop { offset: 9, limit });
            reached_limit(&Matches { lines: vec![Match::default(); 2], end: 99, stop }, tail)
        };
        assert_eq!(reached(None, None), None);
        assert_eq!(reached(Some(Limit::Lines), Some(2)), None);
        assert_eq!(reached(Some(Limit::Lines), None).unwrap(), "2 matching lines");
        assert_eq!(reached(Some(Limit::Time), Some(3)).unwrap(), "5 seconds");
    }
}
