//! Drops the privileges of every process that enters a container, with libcontainer's functions.
//!
//! The OCI spec can't ask for this: the first process has to enter its user namespace and load its filter before, and
//! commands that join must end up with exactly the same privileges.
use std::io;

use libcontainer::capabilities::{drop_privileges, reset_effective};
use libcontainer::syscall::Syscall;
use libcontainer::syscall::linux::LinuxSyscall;

use crate::isolators::capabilities;
use crate::isolators::seccomp::Filter;
use crate::kernel::linux;
use crate::outcome::{Failure, OrFailure, Stage};
use crate::plan::ExecUser;
use crate::spec::ContainerSpec;

const FAILED: &str = "failed to drop the command's privileges";

/// The seccomp filters of one process.
#[derive(Clone, Copy)]
pub(super) struct Filters<'a> {
    built_in: bool,
    profile: Option<&'a Filter>,
}

impl<'a> Filters<'a> {
    pub(super) fn of_command(spec: &'a ContainerSpec) -> Self {
        Self { built_in: spec.isolation.seccomp, profile: spec.seccomp_profile.as_ref() }
    }

    /// A profile is written for the container's programs, and may lack calls that tepui's own functions make.
    pub(super) fn of_function(spec: &ContainerSpec) -> Self {
        Self { built_in: spec.isolation.seccomp || spec.seccomp_profile.is_some(), profile: None }
    }

    /// The profile may deny calls of the setup, so this is the last step. But without no-new-privileges it needs a
    /// capability, and [`become_user`] does it.
    pub(super) fn load_profile(self) -> io::Result<()> {
        self.profile.map_or(Ok(()), Filter::load)
    }
}

/// Loads the built-in seccomp filter and becomes the command's user, who has all capabilities until [`drop_capabilities`].
pub(super) fn become_user(
    spec: &ContainerSpec,
    identity: &ExecUser,
    filters: Filters<'_>,
) -> Result<(), Failure> {
    linux::set_groups(&identity.groups).or_failure(Stage::Build, "can't set the command's groups")?;

    // Without no-new-privileges, loading the filter takes a capability that the command may not have.
    let loaded = match (filters.built_in, spec.isolation.socketcall) {
        (false, _) => Ok(()),
        (true, true) => Filter::with_socketcall(&spec.capabilities).load(),
        (true, false) => Filter::of(&spec.capabilities).load(),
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
        .or_failure(Stage::Build, FAILED)?;

    if spec.isolation.no_new_privileges {
        return Ok(());
    }
    filters.load_profile().or_failure(Stage::Build, "can't load the seccomp profile")
}

pub(super) fn drop_capabilities(spec: &ContainerSpec) -> Result<(), Failure> {
    let Some(sets) = capabilities::sets(spec)? else { return Ok(()) };
    drop_privileges(&sets, &LinuxSyscall).or_failure(Stage::Build, FAILED)
}
