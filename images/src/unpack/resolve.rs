//! Opens directories of the layer by path, resolved by the kernel inside the layer's root, and creates missing ones.

use std::collections::HashSet;
use std::os::fd::{AsFd, OwnedFd};
use std::rc::Rc;

use rustix::fs::{AtFlags, FileType, Mode, OFlags, ResolveFlags, Stat};
use rustix::io::Errno;

use super::error::UnpackError;
use super::name::{MAX_DEPTH, MAX_PATH_LENGTH};

/// Maximum number of links in a path, as in the kernel.
const MAX_LINKS: usize = 40;
/// Mode of directories that have no entry in the tar.
const DIRECTORY_MODE: Mode = Mode::from_raw_mode(0o755);
/// For a root file system: absolute links are relative to its root.
const IN_ROOT: ResolveFlags =
    ResolveFlags::IN_ROOT.union(ResolveFlags::NO_MAGICLINKS).union(ResolveFlags::NO_XDEV);
/// For an ordinary directory: links that lead out of it are refused.
const BENEATH: ResolveFlags =
    ResolveFlags::BENEATH.union(ResolveFlags::NO_MAGICLINKS).union(ResolveFlags::NO_XDEV);
const OPEN_DIRECTORY: OFlags = OFlags::RDONLY.union(OFlags::DIRECTORY).union(OFlags::CLOEXEC);

/// Opens directories below one root.
pub(super) struct Dirs {
    root: Rc<OwnedFd>,
    identity: (u64, u64),
    /// Flags for resolving paths.
    resolve: ResolveFlags,
    /// The directory opened last, cached because a tar lists its entries directory by directory.
    last: Option<(Vec<u8>, Rc<OwnedFd>)>,
    /// As `last`, for directories reached without links; none if the layer has something else at the path.
    last_plain: Option<(Vec<u8>, Option<Rc<OwnedFd>>)>,
    created: u64,
    /// Inodes of directories that were created without an entry in the tar. Some may have been deleted since, and their
    /// numbers reused for files.
    without_entry: HashSet<u64>,
}

impl Dirs {
    pub(super) fn new(root: OwnedFd) -> Result<Self, UnpackError> {
        let stat = rustix::fs::fstat(&root).map_err(|e| UnpackError::write("look at", "/", e))?;
        let identity = (stat.st_dev, stat.st_ino);
        Ok(Self {
            root: Rc::new(root),
            identity,
            resolve: IN_ROOT,
            last: None,
            last_plain: None,
            created: 0,
            without_entry: HashSet::new(),
        })
    }

    /// As [`Self::new`], for a directory that is not a root file system.
    pub(super) fn beneath(root: OwnedFd) -> Result<Self, UnpackError> {
        Ok(Self { resolve: BENEATH, ..Self::new(root)? })
    }

    pub(super) fn root(&self) -> &OwnedFd {
        &self.root
    }

    /// Number of directories created since the last call.
    pub(super) fn take_created(&mut self) -> u64 {
        std::mem::take(&mut self.created)
    }

    /// Drops the cached directories, which may have been replaced.
    pub(super) fn clear_cache(&mut self) {
        (self.last, self.last_plain) = (None, None);
    }

    /// The root, or the directory opened last, if it has this path.
    fn cached(&self, path: &[u8]) -> Option<Rc<OwnedFd>> {
        if path.is_empty() {
            return Some(self.root.clone());
        }
        self.last.as_ref().filter(|(cached, _)| cached == path).map(|(_, dir)| dir.clone())
    }

    /// Opens the directory at `path` and creates missing ones. Links are followed inside the root.
    pub(super) fn open(&mut self, path: &[u8]) -> Result<Rc<OwnedFd>, UnpackError> {
        if let Some(dir) = self.cached(path) {
            return Ok(dir);
        }
        let dir = Rc::new(self.open_or_create(path)?);
        self.last = Some((path.to_vec(), dir.clone()));
        Ok(dir)
    }

    /// Opens the directory at `path` if it exists.
    pub(super) fn open_existing(&self, path: &[u8]) -> Result<Rc<OwnedFd>, Errno> {
        match self.cached(path) {
            Some(dir) => Ok(dir),
            None => open_in(&self.root, path, self.resolve).map(|(dir, _)| Rc::new(dir)),
        }
    }

