//! Mounts the root filesystem where only the builder sees it.
//!
//! Everything is in a small tmpfs that covers the host's cgroups, in a private mount namespace: `rootfs/` (the mount
//! point), `files/` (files generated for the container), and for a user namespace `layers/`. The cgroups' directory exists
//! on every host, and every user can access it. When the builder leaves the namespace or exits, all mounts are gone.
use std::fs;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};

use super::userns::UserNamespace;
use crate::kernel::{Mounts, NODEV, Overlay, open_dir};
use crate::outcome::{Failure, OrFailure, Stage};
use crate::spec::Rootfs;

/// Mount point of the host's cgroups, until a tmpfs covers them.
pub(super) const CGROUPS: &str = "/sys/fs/cgroup";

/// The directories in the tmpfs.
#[derive(Clone, Debug)]
pub(crate) struct ScratchDirs {
    pub rootfs: PathBuf,
    /// Files generated for the container.
    pub files: PathBuf,
    /// Layers with mapped owners.
    layers: PathBuf,
}

impl ScratchDirs {
    pub(crate) fn new(mount: &Path) -> Self {
        let [rootfs, files, layers] = ["rootfs", "files", "layers"].map(|name| mount.join(name));
        Self { rootfs, files, layers }
    }
}

/// Assembles and mounts a root filesystem.
pub(crate) struct RootfsMounter<'a> {
    pub mounts: &'a dyn Mounts,
    /// The directory on which the tmpfs with everything else is mounted.
    pub mount: &'a Path,
    /// The container's own user namespace, if it has one.
    pub users: Option<&'a UserNamespace>,
    /// Whether the writable layer outlives the container.
    pub is_kept: bool,
    /// Creates missing mount points in a root filesystem before its owners are mapped: afterwards root of the host
    /// can't create files there.
    pub create_mount_points: &'a dyn Fn(BorrowedFd<'_>) -> Result<(), Failure>,
}

