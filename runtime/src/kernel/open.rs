//! Opens files without following links out of a root, and changes their owners.

use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;

use rustix::fs::{
    AtFlags, CWD, FileType, Gid, Mode, OFlags, ResolveFlags, StatxAttributes, StatxFlags, Uid, chownat,
    fstat, statx,
};
use rustix::io::Errno;
use rustix::path::Arg;

/// Limit of retries: other processes may constantly rename files, or hold a lease on a file.
const MAX_TRIES: usize = 1000;

/// Flags that open a file or directory as a path only, neither for reading nor for writing.
pub(crate) const O_PATH: OFlags = OFlags::PATH.union(OFlags::CLOEXEC);
/// The same for directories only.
pub(crate) const O_DIRECTORY: OFlags = O_PATH.union(OFlags::DIRECTORY);

/// Like rustix' function of that name, with retries: within a root, openat2(2) fails with EAGAIN when a rename or a
/// mount anywhere on the host coincides with a `..` in the path.
pub(crate) fn openat2(
    directory: impl AsFd,
    path: impl Arg + Copy,
    flags: OFlags,
    mode: Mode,
    resolve: ResolveFlags,
) -> Result<OwnedFd, Errno> {
    let open = || rustix::fs::openat2(directory.as_fd(), path, flags, mode, resolve);
    let is_temporary = |opened: &Result<OwnedFd, Errno>| matches!(opened, Err(Errno::AGAIN | Errno::INTR));
    // The result of the last try is returned whatever it is.
    (1..MAX_TRIES).map(|_| open()).find(|opened| !is_temporary(opened)).unwrap_or_else(open)
}

/// Opens a path as a process with this root would: no link leads out of it.
pub(crate) fn find(root: impl AsFd, path: impl Arg + Copy, flags: OFlags) -> Result<OwnedFd, Errno> {
    openat2(root, path, flags, Mode::empty(), ResolveFlags::IN_ROOT | ResolveFlags::NO_MAGICLINKS)
}

/// Opens a directory of the host, but not through the links of `/proc` to open files.
pub(crate) fn open_dir(path: &Path) -> io::Result<OwnedFd> {
    Ok(openat2(CWD, path, O_DIRECTORY, Mode::empty(), ResolveFlags::NO_MAGICLINKS)?)
}

/// The type of an open file.
pub(crate) fn file_type(file: impl AsFd) -> Result<FileType, Errno> {
    Ok(FileType::from_raw_mode(fstat(file)?.st_mode))
}

/// Whether something is mounted on this file.
pub(crate) fn is_mount(file: &OwnedFd) -> io::Result<bool> {
    let stat = statx(file, "", AtFlags::EMPTY_PATH, StatxFlags::empty())?;
    Ok(stat.stx_attributes.contains(StatxAttributes::MOUNT_ROOT))
}

/// Changes the owner of a file in a directory, or with an empty name that of an open file. Doesn't follow links.
pub(crate) fn chown(directory: impl AsFd, name: impl Arg, (uid, gid): (u32, u32)) -> io::Result<()> {
    let flags = AtFlags::SYMLINK_NOFOLLOW | AtFlags::EMPTY_PATH;
    Ok(chownat(directory, name, Some(Uid::from_raw(uid)), Some(Gid::from_raw(gid)), flags)?)
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File};
    use std::sync::atomic::{AtomicBool, Ordering};

    use super::*;

    #[test]
    fn concurrent_renames_cause_no_failure() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir_all(dir.path().join("root/a/b")).unwrap();
        fs::create_dir(dir.path().join("from")).unwrap();
        let root = File::open(dir.path().join("root")).unwrap();
        let over = AtomicBool::new(false);
        std::thread::scope(|scope| {
            scope.spawn(|| {
                let names = [dir.path().join("from"), dir.path().join("to")];
                while !over.load(Ordering::Relaxed) {
                    fs::rename(&names[0], &names[1]).unwrap();
                    fs::rename(&names[1], &names[0]).unwrap();
                }
            });
            let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
            let path = "a/b/../b/../../a/b/../b/../../a/b";
            let failed = (0..20_000)
                .find_map(|_| openat2(&root, path, flags, Mode::empty(), ResolveFlags::IN_ROOT).err());
            over.store(true, Ordering::Relaxed);
            assert_eq!(failed, None);
        });
    }
}
