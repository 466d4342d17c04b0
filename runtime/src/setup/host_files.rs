//! Name resolution for an image on the host's network: binds the host's `/etc/resolv.conf`, `/etc/hosts` and
//! `/etc/hostname` read-only over the image's files (Mesos: the network isolator does so).
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::Path;

use rustix::fs::{AtFlags, FileType, Mode, OFlags, ResolveFlags, unlinkat};
use rustix::io::Errno;

use crate::kernel::{Mounts, NODEV, NOSUID, O_DIRECTORY, O_PATH, RDONLY, file_type, find, openat2};
use crate::outcome::{Failure, OrFailure, Stage};

/// Files of `/etc` for name resolution.
pub(super) const FILES: [&str; 3] = ["resolv.conf", "hosts", "hostname"];

/// Creates the missing mount points for these files.
pub(crate) fn prepare<'a>(
    root: BorrowedFd<'_>,
    names: impl IntoIterator<Item = &'a str>,
) -> Result<(), Failure> {
    names.into_iter().try_for_each(|name| {
        let what = format_args!("failed to create /etc/{name} in the container");
        target(root, name).map(drop).or_failure(Stage::Rootfs, what)
    })
}

/// Binds each of the host's files over the file of that name below `root`, which is created when missing.
pub(crate) fn bind(mounts: &dyn Mounts, root: BorrowedFd<'_>) -> Result<(), Failure> {
    let etc = Path::new("/etc");
    for name in FILES.into_iter().filter(|name| etc.join(name).is_file()) {
        let source = etc.join(name);
        let what = format_args!("failed to bind-mount {} in the container", source.display());
        bind_one(mounts, &source, root, name).or_failure(Stage::Rootfs, what)?;
    }
    Ok(())
}

fn bind_one(mounts: &dyn Mounts, source: &Path, root: BorrowedFd<'_>, name: &str) -> io::Result<()> {
    let Some(target) = target(root, name)? else { return Ok(()) };
    let mount = mounts.clone_mount(source)?;
    mounts.restrict(mount.as_fd(), RDONLY | NODEV | NOSUID)?;
    mounts.attach(mount.as_fd(), target.as_fd())
}

/// Opens an existing file; `None` when it is missing or not a regular file.
pub(super) fn existing(root: BorrowedFd<'_>, name: &str) -> io::Result<Option<OwnedFd>> {
    match find_in_etc(root, name) {
        Ok(file) => Ok((file_type(&file)? == FileType::RegularFile).then_some(file)),
        Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP) => Ok(None),
        Err(errno) => Err(errno.into()),
    }
}

fn find_in_etc(root: BorrowedFd<'_>, name: &str) -> Result<OwnedFd, Errno> {
    find(root, &format!("etc/{name}"), O_PATH)
}

/// Opens the file to mount on, and creates it when missing; `None` when the image has something else there (no `/etc`,
/// a directory).
fn target(root: BorrowedFd<'_>, name: &str) -> io::Result<Option<OwnedFd>> {
    if !matches!(find_in_etc(root, name), Err(Errno::NOENT)) {
        return existing(root, name);
    }
    let etc = match find(root, "etc", O_DIRECTORY) {
        Ok(etc) => etc,
        Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP) => return Ok(None),
        Err(errno) => return Err(errno.into()),
    };
    // Replaces a dangling link, which systemd's images have for resolv.conf.
    match unlinkat(&etc, name, AtFlags::empty()) {
        Ok(()) | Err(Errno::NOENT) => {}
        Err(errno) => return Err(errno.into()),
    }
    let create = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    Ok(Some(openat2(&etc, name, create, Mode::from_raw_mode(0o644), ResolveFlags::NO_SYMLINKS)?))
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File};
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn dangling_symlink_is_replaced_without_writing_outside() {
        let (dir, outside) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        fs::create_dir(dir.path().join("etc")).unwrap();
        symlink(outside.path().join("new"), dir.path().join("etc/hosts")).unwrap();
        let root = File::open(dir.path()).unwrap();
        assert!(target(root.as_fd(), "hosts").unwrap().is_some());
        assert!(dir.path().join("etc/hosts").symlink_metadata().unwrap().is_file());
        assert_eq!(fs::read_dir(outside.path()).unwrap().count(), 0);
    }

    #[test]
    fn an_image_without_etc_is_left_alone() {
        let dir = tempfile::tempdir().unwrap();
        let root = File::open(dir.path()).unwrap();
        assert!(target(root.as_fd(), "hosts").unwrap().is_none());
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
    }
}
