//! Measures the disk usage of a directory: the blocks of everything below it, as `du` counts them.
//!
//! The directory belongs to a task, which may create anything there and change it meanwhile. So links are not followed,
//! mounts are not entered, every directory is opened relative to its parent, and the walk is limited in depth and in
//! entries.

use std::collections::BTreeSet;
use std::os::fd::OwnedFd;
use std::path::Path;

use rustix::fs::{AtFlags, Dir, FileType, Mode, OFlags, ResolveFlags, Stat};
use rustix::io::Errno;

/// Maximum number of nested directories; each needs an open descriptor.
const MAX_DEPTH: usize = 128;
/// Maximum number of files and directories that are counted.
const MAX_ENTRIES: usize = 2_000_000;
/// What an empty file counts as, if inodes are counted.
pub(super) const INODE_BYTES: u64 = 4096;

/// Why a directory could not be measured.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub(crate) enum MeasureError {
    /// Too deep to measure.
    #[error("directories are nested more than {MAX_DEPTH} deep")]
    TooDeep,
    /// Too many files to measure.
    #[error("there are more than {MAX_ENTRIES} files")]
    TooMany,
    /// The directory doesn't exist (anymore).
    #[error("it is gone")]
    Gone,
    #[error("{0}")]
    Io(Errno),
}

/// What files take of a file system.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct Content {
    pub(super) bytes: u64,
    pub(super) inodes: u64,
}

impl Content {
    /// A file counts at most its length in whole blocks: XFS can preallocate 128 MB for a small append.
    pub(super) fn file(allocated: u64, length: u64) -> Content {
        Content { bytes: allocated.min(length.next_multiple_of(INODE_BYTES)), inodes: 1 }
    }

    pub(super) fn add(&mut self, other: Content) {
        self.bytes = self.bytes.saturating_add(other.bytes);
        self.inodes += other.inodes;
    }
}

/// The result of a walk.
#[derive(Default)]
pub(super) struct Tally {
    /// The bytes of all blocks.
    pub(super) allocated: u64,
    pub(super) content: Content,
    /// Whether directories were left out for their depth.
    pub(super) is_too_deep: bool,
}

impl Tally {
    fn total(&self) -> Result<u64, MeasureError> {
        if self.is_too_deep { Err(MeasureError::TooDeep) } else { Ok(self.allocated) }
    }
}

/// The disk usage of a directory and everything below it, in bytes.
pub(crate) fn measure(directory: &Path) -> Result<u64, MeasureError> {
    measure_up_to(directory, MAX_DEPTH, MAX_ENTRIES)
}

fn measure_up_to(directory: &Path, max_depth: usize, max_entries: usize) -> Result<u64, MeasureError> {
    walk_tree(directory, max_depth, max_entries, 0)?.total()
}

/// Like [`measure`], for any number of files, each of which counts as at least [`INODE_BYTES`].
pub(crate) fn measure_with_inodes(directory: &Path) -> Result<u64, MeasureError> {
    tally(directory)?.total()
}

/// Like [`measure_with_inodes`], with all that the walk has found.
pub(super) fn tally(directory: &Path) -> Result<Tally, MeasureError> {
    walk_tree(directory, MAX_DEPTH, usize::MAX, INODE_BYTES)
}

/// Each entry adds at least `min_bytes` to the allocated bytes.
fn walk_tree(
    directory: &Path,
    max_depth: usize,
    max_entries: usize,
    min_bytes: u64,
) -> Result<Tally, MeasureError> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let root = rustix::fs::open(directory, flags, Mode::empty()).map_err(open_error)?;
    let stat = rustix::fs::fstat(&root).map_err(MeasureError::Io)?;
    let tally = Tally::default();
    let mut walk = Walk { tally, min_bytes, entries: max_entries, linked: BTreeSet::new(), open: Vec::new() };
    walk.count(&stat)?;
    walk.enter(root)?;

    while let Some(current) = walk.open.last_mut() {
        let Some(entry) = current.read() else {
            walk.open.pop();
            continue;
        };
        let entry = entry.map_err(MeasureError::Io)?;
        let name = entry.file_name();
        if matches!(name.to_bytes(), b"." | b"..") {
            continue;
        }

        let parent = current.fd().map_err(MeasureError::Io)?;
        // Files that were deleted meanwhile are skipped.
        let Ok(stat) = rustix::fs::statat(parent, name, AtFlags::SYMLINK_NOFOLLOW) else { continue };
        if FileType::from_raw_mode(stat.st_mode) != FileType::Directory {
            walk.count(&stat)?;
            continue;
        }

        // Mount points are skipped, since the task can't create them.
        let Some(inner) = inner(parent, name)? else { continue };
        walk.count(&stat)?;
        if walk.open.len() >= max_depth {
            walk.tally.is_too_deep = true;
            continue;
        }
        walk.enter(inner)?;
    }

    Ok(walk.tally)
}

/// Opens a subdirectory; none if it is gone, was replaced, or is a mount point.
fn inner(parent: impl std::os::fd::AsFd, name: &std::ffi::CStr) -> Result<Option<OwnedFd>, MeasureError> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let resolve = ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS | ResolveFlags::NO_XDEV;
    match rustix::fs::openat2(parent, name, flags, Mode::empty(), resolve) {
        Ok(directory) => Ok(Some(directory)),
        Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP | Errno::XDEV) => Ok(None),
        Err(error) => Err(MeasureError::Io(error)),
    }
}

