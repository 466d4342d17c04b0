//! The only module with `unsafe` system calls: a narrow trait for mounts, the Linux implementation, and a recording
//! fake that can fail at any step.
#![allow(unsafe_code)]

use std::io;
use std::os::fd::{BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};

use rustix::mount::MountAttrFlags;

pub mod bpf;
pub mod heap;
pub(crate) mod linux;
pub(crate) mod mount_table;
mod open;
pub mod priority;
#[cfg(test)]
pub(crate) mod probe;
#[cfg(test)]
pub(crate) mod recording;
pub mod resolver;

pub(crate) use open::{O_DIRECTORY, O_PATH, chown, file_type, find, is_mount, open_dir, openat2};

/// Restrictions of a mount.
pub(crate) const RDONLY: MountAttrFlags = MountAttrFlags::MOUNT_ATTR_RDONLY;
pub(crate) const NODEV: MountAttrFlags = MountAttrFlags::MOUNT_ATTR_NODEV;
pub(crate) const NOSUID: MountAttrFlags = MountAttrFlags::MOUNT_ATTR_NOSUID;
pub(crate) const NOEXEC: MountAttrFlags = MountAttrFlags::MOUNT_ATTR_NOEXEC;
/// Neither devices nor programs can be used.
pub(crate) const NODEV_NOSUID_NOEXEC: MountAttrFlags = NODEV.union(NOSUID).union(NOEXEC);

/// The directories of an overlay, topmost lower layer first.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Overlay<'a> {
    pub lower: &'a [PathBuf],
    pub upper: &'a Path,
    pub work: &'a Path,
    /// An empty directory of the private mount namespace, for kernels that can't mount detached.
    pub scratch: &'a Path,
    /// The changes are discarded with the container, so neither `fsync` nor the unmount flushes them.
    pub is_volatile: bool,
}

/// The mount operations of the builder. A mount is first created detached, as a descriptor, and then attached, so a
/// failure in between leaves nothing behind.
pub(crate) trait Mounts {
    /// Enters a private mount namespace, which receives the host's mounts but propagates none to the host.
    fn enter_private_namespace(&self) -> io::Result<()>;
    /// Removes all mounts at a path, with those below them.
    fn unmount_tree(&self, at: &Path) -> io::Result<()>;
    /// A small tmpfs whose root has this mode.
    fn tmpfs(&self, mode: u32) -> io::Result<OwnedFd>;
    /// An overlay without device nodes.
    fn overlay(&self, layers: &Overlay<'_>) -> io::Result<OwnedFd>;
    /// A copy of the mount at a path.
    fn clone_mount(&self, at: &Path) -> io::Result<OwnedFd>;
    /// A copy of the mount at a path and of all mounts below it.
    fn clone_tree(&self, at: &Path) -> io::Result<OwnedFd>;
    /// Like [`Mounts::clone_tree`] for an open file or directory, which can't be replaced meanwhile.
    fn clone_found(&self, found: BorrowedFd<'_>) -> io::Result<OwnedFd>;
    /// A new filesystem of this kind. `forbidden` may include a rule for access times.
    fn filesystem(
        &self,
        kind: &str,
        options: &[(&str, &str)],
        forbidden: MountAttrFlags,
    ) -> io::Result<OwnedFd>;
    /// Adds restrictions to a detached mount and all mounts below it.
    fn restrict(&self, mount: BorrowedFd<'_>, forbidden: MountAttrFlags) -> io::Result<()>;
    /// Makes a mount read-only, but not those below it.
    fn make_read_only(&self, mount: BorrowedFd<'_>) -> io::Result<()>;
    /// Keeps the host's later mounts and unmounts from reaching a detached mount and all mounts below it.
    fn make_private(&self, mount: BorrowedFd<'_>) -> io::Result<()>;
    /// Maps the owners of files on a detached mount, and on all below it, as in a user namespace.
    fn map_ids(&self, mount: BorrowedFd<'_>, users: BorrowedFd<'_>) -> io::Result<()>;
    /// Attaches a detached mount on an open file or directory.
    fn attach(&self, mount: BorrowedFd<'_>, target: BorrowedFd<'_>) -> io::Result<()>;
}
