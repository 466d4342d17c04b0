//! Adds what commands expect and images may lack, as Docker does.
use std::io;
use std::os::fd::BorrowedFd;
use std::path::{Path, PathBuf};

use rustix::fs::{FileType, Mode, mknodat, symlinkat};
use rustix::io::Errno;

use super::directories::{self, Top};
use crate::kernel::{O_DIRECTORY, chown, find};
use crate::outcome::{Failure, OrFailure, Stage};
use crate::spec::ContainerSpec;

/// New entries belong to `owner`, if one is given.
pub(super) fn add(spec: &ContainerSpec, root: BorrowedFd<'_>, owner: Option<u32>) -> Result<(), Failure> {
    make_missing_dirs(spec, root, owner);
    if spec.volumes.iter().all(|volume| volume.target != Path::new("/etc/mtab")) {
        // An image may have its own, and few programs need it.
        let _ = link_mtab(root, owner);
    }

    if spec.has_dockerenv {
        // Programs may keep their data elsewhere without it, so the container must not start then.
        make_dockerenv(root, owner).or_failure(Stage::Rootfs, "can't create the container's /.dockerenv")?;
    }
    Ok(())
}

/// Creates the working directory, data directories, and `/etc` for the files of name resolution. Obstacles are only
/// logged here, and reported when the command starts.
fn make_missing_dirs(spec: &ContainerSpec, root: BorrowedFd<'_>, owner: Option<u32>) {
    let required = [Path::new("/etc"), spec.cwd.as_path()]
        .into_iter()
        .chain(spec.directories.iter().map(PathBuf::as_path));
    for directory in required {
        if let Err(obstacle) = directories::make(Top::root(root), directory, owner) {
            tracing::warn!(?obstacle, directory = %directory.display(), "a directory of the image is missing");
        }
    }
}

fn link_mtab(root: BorrowedFd<'_>, owner: Option<u32>) -> io::Result<()> {
    let etc = find(root, "etc", O_DIRECTORY)?;
    symlinkat("/proc/mounts", &etc, "mtab")?;
    owner.map_or(Ok(()), |owner| chown(&etc, "mtab", (owner, owner)))
}

fn make_dockerenv(root: BorrowedFd<'_>, owner: Option<u32>) -> io::Result<()> {
    match mknodat(root, ".dockerenv", FileType::RegularFile, Mode::from_raw_mode(0o755), 0) {
        Ok(()) => owner.map_or(Ok(()), |owner| chown(root, ".dockerenv", (owner, owner))),
        Err(Errno::EXIST) => Ok(()),
        Err(errno) => Err(errno.into()),
    }
}