impl RootfsMounter<'_> {
    fn failed(&self, what: &str, error: &io::Error) -> Failure {
        Failure::host(Stage::Rootfs, format_args!("can't {what} ({})", self.mount.display()), error)
    }

    /// Enters the private namespace, which starts with the host's mounts.
    pub(crate) fn enter(&self, rootfs: &Rootfs) -> Result<(), Failure> {
        check_dirs(rootfs)?;
        let entered = self.mounts.enter_private_namespace();
        entered.map_err(|error| self.failed("make a private mount namespace", &error))
    }

    /// Mounts everything in the private namespace. Returns the root of the mounted root filesystem.
    pub(crate) fn mount(&self, rootfs: &Rootfs) -> Result<OwnedFd, Failure> {
        let mounts = self.mounts;
        let failed = |what: &str, error: io::Error| self.failed(what, &error);

        // Copied before the tmpfs is mounted, so that the copy doesn't contain it.
        let copy = match rootfs {
            Rootfs::Overlay { .. } => None,
            Rootfs::Directory(path) => Some(self.directory(path)?),
            Rootfs::Empty => Some(mounts.tmpfs(0o755).map_err(|error| failed("make a tmpfs", error))?),
            Rootfs::Host => {
                // Unmount the host's cgroups. The tmpfs also covers them, but a process that may unmount could uncover them.
                mounts.unmount_tree(self.mount).map_err(|error| failed("hide the host's cgroups", error))?;
                Some(copy(mounts, Path::new("/"))?)
            }
        };

        let tmpfs = mounts.tmpfs(0o711).map_err(|error| failed("make a tmpfs", error))?;
        attach(mounts, &tmpfs, self.mount).map_err(|error| failed("mount a tmpfs", error))?;
        let scratch = ScratchDirs::new(self.mount);
        for directory in [&scratch.rootfs, &scratch.files] {
            fs::create_dir_all(directory).map_err(|error| failed("make directories", error))?;
        }

        let tree = match (rootfs, copy) {
            (Rootfs::Overlay { lower, upper, work }, _) => self.overlay(&scratch, lower, upper, work)?,
            (_, Some(copy)) => copy,
            (_, None) => unreachable!("only an overlay is not copied before"),
        };
        attach(mounts, &tree, &scratch.rootfs)
            .map_err(|error| failed("attach the root filesystem", error))?;
        open_dir(&scratch.rootfs).map_err(|error| failed("open the root filesystem", error))
    }

    /// Mounts an image for a volume. The caller is in the private namespace already.
    pub(super) fn mount_detached(&self, image: &Rootfs) -> Result<OwnedFd, Failure> {
        check_dirs(image)?;
        match image {
            Rootfs::Overlay { lower, upper, work } => {
                let scratch = ScratchDirs::new(self.mount);
                fs::create_dir_all(&scratch.rootfs)
                    .map_err(|error| self.failed("make directories", &error))?;
                self.overlay(&scratch, lower, upper, work)
            }
            Rootfs::Directory(path) => self.directory(path),
            Rootfs::Host | Rootfs::Empty => Err(Failure::refused(Stage::Rootfs, "the volume has no image")),
        }
    }

    /// A detached `nodev` copy of a directory as a root filesystem, with its owners mapped for a user namespace.
    fn directory(&self, path: &Path) -> Result<OwnedFd, Failure> {
        let tree = copy(self.mounts, path)?;
        let what = format_args!("can't set nodev on {}", path.display());
        self.mounts.restrict(tree.as_fd(), NODEV).or_failure(Stage::Rootfs, what)?;
        if let Some(users) = self.users {
            (self.create_mount_points)(tree.as_fd())?;
            users.map(self.mounts, tree.as_fd(), path)?;
        }
        Ok(tree)
    }

    /// A detached overlay. With a user namespace its lower layers are idmapped, and `upper` is given to the container.
    fn overlay(
        &self,
        scratch: &ScratchDirs,
        lower: &[PathBuf],
        upper: &Path,
        work: &Path,
    ) -> Result<OwnedFd, Failure> {
        let mapped;
        let lower = match self.users {
            None => lower,
            Some(users) => {
                users.own(upper)?;
                mapped = self.mapped_layers(scratch, lower, users)?;
                &mapped
            }
        };
        let layers = Overlay { lower, upper, work, scratch: &scratch.rootfs, is_volatile: !self.is_kept };
        self.mounts.overlay(&layers).map_err(|error| overlay_failed(upper, &error))
    }

    /// Mounts the layers with their files' owners mapped for the container.
    fn mapped_layers(
        &self,
        scratch: &ScratchDirs,
        lower: &[PathBuf],
        users: &UserNamespace,
    ) -> Result<Vec<PathBuf>, Failure> {
        let mount_layer = |(number, layer): (usize, &PathBuf)| {
            let mount_point = scratch.layers.join(number.to_string());
            let what = format_args!("can't mount the layer {}", layer.display());
            let failed = |error: io::Error| Failure::host(Stage::Rootfs, what, &error);
            fs::create_dir_all(&mount_point).map_err(failed)?;
            let mount = self.mounts.clone_mount(layer).map_err(failed)?;
            users.map(self.mounts, mount.as_fd(), layer)?;
            attach(self.mounts, &mount, &mount_point).map_err(failed)?;
            Ok(mount_point)
        };
        lower.iter().enumerate().map(mount_layer).collect()
    }
}

fn copy(mounts: &dyn Mounts, path: &Path) -> Result<OwnedFd, Failure> {
    let what = format_args!("can't bind the root filesystem {}", path.display());
    mounts.clone_tree(path).or_failure(Stage::Rootfs, what)
}

fn attach(mounts: &dyn Mounts, mount: &OwnedFd, target: &Path) -> io::Result<()> {
    let target = open_dir(target)?;
    mounts.attach(mount.as_fd(), target.as_fd())
}

