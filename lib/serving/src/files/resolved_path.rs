//! Resolves virtual paths to the files and directories that a server shares, and reads them.
//!
//! A task may put anything into its sandbox: links to the host's files, pipes, devices. So everything below a shared
//! directory is opened relative to it, links that lead out of it are refused, and only regular files are read.

use std::collections::BTreeMap;
use std::ffi::{CStr, OsStr};
use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use http::StatusCode;
use rustix::fs::{AtFlags, Dir, FileType, Mode, OFlags, ResolveFlags, Stat};
use rustix::io::Errno;

/// Maximum number of entries of one directory that are listed.
const MAX_ENTRIES: usize = 50_000;
/// Longest accepted path in bytes.
const MAX_PATH: usize = 4096;

/// Error: a path can't be read.
#[derive(Debug, thiserror::Error)]
pub enum FilesError {
    /// Invalid request; 400.
    #[error("{0}")]
    Bad(String),
    /// Not found; 404.
    #[error("'{0}' does not exist")]
    Missing(String),
    /// Rotation has removed the requested output; 410.
    #[error("Log rotation has removed this part of {name}; it continues at offset {next}")]
    Rotated { name: String, next: u64 },
    /// Input/output error; 500.
    #[error("can't read '{path}'")]
    Io {
        /// The requested path.
        path: String,
        #[source]
        source: io::Error,
    },
}

impl FilesError {
    /// Mesos: 400 for invalid requests, 404 for missing files, 500 when the disk fails.
    pub fn status(&self) -> StatusCode {
        match self {
            FilesError::Bad(_) => StatusCode::BAD_REQUEST,
            FilesError::Missing(_) => StatusCode::NOT_FOUND,
            FilesError::Rotated { .. } => StatusCode::GONE,
            FilesError::Io { .. } => StatusCode::INTERNAL_SERVER_ERROR,
        }
    }
}

/// A resolved path at or below a shared directory.
#[derive(Debug)]
pub struct ResolvedPath {
    /// The requested path.
    pub path: String,
    root: AttachedPath,
    rest: PathBuf,
}

/// An entry of a directory.
#[derive(Debug)]
pub struct Entry {
    /// The requested path of the directory, with the entry's name.
    pub path: String,
    /// Metadata of the entry, or of what it links to. That of a link itself if it leads out of the shared directory or
    /// nowhere. Mesos: always that of the target.
    pub stat: Stat,
}

/// The shared files and directories by virtual path. A client that may read one may read everything below it.
pub type AttachedPaths = BTreeMap<String, AttachedPath>;

/// A shared file or directory, which may be inside a directory that a task can write.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AttachedPath {
    /// A path that no task can redirect.
    pub top: PathBuf,
    /// The rest of the path, in which symlinks are refused. Empty for `top` itself.
    pub inner: PathBuf,
}

impl From<PathBuf> for AttachedPath {
    fn from(top: PathBuf) -> AttachedPath {
        AttachedPath { top, inner: PathBuf::new() }
    }
}

impl AttachedPath {
    /// The whole path, for display. Use [`AttachedPath::open`] to access it.
    pub fn path(&self) -> PathBuf {
        self.top.iter().chain(&self.inner).collect()
    }

    /// Opens the file or directory with `O_PATH`.
    ///
    /// # Errors
    /// `ELOOP` if `inner` contains a symlink.
    pub fn open(&self) -> Result<OwnedFd, Errno> {
        let flags = OFlags::PATH | OFlags::CLOEXEC;
        let top = rustix::fs::open(&self.top, flags | OFlags::NOFOLLOW, Mode::empty())?;
        if self.inner.as_os_str().is_empty() {
            return Ok(top);
        }
        let resolve = ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS;
        rustix::fs::openat2(top, &self.inner, flags, Mode::empty(), resolve)
    }
}

/// Splits a path, without empty segments and `.`.
pub fn segments(path: &str) -> Vec<&str> {
    path.split('/').filter(|segment| !segment.is_empty() && *segment != ".").collect()
}

/// Resolves `path` with the longest virtual path that it begins with.
///
/// # Errors
/// The path is invalid or leads out of the directory (400), or there is no such virtual path (404).
pub fn find(attached: &AttachedPaths, path: &str) -> Result<ResolvedPath, FilesError> {
    if path.len() > MAX_PATH || path.contains('\0') {
        return Err(FilesError::Bad("The path is too long or contains a NUL byte".to_owned()));
    }
    let segments = segments(path);
    if segments.contains(&"..") {
        return Err(FilesError::Bad(format!("'{path}' resolves outside the shared directory")));
    }
    for length in (1..=segments.len()).rev() {
        let prefix = format!("/{}", segments[..length].join("/"));
        if let Some(root) = attached.get(&prefix) {
            let rest = segments[length..].iter().collect();
            return Ok(ResolvedPath { path: path.to_owned(), root: root.clone(), rest });
        }
    }
    Err(FilesError::Missing(path.to_owned()))
}

impl ResolvedPath {
    /// A path relative to this file's directory. Errors still name this file.
    pub(super) fn sibling(&self, path: &str) -> ResolvedPath {
        ResolvedPath {
            path: self.path.clone(),
            root: self.root.clone(),
            rest: self.rest.with_file_name(path),
        }
    }

    /// The file's name below its shared directory. For a sibling, that differs from the requested one.
    pub(super) fn own_name(&self) -> &str {
        self.rest.file_name().and_then(OsStr::to_str).unwrap_or_default()
    }

