//! Safe wrappers for system calls that std and rustix don't offer.
use std::ffi::CStr;
use std::io;
use std::os::fd::{AsRawFd, BorrowedFd, FromRawFd, OwnedFd, RawFd};

mod mounts;
mod namespaces;
mod users;

/// `clone3`: the child is created in the cgroup of `clone_args.cgroup`.
const CLONE_INTO_CGROUP: u64 = 0x2_0000_0000;

pub(crate) use mounts::{Linux, change_root};
pub(crate) use namespaces::{create_namespaces, set_interface};
pub(crate) use users::{enter_user_namespace, id_map_without_root, set_groups, user_namespace};

/// The side of a fork.
pub(crate) enum Fork {
    Parent,
    Child,
}

/// Returns the result of a system call, or the error for a negative one.
pub(super) fn check<T: Default + PartialOrd>(result: T) -> io::Result<T> {
    if result < T::default() { Err(io::Error::last_os_error()) } else { Ok(result) }
}

/// Signals that could end a keeper by mistake.
const IGNORED_BY_KEEPER: [libc::c_int; 6] =
    [libc::SIGHUP, libc::SIGINT, libc::SIGQUIT, libc::SIGPIPE, libc::SIGUSR1, libc::SIGUSR2];

/// Resets all signals to their default action and unblocks them. Signals that the parent ignored (a shell: SIGQUIT;
/// Rust's runtime: SIGPIPE) would otherwise be ignored in the container.
pub(crate) fn reset_signals() -> io::Result<()> {
    reset(1..=libc::SIGRTMAX())
}

/// Undoes [`watch_signals`] in a child of the keeper. The zygote has reset all other signals.
pub(crate) fn unwatch_signals() -> io::Result<()> {
    reset(IGNORED_BY_KEEPER)
}

fn reset(signals: impl IntoIterator<Item = libc::c_int>) -> io::Result<()> {
    // All zeroes mean SIG_DFL without flags. This is at least as long as the kernel's type on both architectures.
    let default = [0_u64; 4];
    for signal in signals {
        // The C library refuses to reset the two signals that it keeps for itself, and its posix_spawn ignores them.
        // SAFETY: `default` outlives the call and no handler is installed. SIGKILL and SIGSTOP answer EINVAL.
        unsafe { libc::syscall(libc::SYS_rt_sigaction, signal, default.as_ptr(), 0_usize, size_of::<u64>()) };
    }
    // SAFETY: an all-zero set is empty.
    let empty: libc::sigset_t = unsafe { std::mem::zeroed() };
    // SAFETY: `empty` outlives the call.
    check(unsafe { libc::sigprocmask(libc::SIG_SETMASK, &raw const empty, std::ptr::null_mut()) })?;
    Ok(())
}

/// Ignores signals that could end the keeper by mistake, and makes SIGTERM and SIGCHLD readable through a descriptor.
pub(crate) fn watch_signals() -> io::Result<OwnedFd> {
    for signal in IGNORED_BY_KEEPER {
        // SAFETY: SIG_IGN runs no code of ours.
        unsafe { libc::signal(signal, libc::SIG_IGN) };
    }
    // SAFETY: an all-zero set is empty, and the set outlives the calls that read and change it.
    let set = unsafe {
        let mut set: libc::sigset_t = std::mem::zeroed();
        libc::sigaddset(&raw mut set, libc::SIGTERM);
        libc::sigaddset(&raw mut set, libc::SIGCHLD);
        check(libc::sigprocmask(libc::SIG_BLOCK, &raw const set, std::ptr::null_mut()))?;
        set
    };
    // SAFETY: `set` outlives the call.
    let fd = check(unsafe { libc::signalfd(-1, &raw const set, libc::SFD_CLOEXEC | libc::SFD_NONBLOCK) })?;
    // SAFETY: signalfd gave us a descriptor that nothing else owns.
    Ok(unsafe { OwnedFd::from_raw_fd(fd) })
}

