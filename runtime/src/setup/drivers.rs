//! Adds the files of device drivers to a container, through descriptors: bind mounts, links and the loader's cache.
//!
//! This happens before volumes are mounted, so that nothing is ever written to one.
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::path::Path;

use rustix::fs::{AtFlags, FileType, symlinkat, unlinkat};
use rustix::io::Errno;

use super::directories::{self, Top};
use super::ldconfig;
use super::userns::UserNamespace;
use super::volumes::mount_point;
use crate::kernel::{Mounts, NODEV, NOSUID, O_DIRECTORY, RDONLY, file_type, find};
use crate::outcome::{Failure, OrFailure, Stage};
use crate::spec::{ContainerSpec, DriverMount};

pub(super) struct DriverInstaller<'a> {
    pub mounts: &'a dyn Mounts,
    pub spec: &'a ContainerSpec,
    /// The container's own user namespace, if it has one.
    pub users: Option<&'a UserNamespace>,
    pub root: BorrowedFd<'a>,
}

impl DriverInstaller<'_> {
    /// Installs the files outside of `/dev`. Nothing may be mounted in the image yet, see [`ldconfig`].
    pub(super) fn install_in_image(&self) -> Result<(), Failure> {
        let edits = &self.spec.device_edits;
        if edits.is_empty() || !self.spec.rootfs.is_image() {
            return Ok(());
        }
        self.install(Top::root(self.root), |path| Some(path).filter(|path| !path.starts_with("/dev")))?;
        match &edits.library_dirs {
            Some(directories) => ldconfig::run(self.spec, self.root, self.users, directories),
            None => Ok(()),
        }
    }

    /// Installs the files in `/dev`, once that is mounted.
    pub(super) fn install_in_dev(&self) -> Result<(), Failure> {
        if self.spec.device_edits.is_empty() {
            return Ok(());
        }
        let dev = find(self.root, "dev", O_DIRECTORY)
            .or_failure(Stage::Rootfs, "can't open the container's /dev")?;
        self.install(Top::directory(dev.as_fd()), |path| path.strip_prefix("/dev").ok())
    }

    /// Installs the files for which `select_path` returns a path below `top`.
    fn install(&self, top: Top<'_>, select_path: fn(&Path) -> Option<&Path>) -> Result<(), Failure> {
        let edits = &self.spec.device_edits;
        let install = || {
            for mount in &edits.mounts {
                select_path(&mount.target).map_or(Ok(()), |path| self.bind(top, path, mount))?;
            }
            for link in &edits.links {
                select_path(&link.path).map_or(Ok(()), |path| replace_with_link(top, path, &link.target))?;
            }
            Ok(())
        };
        match self.users {
            Some(users) => users.as_root(install),
            None => install(),
        }
    }

    fn bind(&self, top: Top<'_>, path: &Path, driver: &DriverMount) -> Result<(), Failure> {
        let failed = |error: io::Error| {
            let what = format_args!("can't mount the driver's {}", driver.source.display());
            Failure::host(Stage::Rootfs, what, &error)
        };
        let mount = self.mounts.clone_tree(&driver.source).map_err(failed)?;
        let forbidden = if driver.read_only { NODEV | NOSUID | RDONLY } else { NODEV | NOSUID };
        self.mounts.restrict(mount.as_fd(), forbidden).map_err(failed)?;
        let is_dir = file_type(&mount).map_err(|errno| failed(errno.into()))? == FileType::Directory;
        self.mounts.attach(mount.as_fd(), mount_point(top, path, is_dir)?.as_fd()).map_err(failed)
    }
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
