//! Writes a label before each line of a task's output, so that the lines of several tasks can be distinguished.

/// Longer lines are written in pieces.
const MAX_LINE: usize = 64 << 10;

/// Splits one stream into lines with labels.
#[derive(Debug, Default)]
pub struct LabelledLines {
    /// The beginning of an incomplete line.
    rest: Vec<u8>,
}

impl LabelledLines {
    /// Adds output, and returns the lines that are complete now.
    pub fn add(&mut self, label: &str, data: &[u8]) -> Vec<u8> {
        self.rest.extend_from_slice(data);
        let end = self.rest.iter().rposition(|byte| *byte == b'\n').map_or(0, |last| last + 1);
        let rest = self.rest.split_off(end);
        let lines = std::mem::replace(&mut self.rest, rest);
        let mut complete = labelled(label, &lines);
        if self.rest.len() > MAX_LINE {
            complete.extend(self.finish(label));
        }
        complete
    }

    /// The last line, if it has no line end.
    pub fn finish(&mut self, label: &str) -> Vec<u8> {
        let mut line = std::mem::take(&mut self.rest);
        if !line.is_empty() {
            line.push(b'\n');
        }
        labelled(label, &line)
    }
}

fn labelled(label: &str, lines: &[u8]) -> Vec<u8> {
    let lines = lines.split_inclusive(|byte| *byte == b'\n');
    lines.flat_map(|line| [label.as_bytes(), line].concat()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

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
