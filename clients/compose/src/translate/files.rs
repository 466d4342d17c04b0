//! Reads the files of a project that its services mount, within the limits of the secret store.
//!
//! The secret store has no symlinks, so a link in a mounted directory is replaced by its content. That content must be
//! in the same mount: a link in a web root would otherwise publish any file of the deployer.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Read as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use model::project_files::{Owner, Owners, keeps_access};

use super::service::quoted;

/// The secret store's limit for a value.
const MAX_FILE_BYTES: usize = 256 << 10;
/// An agent's limit for the secret files of a task.
const MAX_SERVICE_BYTES: usize = 512 << 10;
/// Maximum number of files and directories of a service, since each file is a mount. It also ends loops of symlinks.
const MAX_ENTRIES: usize = 256;
/// Maximum length of a chain of symlinks, as in Linux.
const MAX_LINKS: usize = 40;

/// Why a file or directory can't be mounted.
#[derive(Debug, thiserror::Error)]
pub(super) enum FileError {
    #[error("{0}")]
    Read(#[from] io::Error),
    #[error("it is not a regular file")]
    Special,
    #[error(
        "{target} exceeds the limit: a service can mount {MAX_ENTRIES} project files, of {} kB each and {} kB together; \
         only a cluster of `tepui server` takes larger ones, except for secrets and env files",
        MAX_FILE_BYTES >> 10,
        MAX_SERVICE_BYTES >> 10
    )]
    TooLarge { target: String },
}

/// A file and its path in the container.
pub(super) struct Content {
    pub target: String,
    pub bytes: Vec<u8>,
    pub is_executable: bool,
    /// Its mode and owner, if it [keeps them](keeps_access).
    pub own_access: Option<(u32, Owner)>,
}

/// The owner of a file; root if it can't be read.
pub(super) fn uid_of(path: &Path) -> u32 {
    fs::metadata(path).map_or(0, |metadata| metadata.uid())
}

/// A mounted file or directory.
struct Root<'a> {
    /// Canonical, since the mount's own source may be a symlink.
    source: PathBuf,
    target: &'a str,
}

/// Reads the files of one service.
#[derive(Default)]
pub(super) struct Reader {
    /// The service's mount points, which hide the files of a mounted directory.
    targets: BTreeSet<String>,
    bytes: usize,
    entries: usize,
    /// The paths in the container of the empty directories that were read.
    pub empty: BTreeSet<String>,
    /// The directories that were read and keep their mode and owner. A failed read leaves only its top one.
    pub directories: Owners,
    /// The symlinks that were left out, relative to their mount.
    pub skipped_links: BTreeSet<PathBuf>,
    project_uid: u32,
}

impl Reader {
    pub fn new(targets: BTreeSet<String>, project: &Path) -> Reader {
        Reader { targets, project_uid: uid_of(project), ..Reader::default() }
    }

    /// Counts content against the limits.
    pub fn accept(
        &mut self,
        target: &str,
        bytes: Vec<u8>,
        is_executable: bool,
    ) -> Result<Content, FileError> {
        self.count_entry(target)?;
        if bytes.len() > MAX_FILE_BYTES || self.bytes + bytes.len() > MAX_SERVICE_BYTES {
            return Err(FileError::TooLarge { target: quoted(target) });
        }
        self.bytes += bytes.len();
        Ok(Content { target: target.to_owned(), bytes, is_executable, own_access: None })
    }

    fn count_entry(&mut self, target: &str) -> Result<(), FileError> {
        self.entries += 1;
        if self.entries > MAX_ENTRIES { Err(FileError::TooLarge { target: quoted(target) }) } else { Ok(()) }
    }

    /// Reads a file, or all files below a directory. A failure uses up nothing of the limits.
    pub fn read(&mut self, source: &Path, target: &str) -> Result<Vec<Content>, FileError> {
        let root = Root { source: source.canonicalize()?, target };
        self.collect(&root, &root.source, target)
    }

