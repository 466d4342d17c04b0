//! Removes whole directory trees by directory handles, without ever following a link.

use std::ffi::CStr;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::Path;

use rustix::fs::{AtFlags, Dir, FileType, Mode, OFlags, RenameFlags};
use rustix::io::Errno;

/// Opens a directory for reading, without following a link.
pub(crate) fn open_dir(parent: impl AsFd, name: impl rustix::path::Arg) -> Result<OwnedFd, Errno> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    rustix::fs::openat(parent, name, flags, Mode::empty())
}

/// Maximum number of times that a directory is emptied while another process adds files.
const MAX_TRIES: u32 = 16;

/// Removes a file, link or directory tree; no error if it doesn't exist.
///
/// # Errors
/// The first entry that could not be removed, e.g. a mount point (`EBUSY`).
pub fn remove_tree(path: &Path) -> io::Result<()> {
    remove_at(rustix::fs::CWD, path).map_err(io::Error::from)
}

/// As [`remove_tree`], below a directory handle.
pub(crate) fn remove_at(parent: impl AsFd, name: impl rustix::path::Arg + Copy) -> Result<(), Errno> {
    let parent = parent.as_fd();
    match rustix::fs::unlinkat(parent, name, AtFlags::empty()) {
        Ok(()) | Err(Errno::NOENT) => return Ok(()),
        // `unlink` of a directory gives `EISDIR` on Linux and `EPERM` in POSIX.
        Err(Errno::ISDIR | Errno::PERM) => {}
        Err(error) => return Err(error),
    }
    let mut tries = 0;
    loop {
        match open_dir(parent, name) {
            Ok(dir) => empty(dir)?,
            Err(Errno::NOENT) => return Ok(()),
            Err(error) => return Err(error),
        }
        match rustix::fs::unlinkat(parent, name, AtFlags::REMOVEDIR) {
            Err(Errno::NOENT) => return Ok(()),
            // Another process has just created a file there, such as a layer's `settled`.
            Err(Errno::NOTEMPTY) if tries < MAX_TRIES => tries += 1,
            other => return other,
        }
    }
}

/// Maximum depth of the recursion. Deeper directories are moved to the top first, which limits descriptors and stack
/// for trees of any depth.
const MAX_RECURSION: usize = 64;

/// Removes everything in a directory, with one handle for each level up to [`MAX_RECURSION`].
pub(crate) fn empty(dir: OwnedFd) -> Result<(), Errno> {
    // A pass that has moved deep directories to the top is followed by another one, which removes them.
    let mut moved = 0;
    loop {
        let moved_before = moved;
        let duplicate = rustix::io::fcntl_dupfd_cloexec(&dir, 0)?;
        // A duplicate shares its position, which the previous pass has left at the end.
        rustix::fs::seek(&duplicate, rustix::fs::SeekFrom::Start(0))?;
        empty_level(duplicate, dir.as_fd(), 0, &mut moved)?;
        if moved == moved_before {
            return Ok(());
        }
    }
}

/// Empties `dir`, which is `depth` levels below `top`. Directories that are too deep are moved to `top`, increasing `moved`.
fn empty_level(dir: OwnedFd, top: BorrowedFd<'_>, depth: usize, moved: &mut u64) -> Result<(), Errno> {
    let mut entries = Dir::new(dir)?;
    while let Some(entry) = entries.read() {
        let entry = entry?;
        let name = entry.file_name();
        if is_dot(name) {
            continue;
        }
        let dir = entries.fd()?;
        if entry.file_type() != FileType::Directory {
            remove_at(dir, name)?;
        } else if depth < MAX_RECURSION {
            empty_level(open_dir(dir, name)?, top, depth + 1, moved)?;
            rustix::fs::unlinkat(dir, name, AtFlags::REMOVEDIR)?;
        } else {
            move_up(dir, name, top, moved)?;
        }
    }
    Ok(())
}

/// Moves a directory to the top of the tree under an unused name.
fn move_up(dir: BorrowedFd<'_>, name: &CStr, top: BorrowedFd<'_>, moved: &mut u64) -> Result<(), Errno> {
    loop {
        *moved += 1;
        let unused_name = format!(".removed-{moved}");
        match rustix::fs::renameat_with(dir, name, top, &unused_name, RenameFlags::NOREPLACE) {
            Err(Errno::EXIST) => {}
            other => return other,
        }
    }
}

pub(crate) fn is_dot(name: &CStr) -> bool {
    matches!(name.to_bytes(), b"." | b"..")
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::symlink;

    #[test]
    fn tree_removal_does_not_follow_symlinks() {
        let place = tempfile::tempdir().unwrap();
        let (canary, tree) = (place.path().join("canary"), place.path().join("tree"));
        std::fs::create_dir_all(tree.join("a/b/c")).unwrap();
        std::fs::create_dir(&canary).unwrap();
        std::fs::write(canary.join("f"), "alive").unwrap();
        symlink(&canary, tree.join("a/link")).unwrap();
        std::fs::write(tree.join("a/b/f"), "x").unwrap();
        remove_tree(&tree).unwrap();
        assert!(!tree.exists());
        assert_eq!(std::fs::read_to_string(canary.join("f")).unwrap(), "alive");
        remove_tree(&tree).unwrap();
    }

    #[test]
    fn deep_trees_need_few_file_descriptors() {
        let place = tempfile::tempdir().unwrap();
        let tree = place.path().join("tree");
        std::fs::create_dir(&tree).unwrap();
        let mut at = open_dir(rustix::fs::CWD, &tree).unwrap();
        for _ in 0..5_000 {
            rustix::fs::mkdirat(&at, "d", Mode::RWXU).unwrap();
            rustix::fs::mkdirat(&at, ".removed-1", Mode::RWXU).unwrap();
            at = open_dir(&at, "d").unwrap();
        }
        drop(at);
        remove_tree(&tree).unwrap();
        assert!(!tree.exists());
    }
}