/// Lets the kernel reap this process' children automatically.
pub(crate) fn ignore_sigchld() {
    // SAFETY: SIG_IGN runs no code of ours.
    unsafe { libc::signal(libc::SIGCHLD, libc::SIG_IGN) };
}

/// Stops ignoring SIGCHLD, so that children can be waited for. A process may have inherited that from its parent.
pub fn restore_sigchld() {
    // SAFETY: SIG_DFL runs no code of ours.
    unsafe { libc::signal(libc::SIGCHLD, libc::SIG_DFL) };
}

/// Forks the process. Must be called before any thread exists.
pub(crate) fn fork() -> io::Result<Fork> {
    // SAFETY: zygote and keeper have one thread, so the child may use all of it.
    match check(unsafe { libc::fork() })? {
        0 => Ok(Fork::Child),
        _ => Ok(Fork::Parent),
    }
}

/// A child that its parent has not reaped yet, so its pid can't be reused.
#[derive(Debug)]
pub(crate) struct Child {
    /// Its pid in the parent's pid namespace.
    pub pid: libc::pid_t,
    pub pidfd: OwnedFd,
}

/// Forks the process; the child is created in a cgroup of the v2 tree, which avoids the delay of moving a running
/// process. The process must have one thread. Returns `None` in the child.
pub(crate) fn fork_into(cgroup: BorrowedFd<'_>) -> io::Result<Option<Child>> {
    clone(CLONE_INTO_CGROUP, cgroup.as_raw_fd())
}

/// Like [`fork_into`], but the child is the first process of a new pid namespace.
pub(crate) fn fork_as_init() -> io::Result<Option<Child>> {
    clone(libc::CLONE_NEWPID.unsigned_abs().into(), 0)
}

fn clone(flags: u64, cgroup: RawFd) -> io::Result<Option<Child>> {
    let mut pidfd: RawFd = -1;
    // SAFETY: all zeroes are the defaults of clone_args.
    let mut args: libc::clone_args = unsafe { std::mem::zeroed() };
    args.flags = flags | u64::from(libc::CLONE_PIDFD.unsigned_abs());
    args.pidfd = &raw mut pidfd as u64;
    args.exit_signal = u64::from(libc::SIGCHLD.unsigned_abs());
    args.cgroup = u64::from(cgroup.unsigned_abs());
    // SAFETY: without a new stack and without shared memory this is a fork; the caller has one thread, so
    // the child may use all of it. `args` and `pidfd` outlive the call.
    let pid =
        check(unsafe { libc::syscall(libc::SYS_clone3, &raw const args, size_of::<libc::clone_args>()) })?;
    if pid == 0 {
        return Ok(None);
    }
    // SAFETY: `clone3` has just created the pidfd, and nothing else owns it.
    let pidfd = unsafe { OwnedFd::from_raw_fd(pidfd) };
    Ok(Some(Child { pid: libc::pid_t::try_from(pid).map_err(io::Error::other)?, pidfd }))
}

/// Sends any signal, including real-time ones.
pub(crate) fn send_signal(pidfd: BorrowedFd<'_>, signal: libc::c_int) -> io::Result<()> {
    let info: *const libc::siginfo_t = std::ptr::null();
    // SAFETY: no info is given, so no memory is involved.
    check(unsafe { libc::syscall(libc::SYS_pidfd_send_signal, pidfd.as_raw_fd(), signal, info, 0) }).map(drop)
}

/// Makes the kernel kill this process when its parent exits.
pub(crate) fn die_with_parent(parent: libc::pid_t) -> io::Result<()> {
    // SAFETY: prctl with plain numbers.
    check(unsafe { libc::prctl(libc::PR_SET_PDEATHSIG, libc::SIGKILL) })?;
    // The parent may have exited before the request, and then no signal would come.
    // SAFETY: getppid has no preconditions.
    if unsafe { libc::getppid() } == parent { Ok(()) } else { Err(io::Error::other("the keeper is gone")) }
}

