//! Mounts a copy of the command's environment on `/proc/1/environ`, where cron jobs fetch their container's variables.
//!
//! Reading the real file requires ptrace access to the init, which no process in the container has. The copy has
//! the owner and mode that the file would have if the command were PID 1.
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use rustix::fs::{Mode, ResolveFlags};

use crate::kernel::{Mounts, NODEV_NOSUID_NOEXEC, O_PATH, RDONLY, chown, openat2};

const TARGET: &str = "proc/1/environ";

/// Creates the copy in `directory`, which is removed with the container. The calling process must be PID 1, and `owner`
/// has the host's ids.
pub(super) fn show(
    mounts: &dyn Mounts,
    root: BorrowedFd<'_>,
    directory: &Path,
    variables: &[Vec<u8>],
    owner: (u32, u32),
) {
    let source = directory.join("init-environ");
    if let Err(error) = bind(mounts, root, &source, variables, owner) {
        let _ = fs::remove_file(source);
        // The container can run without it.
        tracing::warn!(%error, "failed to set up /{TARGET} in the container");
    }
}

fn bind(
    mounts: &dyn Mounts,
    root: BorrowedFd<'_>,
    source: &Path,
    variables: &[Vec<u8>],
    owner: (u32, u32),
) -> io::Result<()> {
    let target =
        openat2(root, TARGET, O_PATH, Mode::empty(), ResolveFlags::IN_ROOT | ResolveFlags::NO_SYMLINKS)?;
    let content: Vec<u8> =
        variables.iter().flat_map(|variable| variable.iter().copied().chain([0])).collect();
    let mut file = File::options().write(true).create_new(true).mode(0o400).open(source)?;
    file.write_all(&content)?;
    chown(&file, "", owner)?;
    let mount = mounts.clone_mount(source)?;
    mounts.restrict(mount.as_fd(), NODEV_NOSUID_NOEXEC | RDONLY)?;
    mounts.attach(mount.as_fd(), target.as_fd())
}
