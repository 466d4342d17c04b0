//! Writes the command's output: the keeper reads it from pipes and writes it to files, which it can rotate by size.
//!
//! Pipes are needed because programs reopen `/dev/stdout`, which would truncate a file. They are FIFOs, so that they
//! can also appear in the container under `/proc/1/fd`.
//!
//! The files are in the sandbox, where the command may remove them or replace them by links, FIFOs or directories. So the
//! directory is held by its descriptor, links are never followed, and a new file is always created exclusively. If an
//! entry can't be renamed or removed, the keeper continues with the file that it has open, within the size limit. A
//! command that writes faster than the disk waits; output that can't be written is discarded.
use std::io;
use std::ops::Range;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::Path;

use rustix::fs::{AtFlags, FileType, Mode, OFlags, chmodat, fstat, mknodat, openat};
use rustix::io::Errno;
use rustix::pipe::{PipeFlags, pipe_with};

use super::output_segments::Segments;
use super::output_times::{OUTPUT_TIMES, OutputTimes};
use crate::kernel::chown;
use crate::kernel::linux::Linux;
use crate::setup::{StdioPipes, sandbox};
use crate::spec::{ContainerSpec, Inode, RotateBy, Rotation, Stdin};

/// Minimum size of a rotated file; Mesos: a page.
const MIN_FILE_BYTES: u64 = 4096;
/// Bytes per read.
const CHUNK: usize = 4096;
/// Chunks that are read in one turn, so that a command with much output doesn't block the keeper's other tasks.
const CHUNKS_PER_TURN: usize = 16;
/// Chunks that are read after the command has exited: the most that pipes can hold.
const MAX_FINAL_CHUNKS: usize = 1024;

/// Without rotation the file only grows.
const UNROTATED: RotateBy = RotateBy { max_bytes: u64::MAX, keep: 0 };
/// Size of an output file relative to a segment of the time index, and the maximum number of such segments.
const TIMES_SIZE_RATIO: u64 = 10;
const MAX_TIMES_SEGMENTS: u32 = 100;
/// Every user in the container may write to the output, as to a terminal; only the command's user may read.
const PIPE_MODE: u32 = 0o622;

/// The output files of one container.
#[derive(Default)]
pub(crate) struct OutputFiles {
    files: Vec<OutputFile>,
    times: OutputTimes,
}

/// Creates the pipes for the output that a spec wants to keep.
pub(crate) fn open(spec: &ContainerSpec) -> io::Result<(OutputFiles, StdioPipes)> {
    let mut ends = StdioPipes::default();
    if spec.stdout.is_none() && spec.stderr.is_none() {
        return Ok((OutputFiles::default(), ends));
    }

    // This stands in for `/proc/1/fd` of tepui's init. A command that is PID 1 itself has its real descriptors there.
    if spec.shows_init() {
        ends.directory = Some(Linux.tmpfs_for(2)?);
    }

    let rotation =
        spec.rotation.unwrap_or(Rotation { stdout: UNROTATED, stderr: UNROTATED, keeps_offsets: false });
    // With a terminal there are no pipes: all output goes to the stdout file, once the terminal exists.
    if let (Stdin::Terminal(_), Some(path)) = (spec.stdin, &spec.stdout) {
        let files = vec![OutputFile::of_spec(spec, path, rotation.stdout, None)?];
        return Ok((OutputFiles { times: times(spec, path)?, files }, ends));
    }

    let mut files = Vec::new();
    let outputs = [
        ("1", &spec.stdout, rotation.stdout, &mut ends.stdout),
        ("2", &spec.stderr, rotation.stderr, &mut ends.stderr),
    ];
    for (number, path, rotate_by, end) in outputs {
        let Some(path) = path else { continue };
        let (pipe, command_end) = match &ends.directory {
            Some(directory) => make_fifo(directory, number)?,
            None => pipe_with(PipeFlags::CLOEXEC)?,
        };
        files.push(OutputFile::of_spec(spec, path, rotate_by, Some(pipe))?);
        *end = Some(command_end);
    }

    let times = spec.stdout.as_ref().map(|path| times(spec, path)).transpose()?.unwrap_or_default();
    Ok((OutputFiles { files, times }, ends))
}