/// Takes over an inherited descriptor under a number of at least `lowest`, close-on-exec.
pub(crate) fn dup_inherited_fd(inherited: RawFd, lowest: RawFd) -> io::Result<OwnedFd> {
    // SAFETY: F_DUPFD_CLOEXEC touches no memory; a number that is not open answers EBADF.
    let fd = check(unsafe { libc::fcntl(inherited, libc::F_DUPFD_CLOEXEC, lowest) })?;
    // SAFETY: the duplicate is new, so nothing else owns it.
    Ok(unsafe { OwnedFd::from_raw_fd(fd) })
}

/// Exits without running exit handlers. These would only cost time (the allocator cleans up memory that is freed
/// anyway).
pub(crate) fn exit_immediately(code: i32) -> ! {
    // SAFETY: _exit has no preconditions.
    unsafe { libc::_exit(code) }
}

/// Closes every descriptor from `first` on except `kept`, which must be sorted. Must be called before anything else is
/// opened, or in a clone that finishes by `execve` or exit without running the destructors of the descriptors' owners.
pub(crate) fn close_all_but(first: RawFd, kept: &[RawFd]) -> io::Result<()> {
    let mut from = first;
    for &fd in kept {
        close_range(from, fd - 1)?;
        from = fd + 1;
    }
    close_range(from, RawFd::MAX)
}

fn close_range(first: RawFd, last: RawFd) -> io::Result<()> {
    if last < first {
        return Ok(());
    }
    // SAFETY: the caller owns nothing in the range yet, or its owners are never looked at again.
    check(unsafe { libc::syscall(libc::SYS_close_range, first.unsigned_abs(), last.unsigned_abs(), 0) })
        .map(drop)
}

/// Closes descriptors that a clone of the keeper has inherited but must not hold. Only in a process that finishes by
/// `execve` or exit without running the destructors of the descriptors' owners.
pub(crate) fn close_in_clone(fds: &[RawFd]) {
    for &fd in fds {
        // SAFETY: the owners lie in frames of the original process, which this clone never returns to.
        unsafe { libc::close(fd) };
    }
}

/// Duplicates `source` to descriptor 0, 1 or 2.
pub(crate) fn replace_stdio(source: BorrowedFd<'_>, target: RawFd) -> io::Result<()> {
    debug_assert!((0..3).contains(&target));
    // SAFETY: numbers 0 to 2 are never owned by an OwnedFd of ours.
    check(unsafe { libc::dup2(source.as_raw_fd(), target) })?;
    Ok(())
}

/// Clears the environment. Must be called before any thread exists.
pub(crate) fn clear_environment() {
    // SAFETY: one thread, and nothing holds a pointer into the environment.
    unsafe { libc::clearenv() };
}

/// Limits the allocator to one arena, and makes it return memory early.
pub(crate) fn limit_allocator() {
    #[cfg(target_env = "gnu")]
    // SAFETY: mallopt only sets parameters of the allocator.
    unsafe {
        libc::mallopt(libc::M_ARENA_MAX, 1);
        libc::mallopt(libc::M_TOP_PAD, 16 << 10);
        libc::mallopt(libc::M_TRIM_THRESHOLD, 64 << 10);
    }
}

/// Returns freed memory to the kernel.
pub(crate) fn trim_memory() {
    #[cfg(target_env = "gnu")]
    // SAFETY: malloc_trim touches only free memory.
    unsafe {
        libc::malloc_trim(0);
    }
}

/// Sets the name that `ps` shows.
pub(crate) fn set_process_name(name: &CStr) {
    // SAFETY: the kernel copies at most 16 bytes of a terminated string.
    unsafe { libc::prctl(libc::PR_SET_NAME, name.as_ptr()) };
}

/// Major and minor version from a release such as `6.1.0-18-cloud-amd64`; unreadable parts count as 0.
pub(crate) fn kernel_version(release: &str) -> (u32, u32) {
    let mut parts = release.split(|c: char| !c.is_ascii_digit()).map(|part| part.parse().unwrap_or(0));
    (parts.next().unwrap_or(0), parts.next().unwrap_or(0))
}
