//! Reads and writes files in a volume that containers may be changing. No symlink is followed.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Read};
use std::ops::Range;
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::os::unix::fs::{MetadataExt as _, fchown};
use std::path::{Component, Path};

use model::CollectTree as _;
use rustix::fs::{
    AtFlags, FileType, Mode, OFlags, fchmod, fstat, fsync, mkdirat, openat, readlinkat, renameat, statat,
    symlinkat, unlinkat,
};
use rustix::io::Errno;

const NO_LINK: OFlags = OFlags::NOFOLLOW.union(OFlags::CLOEXEC);
/// No file of a project is larger: a task's secrets have this size in total.
const MAX_FILE_BYTES: u64 = 512 << 10;
const TEMPORARY: &str = ".tepui-copy";

/// What a volume has at a path.
pub(super) enum Found<T = Vec<u8>> {
    Nothing,
    File(T),
    /// A directory, a link or a large file, or something else in place of a parent directory.
    Other,
}

pub(super) struct Tree(OwnedFd);

impl Tree {
    pub fn open(directory: &Path) -> io::Result<Tree> {
        Ok(Tree(File::open(directory)?.into()))
    }

    /// Opens a directory. With `creates`, missing ones are created for the owner of their parent.
    pub fn directory(&self, path: &Path, creates: bool) -> io::Result<OwnedFd> {
        let mut parent = self.0.try_clone()?;
        for part in path.components() {
            let Component::Normal(name) = part else { return Err(Errno::INVAL.into()) };
            let mode = Mode::from_raw_mode(0o755);
            let is_new = match creates.then(|| mkdirat(&parent, name, mode)) {
                None | Some(Err(Errno::EXIST)) => false,
                Some(created) => created.map(|()| true)?,
            };
            let child = openat(&parent, name, NO_LINK | OFlags::DIRECTORY, Mode::empty())?;
            if is_new {
                let above = fstat(&parent)?;
                fchown(&child, Some(above.st_uid), Some(above.st_gid))?;
                fchmod(&child, mode)?;
                fsync(&parent)?;
            }
            parent = child;
        }
        Ok(parent)
    }

