//! Merges a task's standard output and standard error in the order in which they were written. Pure.

use std::collections::VecDeque;

pub use model::sandbox::{FILES, Mark};

/// Index of standard output in [`FILES`].
const STDOUT: usize = 0;

/// A part of the output.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Part {
    /// Index in [`FILES`].
    pub file: usize,
    /// Time at which the part was written, if known.
    pub millis: Option<i64>,
    pub data: Vec<u8>,
}

/// Output that was read from a file but not yet printed.
#[derive(Debug, Default)]
pub struct FileBuffer {
    /// Whether the user wants this file.
    pub is_shown: bool,
    /// Offset of the first byte.
    pub offset: u64,
    pub data: Vec<u8>,
    /// Whether the last read reached the end of the file.
    pub is_at_end: bool,
}

/// Merges both files in rounds. Each round calls [`Merge::begin`], reads the files without buffered data, and then the
/// marks, so that these cover all data. Without marks, standard error follows standard output.
#[derive(Debug, Default)]
pub struct Merge {
    pub files: [FileBuffer; 2],
    pub marks: VecDeque<Mark>,
    /// Number of marks before the files were read.
    known: usize,
}

impl Merge {
    /// Begins a round, and returns the file to read first. The other one is needed only after the end of this one.
    pub fn begin(&mut self) -> usize {
        self.known = self.marks.len();
        // The files may have grown since the last round.
        self.files.iter_mut().for_each(|file| file.is_at_end = false);
        self.current()
    }

    /// Index of the file that the next part comes from.
    pub fn current(&self) -> usize {
        self.marks.front().map_or(0, |mark| mark.file)
    }

    /// Whether another round returns more, even if the task writes nothing in the meantime.
    pub fn is_pending(&self) -> bool {
        self.marks.len() > 1 || self.files.iter().any(|file| !file.data.is_empty())
    }

    /// The next part of the output. None if the files must be read first.
    pub fn next(&mut self) -> Option<Part> {
        while let Some(&Mark { file, millis, offset }) = self.marks.front() {
            let remaining_bytes = self.bytes_left_of_mark(file);
            let buffer = &self.files[file];
            if buffer.is_shown && remaining_bytes > 0 {
                if !buffer.data.is_empty() {
                    let unmarked_bytes = offset.saturating_sub(buffer.offset);
                    if unmarked_bytes > 0 {
                        // The marks of this older output are lost.
                        return Some(self.take(file, unmarked_bytes.min(remaining_bytes), None));
                    }
                    return Some(self.take(file, remaining_bytes, Some(millis)));
                }
                // A file has no more data before the next mark only if it was read to its end after that mark was
                // written.
                let is_read_since_next_mark = buffer.is_at_end && self.known > 1;
                if self.marks.len() > 1 && !is_read_since_next_mark {
                    return None;
                }
            }

            if self.marks.len() == 1 {
                // Output without a mark: the disk was full, or the task removed the marks.
                return self.take_from_other_file(file, Some(millis));
            }
            self.marks.pop_front();
            self.known = self.known.saturating_sub(1);
        }

        // There are no marks, so all of standard output comes before standard error.
        if self.files[STDOUT].data.is_empty() {
            return self.take_from_other_file(STDOUT, None);
        }
        Some(self.take(STDOUT, u64::MAX, None))
    }

    /// The bytes of the current mark that are not printed yet. They end where the next mark of the same file begins.
    fn bytes_left_of_mark(&self, file: usize) -> u64 {
        let next_mark = self.marks.iter().skip(1).find(|mark| mark.file == file);
        let end = next_mark.map_or(u64::MAX, |mark| mark.offset);
        end.saturating_sub(self.files[file].offset)
    }

