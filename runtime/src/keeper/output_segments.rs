//! Rotation that keeps offsets: a full file becomes the segment `NAME.rotated/START-END`.
//!
//! START and END count the bytes of the whole stream, and the current file starts at the highest END. One rename both
//! rotates the file and publishes its range, so there is no index that a crash or a full disk could leave behind.
//! The agent reads the segments in `serving::files`.
use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::os::fd::OwnedFd;

use rustix::fs::{AtFlags, Mode, OFlags, fstat, mkdirat, openat, renameat, unlinkat};

use crate::kernel::chown;

/// The segments of one file, oldest first. The newest is never removed.
#[derive(Default)]
pub(super) struct Segments(VecDeque<Range<u64>>);

impl Segments {
    /// Offset of the oldest byte that is kept.
    pub(super) fn start(&self) -> u64 {
        self.0.front().map_or(0, |range| range.start)
    }

    /// Offset at which the current file starts.
    pub(super) fn end(&self) -> u64 {
        self.0.back().map_or(0, |range| range.end)
    }

    /// Turns the current file into a segment, and removes the oldest beyond `keep`.
    pub(super) fn push(&mut self, sandbox: &OwnedFd, name: &str, size: u64, keep: u32) -> io::Result<()> {
        let range = self.end()..self.end().saturating_add(size);
        renameat(sandbox, name, open_directory(sandbox, name)?, file_name(&range))?;
        self.0.push_back(range);
        if self.0.len() > keep.max(1) as usize {
            self.remove(sandbox, name, self.start());
        }
        Ok(())
    }

    /// Removes the segment with this start offset.
    pub(super) fn remove(&mut self, sandbox: &OwnedFd, name: &str, start: u64) {
        let position = self.0.iter().position(|range| range.start == start);
        if let Some(range) = position.and_then(|position| self.0.remove(position))
            && let Ok(directory) = open_directory(sandbox, name)
        {
            // The command may have removed it already.
            let _ = unlinkat(directory, file_name(&range), AtFlags::empty());
        }
    }
}

/// A segment's file name, `START-END`. The padding makes `cat stdout.rotated/* stdout` print the output in order.
fn file_name(range: &Range<u64>) -> String {
    format!("{:015}-{:015}", range.start, range.end)
}

/// Opens or creates the directory of a file's segments. A symlink in its place is an error.
fn open_directory(sandbox: &OwnedFd, name: &str) -> io::Result<OwnedFd> {
    let name = format!("{name}.rotated");
    let is_new = mkdirat(sandbox, &name, Mode::from_raw_mode(0o755)).is_ok();
    let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let directory = openat(sandbox, &name, flags, Mode::empty())?;
    if is_new {
        let owner = fstat(sandbox)?;
        chown(&directory, "", (owner.st_uid, owner.st_gid))?;
    }
    Ok(directory)
}