fn open_error(error: Errno) -> MeasureError {
    match error {
        Errno::NOENT | Errno::NOTDIR | Errno::LOOP => MeasureError::Gone,
        other => MeasureError::Io(other),
    }
}

/// State of the walk.
struct Walk {
    tally: Tally,
    /// Bytes that each file counts at least.
    min_bytes: u64,
    /// Entries that may still be counted.
    entries: usize,
    /// Files with several hard links that were counted.
    linked: BTreeSet<(u64, u64)>,
    /// Open directories, from the outermost to the current one.
    open: Vec<Dir>,
}

impl Walk {
    fn enter(&mut self, directory: OwnedFd) -> Result<(), MeasureError> {
        self.open.push(Dir::new(directory).map_err(MeasureError::Io)?);
        Ok(())
    }

    /// Adds the blocks of one entry. Fails once there are too many entries.
    fn count(&mut self, stat: &Stat) -> Result<(), MeasureError> {
        self.entries = self.entries.checked_sub(1).ok_or(MeasureError::TooMany)?;
        let is_directory = FileType::from_raw_mode(stat.st_mode) == FileType::Directory;
        // A file with several hard links counts only the first time.
        if is_directory || stat.st_nlink < 2 || self.linked.insert((stat.st_dev, stat.st_ino)) {
            let allocated = u64::try_from(stat.st_blocks).unwrap_or(0).saturating_mul(512);
            self.tally.allocated = self.tally.allocated.saturating_add(allocated.max(self.min_bytes));
            self.tally.content.add(Content::file(allocated, u64::try_from(stat.st_size).unwrap_or(0)));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;
    use std::os::unix::fs::symlink;

    /// The result of the program `du`.
    fn du(directory: &Path) -> u64 {
        let output =
            std::process::Command::new("du").args(["-s", "--block-size=1"]).arg(directory).output().unwrap();
        let text = String::from_utf8(output.stdout).unwrap();
        text.split_whitespace().next().unwrap().parse().unwrap()
    }

    #[test]
    fn disk_usage_matches_du() {
        let dir = tempfile::tempdir().unwrap();
        let at = |name: &str| dir.path().join(name);
        fs::create_dir_all(at("a/b/c")).unwrap();
        fs::write(at("a/one"), vec![1; 300_000]).unwrap();
        fs::hard_link(at("a/one"), at("a/b/two")).unwrap();
        fs::write(at("a/b/c/small"), "x").unwrap();
        fs::File::create(at("sparse")).unwrap().set_len(1 << 40).unwrap();
        symlink("/usr", at("link")).unwrap();
        symlink("..", at("a/loop")).unwrap();
        let measured = measure(dir.path()).unwrap();
        assert_eq!(measured, du(dir.path()));
        assert!((300_000..400_000).contains(&measured), "{measured}");

        let content = tally(dir.path()).unwrap().content;
        assert!(content.inodes == 9 && (300_000..=measured).contains(&content.bytes), "{content:?}");
        assert_eq!(Content::file(128 << 20, 5000).bytes, 8192);
    }

    #[test]
    fn symlink_targets_are_not_measured() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("file"), "x").unwrap();
        symlink(dir.path(), dir.path().join("itself")).unwrap();
        assert_eq!(measure(&dir.path().join("itself")), Err(MeasureError::Gone));
        assert_eq!(measure(&dir.path().join("file")), Err(MeasureError::Gone));
        assert_eq!(measure(&dir.path().join("absent")), Err(MeasureError::Gone));
        assert_eq!(measure(&dir.path().join("itself")), Err(MeasureError::Gone));
    }

    #[test]
    fn hostile_directory_trees_abort_the_walk() {
        let dir = tempfile::tempdir().unwrap();
        let mut deep = dir.path().to_owned();
        for _ in 0..10 {
            deep.push("d");
        }
        fs::create_dir_all(&deep).unwrap();
        assert_eq!(measure_up_to(dir.path(), 10, 100), Err(MeasureError::TooDeep));
        assert_eq!(measure_up_to(dir.path(), 11, 10), Err(MeasureError::TooMany));
        assert!(measure_up_to(dir.path(), 11, 11).is_ok());
    }

    #[test]
    #[ignore = "needs root"]
    fn disk_usage_does_not_cross_mount_points() {
        testkit::require_root();
        let dir = tempfile::tempdir().unwrap();
        let other = tempfile::tempdir().unwrap();
        fs::write(other.path().join("large"), vec![1; 1_000_000]).unwrap();
        let point = dir.path().join("point");
        fs::create_dir(&point).unwrap();
        let mounted =
            std::process::Command::new("mount").arg("--bind").arg(other.path()).arg(&point).status();
        assert!(mounted.unwrap().success());
        let measured = measure(dir.path());
        let unmounted = std::process::Command::new("umount").arg(&point).status();
        assert!(unmounted.is_ok_and(|status| status.success()));
        assert!(measured.unwrap() < 100_000);
    }
}