    /// Opens the directory at `path` without following links and creates missing ones. `None` if the path leads through
    /// a file or link of the layer: then no files of lower layers are visible there.
    pub(super) fn open_without_links(&mut self, path: &[u8]) -> Result<Option<Rc<OwnedFd>>, UnpackError> {
        if path.is_empty() {
            return Ok(Some(self.root.clone()));
        }
        if let Some((cached, dir)) = &self.last_plain
            && cached == path
        {
            return Ok(dir.clone());
        }
        let failed = |e: Errno| UnpackError::write("open the directory", &String::from_utf8_lossy(path), e);
        let dir = match open_plain(&self.root, path) {
            Ok(dir) => Some(dir),
            Err(Errno::NOTDIR | Errno::LOOP) => None,
            Err(Errno::NOENT) => match self.create_missing(path).map_err(failed)? {
                Created::All(dir) => Some(dir),
                Created::Link(_) | Created::Blocked => None,
            },
            Err(error) => return Err(failed(error)),
        };
        let dir = dir.map(Rc::new);
        self.last_plain = Some((path.to_vec(), dir.clone()));
        Ok(dir)
    }

    /// Records that the directory has an entry in the tar.
    pub(super) fn mark_entry(&mut self, dir: impl AsFd) -> Result<(), Errno> {
        if !self.without_entry.is_empty() {
            self.without_entry.remove(&rustix::fs::fstat(dir)?.st_ino);
        }
        Ok(())
    }

    pub(super) fn lacks_entry(&self, dir: impl AsFd) -> Result<bool, Errno> {
        Ok(self.without_entry.contains(&rustix::fs::fstat(dir)?.st_ino))
    }

    pub(super) fn all_have_entries(&self) -> bool {
        self.without_entry.is_empty()
    }

    /// Opens `path`, creating missing directories. After a dangling symlink it starts over with the path that the link leads to.
    fn open_or_create(&mut self, path: &[u8]) -> Result<OwnedFd, UnpackError> {
        let refuse = |reason| UnpackError::refuse(path, reason);
        let failed = |e: Errno| UnpackError::write("open the directory", &String::from_utf8_lossy(path), e);

        let mut current_path = path.to_vec();
        for _ in 0..=MAX_LINKS {
            let dir = match open_in(&self.root, &current_path, self.resolve) {
                // Without symlinks, the depth is that of the path, which has been checked already.
                Ok((dir, false)) => return Ok(dir),
                Ok((dir, true)) => dir,
                Err(Errno::NOENT | Errno::NOTDIR) => match self
                    .create_missing(&current_path)
                    .map_err(failed)?
                {
                    Created::All(dir) => dir,
                    Created::Link(link_path) if is_bounded(&link_path) => {
                        current_path = link_path;
                        continue;
                    }
                    Created::Link(_) => return Err(refuse("its path resolves through too many symlinks")),
                    Created::Blocked => return Err(refuse("its parent is not a directory")),
                },
                Err(Errno::LOOP) => return Err(refuse("its parent is a symlink loop")),
                Err(Errno::XDEV) if self.resolve == BENEATH => {
                    return Err(refuse("a symlink in its path points outside the directory"));
                }
                Err(error) => return Err(failed(error)),
            };

            if self.depth(&dir).map_err(failed)? > MAX_DEPTH {
                return Err(refuse("it is nested deeper than 256 directories"));
            }
            return Ok(dir);
        }

        Err(refuse("its path has more than 40 links"))
    }

    /// Creates the missing directories of `path`.
    fn create_missing(&mut self, path: &[u8]) -> Result<Created, Errno> {
        let (mut dir, mut offset) = self.open_deepest(path)?;
        while let Some((component, component_end)) = component_at(path, offset) {
            // `..` is resolved from the root again, so that it can't lead out of it.
            if component == b".." {
                dir = open_in(&self.root, &path[..component_end], self.resolve)?.0;
                offset = component_end;
                continue;
            }

            let is_new = match rustix::fs::mkdirat(&dir, component, DIRECTORY_MODE) {
                Ok(()) => true,
                Err(Errno::EXIST) => {
                    let stat = rustix::fs::statat(&dir, component, AtFlags::SYMLINK_NOFOLLOW)?;
                    match FileType::from_raw_mode(stat.st_mode) {
                        FileType::Directory => false,
                        FileType::Symlink => {
                            let target = rustix::fs::readlinkat(&dir, component, Vec::new())?;
                            return Ok(Created::Link(replace_link(
                                path,
                                offset,
                                component_end,
                                target.to_bytes(),
                            )));
                        }
                        _ => return Ok(Created::Blocked),
                    }
                }
                Err(error) => return Err(error),
            };

            dir = crate::tree::open_dir(&dir, component)?;
            if is_new {
                // `mkdirat` has applied the umask.
                rustix::fs::fchmod(&dir, DIRECTORY_MODE)?;
                self.created += 1;
                self.without_entry.insert(rustix::fs::fstat(&dir)?.st_ino);
            }
            offset = component_end;
        }
        Ok(Created::All(dir))
    }

