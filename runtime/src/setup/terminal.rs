//! Creates a terminal for a command: one of the container's own, opened from inside, which its user owns.
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::fs::fchown;
use std::path::Path;

use rustix::fs::{Mode, OFlags, fstat, fstatfs, major, minor};
use rustix::pty::{OpenptFlags, ioctl_tiocgptpeer, unlockpt};
use rustix::termios::{Winsize, tcsetwinsize};

use crate::descriptors;
use crate::kernel::Mounts;
use crate::kernel::linux::Linux;
use crate::spec::WindowSize;

/// Filesystem type of terminals in statfs(2).
const DEVPTS: u32 = 0x1cd1;
/// Device number of `/dev/ptmx`, which creates a new terminal when opened.
const PTMX: (u32, u32) = (5, 2);

/// Opens a new terminal, and sends its non-blocking controlling end to the keeper. Returns the command's end.
pub(super) fn open(size: WindowSize, reports: BorrowedFd<'_>) -> io::Result<OwnedFd> {
    let flags = OFlags::RDWR | OFlags::NOCTTY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let controller = rustix::fs::open("/dev/pts/ptmx", flags, Mode::empty())?;
    // Root of the container may have put something else there (CVE-2025-52565).
    let number = fstat(&controller)?.st_rdev;
    let kind = u32::try_from(fstatfs(&controller)?.f_type);
    if kind != Ok(DEVPTS) || (major(number), minor(number)) != PTMX {
        return Err(io::Error::other("the container's /dev/pts/ptmx is not a terminal multiplexer"));
    }
    unlockpt(&controller)?;
    let command_end =
        ioctl_tiocgptpeer(&controller, OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC)?;
    let size = Winsize { ws_row: size.rows, ws_col: size.columns, ws_xpixel: 0, ws_ypixel: 0 };
    tcsetwinsize(&controller, size)?;
    descriptors::send(reports, b"terminal", &[controller.as_fd()])?;
    Ok(command_end)
}

/// Opens the controlling terminal of the first process, which is also `/dev/console`. `owner` is a user id of the host.
pub(super) fn open_console(size: WindowSize, reports: BorrowedFd<'_>, owner: u32) -> io::Result<OwnedFd> {
    let console = open(size, reports)?;
    fchown(&console, Some(owner), None)?;
    rustix::process::ioctl_tiocsctty(&console)?;
    bind(console.as_fd(), Path::new("/dev/console"))?;
    Ok(console)
}

/// Shows a terminal at a path that doesn't exist yet.
pub(super) fn bind(terminal: BorrowedFd<'_>, path: &Path) -> io::Result<()> {
    Linux.attach(Linux.clone_found(terminal)?.as_fd(), File::create_new(path)?.as_fd())
}
