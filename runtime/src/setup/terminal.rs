//! Creates a terminal for a command: one of the container's own, opened from inside with the rights of the command's
//! user, who then owns it.
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use rustix::fs::{Mode, OFlags, fstat, fstatfs, major, minor};
use rustix::pty::{OpenptFlags, ioctl_tiocgptpeer, unlockpt};
use rustix::termios::{Winsize, tcsetwinsize};

use crate::kernel::linux;
use crate::spec::WindowSize;

/// Filesystem type of terminals in statfs(2).
const DEVPTS: u32 = 0x1cd1;
/// Device number of `/dev/ptmx`, which creates a new terminal when opened.
const PTMX: (u32, u32) = (5, 2);

/// Opens a new terminal. Returns the non-blocking controlling end, and the command's end.
pub(super) fn open(size: WindowSize) -> io::Result<(OwnedFd, OwnedFd)> {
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
    Ok((controller, command_end))
}

/// Makes it the controlling terminal of the calling process, on its descriptors 0 to 2.
pub(super) fn make_controlling(terminal: BorrowedFd<'_>) -> io::Result<()> {
    // Fails if the process leads a session already, which is fine.
    let _ = rustix::process::setsid();
    rustix::process::ioctl_tiocsctty(terminal)?;
    (0..3).try_for_each(|target| linux::replace_stdio(terminal.as_fd(), target))
}
