//! One page of a log that consists of several files: the newest lines of all, and where the page before it ends. Pure.

use std::cmp::Reverse;

use model::log_search::{Match, Matches};
use ring::digest::{SHA256, digest};

use crate::log_text::{Line, Reader};

/// Maximum number of lines on a page.
pub const MAX_LINES: usize = 300;

/// For each file, the offset at which a page ends. Other files are read from their end, unless the horizon covers them.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Cursor {
    offsets: Vec<(u32, u64)>,
    /// Unlisted files of tasks that ran after this time, in milliseconds since 1970, have no further lines. This keeps the
    /// URL short for hundreds of tasks.
    pub horizon: Option<i64>,
}

impl Cursor {
    /// Parses the parameter of a URL, and ignores invalid parts.
    pub fn parse(text: &str) -> Cursor {
        let entry = |entry: &str| {
            let (key, offset) = entry.split_once('.')?;
            Some((u32::from_str_radix(key, 16).ok()?, offset.parse().ok()?))
        };
        Cursor {
            offsets: text.split('-').filter_map(entry).collect(),
            horizon: text.split('-').find_map(|entry| entry.strip_prefix('t')?.parse().ok()),
        }
    }

    pub fn text(&self) -> String {
        let offsets = self.offsets.iter().map(|(key, offset)| format!("{key:x}.{offset}"));
        offsets.chain(self.horizon.map(|millis| format!("t{millis}"))).collect::<Vec<_>>().join("-")
    }

    /// The offset at which a file ends on this page. `latest_output` is the time at which its task ended.
    pub fn get(&self, task: &str, file: &str, latest_output: i64) -> u64 {
        let file_key = key(task, file);
        let listed = self.offsets.iter().find(|(key, _)| *key == file_key).map(|(_, offset)| *offset);
        listed.unwrap_or(self.default_offset(latest_output))
    }

    /// Sets the offset of a file. The horizon must be set before.
    pub fn add(&mut self, task: &str, file: &str, latest_output: i64, offset: u64) {
        if offset != self.default_offset(latest_output) {
            self.offsets.push((key(task, file), offset));
        }
    }

    fn default_offset(&self, latest_output: i64) -> u64 {
        if self.horizon.is_some_and(|horizon| latest_output > horizon) { 0 } else { u64::MAX }
    }
}

/// A hash of a file's name, which keeps the URL short for many tasks.
fn key(task: &str, file: &str) -> u32 {
    let hash = digest(&SHA256, format!("{task}/{file}").as_bytes());
    hash.as_ref().iter().take(4).fold(0, |key, byte| key << 8 | u32::from(*byte))
}

/// A line of a page.
pub struct PageLine {
    /// Index of its file.
    pub file: usize,
    pub millis: Option<i64>,
    pub line: Line,
    /// Whether it is the first of consecutive matches and their context.
    pub starts_group: bool,
}

pub struct LogPage {
    /// Sorted by time, but a match stays with its context. Lines without one, as with the logrotate logger, come first.
    pub lines: Vec<PageLine>,
    /// For each file, the offset at which the page before this one ends; 0 if it has no older lines.
    pub older: Vec<u64>,
}

impl LogPage {
    /// Merges the results of the same search in several files. If these are `consecutive` lines, a style lasts from
    /// one to the next.
    pub fn new(files: &[Matches], consecutive: bool) -> LogPage {
        let first_shown = LogPage::first_shown_lines(files);
        let mut lines = Vec::new();
        let mut older = Vec::new();
        for (index, (file, first_shown)) in files.iter().zip(first_shown).enumerate() {
            older.push(match first_shown {
                0 => file.stop.map_or(0, |stop| stop.offset),
                _ => file.lines.get(first_shown).map_or(file.end, |first| first.offset),
            });

            let mut reader = Reader::default();
            let mut sort_key = (None, None);
            for (position, Match { text, is_cut, millis, order, is_adjacent, .. }) in
                file.lines.iter().enumerate()
            {
                if *is_cut || !consecutive {
                    reader = Reader::default();
                }
                let line = reader.line(text);

                // Earlier lines are only read for their style.
                if position >= first_shown {
                    let is_first = !is_adjacent || position == first_shown;
                    if is_first {
                        sort_key = (*millis, *order);
                    }
                    let starts_group = is_first && file.has_context;
                    lines.push((sort_key, PageLine { file: index, millis: *millis, line, starts_group }));
                }
            }
        }

        lines.sort_by_key(|(sort_key, _)| *sort_key);
        LogPage { lines: lines.into_iter().map(|(_, line)| line).collect(), older }
    }

    /// The time of the oldest line on the page, if these files fill it. Tasks that ended earlier have nothing to add.
    pub fn oldest_time(files: &[Matches]) -> Option<i64> {
        let mut times: Vec<Option<i64>> =
            files.iter().flat_map(|file| &file.lines).map(|line| line.millis).collect();
        times.sort_unstable_by_key(|millis| Reverse(*millis));
        // Lines without a time can't be ordered, so a page of them is full as well.
        Some(times.get(MAX_LINES - 1)?.unwrap_or(i64::MAX))
    }

