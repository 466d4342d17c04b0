//! Makes parts of `/proc/1` look as if the command were PID 1. The real ones require ptrace access to the init, which no
//! process in the container has.
//!
//! Cron jobs fetch their container's variables from `/proc/1/environ`, and log to `/proc/1/fd/1` and `2`. A container can
//! run without these, so errors are only logged.
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use rustix::fs::{CWD, Mode, ResolveFlags};

use super::terminal;
use crate::kernel::linux::Linux;
use crate::kernel::{Mounts, NODEV_NOSUID_NOEXEC, O_PATH, RDONLY, chown, openat2};

const ENVIRONMENT: &str = "/proc/1/environ";
const OUTPUT: &str = "/proc/1/fd";

/// Detached mounts for those two paths.
#[derive(Default)]
pub(super) struct InitFiles {
    environment: Option<OwnedFd>,
    output: Option<OwnedFd>,
}

impl InitFiles {
    /// Copies the variables to `directory`, which is removed with the container. `owner` has the host's ids.
    pub(super) fn new(
        directory: &Path,
        variables: &[Vec<u8>],
        owner: (u32, u32),
        output: Option<OwnedFd>,
    ) -> Self {
        let source = directory.join("init-environ");
        let environment = copy(&source, variables, owner).inspect_err(|error| {
            let _ = fs::remove_file(&source);
            tracing::warn!(%error, "failed to copy the environment for {ENVIRONMENT}");
        });
        Self { environment: environment.ok(), output }
    }

    /// Must be called inside the container. With a `console`, the output goes there.
    pub(super) fn attach(self, console: Option<BorrowedFd<'_>>) {
        let environment = self.environment.map_or(Ok(()), |mount| attach(&mount, ENVIRONMENT));
        let output = self.output.map_or(Ok(()), |mount| attach_output(&mount, console));
        if let Err(error) = environment.and(output) {
            tracing::warn!(%error, "failed to set up {ENVIRONMENT} or {OUTPUT} in the container");
        }
    }
}

fn copy(source: &Path, variables: &[Vec<u8>], owner: (u32, u32)) -> io::Result<OwnedFd> {
    let content: Vec<u8> =
        variables.iter().flat_map(|variable| variable.iter().copied().chain([0])).collect();
    let mut file = File::options().write(true).create_new(true).mode(0o400).open(source)?;
    file.write_all(&content)?;
    chown(&file, "", owner)?;

    let mount = Linux.clone_mount(source)?;
    Linux.restrict(mount.as_fd(), NODEV_NOSUID_NOEXEC | RDONLY)?;
    Ok(mount)
}

fn attach_output(directory: &OwnedFd, console: Option<BorrowedFd<'_>>) -> io::Result<()> {
    attach(directory, OUTPUT)?;
    if let Some(console) = console {
        for number in ["1", "2"] {
            terminal::bind(console, &Path::new(OUTPUT).join(number))?;
        }
    }
    Ok(())
}

fn attach(mount: &OwnedFd, path: &str) -> io::Result<()> {
    let target = openat2(CWD, path, O_PATH, Mode::empty(), ResolveFlags::NO_SYMLINKS)?;
    Linux.attach(mount.as_fd(), target.as_fd())
}
