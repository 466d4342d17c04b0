//! Computes one digest over everything in an unpacked layer, to detect later damage.
//!
//! The tar of a layer is not stored, so its own digest can't be computed again. Instead names, types, modes, owners,
//! times, link targets, attributes and contents are hashed soon after unpacking, and again by `image verify`.
//!
//! A seal is `blake3:` and the digest. Earlier versions wrote `sha256:`, which takes several times as long to compute.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read as _;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::Path;

use rustix::fs::{AtFlags, Dir, FileType, Mode, OFlags, Stat};
use rustix::io::Errno;

use crate::digest::{Algorithm, Hasher};
use crate::tree;
use crate::unpack::{is_opaque, kept_attributes};

/// Computes the seal for a new layer.
pub(super) fn new_seal(dir: &Path) -> Result<String, Errno> {
    hash_tree(dir, SealHasher::Blake3(Box::default())).map(|(seal, _)| seal)
}

/// Whether a layer still has this seal; also returns how many bytes of content that covers.
pub(super) fn has_seal(dir: &Path, seal: &str) -> Result<(bool, u64), Errno> {
    let hasher = if seal.starts_with("sha256:") {
        SealHasher::Sha256(Box::new(Hasher::new(Algorithm::Sha256)))
    } else {
        SealHasher::Blake3(Box::default())
    };
    hash_tree(dir, hasher).map(|(actual, bytes)| (actual == seal, bytes))
}

enum SealHasher {
    Blake3(Box<blake3::Hasher>),
    Sha256(Box<Hasher>),
}

impl SealHasher {
    fn update(&mut self, bytes: &[u8]) {
        match self {
            SealHasher::Blake3(hasher) => _ = hasher.update(bytes),
            SealHasher::Sha256(hasher) => hasher.update(bytes),
        }
    }

    fn finish(self) -> String {
        match self {
            SealHasher::Blake3(hasher) => format!("blake3:{}", hasher.finalize()),
            SealHasher::Sha256(hasher) => hasher.finish().to_string(),
        }
    }
}

/// Returns the seal of the tree, and the number of content bytes that were hashed.
fn hash_tree(dir: &Path, hasher: SealHasher) -> Result<(String, u64), Errno> {
    let root = tree::open_dir(rustix::fs::CWD, dir)?;
    let mut tree_hasher =
        TreeHasher { hasher, seen: BTreeMap::new(), bytes: 0, buffer: vec![0; crate::BUFFER_SIZE] };
    let stat = rustix::fs::fstat(&root)?;
    tree_hasher.entry(b"", &stat);
    tree_hasher.attributes(&root)?;
    tree_hasher.directory(root)?;
    Ok((tree_hasher.hasher.finish(), tree_hasher.bytes))
}

/// Hashes the entries of a directory tree in a fixed order.
struct TreeHasher {
    hasher: SealHasher,
    /// Files with several names, by inode; their content is hashed once.
    seen: BTreeMap<u64, u64>,
    bytes: u64,
    buffer: Vec<u8>,
}

impl TreeHasher {
    fn directory(&mut self, dir: OwnedFd) -> Result<(), Errno> {
        let mut names = Vec::new();
        let mut entries = Dir::read_from(&dir)?;
        while let Some(entry) = entries.read() {
            let entry = entry?;
            if !tree::is_dot(entry.file_name()) {
                names.push(entry.file_name().to_owned());
            }
        }
        drop(entries);
        names.sort();

        for name in &names {
            let stat = rustix::fs::statat(&dir, name, AtFlags::SYMLINK_NOFOLLOW)?;
            self.entry(name.to_bytes(), &stat);
            match FileType::from_raw_mode(stat.st_mode) {
                FileType::Directory => {
                    let inner = tree::open_dir(&dir, name)?;
                    self.attributes(&inner)?;
                    self.directory(inner)?;
                }
                FileType::RegularFile => self.file(dir.as_fd(), name, &stat)?,
                FileType::Symlink => {
                    let target = rustix::fs::readlinkat(&dir, name, Vec::new())?;
                    self.text(target.to_bytes());
                }
                _ => {}
            }
        }

        // Marks the end of the directory.
        self.hasher.update(&[0xff]);
        Ok(())
    }

