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

/// The disk usage of a directory and everything below it, in bytes.
pub(crate) fn measure(directory: &Path) -> Result<u64, MeasureError> {
    measure_up_to(directory, MAX_DEPTH, MAX_ENTRIES)
}

fn measure_up_to(directory: &Path, max_depth: usize, max_entries: usize) -> Result<u64, MeasureError> {
    sum_blocks(directory, max_depth, max_entries, 0)
}

/// Like [`measure`], for any number of files, each of which counts as at least [`INODE_BYTES`].
pub(crate) fn measure_with_inodes(directory: &Path) -> Result<u64, MeasureError> {
    sum_blocks(directory, MAX_DEPTH, usize::MAX, INODE_BYTES / 512)
}

/// Walks a tree and returns its size in bytes. Each entry counts as at least `min_blocks` blocks of 512 bytes.
fn sum_blocks(
    directory: &Path,
    max_depth: usize,
    max_entries: usize,
    min_blocks: u64,
) -> Result<u64, MeasureError> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let root = rustix::fs::open(directory, flags, Mode::empty()).map_err(open_error)?;
    let mut walk =
        Walk { blocks: 0, min_blocks, entries: max_entries, linked: BTreeSet::new(), open: Vec::new() };
    let stat = rustix::fs::fstat(&root).map_err(MeasureError::Io)?;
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
            return Err(MeasureError::TooDeep);
        }
        walk.enter(inner)?;
    }

    Ok(walk.blocks.saturating_mul(512))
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
    /// Blocks of 512 bytes.
    blocks: u64,
    /// Blocks that each file counts at least.
    min_blocks: u64,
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
            self.blocks =
                self.blocks.saturating_add(u64::try_from(stat.st_blocks).unwrap_or(0).max(self.min_blocks));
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