    /// For each file, the index of its first line on the page. Lines are taken from the end of their files, so that none is
    /// skipped even if a clock was set back.
    fn first_shown_lines(files: &[Matches]) -> Vec<usize> {
        let mut first_shown: Vec<usize> = files.iter().map(|file| file.lines.len()).collect();
        // Each round takes the newest remaining line of all files.
        for _ in 0..MAX_LINES {
            let rank = |index: usize| {
                let (remaining, taken) = files[index].lines.split_at(first_shown[index]);
                let line = remaining.last()?;
                // Files without times take turns, so that one instance doesn't displace the others.
                Some((line.millis, line.order, Reverse(taken.len()), index))
            };
            let Some((.., newest_file)) = (0..files.len()).filter_map(rank).max() else { break };
            first_shown[newest_file] -= 1;
        }
        first_shown
    }
}

#[cfg(test)]
mod tests {
    use model::log_search::{Block, LogSearch};

    use super::*;

    /// All pages of files with their times, newest first.
    fn pages(files: &[(&str, &str)]) -> Vec<Vec<String>> {
        let block = |text: &str| Block { offset: 0, data: text.into() };
        let mut ends = vec![u64::MAX; files.len()];
        let mut pages = Vec::new();
        while ends.iter().any(|end| *end > 0) {
            let results = files.iter().zip(&ends).map(|((text, times), end)| {
                let search = LogSearch { range: 0..*end, lines: MAX_LINES, ..LogSearch::default() };
                let mut matches = search.run(&block(text), &|| false).unwrap();
                search.add_times(&mut matches, 0, &block(times), &|| false).unwrap();
                matches
            });
            let page = LogPage::new(&results.collect::<Vec<_>>(), true);
            pages.push(page.lines.iter().map(|entry| entry.line.text()).collect());
            ends = page.older;
        }
        pages
    }

    #[test]
    fn pages_have_each_line_once_in_the_order_of_time() {
        let many: Vec<String> = (0..700).map(|number| format!("{number:03}")).collect();
        let pages = pages(&[
            (&many.join("\n"), "20 0 stdout\n40 2000 stdout\n"),
            ("early\r\nbetween\n", "10 0 stdout\n30 7 stdout\n"),
            ("oldest\n", "5 0 stdout\n"),
        ]);
        assert_eq!(pages.iter().map(Vec::len).collect::<Vec<_>>(), [300, 300, 103]);
        let mut expected = many;
        expected.insert(500, "between".to_owned());
        expected.splice(..0, ["oldest".to_owned(), "early".to_owned()]);
        assert!(pages.iter().rev().flatten().eq(&expected));
    }

    #[test]
    fn files_without_timestamps_share_a_page() {
        let pages = pages(&[(&"a\n".repeat(400), ""), (&"b\n".repeat(400), "")]);
        assert_eq!(pages[0].concat(), "a".repeat(150) + &"b".repeat(150));
        assert_eq!(pages.concat().len(), 800);
    }

    #[test]
    fn styles_do_not_carry_over_between_search_results() {
        let lines = ["\x1b[31mred", "next"].map(|text| Match { text: text.to_owned(), ..Match::default() });
        let files = [Matches { lines: lines.to_vec(), ..Matches::default() }];
        let class = |consecutive| LogPage::new(&files, consecutive).lines[1].line.runs[0].class.clone();
        assert_eq!([class(true), class(false)], ["fg1", ""]);
    }

    #[test]
    fn cursors_survive_a_url_and_ignore_invalid_parts() {
        let mut cursor = Cursor::default();
        cursor.add("web.1", "stdout", 5, 7);
        cursor.add("web.1", "stderr", 5, 0);
        let parsed = Cursor::parse(&format!("x.1-{}--1.-tx", cursor.text()));
        assert_eq!(parsed, cursor);
        assert_eq!([parsed.get("web.1", "stdout", 5), parsed.get("web.2", "stdout", 5)], [7, u64::MAX]);
    }

    #[test]
    fn finished_files_beyond_the_horizon_take_no_room_in_a_cursor() {
        let mut cursor = Cursor { horizon: Some(100), ..Cursor::default() };
        cursor.add("done", "stdout", 101, 0);
        cursor.add("unread", "stdout", 100, u64::MAX);
        assert_eq!(cursor.text(), "t100");
        cursor.add("failed", "stdout", 101, u64::MAX);
        let parsed = Cursor::parse(&cursor.text());
        let offsets = [("done", 101), ("unread", 100), ("failed", 101)]
            .map(|(task, end)| parsed.get(task, "stdout", end));
        assert_eq!(offsets, [0, u64::MAX, u64::MAX]);
    }

    #[test]
    fn matches_stay_with_their_context() {
        let line = |millis, is_adjacent| Match { millis: Some(millis), is_adjacent, ..Match::default() };
        let file = |lines| Matches { lines, has_context: true, ..Matches::default() };
        let files = [file(vec![line(1, false), line(3, true)]), file(vec![line(2, false)])];
        let lines = LogPage::new(&files, false).lines;
        let shown: Vec<_> = lines.iter().map(|line| (line.file, line.starts_group)).collect();
        assert_eq!(shown, [(0, true), (0, false), (1, true)]);
        assert_eq!(LogPage::oldest_time(&files), None);
        assert_eq!(
            LogPage::oldest_time(&[file((0..=300).map(|millis| line(millis, false)).collect())]),
            Some(1)
        );
    }
}
