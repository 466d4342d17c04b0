//! Writes a label before each line of a task's output, so that the lines of several tasks can be distinguished, and
//! selects the lines that match a pattern, with their context.

use std::collections::VecDeque;

use model::log_search::{Context, Pattern};

/// Longer lines are written in pieces.
const MAX_LINE: usize = 64 << 10;

/// A line with its label and its end.
#[derive(Debug)]
pub struct Line {
    pub data: Vec<u8>,
    /// Whether it is the first of consecutive matches and their context.
    pub starts_group: bool,
}

/// Splits one stream into lines with labels.
#[derive(Debug, Default)]
pub struct LabelledLines {
    /// The beginning of an incomplete line.
    rest: Vec<u8>,
    /// Lines that don't match are dropped, unless they are context.
    pattern: Option<Pattern>,
    context: Context,
    /// The last lines, which are printed if the next one matches.
    held: VecDeque<Vec<u8>>,
    /// Number of lines that are still wanted after the last match.
    remaining: usize,
    /// Whether no line was dropped since the last one that was printed.
    is_in_group: bool,
}

impl LabelledLines {
    pub fn matching(pattern: Option<Pattern>, context: Context) -> LabelledLines {
        LabelledLines { pattern, context, ..LabelledLines::default() }
    }

    /// Adds output, and returns the lines that are complete now.
    pub fn add(&mut self, label: &str, data: &[u8]) -> Vec<Line> {
        self.rest.extend_from_slice(data);
        let end = self.rest.iter().rposition(|byte| *byte == b'\n').map_or(0, |last| last + 1);
        let rest = self.rest.split_off(end);
        let lines = std::mem::replace(&mut self.rest, rest);
        let mut complete = self.select(label, &lines);
        if self.rest.len() > MAX_LINE {
            complete.extend(self.finish(label));
        }
        complete
    }

    /// Completes the buffered incomplete line, if there is one.
    pub fn finish(&mut self, label: &str) -> Vec<Line> {
        let mut line = std::mem::take(&mut self.rest);
        if !line.is_empty() {
            line.push(b'\n');
        }
        self.select(label, &line)
    }

    /// The lines to print, each after `label`.
    fn select(&mut self, label: &str, lines: &[u8]) -> Vec<Line> {
        let mut selected = Vec::new();
        for line in lines.split_inclusive(|byte| *byte == b'\n') {
            self.held.push_back([label.as_bytes(), line].concat());
            if self.pattern.as_ref().is_none_or(|pattern| pattern.matches(line)) {
                self.remaining = self.context.after;
            } else if self.remaining > 0 {
                self.remaining -= 1;
            } else {
                if self.held.len() > self.context.before {
                    self.held.pop_front();
                    self.is_in_group = false;
                }
                continue;
            }
            for data in self.held.drain(..) {
                selected.push(Line { data, starts_group: !self.is_in_group && !self.context.is_empty() });
                self.is_in_group = true;
            }
        }
        selected
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(lines: Vec<Line>) -> String {
        let separator = |line: &Line| if line.starts_group { "--\n" } else { "" };
        lines
            .into_iter()
            .map(|line| separator(&line).to_owned() + &String::from_utf8_lossy(&line.data))
            .collect()
    }

    #[test]
    fn patterns_apply_to_whole_lines_without_their_labels() {
        let mut lines = LabelledLines::matching(Pattern::new("web").ok(), Context::default());
        assert_eq!(text(lines.add("web | ", b"db\nW\x1b[1")), "");
        assert_eq!(text(lines.add("web | ", b"meb\ndb")), "web | W\x1b[1meb\n");
        assert_eq!(text(lines.finish("web | ")), "");
    }

    #[test]
    fn context_is_grouped_across_chunks() {
        let mut lines = LabelledLines::matching(Pattern::new("x").ok(), Context { before: 1, after: 1 });
        assert_eq!(text(lines.add("", b"1\n2\n")), "");
        assert_eq!(text(lines.add("", b"x3\n")), "--\n2\nx3\n");
        assert_eq!(text(lines.add("", b"4\n5\nx6\n7\n8\n9\nx10\n")), "4\n5\nx6\n7\n--\n9\nx10\n");
    }

    #[test]
    fn lines_are_prefixed_regardless_of_chunking() {
        let mut lines = LabelledLines::default();
        let mut add = |data: &[u8]| text(lines.add("a | ", data));
        assert_eq!(add(b"one\ntw"), "a | one\n");
        assert_eq!(add(b"o"), "");
        assert_eq!(add(b"\n\nthree"), "a | two\na | \n");
        assert_eq!(text(lines.finish("b | ")), "b | three\n");
        assert_eq!(text(lines.finish("b | ")), "");
        let long = vec![b'x'; MAX_LINE + 1];
        assert_eq!(text(lines.add("a | ", &long)).len(), MAX_LINE + 6);
    }
}
