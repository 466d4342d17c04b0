//! The OCI bundle: a small tmpfs that becomes the builder's root before it calls libcontainer.
//!
//! libcontainer works with paths, and parses the whole table of mounts at each start. In the bundle it reaches no file of
//! the host, and the table has only the container's mounts.
//!
//! | path | content |
//! |---|---|
//! | `/config.json` | the OCI runtime spec |
//! | `/rootfs` | the root filesystem, with the sandbox and the volumes |
//! | `/sourceN` | the sources of the spec's bind mounts |
//! | `/proc`, `/sys/fs/cgroup` | what libcontainer reads about itself |
use std::fs;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};

use oci_spec::runtime::Mount;
use rustix::fs::{CWD, Mode, ResolveFlags};
use rustix::io::Errno;
use rustix::mount::{UnmountFlags, unmount};

use super::rootfs::CGROUPS;
use crate::cgroups::Cgroups;
use crate::isolators::filesystem;
use crate::kernel::linux::{self, Linux};
use crate::kernel::{
    Mounts, NODEV_NOSUID_NOEXEC, O_PATH, RDONLY, file_type, is_mount, mount_table, open_dir, openat2,
};
use crate::plan::ROOTFS;

/// A mount that is not attached yet, and its path in the container.
pub(super) struct DetachedMount {
    pub target: PathBuf,
    pub mount: OwnedFd,
}

/// A bundle in the making.
pub(super) struct Bundle {
    /// A mount of the container's cgroup in the v2 tree, which hybrid hosts have too.
    cgroup: OwnedFd,
    /// The bind mounts for the spec.
    pub binds: Vec<Mount>,
}

impl Bundle {
    /// Must be called in the builder's own mount namespace, while the host's cgroups are visible.
    pub(super) fn new(cgroups: &Cgroups) -> io::Result<Self> {
        let cgroup = Linux.clone_found(cgroups.open_for_clone().map_err(io::Error::other)?.as_fd())?;
        // After a failure libcontainer tries to kill the cgroup, and with it the builder that has to report the cause.
        Linux.restrict(cgroup.as_fd(), RDONLY)?;
        Ok(Self { cgroup, binds: Vec::new() })
    }

    /// Lets libcontainer bind a mount, with `inner` ones on its directories: each entry of the spec costs some 75 system
    /// calls. It follows links, so the target must be in one of the standard filesystems.
    pub(super) fn bind(&mut self, detached: &DetachedMount, inner: &[DetachedMount]) -> io::Result<()> {
        let name = PathBuf::from(format!("source{}", self.binds.len()));
        add(&name, &detached.mount)?;
        for DetachedMount { target, mount } in inner {
            add(name.join(target.strip_prefix(&detached.target).map_err(io::Error::other)?), mount)?;
        }

        let mut bind = filesystem::mount(&detached.target, "bind", "rbind");
        bind.set_source(Some(Path::new("/").join(name)));
        self.binds.push(bind);
        Ok(())
    }

    /// Makes the bundle the root. Returns mounts for [`restore`]: those that libcontainer would fail to parse.
    pub(super) fn enter(self) -> io::Result<Vec<DetachedMount>> {
        add("proc", &Linux.filesystem("proc", &[], NODEV_NOSUID_NOEXEC)?)?;
        add("sys/fs/cgroup", &self.cgroup)?;
        // libcontainer's processes are born in the cgroup. Moving them there again could wait 10 ms for the kernel.
        add("sys/fs/cgroup/cgroup.procs", &Linux.clone_mount(Path::new("/dev/null"))?)?;
        linux::change_root(open_dir(Path::new(CGROUPS))?.as_fd())?;

        let mut lifted = Vec::new();
        while let Some(mount_point) = first_unparsable(&fs::read(mount_table::PATH)?) {
            let (path, mount) = lift(&mount_point)?;
            lifted.extend(self.in_container(&path).map(|target| DetachedMount { target, mount }));
        }
        Ok(lifted)
    }

    /// Where the container will see a path of the bundle, if at all.
    fn in_container(&self, path: &Path) -> Option<PathBuf> {
        if let Ok(inside) = path.strip_prefix(ROOTFS) {
            let target = Path::new("/").join(inside);
            return (!filesystem::is_system(&target)).then_some(target);
        }

        self.binds.iter().find_map(|bind| {
            let inside = path.strip_prefix(bind.source().as_ref()?).ok()?;
            Some(bind.destination().iter().chain(inside).collect())
        })
    }
}

/// Attaches the mounts from [`Bundle::enter`] again, inside the container.
pub(super) fn restore(lifted: Vec<DetachedMount>) -> io::Result<()> {
    for DetachedMount { target, mount } in lifted.into_iter().rev() {
        match open(&target) {
            Ok(mount_point) => Linux.attach(mount.as_fd(), mount_point.as_fd())?,
            // It is in a masked directory.
            Err(Errno::NOENT) => {}
            Err(errno) => return Err(errno.into()),
        }
    }
    Ok(())
}

/// Attaches a mount at a path relative to the bundle.
fn add(name: impl AsRef<Path>, mount: &OwnedFd) -> io::Result<()> {
    let path = Path::new(CGROUPS).join(name);
    if file_type(mount)?.is_dir() {
        fs::create_dir_all(&path)?;
    } else if !path.exists() {
        fs::write(&path, "")?;
    }
    Linux.attach(mount.as_fd(), open(&path)?.as_fd())
}

/// The mount point of the first line that isn't UTF-8.
fn first_unparsable(table: &[u8]) -> Option<PathBuf> {
    let mut lines = table.split(|byte| *byte == b'\n');
    let line = lines.find(|line| str::from_utf8(line).is_err())?;
    mount_table::mount_point(line)
}

/// Detaches the mount at a path or, if that is hidden, the one that covers it.
fn lift(mount_point: &Path) -> io::Result<(PathBuf, OwnedFd)> {
    for path in mount_point.ancestors().take_while(|path| *path != ROOTFS && *path != "/") {
        if let Ok(found) = open(path)
            && is_mount(&found)?
        {
            let mount = Linux.clone_found(found.as_fd())?;
            unmount(path, UnmountFlags::DETACH | UnmountFlags::NOFOLLOW)?;
            return Ok((path.to_owned(), mount));
        }
    }
    Err(io::Error::other(format!("the mount at {} has no valid name", mount_point.display())))
}

fn open(path: &Path) -> Result<OwnedFd, Errno> {
    openat2(CWD, path, O_PATH, Mode::empty(), ResolveFlags::NO_SYMLINKS)
}