/// The time index for the output at this path. There is none if rotation changes the offsets.
fn times(spec: &ContainerSpec, output: &Path) -> io::Result<OutputTimes> {
    let rotate_by = match spec.rotation {
        None => UNROTATED,
        Some(Rotation { keeps_offsets: false, .. }) => return Ok(OutputTimes::default()),
        Some(Rotation { stdout, stderr, .. }) => {
            let max_bytes = stdout.max_bytes.max(stderr.max_bytes) / TIMES_SIZE_RATIO;
            RotateBy { max_bytes, keep: MAX_TIMES_SEGMENTS }
        }
    };
    OutputFile::of_spec(spec, &output.with_file_name(OUTPUT_TIMES), rotate_by, None).map(OutputTimes::new)
}

/// Creates a FIFO and returns its two ends, the keeper's first.
fn make_fifo(directory: &OwnedFd, name: &str) -> io::Result<(OwnedFd, OwnedFd)> {
    mknodat(directory, name, FileType::Fifo, Mode::empty(), 0)?;
    // Independent of the umask.
    chmodat(directory, name, Mode::from_raw_mode(PIPE_MODE), AtFlags::empty())?;
    let open = |flags| openat(directory, name, flags | OFlags::CLOEXEC, Mode::empty());
    // Opened for reading and writing, so that it doesn't close when all writers are gone: others may come later.
    let keeper_end = open(OFlags::RDWR)?;
    Ok((keeper_end, open(OFlags::WRONLY)?))
}

impl OutputFiles {
    /// Descriptors to poll: the pipes that are open.
    pub(crate) fn sources(&self) -> impl Iterator<Item = (usize, BorrowedFd<'_>)> {
        let files = self.files.iter().enumerate();
        files.filter_map(|(index, output)| Some((index, output.pipe.as_ref()?.as_fd())))
    }

    /// Writes the available output of one pipe.
    pub(crate) fn pump(&mut self, index: usize) {
        if let Some(output) = self.files.get_mut(index) {
            output.pump(CHUNKS_PER_TURN, &mut self.times);
        }
    }

    /// Writes the available output of another pipe to the standard error. Returns whether that pipe is still open.
    pub(crate) fn pump_errors(&mut self, pipe: &OwnedFd) -> bool {
        read_chunks(pipe, CHUNKS_PER_TURN, |bytes| self.write_errors(bytes))
    }

    /// Writes to the standard error, or to the only file of a terminal.
    pub(crate) fn write_errors(&mut self, bytes: &[u8]) {
        if let Some(output) = self.files.last_mut() {
            output.write_timed(bytes, &mut self.times);
        }
    }

    /// Makes the terminal the source of the only output file.
    pub(crate) fn take_terminal(&mut self, terminal: OwnedFd) {
        if let Some(output) = self.files.first_mut() {
            output.pipe = Some(terminal);
        }
    }

    /// Writes the remaining output after the command has exited.
    pub(crate) fn finish(&mut self) {
        self.files.iter_mut().for_each(|output| output.pump(MAX_FINAL_CHUNKS, &mut self.times));
    }
}

/// Passes up to `chunks` reads of a non-blocking pipe to `write`. Returns whether the pipe is still open.
fn read_chunks(pipe: &OwnedFd, chunks: usize, mut write: impl FnMut(&[u8])) -> bool {
    let mut bytes = [0; CHUNK];
    for _ in 0..chunks {
        match rustix::io::read(pipe, &mut bytes) {
            // End of a pipe (0), or of a terminal (EIO).
            Ok(0) | Err(Errno::IO) => return false,
            Ok(length) => write(&bytes[..length]),
            Err(Errno::INTR) => {}
            Err(Errno::AGAIN) => break,
            Err(error) => {
                tracing::warn!(%error, "output of the command can't be read");
                return false;
            }
        }
    }
    true
}

/// One pipe and its output file.
pub(crate) struct OutputFile {
    pipe: Option<OwnedFd>,
    directory: OwnedFd,
    name: String,
    by: RotateBy,
    /// Set if rotation keeps the offsets.
    segments: Option<Segments>,
    /// Opened with the first write, as the builder creates the file and sets its owner.
    file: Option<OpenFile>,
    /// Whether a write error was logged already.
    has_logged_error: bool,
}

