//! Adds the files of device drivers to a container, through descriptors: bind mounts, links and the loader's cache.
//!
//! This happens before volumes are mounted, so that nothing is ever written to one.
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::path::Path;

use rustix::fs::{AtFlags, symlinkat, unlinkat};
use rustix::io::Errno;

use super::bundle::DetachedMount;
use super::directories::{self, Top};
use super::ldconfig;
use super::userns::{self, UserNamespace};
use super::volumes::mount_point;
use crate::kernel::linux::Linux;
use crate::kernel::{Mounts, NODEV, NOSUID, RDONLY, file_type};
use crate::outcome::{Failure, OrFailure, Stage};
use crate::spec::{ContainerSpec, DriverMount};

/// Installs the files outside of `/dev`. Nothing may be mounted in the image yet, see [`ldconfig`].
pub(super) fn install_in_image(
    spec: &ContainerSpec,
    root: BorrowedFd<'_>,
    users: Option<&UserNamespace>,
) -> Result<(), Failure> {
    let edits = &spec.device_edits;
    userns::as_root(users, || {
        for driver in edits.mounts.iter().filter(|driver| !driver.target.starts_with("/dev")) {
            attach(Top::root(root), &driver.target, &open(driver)?)?;
        }
        for link in edits.links.iter().filter(|link| !link.path.starts_with("/dev")) {
            replace_with_link(Top::root(root), &link.path, &link.target)?;
        }
        Ok(())
    })?;

    match &edits.library_dirs {
        Some(directories) => ldconfig::run(spec, root, users, directories),
        None => Ok(()),
    }
}

/// The mounts for [`install_in_dev`], while the host's files are visible.
pub(super) fn open_for_dev(spec: &ContainerSpec) -> Result<Vec<DetachedMount>, Failure> {
    spec.device_edits.mounts.iter().filter(|driver| driver.target.starts_with("/dev")).map(open).collect()
}

/// Installs the files in `/dev`, once that is mounted.
pub(super) fn install_in_dev(
    spec: &ContainerSpec,
    dev: BorrowedFd<'_>,
    mounts: Vec<DetachedMount>,
) -> Result<(), Failure> {
    for driver in mounts {
        attach(Top::directory(dev), driver.target.strip_prefix("/dev").unwrap_or(&driver.target), &driver)?;
    }
    for link in &spec.device_edits.links {
        if let Ok(path) = link.path.strip_prefix("/dev") {
            replace_with_link(Top::directory(dev), path, &link.target)?;
        }
    }
    Ok(())
}

fn open(driver: &DriverMount) -> Result<DetachedMount, Failure> {
    let failed = |error| not_mounted(&driver.source, &error);
    let mount = Linux.clone_tree(&driver.source).map_err(failed)?;
    let forbidden = if driver.read_only { NODEV | NOSUID | RDONLY } else { NODEV | NOSUID };
    Linux.restrict(mount.as_fd(), forbidden).map_err(failed)?;
    Ok(DetachedMount { target: driver.target.clone(), mount })
}

fn attach(top: Top<'_>, path: &Path, driver: &DetachedMount) -> Result<(), Failure> {
    let failed = |error| not_mounted(&driver.target, &error);
    let is_dir = file_type(&driver.mount).map_err(|errno| failed(errno.into()))?.is_dir();
    Linux.attach(driver.mount.as_fd(), mount_point(top, path, is_dir)?.as_fd()).map_err(failed)
}

fn not_mounted(path: &Path, error: &io::Error) -> Failure {
    Failure::host(Stage::Rootfs, format_args!("can't mount the driver's {}", path.display()), error)
}

/// Creates a symlink at `path` below `top`, in place of any file there.
fn replace_with_link(top: Top<'_>, path: &Path, target: &Path) -> Result<(), Failure> {
    let refused = |obstacle: directories::Obstacle| obstacle.failure("the driver's link", path);
    let parent = directories::make(top, path.parent().unwrap_or(path), None).map_err(refused)?;
    let name = path.file_name().unwrap_or_default();
    top.check(&parent.path.join(name)).map_err(refused)?;
    let linked = match unlinkat(&parent.directory, name, AtFlags::empty()) {
        Ok(()) | Err(Errno::NOENT) => symlinkat(target, &parent.directory, name),
        // A file of the driver is mounted there.
        Err(Errno::BUSY) => Ok(()),
        Err(errno) => Err(errno),
    };
    linked.or_failure(Stage::Rootfs, format_args!("can't create the driver's link {}", path.display()))
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File};
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn driver_symlinks_replace_files_inside_the_image_only() {
        let image = tempfile::tempdir().unwrap();
        let host = tempfile::tempdir().unwrap();
        fs::write(host.path().join("a.so"), "host").unwrap();
        symlink(host.path(), image.path().join("lib")).unwrap();
        let root = File::open(image.path()).unwrap();
        for target in ["a.so.1", "a.so.2"] {
            replace_with_link(Top::root(root.as_fd()), Path::new("/lib/a.so"), Path::new(target)).unwrap();
            let inside = image.path().join(host.path().strip_prefix("/").unwrap());
            assert_eq!(fs::read_link(inside.join("a.so")).unwrap(), Path::new(target));
        }
        assert_eq!(fs::read_to_string(host.path().join("a.so")).unwrap(), "host");
    }
}