/// Checks that the directories of a root filesystem exist. The kernel's mount error wouldn't name the missing one.
fn check_dirs(rootfs: &Rootfs) -> Result<(), Failure> {
    let directories: Vec<&PathBuf> = match rootfs {
        Rootfs::Overlay { lower, .. } if lower.is_empty() => {
            let message = "the overlay has no lower layer; give at least one";
            return Err(Failure::refused(Stage::Rootfs, message));
        }
        Rootfs::Overlay { lower, upper, work } => lower.iter().chain([upper, work]).collect(),
        Rootfs::Directory(path) => vec![path],
        Rootfs::Host | Rootfs::Empty => Vec::new(),
    };
    for directory in directories {
        let what = format_args!("can't open the directory {} of the root filesystem", directory.display());
        open_dir(directory).or_failure(Stage::Rootfs, what)?;
    }
    Ok(())
}

fn overlay_failed(upper: &Path, error: &io::Error) -> Failure {
    let hint = match error.raw_os_error() {
        Some(libc::EINVAL) => {
            " (upper and work must be on one filesystem that overlayfs can write to; is it itself an overlay?)"
        }
        Some(libc::ENODEV) => " (this kernel has no overlayfs; load the module `overlay`)",
        Some(libc::ENOSPC) => " (the disk is full)",
        _ => "",
    };
    Failure::host(Stage::Rootfs, format_args!("can't mount an overlay on {}{hint}", upper.display()), error)
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::*;
    use crate::kernel::recording::Recording;

    fn overlay(dir: &Path) -> Rootfs {
        let make = |name: &str| {
            fs::create_dir_all(dir.join(name)).unwrap();
            dir.join(name)
        };
        Rootfs::Overlay { lower: vec![make("l2"), make("l1")], upper: make("u"), work: make("w") }
    }

    fn mount(kernel: &Recording, rootfs: &Rootfs, at: &Path) -> Result<OwnedFd, Failure> {
        let mounter = RootfsMounter {
            mounts: kernel,
            mount: at,
            users: None,
            is_kept: false,
            create_mount_points: &|_| Ok(()),
        };
        mounter.enter(rootfs).and_then(|()| mounter.mount(rootfs))
    }

    fn steps(kernel: &Recording, dir: &Path) -> String {
        kernel.steps.borrow().join("\n").replace(&dir.display().to_string(), "DIR")
    }

    #[test]
    fn overlay_mount_steps_run_in_order() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("mnt")).unwrap();
        let kernel = Recording::default();
        mount(&kernel, &overlay(dir.path()), &dir.path().join("mnt")).unwrap();
        expect![[r#"
            private namespace
            tmpfs 711
            attach
            overlay DIR/l2:DIR/l1 + DIR/u
            attach"#]]
        .assert_eq(&steps(&kernel, dir.path()));
    }

    #[test]
    fn a_failed_step_ends_the_setup_and_is_reported() {
        for step in 1.. {
            let dir = tempfile::tempdir().unwrap();
            fs::create_dir(dir.path().join("mnt")).unwrap();
            let kernel = Recording::failing_at(step);
            let result = mount(&kernel, &overlay(dir.path()), &dir.path().join("mnt"));
            let made = kernel.steps.borrow().len();
            if made < step {
                assert!(result.is_ok() && step > 4);
                break;
            }
            let failure = result.unwrap_err();
            assert_eq!((made, failure.stage), (step, Stage::Rootfs));
            assert!(failure.message.contains("Operation not permitted"), "{failure}");
        }
    }

    #[test]
    fn a_missing_layer_is_reported() {
        let dir = tempfile::tempdir().unwrap();
        let rootfs = overlay(dir.path());
        fs::remove_dir(dir.path().join("l1")).unwrap();
        let kernel = Recording::default();
        let failure = mount(&kernel, &rootfs, dir.path()).unwrap_err();
        assert!(failure.message.contains("/l1"), "{failure}");
        assert!(kernel.steps.borrow().is_empty());
    }
}