    fn entry(&mut self, name: &[u8], stat: &Stat) {
        self.text(name);
        let kind = FileType::from_raw_mode(stat.st_mode);
        let size = if kind == FileType::Directory { 0 } else { stat.st_size };
        self.hasher.update(&stat.st_mode.to_le_bytes());
        self.hasher.update(&stat.st_uid.to_le_bytes());
        self.hasher.update(&stat.st_gid.to_le_bytes());
        self.hasher.update(&size.to_le_bytes());
        self.hasher.update(&stat.st_mtime.to_le_bytes());
        self.hasher.update(&stat.st_rdev.to_le_bytes());
    }

    /// Hashes the text's length before the text, so that no two trees give the same input.
    fn text(&mut self, text: &[u8]) {
        self.hasher.update(&(text.len() as u64).to_le_bytes());
        self.hasher.update(text);
    }

    fn file(&mut self, dir: BorrowedFd<'_>, name: &std::ffi::CStr, stat: &Stat) -> Result<(), Errno> {
        // Hard-linked inodes are numbered in order of appearance. For a further name, only that number is hashed.
        let next_number = self.seen.len() as u64;
        if stat.st_nlink > 1 {
            let number = *self.seen.entry(stat.st_ino).or_insert(next_number);
            self.hasher.update(&number.to_le_bytes());
            if number != next_number {
                return Ok(());
            }
        }

        let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
        let mut file = File::from(rustix::fs::openat(dir, name, flags, Mode::empty())?);
        self.attributes(&file)?;
        loop {
            match file.read(&mut self.buffer) {
                Ok(0) => return Ok(()),
                Ok(count) => {
                    self.bytes += count as u64;
                    self.hasher.update(&self.buffer[..count]);
                }
                Err(error) if error.kind() == std::io::ErrorKind::Interrupted => {}
                Err(error) => return Err(Errno::from_io_error(&error).unwrap_or(Errno::IO)),
            }
        }
    }

    /// Hashes the attributes that a layer may set, and overlayfs' opaque mark; others come from the host.
    fn attributes(&mut self, file: impl AsFd) -> Result<(), Errno> {
        self.hasher.update(&[u8::from(is_opaque(&file))]);
        for (name, value) in kept_attributes(file)? {
            self.text(&name);
            self.text(&value);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn seal_detects_every_change() {
        let place = tempfile::tempdir().unwrap();
        let path = |name: &str| place.path().join(name);
        std::fs::create_dir(path("d")).unwrap();
        std::fs::write(path("d/f"), "content").unwrap();
        std::fs::hard_link(path("d/f"), path("hard")).unwrap();
        std::os::unix::fs::symlink("d/f", path("link")).unwrap();
        let seal = || hash_tree(place.path(), SealHasher::Blake3(Box::default())).unwrap();
        let mut before = seal();
        assert_eq!((before.1, &before), (7, &seal()), "the same twice; a second name is no second content");
        let time = std::fs::metadata(path("d/f")).unwrap().modified().unwrap();
        let mut changed = |what: &str| {
            let after = hash_tree(place.path(), SealHasher::Blake3(Box::default())).unwrap();
            assert_ne!(before.0, after.0, "{what} does not show");
            before = after;
        };
        std::fs::write(path("d/f"), "c0ntent").unwrap();
        File::options().write(true).open(path("d/f")).unwrap().set_modified(time).unwrap();
        changed("one byte of a file");
        std::fs::set_permissions(path("d/f"), PermissionsExt::from_mode(0o4755)).unwrap();
        changed("a mode");
        std::fs::rename(path("d/f"), path("d/g")).unwrap();
        changed("a name");
        std::fs::remove_file(path("link")).unwrap();
        std::os::unix::fs::symlink("d/x", path("link")).unwrap();
        changed("a link's target");
        std::fs::remove_file(path("hard")).unwrap();
        changed("a missing file");
        std::fs::write(path("new"), "").unwrap();
        changed("an additional file");
    }
}
