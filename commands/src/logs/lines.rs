//! Writes a label before each line of a task's output, so that the lines of several tasks can be distinguished.

use model::log_search::Pattern;

/// Longer lines are written in pieces.
const MAX_LINE: usize = 64 << 10;

/// Splits one stream into lines with labels.
#[derive(Debug, Default)]
pub struct LabelledLines {
    /// The beginning of an incomplete line.
    rest: Vec<u8>,
    /// Lines that don't match are dropped.
    pattern: Option<Pattern>,
}

impl LabelledLines {
    pub fn matching(pattern: Option<Pattern>) -> LabelledLines {
        LabelledLines { rest: Vec::new(), pattern }
    }

    /// Adds output, and returns the lines that are complete now.
    pub fn add(&mut self, label: &str, data: &[u8]) -> Vec<u8> {
        self.rest.extend_from_slice(data);
        let end = self.rest.iter().rposition(|byte| *byte == b'\n').map_or(0, |last| last + 1);
        let rest = self.rest.split_off(end);
        let lines = std::mem::replace(&mut self.rest, rest);
        let mut complete = self.labelled(label, &lines);
        if self.rest.len() > MAX_LINE {
            complete.extend(self.finish(label));
        }
        complete
    }

    /// Returns the buffered incomplete line, with its label and a newline; empty if there is none.
    pub fn finish(&mut self, label: &str) -> Vec<u8> {
        let mut line = std::mem::take(&mut self.rest);
        if !line.is_empty() {
            line.push(b'\n');
        }
        self.labelled(label, &line)
    }

    /// Drops the lines that don't match the pattern, and puts `label` before each of the others.
    fn labelled(&self, label: &str, lines: &[u8]) -> Vec<u8> {
        let lines = lines.split_inclusive(|byte| *byte == b'\n');
        let lines = lines.filter(|line| self.pattern.as_ref().is_none_or(|pattern| pattern.matches(line)));
        lines.flat_map(|line| [label.as_bytes(), line].concat()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_apply_to_whole_lines_without_their_labels() {
        let mut lines = LabelledLines::matching(Pattern::new("web").ok());
        assert_eq!(lines.add("web | ", b"db\nW\x1b[1"), b"");
        assert_eq!(lines.add("web | ", b"meb\ndb"), b"web | W\x1b[1meb\n");
        assert_eq!(lines.finish("web | "), b"");
    }

    #[test]
    fn lines_are_prefixed_regardless_of_chunking() {
        let mut lines = LabelledLines::default();
        let mut add = |data: &[u8]| lines.add("a | ", data);
        assert_eq!(add(b"one\ntw"), b"a | one\n");
        assert_eq!(add(b"o"), b"");
        assert_eq!(add(b"\n\nthree"), b"a | two\na | \n");
        assert_eq!(lines.finish("b | "), b"b | three\n");
        assert_eq!(lines.finish("b | "), b"");
        let long = vec![b'x'; MAX_LINE + 1];
        assert_eq!(lines.add("a | ", &long).len(), MAX_LINE + 6);
    }
}
