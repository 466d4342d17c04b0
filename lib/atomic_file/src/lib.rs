//! Atomic replacement of a file: readers see the old content or the new, also after a crash.
//!
//! The content goes to a temporary file, which is synced and renamed; then the directory is synced. This crate has no
//! dependencies, so that all others can use it.

#![forbid(unsafe_code)]
#![warn(missing_docs)]

use std::fs::{self, File, OpenOptions, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

/// Numbers the temporary files of this process.
static COUNTER: AtomicU64 = AtomicU64::new(0);

/// Replaces a file durably. Only its owner can read it.
pub fn write(path: &Path, content: impl AsRef<[u8]>) -> io::Result<()> {
    AtomicFile::new(path).write(content.as_ref())
}

/// What is on disk when a write returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Durability {
    /// The new content survives a power failure.
    Full,
    /// The file is whole after a power failure. It may be the old one until the caller syncs the directory.
    Content,
    /// Nothing is synced: for files that don't matter after a reboot.
    None,
}

/// A file to replace, with other settings than those of [`write()`].
#[derive(Debug)]
#[must_use]
pub struct AtomicFile<'a> {
    path: &'a Path,
    temporary: Option<PathBuf>,
    mode: u32,
    durability: Durability,
}

impl<'a> AtomicFile<'a> {
    /// A file with the mode 0600 and full durability.
    pub fn new(path: &'a Path) -> Self {
        AtomicFile { path, temporary: None, mode: 0o600, durability: Durability::Full }
    }

    /// Sets the mode, regardless of the umask.
    pub fn mode(self, mode: u32) -> Self {
        AtomicFile { mode, ..self }
    }

    /// Sets what is synced.
    pub fn durability(self, durability: Durability) -> Self {
        AtomicFile { durability, ..self }
    }

    /// Names the temporary file, which must be on the same filesystem and have only one writer. By default it is a
    /// hidden file with a unique name in the same directory.
    pub fn via(self, temporary: PathBuf) -> Self {
        AtomicFile { temporary: Some(temporary), ..self }
    }

    /// Replaces the file with this content.
    pub fn write(self, content: &[u8]) -> io::Result<()> {
        self.write_with(|file| file.write_all(content))
    }

    /// Replaces the file with what `fill` writes. If that fails, the old file stays.
    pub fn write_with<T>(self, fill: impl FnOnce(&mut File) -> io::Result<T>) -> io::Result<T> {
        let (temporary, mut file) = self.create_temporary()?;
        let written = fill(&mut file).and_then(|value| self.commit(&temporary, &file).map(|()| value));
        if written.is_err() {
            // The first error is the one to report.
            let _ = fs::remove_file(&temporary);
        }
        written
    }

    fn create_temporary(&self) -> io::Result<(PathBuf, File)> {
        let create = |path: PathBuf| {
            let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path)?;
            Ok((path, file))
        };
        loop {
            let count = COUNTER.fetch_add(1, Ordering::Relaxed);
            let unique = || self.path.with_file_name(format!(".tmp-{}-{count}", std::process::id()));
            let created: io::Result<_> = create(self.temporary.clone().unwrap_or_else(unique));
            if !created.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::AlreadyExists) {
                return created;
            }
            // A file named by `via` is left over from a crash, and is removed. A generated name may belong to another host that
            // shares the directory, so the loop tries the next one instead.
            self.temporary.iter().try_for_each(fs::remove_file)?;
        }
    }

    /// Sets the mode and renames the temporary file into place, with the syncs that the durability requires.
    fn commit(&self, temporary: &Path, file: &File) -> io::Result<()> {
        if file.metadata()?.permissions().mode() & 0o7777 != self.mode {
            file.set_permissions(Permissions::from_mode(self.mode))?;
        }
        if self.durability != Durability::None {
            file.sync_all()?;
        }
        fs::rename(temporary, self.path)?;
        if self.durability == Durability::Full {
            File::open(self.path.with_file_name("."))?.sync_all()?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_is_replaced_atomically() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        let mode = || fs::metadata(&path).unwrap().permissions().mode() & 0o777;
        write(&path, "first").unwrap();
        assert_eq!(mode(), 0o600);
        AtomicFile::new(&path).mode(0o666).write(b"second").unwrap();
        assert_eq!(mode(), 0o666);

        let fail = |file: &mut File| file.write_all(b"half").and(Err::<(), _>(io::Error::other("full")));
        assert_eq!(AtomicFile::new(&path).write_with(fail).unwrap_err().to_string(), "full");
        assert_eq!(fs::read_to_string(&path).unwrap(), "second");
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }

    #[test]
    fn a_link_in_place_of_the_temporary_file_is_not_followed() {
        let dir = tempfile::tempdir().unwrap();
        let [path, temporary, other] = ["file", "file.tmp", "other"].map(|name| dir.path().join(name));
        fs::write(&other, "other").unwrap();
        std::os::unix::fs::symlink(&other, &temporary).unwrap();
        AtomicFile::new(&path).via(temporary).write(b"new").unwrap();
        assert_eq!([path, other].map(|path| fs::read_to_string(path).unwrap()), ["new", "other"]);
    }
}