    /// Opens the deepest existing directory of `path`; also returns the offset of the rest.
    fn open_deepest(&self, path: &[u8]) -> Result<(OwnedFd, usize), Errno> {
        let slashes = path.iter().enumerate().rev().filter(|(_, b)| **b == b'/').map(|(at, _)| at);
        for at in slashes.filter(|at| *at > 0) {
            match open_in(&self.root, &path[..at], self.resolve) {
                Ok((dir, _)) => return Ok((dir, at + 1)),
                Err(Errno::NOENT | Errno::NOTDIR) => {}
                Err(error) => return Err(error),
            }
        }
        Ok((self.root.try_clone().map_err(|_| Errno::MFILE)?, 0))
    }

    /// The depth of `dir` below the root, found by walking up `..`; `MAX_DEPTH + 1` if it is deeper than allowed.
    fn depth(&self, dir: &OwnedFd) -> Result<usize, Errno> {
        let mut current = dir.try_clone().map_err(|_| Errno::MFILE)?;
        for depth in 0..=MAX_DEPTH {
            let stat = rustix::fs::fstat(&current)?;
            if (stat.st_dev, stat.st_ino) == self.identity {
                return Ok(depth);
            }
            current = rustix::fs::openat(&current, c"..", OPEN_DIRECTORY, Mode::empty())?;
        }
        Ok(MAX_DEPTH + 1)
    }
}

/// Result of creating the missing directories of a path.
enum Created {
    All(OwnedFd),
    /// A dangling link: the path that it refers to.
    Link(Vec<u8>),
    /// The path leads through a file.
    Blocked,
}

/// Opens a directory below the root; also returns whether links were followed.
fn open_in(root: &OwnedFd, path: &[u8], resolve: ResolveFlags) -> Result<(OwnedFd, bool), Errno> {
    match openat2(root, path, resolve | ResolveFlags::NO_SYMLINKS) {
        // If links may not be followed, a link as the last component gives ENOTDIR.
        Err(Errno::LOOP | Errno::NOTDIR) => openat2(root, path, resolve).map(|dir| (dir, true)),
        other => other.map(|dir| (dir, false)),
    }
}

/// Opens a directory without following links; an empty path opens the root itself.
pub(crate) fn open_plain(root: &OwnedFd, path: &[u8]) -> Result<OwnedFd, Errno> {
    let path: &[u8] = if path.is_empty() { b"." } else { path };
    openat2(root, path, IN_ROOT | ResolveFlags::NO_SYMLINKS)
}

fn openat2(root: &OwnedFd, path: &[u8], resolve: ResolveFlags) -> Result<OwnedFd, Errno> {
    loop {
        match rustix::fs::openat2(root, path, OPEN_DIRECTORY, Mode::empty(), resolve) {
            // The kernel returns EAGAIN if a rename anywhere on the host coincides with a `..`.
            Err(Errno::AGAIN | Errno::INTR) => {}
            other => return other,
        }
    }
}

/// The component that begins at or after `at`, and the offset after it.
fn component_at(path: &[u8], at: usize) -> Option<(&[u8], usize)> {
    let mut start = at;
    loop {
        let rest = path.get(start..).filter(|rest| !rest.is_empty())?;
        let length = rest.iter().position(|b| *b == b'/').unwrap_or(rest.len());
        let next = (start + length + 1).min(path.len());
        match &rest[..length] {
            b"" | b"." => start += length + 1,
            component => return Some((component, next)),
        }
    }
}

/// `path` with the component between `start` and `end` replaced by the target of the link there.
fn replace_link(path: &[u8], start: usize, end: usize, target: &[u8]) -> Vec<u8> {
    let (parent, rest) = (&path[..start], path.get(end..).unwrap_or_default());
    let mut resolved = if target.starts_with(b"/") { Vec::new() } else { parent.to_vec() };
    resolved.extend_from_slice(target);
    resolved.push(b'/');
    resolved.extend_from_slice(rest);
    resolved
}

/// Whether a path is within the limits on length and depth.
fn is_bounded(path: &[u8]) -> bool {
    path.len() <= MAX_PATH_LENGTH && path.iter().filter(|b| **b == b'/').count() <= MAX_DEPTH
}

/// The type and attributes of an entry, without following links; `None` if it doesn't exist.
pub(super) fn stat_entry(dir: impl AsFd, name: &[u8]) -> Result<Option<Stat>, Errno> {
    match rustix::fs::statat(dir, name, AtFlags::SYMLINK_NOFOLLOW) {
        Ok(stat) => Ok(Some(stat)),
        Err(Errno::NOENT) => Ok(None),
        Err(error) => Err(error),
    }
}