    /// Reads one entry of a mounted directory.
    pub fn read_entry(
        &mut self,
        source: &Path,
        target: &str,
        entry: &Path,
    ) -> Result<Vec<Content>, FileError> {
        let root = Root { source: source.canonicalize()?, target };
        match self.resolve(&root, &root.source.join(entry)) {
            Some(path) => self.collect(&root, &path, &Path::new(target).join(entry).to_string_lossy()),
            None => {
                self.skipped_links.insert(entry.to_owned());
                Ok(Vec::new())
            }
        }
    }

    /// Reads everything below `source`. On failure, rolls back what it has counted against the limits.
    fn collect(&mut self, root: &Root<'_>, source: &Path, target: &str) -> Result<Vec<Content>, FileError> {
        let bytes_before = self.bytes;
        let entries_before = self.entries;
        let mut files = Vec::new();
        self.visit(root, source, target, &mut files).inspect_err(|_| {
            self.directories.retain(|path, _| path == target);
            self.skipped_links.clear();
            self.bytes = bytes_before;
            self.entries = entries_before;
        })?;
        Ok(files)
    }

    /// The canonical path of an entry's content. `None` if a symlink dangles, leaves the mount, or leads to something that
    /// another mount hides.
    fn resolve(&self, root: &Root<'_>, entry: &Path) -> Option<PathBuf> {
        let mut path = entry.to_owned();
        for _ in 0..MAX_LINKS {
            let Ok(link) = fs::read_link(&path) else { break };
            // A link may be written for the container, such as one to /etc/nginx/sites-available/shop.
            path = match link.strip_prefix(root.target).map(|rest| root.source.join(rest)) {
                Ok(inside) if inside.symlink_metadata().is_ok() => inside,
                _ => path.parent()?.join(link),
            };
        }
        let path = path.canonicalize().ok()?;
        let in_container = Path::new(root.target).join(path.strip_prefix(&root.source).ok()?);
        let mut ancestors_in_mount =
            in_container.ancestors().take_while(|parent| *parent != Path::new(root.target));
        let is_hidden = ancestors_in_mount.any(|parent| self.targets.contains(&*parent.to_string_lossy()));
        if is_hidden { None } else { Some(path) }
    }

    /// Adds a file, or recursively the files of a directory, to `files`. Skips entries that another mount hides.
    fn visit(
        &mut self,
        root: &Root<'_>,
        source: &Path,
        target: &str,
        files: &mut Vec<Content>,
    ) -> Result<(), FileError> {
        let metadata = fs::metadata(source)?;
        if metadata.is_file() {
            let mut bytes = Vec::new();
            File::open(source)?.take(MAX_FILE_BYTES as u64 + 1).read_to_end(&mut bytes)?;
            let mode = metadata.mode() & 0o777;
            let own_access = keeps_access(mode, metadata.uid(), self.project_uid)
                .then(|| (mode, Owner::new(metadata.uid(), metadata.gid())));
            files.push(Content { own_access, ..self.accept(target, bytes, mode & 0o100 != 0)? });
            return Ok(());
        }
        if !metadata.is_dir() {
            return Err(FileError::Special);
        }

        if keeps_access(metadata.mode(), metadata.uid(), self.project_uid) {
            let owner = Owner::of_directory(metadata.uid(), metadata.gid(), metadata.mode());
            self.directories.insert(target.to_owned(), owner);
        }

        self.count_entry(target)?;
        let mut entries = fs::read_dir(source)?.peekable();
        if entries.peek().is_none() {
            self.empty.insert(target.to_owned());
        }

        for entry in entries {
            let entry = entry?;
            let mut path = entry.path();
            let entry_target =
                format!("{}/{}", target.trim_end_matches('/'), entry.file_name().to_string_lossy());
            if self.targets.contains(&entry_target) {
                continue;
            }

            if entry.file_type()?.is_symlink() {
                let Some(link_target) = self.resolve(root, &path) else {
                    // Don't report Emacs lock files, which are always dangling symlinks.
                    if !entry.file_name().as_encoded_bytes().starts_with(b".#") {
                        self.skipped_links
                            .insert(path.strip_prefix(&root.source).unwrap_or(&path).to_owned());
                    }
                    continue;
                };
                path = link_target;
            }

            // Sockets and FIFOs have no content.
            if path.is_file() || path.is_dir() {
                self.visit(root, &path, &entry_target, files)?;
            }
        }
        Ok(())
    }
}
