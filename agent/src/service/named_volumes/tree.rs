//! Reads and writes files in a volume that containers may be changing. No symlink is followed.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Read};
use std::ops::Range;
use std::os::fd::{AsFd, AsRawFd as _, OwnedFd};
use std::os::unix::fs::{MetadataExt as _, fchown};
use std::path::{Component, Path, PathBuf};

use model::project_files::{DIRECTORY_BITS, Owner};
use rustix::fs::{
    AtFlags, Mode, OFlags, Stat, fchmod, fstat, fsync, linkat, mkdirat, openat, readlinkat, renameat, syncfs,
    unlinkat,
};
use rustix::io::Errno;

pub(super) const NO_LINK: OFlags = OFlags::NOFOLLOW.union(OFlags::CLOEXEC);
/// An entry counts once more against a limit for each such number of directories above it.
const MAX_FREE_DEPTH: usize = 16;
/// What a crash during a copy has left in a volume, up to 74e92c32f.
const TEMPORARY: &str = ".tepui-copy";
/// Up to this many changes are flushed one by one, since flushing a file system also waits for all its other writers.
const MAX_SINGLE_SYNCS: usize = 100;

/// What a volume has at a path.
pub(super) enum Found<T> {
    Nothing,
    File(T),
    /// A directory, a link or a large file, or something else in place of a parent directory.
    Other,
}

/// The mode and owner of a file that is written.
#[derive(Clone, Copy)]
pub(super) enum Access {
    /// Those of the file that it replaces. A new one gets this mode, and the owner of its directory.
    Inherited { is_executable: bool, default: u32 },
    /// Without an owner, it gets that of its directory.
    Exact { mode: u32, owner: Option<(u32, u32)> },
}

impl Access {
    /// Sets the owner and mode of a file. `replaced` is the stat of the file that it takes the place of, if any.
    pub fn apply(self, file: &File, replaced: Option<Stat>, parent: &OwnedFd) -> io::Result<()> {
        let parent_owner = fstat(parent).map(|stat| (stat.st_uid, stat.st_gid))?;
        let (mode, (uid, gid)) = match self {
            Access::Exact { mode, owner } => (mode, owner.unwrap_or(parent_owner)),
            Access::Inherited { is_executable, default } => {
                let mode = replaced.map_or(default, |old| old.st_mode) & 0o666;
                // Whoever may read an executable file may execute it.
                let mode = if is_executable { mode | ((mode & 0o444) >> 2) } else { mode };
                (mode, replaced.map_or(parent_owner, |old| (old.st_uid, old.st_gid)))
            }
        };
        fchown(file, Some(uid), Some(gid))?;
        Ok(fchmod(file, Mode::from_raw_mode(mode))?)
    }
}

pub(super) struct Tree {
    root: OwnedFd,
    /// Whether changes reach the disk only with [`Tree::sync_all`].
    is_bulk: bool,
}

impl Tree {
    pub fn open(directory: &Path) -> io::Result<Tree> {
        Ok(Tree { root: File::open(directory)?.into(), is_bulk: false })
    }

    /// The same tree for this many changes, which must end with [`Tree::sync_all`].
    pub fn for_changes(&self, count: usize) -> io::Result<Tree> {
        Ok(Tree { root: self.root.try_clone()?, is_bulk: count > MAX_SINGLE_SYNCS })
    }

    /// Flushes a changed file or directory, unless [`Tree::sync_all`] will.
    pub fn sync(&self, changed: impl AsFd) -> io::Result<()> {
        if !self.is_bulk {
            fsync(changed)?;
        }
        Ok(())
    }

    pub fn sync_all(&self) -> io::Result<()> {
        if self.is_bulk {
            syncfs(&self.root)?;
        }
        Ok(())
    }

    /// Opens a directory. With `creates`, missing ones are created for the owner of their parent.
    pub fn directory(&self, path: &Path, creates: bool) -> io::Result<OwnedFd> {
        let mut parent = self.root.try_clone()?;
        for part in path.components() {
            let Component::Normal(name) = part else { return Err(Errno::INVAL.into()) };
            let mode = Mode::from_raw_mode(0o755);
            let is_new = creates
                && match mkdirat(&parent, name, mode) {
                    Ok(()) => true,
                    Err(Errno::EXIST) => false,
                    Err(errno) => return Err(errno.into()),
                };
            let child = openat(&parent, name, NO_LINK | OFlags::DIRECTORY, Mode::empty())?;
            if is_new {
                let parent_stat = fstat(&parent)?;
                fchown(&child, Some(parent_stat.st_uid), Some(parent_stat.st_gid))?;
                fchmod(&child, mode)?;
                self.sync(&parent)?;
            }
            parent = child;
        }
        Ok(parent)
    }

