//! Reads a task's rotated output as one file whose offsets never change.
//!
//! The keeper moves a full file to `NAME.rotated/START-END`, and the current file starts at the highest END. The task
//! can change all of these files, so they are opened like any other file of its sandbox.

use std::fs::File;
use std::io::{self, Read, Seek as _, SeekFrom, Take};
use std::ops::Range;

use model::log_search::{BLOCK_SIZE, Block, StoredFile};
use model::sandbox::{FILES, OUTPUT_TIMES};

use super::{Chunk, FilesError, MAX_READ, ResolvedPath};

/// Attempts to open the current file between two rotations.
const MAX_ATTEMPTS: usize = 100;

/// A rotated file.
struct Segment {
    range: Range<u64>,
    /// Its path, relative to the directory of the current file.
    path: String,
}

/// A file and its segments at one moment.
struct Snapshot {
    segments: Vec<Segment>,
    /// None in the middle of a rotation.
    current: Option<File>,
    /// Offsets of the current file.
    range: Range<u64>,
}

/// Reads the segments of a snapshot and then its current file. A task can create any number of segments, so only one is
/// open at a time.
pub(super) struct KeptOutput {
    path: ResolvedPath,
    unopened: std::vec::IntoIter<Segment>,
    segment: Option<Take<File>>,
    current: Option<Take<File>>,
}

impl Read for KeptOutput {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            let read = self.segment.as_mut().map_or(Ok(0), |file| file.read(buffer))?;
            if read > 0 || buffer.is_empty() {
                return Ok(read);
            }
            let Some(next_segment) = self.unopened.next() else {
                return self.current.as_mut().map_or(Ok(0), |file| file.read(buffer));
            };
            match self.path.sibling(&next_segment.path).file() {
                Ok((file, size)) => self.segment = Some(file.take(size)),
                // The oldest segments may have been removed since the listing. A later one would leave a gap.
                Err(FilesError::Missing(_)) if self.segment.is_none() => {}
                Err(error) => return Err(io::Error::other(error)),
            }
        }
    }
}

/// Reads a snapshot backwards.
pub(super) struct StoredOutput<'a> {
    path: &'a ResolvedPath,
    snapshot: Snapshot,
}

impl StoredFile for StoredOutput<'_> {
    fn end(&self) -> u64 {
        self.snapshot.range.end
    }

    fn last_block(&self, range: Range<u64>) -> io::Result<Block> {
        let Snapshot { segments, current, range: current_range } = &self.snapshot;
        let rotated = segments.iter().rev().map(|segment| (&segment.range, Some(&segment.path)));
        let mut data = vec![0; BLOCK_SIZE];
        // The block is filled from its end, and has the file's bytes from `offset` on.
        let mut free = BLOCK_SIZE;
        let mut offset = range.end;

        // Newest first: the current file, which has no segment path, and then the rotated ones.
        for (stored, segment) in [(current_range, None)].into_iter().chain(rotated) {
            let end = stored.end.min(offset);
            let start = stored.start.max(range.start).max(end.saturating_sub(free as u64));
            if start >= end {
                continue;
            }
            let is_after_gap = free < BLOCK_SIZE && end < offset;
            if is_after_gap {
                break;
            }

            let opened = match segment.map(|segment| self.path.sibling(segment).file()) {
                // The segment has been removed since the listing.
                Some(Err(FilesError::Missing(_))) => continue,
                opened => opened.transpose().map_err(io::Error::other)?,
            };
            let Some(mut file) = opened.as_ref().map(|(file, _)| file).or(current.as_ref()) else { continue };

            let length = usize::try_from(end - start).map_err(io::Error::other)?;
            file.seek(SeekFrom::Start(start - stored.start))?;
            match file.read_exact(&mut data[free - length..free]) {
                // The file was truncated. Its missing part reads as zeros, which match nothing.
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {}
                read => read?,
            }
            free -= length;
            offset = start;
        }

        data.drain(..free);
        Ok(Block { offset, data })
    }
}

fn end_of(segments: &[Segment]) -> u64 {
    segments.last().map_or(0, |segment| segment.range.end)
}