struct OpenFile {
    file: OwnedFd,
    size: u64,
}

impl OutputFile {
    fn new(path: &Path, inode: Option<Inode>, by: RotateBy, pipe: Option<OwnedFd>) -> io::Result<OutputFile> {
        let name = path.file_name().and_then(|name| name.to_str());
        let (Some(directory), Some(name)) = (path.parent(), name) else {
            return Err(io::Error::other("the output path has no file name"));
        };
        let directory = sandbox::open(directory, inode)?;
        pipe.as_ref().map_or(Ok(()), |pipe| rustix::io::ioctl_fionbio(pipe, true))?;
        let by = RotateBy { max_bytes: by.max_bytes.max(MIN_FILE_BYTES), ..by };
        Ok(OutputFile {
            pipe,
            directory,
            name: name.to_owned(),
            by,
            segments: None,
            file: None,
            has_logged_error: false,
        })
    }

    /// An output file in the spec's sandbox, with segments if the spec's rotation keeps offsets.
    fn of_spec(
        spec: &ContainerSpec,
        path: &Path,
        by: RotateBy,
        pipe: Option<OwnedFd>,
    ) -> io::Result<OutputFile> {
        let segments = spec.rotation.is_some_and(|rotation| rotation.keeps_offsets).then(Segments::default);
        Ok(OutputFile { segments, ..OutputFile::new(path, spec.sandbox_inode, by, pipe)? })
    }

    /// Copies up to `chunks` reads from the pipe to the file, without blocking on the pipe.
    fn pump(&mut self, chunks: usize, times: &mut OutputTimes) {
        let Some(pipe) = self.pipe.take() else { return };
        let is_open = read_chunks(&pipe, chunks, |bytes| self.write_timed(bytes, times));
        self.pipe = is_open.then_some(pipe);
    }

    fn write_timed(&mut self, bytes: &[u8], times: &mut OutputTimes) {
        times.record(self);
        if let Err(error) = self.write(bytes)
            && !std::mem::replace(&mut self.has_logged_error, true)
        {
            tracing::warn!(%error, "output of the command is lost: can't write {}", self.name);
        }
    }

    pub(super) fn name(&self) -> &str {
        &self.name
    }

    /// Offsets of the output in segments. The current file starts at their end.
    pub(super) fn rotated(&self) -> Range<u64> {
        self.segments.as_ref().map_or(0..0, |segments| segments.start()..segments.end())
    }

    pub(super) fn remove_segment(&mut self, start: u64) {
        if let Some(segments) = &mut self.segments {
            segments.remove(&self.directory, &self.name, start);
        }
    }

    /// Offset of the next byte. The command, or a program that rotates logs, may have truncated the file.
    pub(super) fn next_offset(&mut self) -> io::Result<u64> {
        let open = self.take_file()?;
        let stat = fstat(&self.file.insert(open).file)?;
        Ok(self.rotated().end.saturating_add(u64::try_from(stat.st_size).unwrap_or(0)))
    }

    /// Takes the open file out of `self.file`, or opens it. The caller puts it back.
    fn take_file(&mut self) -> io::Result<OpenFile> {
        self.file.take().map_or_else(|| self.open(), Ok)
    }