    /// Opens the parent directory of a path, and returns it with the file's name.
    pub fn parent<'a>(&self, path: &'a Path, creates: bool) -> io::Result<(OwnedFd, &'a OsStr)> {
        let (parent, name) = path.parent().zip(path.file_name()).ok_or(Errno::INVAL)?;
        Ok((self.directory(parent, creates)?, name))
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
        let metadata = file.metadata()?;
        if !metadata.is_file() || metadata.size() > limit {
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

    /// Changes the mode and owner of a regular file, if there is one.
    pub fn set_access(&self, path: &str, access: Access) -> io::Result<()> {
        let apply = |file: io::Take<File>| {
            access.apply(
                file.get_ref(),
                Some(fstat(file.get_ref())?),
                &self.parent(Path::new(path), false)?.0,
            )
        };
        self.read_with(path, u64::MAX, apply).map(drop)
    }

    /// Gives a directory the project's mode and owner, but only in place of the defaults, so a container's choice stays.
    pub fn initialize_access(&self, path: &Path, owner: Owner, keeps_owner: bool) -> io::Result<()> {
        let directory = match self.directory(path, false) {
            Err(error) if is_obstructed(&error) || error.kind() == io::ErrorKind::NotFound => return Ok(()),
            opened => opened?,
        };
        let stat = fstat(&directory)?;
        if keeps_owner && stat.st_uid == 0 {
            fchown(&directory, Some(owner.uid), Some(owner.gid))?;
        }
        if let Some(mode) = owner.directory_mode
            && stat.st_mode & DIRECTORY_BITS == 0o755
        {
            fchmod(&directory, Mode::from_raw_mode(mode & DIRECTORY_BITS))?;
        }
        Ok(())
    }

    /// Hard-links files and symlinks into the directory `below` of another tree. Those that are gone are skipped.
    pub fn link_all(&self, paths: &[&String], into: &Tree, below: &str) -> io::Result<()> {
        let into = into.for_changes(paths.len())?;
        let mut parents = BTreeSet::new();
        for path in paths {
            let link_path = Path::new(below).join(path);
            let (to, _) = into.parent(&link_path, true)?;
            let linked = self
                .parent(Path::new(path), false)
                .and_then(|(from, name)| Ok(linkat(from, name, to, name, AtFlags::empty())?));
            match linked {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => parents.extend(link_path.parent().map(Path::to_owned)),
            }
        }
        parents.iter().try_for_each(|parent| into.sync(into.directory(parent, false)?))?;
        into.sync_all()
    }

    /// Whether the tree has a non-directory whose path `is_wanted`. Fails after `limit` entries; deep ones count several times.
    pub fn has_file(&self, limit: usize, mut is_wanted: impl FnMut(&str) -> bool) -> io::Result<bool> {
        let mut pending = vec![PathBuf::new()];
        let mut budget = limit;
        while let Some(parent) = pending.pop() {
            let directory = self.directory(&parent, false)?;
            for entry in std::fs::read_dir(format!("/proc/self/fd/{}", directory.as_raw_fd()))? {
                let entry = entry?;
                let path = parent.join(entry.file_name());
                let cost = parent.components().count().div_ceil(MAX_FREE_DEPTH).max(1);
                budget = budget.checked_sub(cost).ok_or(Errno::TOOBIG)?;
                if entry.file_type()?.is_dir() {
                    pending.push(path);
                } else if entry.file_name() != TEMPORARY && path.to_str().is_none_or(&mut is_wanted) {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// Appends a suffix to the name of what is at a path, or in place of one of its parent directories.
    pub fn move_aside(&self, path: &Path, suffix: &str) -> io::Result<()> {
        let (parent, name) = match self.parent(path, false) {
            Err(error) if is_obstructed(&error) => {
                return self.move_aside(path.parent().ok_or(error)?, suffix);
            }
            found => found?,
        };
        let mut new_name = name.to_owned();
        new_name.push(suffix);
        Ok(renameat(&parent, name, &parent, &new_name)?)
    }

    /// Whether [removing](Self::remove) these files makes way for a file where there is [`Found::Other`].
    pub fn is_cleared_by(&self, path: &str, removed: &BTreeSet<String>) -> io::Result<bool> {
        if Path::new(path)
            .ancestors()
            .filter_map(Path::to_str)
            .any(|ancestor_path| removed.contains(ancestor_path))
        {
            return Ok(true);
        }
        let chains = removed.range(inside(path)).flat_map(|file| Path::new(file).ancestors());
        let gone: BTreeSet<&Path> = chains.filter(|ancestor| ancestor.starts_with(path)).collect();
        let parents: BTreeSet<&Path> = gone.iter().filter_map(|gone_path| gone_path.parent()).collect();
        // Each directory on the way must contain nothing but entries that are removed.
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
            self.sync(&parent)
        };
        unlink(Path::new(path), AtFlags::empty())?;
        // This stops at the first directory that isn't empty.
        let _ =
            Path::new(path).ancestors().skip(1).try_for_each(|ancestor| unlink(ancestor, AtFlags::REMOVEDIR));
        Ok(())
    }
}

/// The range of all paths below a directory, for a sorted map. In ASCII, `0` is the character after `/`.
pub(super) fn inside(directory: &str) -> Range<String> {
    format!("{directory}/")..format!("{directory}0")
}

/// Whether a file or a link is where a directory was expected.
pub(super) fn is_obstructed(error: &io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::NOTDIR | Errno::LOOP))
}
