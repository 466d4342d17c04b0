//! Checks an image's mount points.
//!
//! An image whose `/dev` is a link to a directory of the host would have devices made there (CVE-2026-41579 in runc). So
//! the mount points are opened without following links, created when missing, and refused when they aren't directories.
use std::io;
use std::os::fd::{BorrowedFd, OwnedFd};

use rustix::fs::{Mode, OFlags, ResolveFlags, mkdirat};
use rustix::io::Errno;

use crate::isolators::filesystem::MOUNT_POINTS;
use crate::kernel::{O_DIRECTORY, openat2};
use crate::outcome::{Failure, Stage};

/// Checks the mount points of the container's own filesystems below `root`, and creates missing ones.
pub(crate) fn check(root: BorrowedFd<'_>) -> Result<(), Failure> {
    MOUNT_POINTS.iter().try_for_each(|name| check_one(root, name))
}

fn check_one(root: BorrowedFd<'_>, name: &str) -> Result<(), Failure> {
    let opened = match open(root, name) {
        Err(Errno::NOENT) => mkdirat(root, name, Mode::from_raw_mode(0o755)).and_then(|()| open(root, name)),
        other => other,
    };
    let why = match opened {
        Ok(_) => return Ok(()),
        Err(Errno::LOOP) => "it is a symbolic link",
        Err(Errno::NOTDIR) => "it is not a directory",
        Err(errno) => {
            let what = format!("can't check /{name} of the root filesystem");
            return Err(Failure::host(Stage::Rootfs, what, &io::Error::from(errno)));
        }
    };
    let message = format!(
        "the root filesystem is unsafe: /{name} must be a directory of its own, but {why}; \
         rebuild the image with a plain directory there (or none)"
    );
    Err(Failure::refused(Stage::Rootfs, message))
}

fn open(root: BorrowedFd<'_>, name: &str) -> rustix::io::Result<OwnedFd> {
    let resolve = ResolveFlags::IN_ROOT | ResolveFlags::NO_SYMLINKS | ResolveFlags::NO_MAGICLINKS;
    openat2(root, name, O_DIRECTORY | OFlags::NOFOLLOW, Mode::empty(), resolve)
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File};
    use std::os::fd::AsFd;
    use std::os::unix::fs::symlink;

    use super::*;
    use crate::outcome::FailureKind;

    fn checked(prepare: impl Fn(&std::path::Path)) -> Result<(), Failure> {
        let dir = tempfile::tempdir().unwrap();
        prepare(dir.path());
        check(File::open(dir.path()).unwrap().as_fd())
    }

    #[test]
    fn links_and_files_are_refused_as_mount_points() {
        for target in ["/etc", "/proc", "../..", "..", "dev2", ".", "/nonexistent"] {
            let failure = checked(|root| symlink(target, root.join("dev")).unwrap()).unwrap_err();
            assert_eq!(failure.kind, FailureKind::Refused, "{target}");
            assert!(failure.message.contains("/dev"), "{failure}");
        }
        let failure = checked(|root| fs::write(root.join("sys"), "").unwrap()).unwrap_err();
        assert_eq!(failure.kind, FailureKind::Refused);
        assert!(failure.message.contains("/sys"));
    }

    #[test]
    fn missing_mount_points_are_created() {
        checked(|_| {}).unwrap();
        checked(|root| fs::create_dir(root.join("proc")).unwrap()).unwrap();
    }
}