    /// Takes all buffered data of the other file, once `file` is read to its end or isn't shown.
    fn take_from_other_file(&mut self, file: usize, millis: Option<i64>) -> Option<Part> {
        let is_drained = !self.files[file].is_shown || self.files[file].is_at_end;
        let other = 1 - file;
        if !is_drained || self.files[other].data.is_empty() {
            return None;
        }
        Some(self.take(other, u64::MAX, millis))
    }

    /// Removes up to `limit` bytes from the front of a file's buffer, and returns them as a part written at `millis`.
    fn take(&mut self, file: usize, limit: u64, millis: Option<i64>) -> Part {
        let buffer = &mut self.files[file];
        let length = usize::try_from(limit).unwrap_or(usize::MAX).min(buffer.data.len());
        let rest = buffer.data.split_off(length);
        buffer.offset += length as u64;
        Part { file, millis, data: std::mem::replace(&mut buffer.data, rest) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The merged output of files with these texts, read in chunks of this size.
    fn shown(files: [&str; 2], marks: &[&str], chunk: usize) -> String {
        let mut merge = Merge::default();
        merge.files.iter_mut().for_each(|file| file.is_shown = true);
        let (mut all, mut marks) = (String::new(), marks.iter().map(|line| Mark::parse(line).unwrap()));
        loop {
            let first = merge.begin();
            for file in [first, 1 - first] {
                let (buffer, text) = (&mut merge.files[file], files[file]);
                if buffer.data.is_empty() {
                    let rest = &text.as_bytes()[usize::try_from(buffer.offset).unwrap()..];
                    buffer.data = rest[..chunk.min(rest.len())].to_vec();
                    buffer.is_at_end = buffer.data.len() == rest.len();
                }
                if !buffer.is_at_end {
                    break;
                }
            }
            merge.marks.extend(marks.by_ref());
            if !merge.is_pending() {
                return all;
            }
            while let Some(part) = merge.next() {
                all.push_str(&String::from_utf8(part.data).unwrap());
            }
        }
    }

    #[test]
    fn stdout_and_stderr_are_merged_in_write_order() {
        let marks = ["1 0 stdout", "1 0 stderr", "2 3 stdout", "3 4 stdout", "3 2 stderr"];
        for chunk in [1, 2, 3, 100] {
            assert_eq!(shown(["abcde", "XYZ"], &marks, chunk), "abcXYdeZ", "{chunk}");
            assert_eq!(shown(["abcde", "XYZ"], &[], chunk), "abcdeXYZ", "{chunk}");
            // The marks of one file are missing, or begin late.
            assert_eq!(shown(["abcde", "XYZ"], &["1 0 stdout"], chunk), "abcdeXYZ", "{chunk}");
            assert_eq!(shown(["abcde", "XYZ"], &["1 1 stderr", "2 3 stdout"], chunk), "XYZabcde", "{chunk}");
        }
        assert_eq!(shown(["", "X"], &["1 0 stderr"], 9), "X");
        assert_eq!(shown(["", ""], &[], 9), "");
    }

    #[test]
    fn unselected_stream_does_not_block_the_merge() {
        let mut merge = Merge::default();
        merge.files[1] = FileBuffer { is_shown: true, data: b"XY".to_vec(), ..FileBuffer::default() };
        merge.marks.extend(
            ["1 0 stdout", "2 0 stderr", "3 1 stderr", "4 9 stdout"].map(|l| Mark::parse(l).unwrap()),
        );
        let parts: Vec<_> =
            std::iter::from_fn(|| merge.next()).map(|part| (part.millis, part.data)).collect();
        assert_eq!(parts, [(Some(2), b"X".to_vec()), (Some(3), b"Y".to_vec())]);
    }

    #[test]
    fn corrupt_order_marks_are_ignored() {
        assert_eq!(Mark::parse("12 3 stderr"), Some(Mark { millis: 12, offset: 3, file: 1 }));
        for line in ["", "12", "12 3", "12 3 std", "x 3 stdout"] {
            assert_eq!(Mark::parse(line), None, "{line}");
        }
    }
}
