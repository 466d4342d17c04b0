//! Changes to files that can be undone.

use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use atomic_file::AtomicFile;

enum Entry {
    File { content: Vec<u8>, mode: u32 },
    Link(PathBuf),
    Absent,
}

impl Entry {
    fn read(path: &Path) -> io::Result<Entry> {
        match fs::symlink_metadata(path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(Entry::Absent),
            Err(error) => Err(error),
            Ok(metadata) if metadata.is_symlink() => fs::read_link(path).map(Entry::Link),
            Ok(metadata) => {
                Ok(Entry::File { content: fs::read(path)?, mode: metadata.permissions().mode() & 0o7777 })
            }
        }
    }

    /// Makes `path` be this entry: writes the file, replaces it by the link, or removes it.
    fn write(&self, path: &Path) -> io::Result<()> {
        match self {
            Entry::File { content, mode } => {
                fs::DirBuilder::new().recursive(true).mode(0o755).create(path.parent().unwrap_or(path))?;
                AtomicFile::new(path).mode(*mode).write(content)
            }
            Entry::Link(target) => {
                Entry::Absent.write(path).and_then(|()| std::os::unix::fs::symlink(target, path))
            }
            Entry::Absent => match fs::remove_file(path) {
                Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
                removed => removed,
            },
        }
    }
}

#[derive(Default)]
pub(super) struct Changes(Vec<(PathBuf, Entry)>);

impl Changes {
    pub(super) fn write(&mut self, path: PathBuf, content: impl Into<Vec<u8>>, mode: u32) {
        self.0.push((path, Entry::File { content: content.into(), mode }));
    }

    pub(super) fn remove(&mut self, path: PathBuf) {
        self.0.push((path, Entry::Absent));
    }

    /// Applies all changes or none. Returns the changes that undo them.
    pub(super) fn apply(&self) -> anyhow::Result<Changes> {
        let mut undo = Changes::default();
        for (path, entry) in &self.0 {
            // Each former entry goes to the front, so that changes are undone in reverse order.
            match Entry::read(path).and_then(|former| entry.write(path).map(|()| former)) {
                Ok(former) => undo.0.insert(0, (path.clone(), former)),
                Err(error) => {
                    undo.restore()?;
                    return Err(error).with_context(|| format!("failed to write {}", path.display()));
                }
            }
        }
        Ok(undo)
    }

    /// Writes former entries back.
    fn restore(&self) -> anyhow::Result<()> {
        for (path, former) in &self.0 {
            former.write(path).with_context(|| format!("failed to restore {}", path.display()))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn undone_and_failed_changes_leave_the_former_files() {
        let dir = tempfile::tempdir().unwrap();
        let [changed, new, link] = ["changed", "new", "link"].map(|name| dir.path().join(name));
        fs::write(&changed, "old").unwrap();
        std::os::unix::fs::symlink(&changed, &link).unwrap();
        let is_as_before = || link.is_symlink() && fs::read(&link).unwrap() == b"old" && !new.exists();
        let mut changes = Changes::default();
        changes.write(changed.clone(), "1", 0o600);
        changes.write(new.clone(), "2", 0o600);
        changes.remove(link.clone());
        let undo = changes.apply().unwrap();
        assert!(!is_as_before());
        undo.apply().unwrap();
        assert!(is_as_before());
        changes.write(changed.join("below a file"), "3", 0o600);
        assert!(changes.apply().is_err() && is_as_before());
    }
}