    /// Opens the file or directory as a handle, without reading.
    pub fn open(&self) -> Result<OwnedFd, FilesError> {
        let root = self.open_root()?;
        if self.rest.as_os_str().is_empty() {
            return Ok(root);
        }
        open_below(&root, &self.rest).map_err(|e| self.error(e))
    }

    fn open_root(&self) -> Result<OwnedFd, FilesError> {
        self.root.open().map_err(|e| self.error(e))
    }

    /// Opens a regular file for reading, and returns its size in bytes.
    pub fn file(&self) -> Result<(File, u64), FilesError> {
        let handle = self.open()?;
        let stat = rustix::fs::fstat(&handle).map_err(|e| self.error(e))?;
        match FileType::from_raw_mode(stat.st_mode) {
            FileType::RegularFile => {}
            FileType::Directory => return Err(FilesError::Bad("Cannot read a directory".to_owned())),
            _ => return Err(FilesError::Bad(format!("'{}' is not a regular file", self.path))),
        }
        // Opens the file that was checked, even if another one has replaced it since.
        let opened = File::open(format!("/proc/self/fd/{}", handle.as_raw_fd()));
        let file = opened.map_err(|source| FilesError::Io { path: self.path.clone(), source })?;
        Ok((file, u64::try_from(stat.st_size).unwrap_or(0)))
    }

    /// Lists the directory, sorted by path; nothing if it is not a directory.
    pub fn list(&self) -> Result<Vec<Entry>, FilesError> {
        let handle = self.open()?;
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let directory = match rustix::fs::openat(&handle, ".", flags, Mode::empty()) {
            Err(Errno::NOTDIR) => return Ok(Vec::new()),
            other => other.map_err(|e| self.error(e))?,
        };

        let root = self.open_root()?;
        let stat_target = |name: &CStr| {
            let target = open_below(&root, &self.rest.join(OsStr::from_bytes(name.to_bytes()))).ok()?;
            rustix::fs::fstat(target).ok()
        };

        let mut entries = Vec::new();
        let mut names = Dir::read_from(&directory).map_err(|e| self.error(e))?;
        while let Some(name) = names.read() {
            let name = name.map_err(|e| self.error(e))?;
            let name = name.file_name();
            // Mesos: sandboxes have only files of the task, its output and fetched files. So the agent's index of
            // output times is hidden.
            if matches!(name.to_bytes(), b"." | b".." | b".output_times" | b".output_times.rotated") {
                continue;
            }
            if entries.len() >= MAX_ENTRIES {
                return Err(FilesError::Bad(format!("'{}' has more than {MAX_ENTRIES} entries", self.path)));
            }

            // An entry that has been removed meanwhile is left out.
            if let Ok(mut stat) = rustix::fs::statat(&directory, name, AtFlags::SYMLINK_NOFOLLOW) {
                if FileType::from_raw_mode(stat.st_mode) == FileType::Symlink {
                    stat = stat_target(name).unwrap_or(stat);
                }
                let path = format!("{}/{}", self.path.trim_end_matches('/'), name.to_string_lossy());
                entries.push(Entry { path, stat });
            }
        }

        entries.sort_by(|a, b| a.path.cmp(&b.path));
        Ok(entries)
    }

    /// File name for a download.
    pub fn name(&self) -> String {
        let name = Path::new(&self.path).file_name();
        name.map_or_else(|| "download".to_owned(), |name| name.to_string_lossy().into_owned())
    }

    fn error(&self, error: Errno) -> FilesError {
        match error {
            Errno::NOENT | Errno::NOTDIR => FilesError::Missing(self.path.clone()),
            Errno::XDEV | Errno::LOOP => {
                FilesError::Bad(format!("'{}' resolves outside the shared directory", self.path))
            }
            Errno::NAMETOOLONG | Errno::INVAL => {
                FilesError::Bad(format!("'{}' is not a valid path", self.path))
            }
            other => FilesError::Io { path: self.path.clone(), source: other.into() },
        }
    }
}

/// Opens a path below a directory as a handle. Links that lead out of the directory are refused.
fn open_below(root: &OwnedFd, path: &Path) -> Result<OwnedFd, Errno> {
    let resolve = ResolveFlags::BENEATH | ResolveFlags::NO_MAGICLINKS | ResolveFlags::NO_XDEV;
    rustix::fs::openat2(root, path, OFlags::PATH | OFlags::CLOEXEC, Mode::empty(), resolve)
}

/// Formats the mode like `ls`: 10 characters.
pub fn mode_text(mode: u32) -> String {
    let kind = match FileType::from_raw_mode(mode) {
        FileType::Directory => 'd',
        FileType::Symlink => 'l',
        FileType::Fifo => 'p',
        FileType::Socket => 's',
        FileType::CharacterDevice => 'c',
        FileType::BlockDevice => 'b',
        _ => '-',
    };

    let mut text = String::from(kind);
    // For owner, group and others in turn. Setuid, setgid and the sticky bit replace the `x`.
    for (shift, special_bit, letter) in [(6, 0o4000, 's'), (3, 0o2000, 's'), (0, 0o1000, 't')] {
        let bits = mode >> shift;
        text.push(if bits & 4 == 0 { '-' } else { 'r' });
        text.push(if bits & 2 == 0 { '-' } else { 'w' });
        text.push(match (mode & special_bit != 0, bits & 1 != 0) {
            (true, true) => letter,
            (true, false) => letter.to_ascii_uppercase(),
            (false, true) => 'x',
            (false, false) => '-',
        });
    }
    text
}