    fn parent<'a>(&self, path: &'a Path, creates: bool) -> io::Result<(OwnedFd, &'a OsStr)> {
        let (parent, name) = path.parent().zip(path.file_name()).ok_or(Errno::INVAL)?;
        Ok((self.directory(parent, creates)?, name))
    }

    pub fn read(&self, path: &str) -> io::Result<Found> {
        self.read_with(path, MAX_FILE_BYTES, |mut file| {
            let mut content = Vec::new();
            file.read_to_end(&mut content).map(|_| content)
        })
    }

    /// Passes a regular file of at most `limit` bytes to `read`.
    pub fn read_with<T>(
        &self,
        path: &str,
        limit: u64,
        read: impl FnOnce(io::Take<File>) -> io::Result<T>,
    ) -> io::Result<Found<T>> {
        let opened = self.parent(Path::new(path), false).and_then(|(parent, name)| {
            // Opening a FIFO or a device would have side effects.
            Ok(File::from(openat(parent, name, NO_LINK | OFlags::PATH, Mode::empty())?))
        });
        let file = match opened {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Found::Nothing),
            Err(error) if is_obstructed(&error) => return Ok(Found::Other),
            opened => opened?,
        };
        let about = file.metadata()?;
        if !about.is_file() || about.size() > limit {
            return Ok(Found::Other);
        }
        // A container's lease on the file must not block the agent.
        let flags = OFlags::NONBLOCK | OFlags::CLOEXEC;
        let readable = rustix::fs::open(format!("/proc/self/fd/{}", file.as_raw_fd()), flags, Mode::empty())?;
        read(File::from(readable).take(limit)).map(Found::File)
    }

    /// The target, if there is a symlink at this path.
    pub fn read_link(&self, path: &str) -> Option<String> {
        let (parent, name) = self.parent(Path::new(path), false).ok()?;
        Some(readlinkat(parent, name, Vec::new()).ok()?.to_string_lossy().into_owned())
    }

    /// Replaces a file by a symlink atomically.
    pub fn write_link(&self, path: &str, target: &str) -> io::Result<()> {
        let (parent, name) = self.parent(Path::new(path), true)?;
        // A crash may have left it.
        let _ = unlinkat(&parent, TEMPORARY, AtFlags::empty());
        symlinkat(target, &parent, TEMPORARY)?;
        renameat(&parent, TEMPORARY, &parent, name)?;
        Ok(fsync(&parent)?)
    }

    /// Replaces a file atomically. It keeps its owner and permissions; a new one gets the owner of its directory.
    pub fn write(&self, path: &str, mut content: impl Read, is_executable: bool) -> io::Result<()> {
        let (parent, name) = self.parent(Path::new(path), true)?;
        let before = statat(&parent, name, AtFlags::SYMLINK_NOFOLLOW).ok();
        let before = before.filter(|old| FileType::from_raw_mode(old.st_mode) == FileType::RegularFile);
        let mode = before.map_or(0o644, |old| old.st_mode & 0o666);
        let owner = before.map_or_else(|| fstat(&parent), Ok)?;
        // A crash may have left it.
        let _ = unlinkat(&parent, TEMPORARY, AtFlags::empty());
        let flags = NO_LINK | OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL;
        let mut file = File::from(openat(&parent, TEMPORARY, flags, Mode::RUSR)?);
        io::copy(&mut content, &mut file)?;
        fchown(&file, Some(owner.st_uid), Some(owner.st_gid))?;
        fchmod(&file, Mode::from_raw_mode(if is_executable { mode | ((mode & 0o444) >> 2) } else { mode }))?;
        file.sync_all()?;
        renameat(&parent, TEMPORARY, &parent, name)?;
        Ok(fsync(&parent)?)
    }

    /// Appends a suffix to the name of what is at a path, or in place of one of its parent directories.
    pub fn move_aside(&self, path: &Path, suffix: &str) -> io::Result<()> {
        let (parent, name) = match self.parent(path, false) {
            Err(error) if is_obstructed(&error) => {
                return self.move_aside(path.parent().ok_or(error)?, suffix);
            }
            found => found?,
        };
        let mut new = name.to_owned();
        new.push(suffix);
        Ok(renameat(&parent, name, &parent, &new)?)
    }

    /// Whether [removing](Self::remove) these files makes way for a file where there is [`Found::Other`].
    pub fn is_cleared_by(&self, path: &str, removed: &BTreeSet<String>) -> io::Result<bool> {
        if Path::new(path).ancestors().filter_map(Path::to_str).any(|above| removed.contains(above)) {
            return Ok(true);
        }
        let chains = removed.range(inside(path)).flat_map(|file| Path::new(file).ancestors());
        let gone: BTreeSet<&Path> = chains.filter(|one| one.starts_with(path)).collect_tree();
        let parents: BTreeSet<&Path> = gone.iter().filter_map(|one| one.parent()).collect_tree();
        for directory in gone.intersection(&parents) {
            let opened = self.directory(directory, false)?;
            for entry in std::fs::read_dir(format!("/proc/self/fd/{}", opened.as_raw_fd()))? {
                if !gone.contains(directory.join(entry?.file_name()).as_path()) {
                    return Ok(false);
                }
            }
        }
        Ok(!gone.is_empty())
    }

    /// Removes a file, and the directories that this leaves empty.
    pub fn remove(&self, path: &str) -> io::Result<()> {
        let unlink = |path: &Path, flags| -> io::Result<()> {
            let (parent, name) = self.parent(path, false)?;
            unlinkat(&parent, name, flags)?;
            Ok(fsync(&parent)?)
        };
        unlink(Path::new(path), AtFlags::empty())?;
        let _ = Path::new(path).ancestors().skip(1).try_for_each(|above| unlink(above, AtFlags::REMOVEDIR));
        Ok(())
    }
}

/// The paths in a directory. `0` is the character after `/`.
pub(super) fn inside(directory: &str) -> Range<String> {
    format!("{directory}/")..format!("{directory}0")
}

/// Whether a file or a link is where a directory was expected.
pub(super) fn is_obstructed(error: &io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::NOTDIR | Errno::LOOP))
}