    /// Appends output, and rotates the file first if the output would exceed its size limit.
    pub(super) fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        let length = u64::try_from(bytes.len()).unwrap_or(u64::MAX);
        let open = self.take_file()?;
        let size = self.file.insert(open).size;
        if size == 0 || size.saturating_add(length) <= self.by.max_bytes {
            return self.append(bytes);
        }
        // A segment ends with a whole line if possible, so that the oldest one starts with a whole line.
        let newline =
            if self.segments.is_some() { bytes.iter().position(|byte| *byte == b'\n') } else { None };
        let (line_end, rest) = bytes.split_at(newline.map_or(0, |at| at + 1));
        // Rotation frees space, so it follows even a failed write.
        let appended = self.append(line_end);
        let full_file = self.take_file()?;
        self.file = Some(self.rotate(full_file)?);
        self.append(rest).and(appended)
    }

    fn append(&mut self, mut bytes: &[u8]) -> io::Result<()> {
        let open = self.take_file()?;
        let open = self.file.insert(open);
        while !bytes.is_empty() {
            match rustix::io::write(&open.file, bytes) {
                Ok(written) => {
                    open.size = open.size.saturating_add(u64::try_from(written).unwrap_or(0));
                    bytes = &bytes[written..];
                }
                Err(Errno::INTR) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    /// Opens the existing file if it is a regular one, otherwise creates a new one.
    fn open(&self) -> io::Result<OpenFile> {
        // NONBLOCK: opening a FIFO of that name must not wait for a reader.
        let flags = OFlags::WRONLY | OFlags::APPEND | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
        match openat(&self.directory, &self.name, flags | OFlags::NOCTTY, Mode::empty()) {
            Ok(file) => {
                // A second hard link could belong to a file outside of the sandbox.
                let stat = fstat(&file)?;
                if FileType::from_raw_mode(stat.st_mode) == FileType::RegularFile && stat.st_nlink == 1 {
                    return Ok(OpenFile { file, size: u64::try_from(stat.st_size).unwrap_or(0) });
                }
            }
            Err(Errno::NOENT | Errno::LOOP | Errno::NXIO | Errno::ISDIR) => {}
            Err(error) => return Err(error.into()),
        }
        // The command may have replaced the file by something else, which is removed.
        let _ = rustix::fs::unlinkat(&self.directory, &self.name, AtFlags::empty());
        self.create()
    }

    /// Creates a file exclusively, with the owner of the sandbox.
    fn create(&self) -> io::Result<OpenFile> {
        let flags = OFlags::WRONLY | OFlags::APPEND | OFlags::CREATE | OFlags::EXCL | OFlags::NOFOLLOW;
        let mode = Mode::from_raw_mode(0o644);
        let file = openat(&self.directory, &self.name, flags | OFlags::CLOEXEC, mode)?;
        let owner = rustix::fs::statat(&self.directory, "", AtFlags::EMPTY_PATH)?;
        chown(&file, "", (owner.st_uid, owner.st_gid))?;
        Ok(OpenFile { file, size: 0 })
    }

    /// Renames the full file to the newest old one, and creates a new one.
    fn rotate(&mut self, full_file: OpenFile) -> io::Result<OpenFile> {
        if let Some(segments) = &mut self.segments {
            let size = u64::try_from(fstat(&full_file.file)?.st_size).unwrap_or(0);
            if segments.push(&self.directory, &self.name, size, self.by.keep).is_ok() {
                return self.open();
            }
        } else if self.by.keep > 0 {
            // As logrotate does: `NAME.1` becomes `NAME.2` and so on, and the full file becomes `NAME.1`.
            let numbered_name = |n: u32| format!("{}.{n}", self.name);
            for n in (1..self.by.keep).rev() {
                // Most of these don't exist yet. Renaming never follows a link.
                let _ = rustix::fs::renameat(
                    &self.directory,
                    numbered_name(n),
                    &self.directory,
                    numbered_name(n + 1),
                );
            }
            let _ = rustix::fs::renameat(&self.directory, &self.name, &self.directory, numbered_name(1));
        }

        // Removes the full file if no old one is kept, or an entry that the command has put there.
        let _ = rustix::fs::unlinkat(&self.directory, &self.name, AtFlags::empty());
        self.create().or_else(|_| {
            // A directory has that name. The open file is truncated and used again.
            rustix::fs::ftruncate(&full_file.file, 0)?;
            Ok(OpenFile { size: 0, ..full_file })
        })
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use super::*;

    struct TestOutput {
        dir: tempfile::TempDir,
        output: OutputFile,
        end: OwnedFd,
    }

    fn test_output(keep: u32) -> TestOutput {
        let dir = tempfile::tempdir().unwrap();
        let by = RotateBy { max_bytes: 1, keep };
        let (pipe, end) = pipe_with(PipeFlags::CLOEXEC).unwrap();
        let output = OutputFile::new(&dir.path().join("out"), None, by, Some(pipe)).unwrap();
        TestOutput { dir, output, end }
    }

    impl TestOutput {
        /// Writes a page of one letter to the pipe.
        fn write_page(&mut self, letter: u8) {
            rustix::io::write(&self.end, &[letter; 4096]).unwrap();
            self.output.pump(CHUNKS_PER_TURN, &mut OutputTimes::default());
        }

        /// The first letter of each file; `-` for entries that aren't files.
        fn files(&self) -> String {
            let mut all: Vec<String> = fs::read_dir(self.dir.path())
                .unwrap()
                .map(|entry| {
                    let entry = entry.unwrap();
                    let name = entry.file_name().into_string().unwrap();
                    let letter = if entry.file_type().unwrap().is_file() {
                        fs::read(entry.path()).unwrap().first().map_or('_', |byte| char::from(*byte))
                    } else {
                        '-'
                    };
                    format!("{name}={letter}")
                })
                .collect();
            all.sort_by(|a, b| a.split('=').next().cmp(&b.split('=').next()));
            all.join(" ")
        }
    }

    #[test]
    fn logs_are_rotated_and_the_oldest_removed() {
        let mut it = test_output(2);
        let mut seen = Vec::new();
        for letter in *b"abcd" {
            it.write_page(letter);
            seen.push(it.files());
        }
        assert_eq!(seen, ["out=a", "out=b out.1=a", "out=c out.1=b out.2=a", "out=d out.1=c out.2=b"]);
        assert!(it.dir.path().read_dir().unwrap().all(|e| e.unwrap().metadata().unwrap().len() <= 4096));
    }

    #[test]
    fn rotation_without_backups_keeps_only_the_newest_output() {
        let mut it = test_output(0);
        (*b"abc").into_iter().for_each(|letter| it.write_page(letter));
        assert_eq!(it.files(), "out=c");
    }

    #[test]
    fn an_existing_file_is_appended_to_and_its_size_counts() {
        let mut it = test_output(1);
        fs::write(it.dir.path().join("out"), "x").unwrap();
        rustix::io::write(&it.end, b"y").unwrap();
        it.output.pump(CHUNKS_PER_TURN, &mut OutputTimes::default());
        assert_eq!(fs::read_to_string(it.dir.path().join("out")).unwrap(), "xy");
        it.write_page(b'a');
        assert_eq!(it.files(), "out=a out.1=x");
    }

    #[test]
    fn segments_are_not_moved_through_a_symlink() {
        let other = tempfile::tempdir().unwrap();
        let mut it = test_output(1);
        it.output.segments = Some(Segments::default());
        symlink(other.path(), it.dir.path().join("out.rotated")).unwrap();
        (*b"abc").into_iter().for_each(|letter| it.write_page(letter));
        assert_eq!(it.files(), "out=c out.rotated=-");
        assert_eq!(other.path().read_dir().unwrap().count(), 0);
    }

    #[test]
    fn time_index_covers_the_kept_output_and_stays_small() {
        let dir = tempfile::tempdir().unwrap();
        let file = |name: &str, keep| OutputFile {
            segments: Some(Segments::default()),
            ..OutputFile::new(&dir.path().join(name), None, RotateBy { max_bytes: 1, keep }, None).unwrap()
        };
        let mut times = OutputTimes::new(file(OUTPUT_TIMES, MAX_TIMES_SEGMENTS));
        let mut outputs = ["quiet", "a", "b"].map(|name| file(name, 2));
        for at in [0].into_iter().chain([1, 2].repeat(5000)) {
            times.record(&mut outputs[at]);
            outputs[at].write(format!("{:49}\n", "").as_bytes()).unwrap();
        }
        let segments = dir.path().join(".output_times.rotated").read_dir().unwrap();
        let paths = segments.map(|entry| entry.unwrap().path()).chain([dir.path().join(OUTPUT_TIMES)]);
        let index: String = paths.map(|path| fs::read_to_string(path).unwrap()).collect();
        assert!(index.len() < 40_000, "{}", index.len());
        for output in &mut outputs {
            for offset in (output.rotated().start..output.next_offset().unwrap()).step_by(50) {
                assert!(index.contains(&format!(" {offset} {}\n", output.name)), "{offset} {}", output.name);
            }
        }
    }

    /// K23: the command replaces its output by a file that it wants the keeper to write to.
    #[test]
    fn output_is_never_written_to_symlinks_fifos_or_directories() {
        let other = tempfile::tempdir().unwrap();
        let canary = other.path().join("canary");
        fs::write(&canary, "kept").unwrap();
        let mut it = test_output(1);
        it.write_page(b'a');
        let at = |name: &str| it.dir.path().join(name);
        fs::remove_file(at("out")).unwrap();
        symlink(&canary, at("out")).unwrap();
        symlink(&canary, at("out.1")).unwrap();
        it.write_page(b'b');
        assert_eq!(it.files(), "out=b out.1=-");
        let fifo = it.dir.path().join("out");
        fs::remove_file(&fifo).unwrap();
        rustix::fs::mknodat(rustix::fs::CWD, &fifo, FileType::Fifo, Mode::RWXU, 0).unwrap();
        it.write_page(b'c');
        assert_eq!(it.files(), "out=c out.1=-");
        // A directory can't be removed: the keeper continues with its open file, which has another name, within the size
        // limit.
        fs::remove_file(&fifo).unwrap();
        fs::remove_file(it.dir.path().join("out.1")).unwrap();
        fs::create_dir_all(it.dir.path().join("out/full")).unwrap();
        fs::create_dir_all(it.dir.path().join("out.1/full")).unwrap();
        it.write_page(b'd');
        it.write_page(b'e');
        assert_eq!(it.files(), "out=- out.1=-");
        assert_eq!(fs::read_to_string(canary).unwrap(), "kept");
    }

    #[test]
    fn a_link_to_another_file_is_not_appended_to() {
        let other = tempfile::tempdir().unwrap();
        let canary = other.path().join("canary");
        fs::write(&canary, "kept").unwrap();
        for hard in [true, false] {
            let mut it = test_output(1);
            let out = it.dir.path().join("out");
            if hard {
                fs::hard_link(&canary, &out).unwrap();
            } else {
                symlink(&canary, &out).unwrap();
            }
            it.write_page(b'a');
            assert_eq!(it.files(), "out=a");
        }
        assert_eq!(fs::read_to_string(canary).unwrap(), "kept");
    }

    #[test]
    fn stdout_and_stderr_write_order_is_recorded() {
        let dir = tempfile::tempdir().unwrap();
        let file = |name: &str| {
            let (pipe, end) = pipe_with(PipeFlags::CLOEXEC).unwrap();
            (OutputFile::new(&dir.path().join(name), None, UNROTATED, Some(pipe)).unwrap(), end)
        };
        let ((stdout, out), (stderr, errors)) = (file("stdout"), file("stderr"));
        let times = OutputFile::new(&dir.path().join(OUTPUT_TIMES), None, UNROTATED, None).unwrap();
        let mut outputs = OutputFiles { files: vec![stdout, stderr], times: OutputTimes::new(times) };
        for (at, end, text) in [(0, &out, "ab"), (0, &out, "c"), (1, &errors, "oops"), (0, &out, "d")] {
            rustix::io::write(end, text.as_bytes()).unwrap();
            outputs.pump(at);
        }
        fs::write(dir.path().join("stderr"), "").unwrap();
        rustix::io::write(&errors, b"again").unwrap();
        outputs.pump(1);
        let text = fs::read_to_string(dir.path().join(OUTPUT_TIMES)).unwrap();
        let lines: Vec<&str> = text.lines().map(|line| line.split_once(' ').unwrap().1).collect();
        assert_eq!(lines, ["0 stdout", "0 stderr", "3 stdout", "0 stderr"]);
        assert!(text.lines().all(|line| line.split(' ').next().unwrap().parse::<u64>().is_ok()));
    }

    #[test]
    fn remaining_output_is_written_at_the_end() {
        let it = test_output(0);
        rustix::io::write(&it.end, &[b'x'; 4000]).unwrap();
        let mut outputs = OutputFiles { files: vec![it.output], times: OutputTimes::default() };
        assert_eq!(outputs.sources().count(), 1);
        drop(it.end);
        outputs.finish();
        assert_eq!(fs::metadata(it.dir.path().join("out")).unwrap().len(), 4000);
        assert_eq!(outputs.sources().count(), 0);
    }
}
