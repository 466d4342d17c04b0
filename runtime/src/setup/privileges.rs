//! Drops the privileges of every process that enters a container, with libcontainer's functions.
//!
//! The OCI spec can't ask for this: the first process has to enter its user namespace and load its filter before, and
//! commands that join must end up with exactly the same privileges.
use libcontainer::capabilities::{drop_privileges, reset_effective};
use libcontainer::syscall::Syscall;
use libcontainer::syscall::linux::LinuxSyscall;

use crate::isolators::capabilities;
use crate::isolators::seccomp::Filter;
use crate::kernel::linux;
use crate::outcome::{Failure, OrFailure, Stage};
use crate::plan::ExecUser;
use crate::spec::{ContainerSpec, Isolation};

const FAILED: &str = "failed to drop the command's privileges";

/// Loads the seccomp filter and becomes the command's user, who has all capabilities until [`drop_capabilities`].
pub(super) fn become_user(spec: &ContainerSpec, identity: &ExecUser) -> Result<(), Failure> {
    linux::set_groups(&identity.groups).or_failure(Stage::Build, "can't set the command's groups")?;

    // Without no-new-privileges, loading the filter takes a capability that the command may not have.
    let loaded = match spec.isolation {
        Isolation { seccomp: false, .. } => Ok(()),
        Isolation { socketcall: true, .. } => Filter::with_socketcall(&spec.capabilities).load(),
        Isolation { .. } => Filter::of(&spec.capabilities).load(),
    };
    loaded.or_failure(Stage::Build, "can't load the seccomp filter")?;
    if spec.isolation.no_new_privileges {
        rustix::thread::set_no_new_privs(true).or_failure(Stage::Build, FAILED)?;
    }

    LinuxSyscall
        .set_id(identity.uid.into(), identity.gid.into())
        // Marks all descriptors above 2 as close-on-exec.
        .and_then(|()| LinuxSyscall.close_range(0))
        .and_then(|()| reset_effective(&LinuxSyscall))
        .or_failure(Stage::Build, FAILED)
}

pub(super) fn drop_capabilities(spec: &ContainerSpec) -> Result<(), Failure> {
    let Some(sets) = capabilities::sets(spec)? else { return Ok(()) };
    drop_privileges(&sets, &LinuxSyscall).or_failure(Stage::Build, FAILED)
}