impl ResolvedPath {
    /// Whether this is output whose beginning has been moved to segments.
    pub fn is_rotated(&self) -> bool {
        !self.segments().is_empty()
    }

    /// Like [`ResolvedPath::chunk`], but starts at a later offset if rotation has removed the requested one.
    pub fn next_chunk(&self, offset: Option<u64>, length: Option<u64>) -> Result<Chunk, FilesError> {
        let Snapshot { segments, current, range } = self.snapshot()?;
        let mut chunk = Chunk { offset: offset.unwrap_or(range.end), size: range.end, data: Vec::new() };
        let length = length.unwrap_or(MAX_READ).min(MAX_READ);
        let from = chunk.offset;

        let rotated = segments.into_iter().filter(|segment| segment.range.end > from).filter_map(|segment| {
            // The oldest segment may have been removed since the listing.
            let (file, size) = self.sibling(&segment.path).file().ok()?;
            let end = segment.range.end.min(segment.range.start.saturating_add(size));
            (end > from).then_some((Some(file), segment.range.start..end))
        });

        for (file, range) in rotated.chain([(current, range)]) {
            // Until something has been read, skip the output that rotation has removed.
            if chunk.data.is_empty() {
                chunk.offset = chunk.offset.max(range.start);
            }

            let next_offset = chunk.offset + chunk.data.len() as u64;
            if range.contains(&next_offset)
                && let Some(mut file) = file
            {
                let to_read = (length - chunk.data.len() as u64).min(range.end - next_offset);
                file.seek(SeekFrom::Start(next_offset - range.start))
                    .and_then(|_| file.take(to_read).read_to_end(&mut chunk.data))
                    .map_err(|source| FilesError::Io { path: self.path.clone(), source })?;
            }

            // Stop when the chunk is full, or at a gap between two files.
            if chunk.data.len() as u64 == length || next_offset < range.start {
                break;
            }
        }
        Ok(chunk)
    }

    /// Opens the file, preceded by all that rotation has kept of it. Later output is left out.
    pub(super) fn into_kept(self) -> Result<KeptOutput, FilesError> {
        let Snapshot { segments, current, range } = self.snapshot()?;
        let current = current.map(|file| file.take(range.end - range.start));
        Ok(KeptOutput { path: self, unopened: segments.into_iter(), segment: None, current })
    }

    /// Opens the file and all that rotation has kept of it for a search.
    pub(super) fn stored(&self) -> Result<StoredOutput<'_>, FilesError> {
        Ok(StoredOutput { path: self, snapshot: self.snapshot()? })
    }

    /// Opens the current file and lists its segments consistently, retrying if a rotation happens in between.
    fn snapshot(&self) -> Result<Snapshot, FilesError> {
        let mut rotated_end = end_of(&self.segments());
        for _ in 0..MAX_ATTEMPTS {
            let opened = self.file();
            let segments = self.segments();
            // After a rotation between the two listings, it is unknown which file was opened.
            if end_of(&segments) != rotated_end {
                rotated_end = end_of(&segments);
                continue;
            }
            let (current, size) = match opened {
                Ok((file, size)) => (Some(file), size),
                Err(FilesError::Missing(_)) if rotated_end > 0 => (None, 0),
                Err(error) => return Err(error),
            };
            return Ok(Snapshot { segments, current, range: rotated_end..rotated_end.saturating_add(size) });
        }
        let source = io::Error::other("it is rotated faster than it can be opened");
        Err(FilesError::Io { path: self.path.clone(), source })
    }

    /// The file's segments, oldest first.
    fn segments(&self) -> Vec<Segment> {
        let name = self.own_name();
        if !FILES.contains(&name) && name != OUTPUT_TIMES {
            return Vec::new();
        }
        let directory = format!("{name}.rotated");
        let entries = self.sibling(&directory).list().unwrap_or_default();
        let segments = entries.iter().filter_map(|entry| {
            let name = entry.path.rsplit('/').next()?;
            let (start, end) = name.split_once('-')?;
            Some(Segment {
                range: start.parse().ok()?..end.parse().ok()?,
                path: format!("{directory}/{name}"),
            })
        });
        segments.collect()
    }
}
