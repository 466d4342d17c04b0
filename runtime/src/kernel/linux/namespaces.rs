//! Creates namespaces through libcontainer. The pid namespace comes from `clone3`, and the user namespace from
//! [`super::users`].
use std::io;

use libcontainer::namespaces::{NamespaceError, Namespaces};
use libcontainer::syscall::SyscallError;
use nix::sched::CloneFlags;
use oci_spec::runtime::get_default_namespaces;

/// Moves the calling thread into new namespaces of these kinds: cgroup, IPC, mount, network or UTS.
pub(crate) fn create_namespaces(kinds: CloneFlags) -> io::Result<()> {
    let all = Namespaces::try_from(Some(&get_default_namespaces()));
    all.and_then(|all| all.apply_namespaces(|kind| kinds.contains(kind))).map_err(|error| match error {
        // Callers choose their hints by the error number.
        NamespaceError::Syscall(SyscallError::Nix(errno)) => errno.into(),
        other => io::Error::other(other),
    })
}
