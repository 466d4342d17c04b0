//! PID 1 of a container: the embedded program `pid1/`, how it is started, and what it reports.
//!
//! The first process of a pid namespace has no default signal actions, so SIGTERM wouldn't end a plain program, and
//! orphaned processes wouldn't be reaped. The init in front of the command solves both. It runs from a sealed memory
//! file: neither the agent's binary nor any file of the host can be reached through `/proc/1/exe` (CVE-2019-5736,
//! CVE-2019-0204), and the memory file itself can't be written.
//!
//! In order, the init makes itself non-dumpable, becomes a subreaper when it isn't PID 1, blocks all signals, closes
//! every descriptor but 0-2 and the report, forks; the child gets an empty signal mask, descriptors
//! 0-2 and a process group in the foreground of its terminal, and executes the command. From then on the init
//! forwards the signals it receives to the command's own process (not its group), reaps every orphan, and, when the
//! command's process exits, reports its raw wait status and exits with its code or 128 + signal, whereupon the kernel
//! kills the rest of the pid namespace.
//!
//! A keeper that stops the container signals every process itself. It announces that with [`END_ALL`]; then the
//! init stays until the last process has exited.
//!
//! In a container without a command ([`wait`]) the init only reaps orphans. It exits with 0 on SIGTERM, or after
//! [`END_ALL`] as above.

use std::ffi::{CStr, CString};
use std::fs::File;
use std::io::{self, Write};
use std::os::fd::{AsRawFd, BorrowedFd, OwnedFd};

use nix::sys::signal::SigSet;
use rustix::fs::{MemfdFlags, Mode, SealFlags};
use rustix::io::{Errno, FdFlags};

mod report;
#[cfg(test)]
mod tests;

pub use report::{InitReport, REPORT_SIZE, decode};

/// The program that `build.rs` compiled.
static PROGRAM: &[u8] = include_bytes!(env!("TEPUI_PID1"));

/// The signal by which a keeper announces that it stops all processes. PID 1 accepts it only from its parent.
pub(crate) const END_ALL: libc::c_int = 64;

/// Process name in `ps` inside the container.
const NAME: &CStr = c"tepui-init";

/// Creates a sealed, executable memory file with the init, which can be passed to [`exec`] any number of times.
///
/// Its mode is 0111: processes that can't read a program can't dump or trace it either. So the init is protected from
/// other processes of an unprivileged user from its first instruction.
///
/// # Errors
/// memfd_create(2) fails. With the sysctl `vm.memfd_noexec=2` the kernel forbids executable memory files; the message
/// explains that.
pub fn image() -> io::Result<OwnedFd> {
    let mut file = File::from(create_executable()?);
    file.write_all(PROGRAM)?;
    rustix::fs::fchmod(&file, Mode::XUSR | Mode::XGRP | Mode::XOTH)?;
    seal(&file)?;
    Ok(file.into())
}

/// Creates an empty memory file that can be executed and sealed.
fn create_executable() -> io::Result<OwnedFd> {
    let base = MemfdFlags::CLOEXEC | MemfdFlags::ALLOW_SEALING;
    match rustix::fs::memfd_create(NAME, base | MemfdFlags::EXEC) {
        Ok(file) => Ok(file),
        // Linux before 6.3 doesn't have the flag, and makes every memory file executable.
        Err(Errno::INVAL) => Ok(rustix::fs::memfd_create(NAME, base)?),
        Err(Errno::ACCESS) => Err(io::Error::new(
            io::ErrorKind::PermissionDenied,
            "the kernel forbids executable memory files (sysctl vm.memfd_noexec is 2, tepui needs 0 or 1)",
        )),
        Err(errno) => Err(errno.into()),
    }
}

fn seal(file: &File) -> io::Result<()> {
    // F_SEAL_EXEC (Linux 6.3) fixes the mode as well; without it the mode can be changed, the bytes still can't.
    match rustix::fs::fcntl_add_seals(file, SealFlags::EXEC) {
        Ok(()) | Err(Errno::INVAL) => {}
        Err(errno) => return Err(errno.into()),
    }
    let seals = SealFlags::WRITE | SealFlags::GROW | SealFlags::SHRINK | SealFlags::SEAL;
    Ok(rustix::fs::fcntl_add_seals(file, seals)?)
}

/// Turns the calling process into the init, which starts `program` with `args` (the first is its `argv[0]`) and `env`
/// and reports on `report`, a pipe or socket above descriptor 2. Returns only on failure.
///
/// Signals that the calling process ignores stay ignored.
///
/// A `program` without a slash is looked up in the `PATH` of `env`. A shell is never used: a file without a known
/// header is reported with ENOEXEC (the standard execvp(3) would run `/bin/sh`).
pub fn exec(
    image: BorrowedFd<'_>,
    report: BorrowedFd<'_>,
    program: &CStr,
    args: &[CString],
    env: &[CString],
) -> io::Error {
    if args.is_empty() {
        return io::Error::new(io::ErrorKind::InvalidInput, "the init wants an argv[0] for the command");
    }
    let command: Vec<&CStr> = std::iter::once(program).chain(args.iter().map(CString::as_c_str)).collect();
    become_init(image, report, &command, env)
}

/// Turns the calling process into an init without a command, which reports on `report`. Returns only on failure.
pub fn wait(image: BorrowedFd<'_>, report: BorrowedFd<'_>, env: &[CString]) -> io::Error {
    become_init(image, report, &[], env)
}

/// Executes the init with a command: its program, `argv[0]` and arguments, or nothing.
fn become_init(
    image: BorrowedFd<'_>,
    report: BorrowedFd<'_>,
    command: &[&CStr],
    env: &[CString],
) -> io::Error {
    if report.as_raw_fd() <= 2 {
        return io::Error::new(io::ErrorKind::InvalidInput, "the init wants a report descriptor above 2");
    }

    // Clear close-on-exec so that the init inherits the report descriptor. The init closes it for the command.
    if let Err(errno) = rustix::io::fcntl_setfd(report, FdFlags::empty()) {
        return errno.into();
    }
    let number = CString::new(report.as_raw_fd().to_string()).expect("digits hold no NUL");
    let mut argv: Vec<&CStr> = vec![NAME, &number];
    argv.extend(command);

    // The signal mask survives execve(2): signals stay pending until the init has blocked them itself. Otherwise the
    // kernel would discard them for a PID 1 without handlers.
    let old_mask = SigSet::thread_get_mask();
    let blocked = SigSet::all().thread_block();
    let Err(errno) = nix::unistd::fexecve(image, &argv, env);
    if let (Ok(old_mask), Ok(())) = (old_mask, blocked) {
        let _ = old_mask.thread_set_mask();
    }
    errno.into()
}
