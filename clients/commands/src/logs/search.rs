//! `--grep`: asks a task's agent for the lines that contain a text.

use std::ops::Range;

use client::Sandbox;
use command_line::print;
use model::log_search::{
    Context, Limit, LogSearch, MAX_LINES, MAX_SCANNED, Match, Matches, Pattern, TIME_LIMIT,
};
use model::sandbox::FILES;

use crate::run::output::note_removed;

/// A search of both output files.
pub struct OutputSearch<'a> {
    pub pattern: &'a Pattern,
    pub context: Context,
    /// The offsets to search in each file.
    pub ranges: [Range<u64>; 2],
    /// Maximum number of matching lines that the user wants.
    pub tail: Option<usize>,
    /// Maximum bytes of each file that the agent reads.
    pub bytes: u64,
}

/// Lines that are printed together: a match, or with context all lines that follow each other in a file.
pub struct Group {
    /// Index in [`FILES`].
    pub file: usize,
    /// Never empty.
    pub lines: Vec<Match>,
}

impl Group {
    pub fn match_count(&self) -> usize {
        self.lines.iter().filter(|line| !line.is_context).count()
    }
}

impl OutputSearch<'_> {
    /// The matching lines in the order in which they were written. Reports what the search has left out; `label` names
    /// the task among several.
    pub async fn run(&self, sandbox: &Sandbox, label: &str) -> anyhow::Result<Vec<Group>> {
        let mut groups = Vec::new();
        for (file, range) in self.ranges.iter().enumerate() {
            if range.is_empty() {
                continue;
            }

            let search = LogSearch {
                pattern: self.pattern.clone(),
                range: range.clone(),
                context: self.context,
                lines: self.tail.unwrap_or(MAX_LINES),
                bytes: self.bytes,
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
            if matches.removed > 0 && self.tail.is_none_or(|tail| matches.match_count() < tail) {
                note_removed(label, FILES[file], matches.removed);
            }

            let chunks = matches.lines.chunk_by(|_, line| line.is_adjacent);
            groups.extend(chunks.map(|lines| Group { file, lines: lines.to_vec() }));
        }

        Ok(newest(groups, self.tail))
    }
}

/// The limit that stopped a search before it had all lines that the user wants.
fn reached_limit(matches: &Matches, tail: Option<usize>) -> Option<String> {
    if tail.is_some_and(|tail| matches.match_count() >= tail) {
        return None;
    }
    Some(match matches.stop?.limit {
        Limit::Lines => format!("{} matching lines", matches.match_count()),
        Limit::Bytes => print::bytes(MAX_SCANNED),
        Limit::Time => format!("{} seconds", TIME_LIMIT.as_secs()),
    })
}

/// Sorts the groups of both files, and keeps those with the last `tail` matches.
fn newest(mut groups: Vec<Group>, tail: Option<usize>) -> Vec<Group> {
    let order = |group: &Group| group.lines.first().and_then(|line| line.order);
    // The sort is stable, and the groups of each file are in order.
    groups.sort_by_key(|group| (order(group), group.file));
    // Without times it is unknown which file has the newest lines, so the last ones of both are shown.
    if let Some(tail) = tail
        && groups.iter().any(|group| order(group).is_some())
    {
        let first = start_of_last(&groups, tail, Group::match_count).unwrap_or(0);
        groups.drain(..first);
    }
    groups
}

/// The index of the item with which the last `tail` lines begin, where an item has `count` of them. `None` if there are
/// fewer.
pub fn start_of_last<T>(items: &[T], tail: usize, count: fn(&T) -> usize) -> Option<usize> {
    let mut first = items.len();
    let mut total = 0;
    while total < tail && first > 0 {
        first -= 1;
        total += count(&items[first]);
    }
    (total >= tail).then_some(first)
}

#[cfg(test)]
mod tests {
    use model::log_search::Stop;

    use super::*;

    #[test]
    fn tail_keeps_the_newest_matches_of_both_files() {
        let files = |orders: [Option<u64>; 3]| -> Vec<usize> {
            let lines = [0, 0, 1].into_iter().zip(orders);
            let groups =
                lines.map(|(file, order)| Group { file, lines: vec![Match { order, ..Match::default() }] });
            newest(groups.collect(), Some(2)).iter().map(|group| group.file).collect()
        };
        assert_eq!(files([Some(0), Some(40), Some(20)]), [1, 0]);
        assert_eq!(files([None; 3]), [0, 0, 1]);
    }

    #[test]
    fn limits_are_reported_if_wanted_lines_may_be_missing() {
        let reached = |limit: Option<Limit>, tail| {
            let stop = limit.map(|limit| Stop { offset: 9, limit });
            reached_limit(&Matches { lines: vec![Match::default(); 2], stop, ..Matches::default() }, tail)
        };
        assert_eq!(reached(None, None), None);
        assert_eq!(reached(Some(Limit::Lines), Some(2)), None);
        assert_eq!(reached(Some(Limit::Lines), None).unwrap(), "2 matching lines");
        assert_eq!(reached(Some(Limit::Time), Some(3)).unwrap(), "5 seconds");
    }
}
