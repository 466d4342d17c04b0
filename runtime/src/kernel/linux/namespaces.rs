//! Creates namespaces through libcontainer. The user namespace comes from [`super::users`].
use std::io;
use std::os::fd::AsRawFd;

use libcontainer::namespaces::{NamespaceError, Namespaces};
use libcontainer::syscall::SyscallError;
use nix::sched::CloneFlags;
use oci_spec::runtime::get_default_namespaces;
use rustix::net::{AddressFamily, SocketFlags, SocketType, socket_with};

/// Moves the calling thread into new namespaces of these kinds: cgroup, IPC, mount, network or UTS.
pub(crate) fn create_namespaces(kinds: CloneFlags) -> io::Result<()> {
    let namespaces = Namespaces::try_from(Some(&get_default_namespaces()));
    namespaces.and_then(|namespaces| namespaces.apply_namespaces(|kind| kinds.contains(kind))).map_err(
        |error| match error {
            // Callers choose their hints by the error number.
            NamespaceError::Syscall(SyscallError::Nix(errno)) => errno.into(),
            other => io::Error::other(other),
        },
    )
}

/// Brings an interface of the calling thread's network namespace up, or takes it down.
pub(crate) fn set_interface(name: &str, is_up: bool) -> io::Result<()> {
    let socket = socket_with(AddressFamily::INET, SocketType::DGRAM, SocketFlags::CLOEXEC, None)?;
    // SAFETY: an `ifreq` consists of numbers and raw pointers, for which zero is valid.
    let mut request: libc::ifreq = unsafe { std::mem::zeroed() };
    for (place, byte) in request.ifr_name[..libc::IFNAMSIZ - 1].iter_mut().zip(name.bytes()) {
        *place = libc::c_char::from_ne_bytes([byte]);
    }
    request.ifr_ifru.ifru_flags = if is_up { libc::IFF_UP as libc::c_short } else { 0 };
    // SAFETY: `SIOCSIFFLAGS` reads one `ifreq`, which outlives the call.
    super::check(unsafe { libc::ioctl(socket.as_raw_fd(), libc::SIOCSIFFLAGS as _, &raw const request) })
        .map(drop)
}
