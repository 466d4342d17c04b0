//! Forks a container's [`Builder`], with the command's pipes and the sockets to the keeper.
use std::os::fd::{AsFd, OwnedFd, RawFd};
use std::os::unix::net::UnixStream;

use rustix::net::{AddressFamily, SocketFlags, SocketType, socketpair};

use super::input::{self, Input};
use super::output::{self, OutputFiles};
use crate::cgroups::Cgroups;
use crate::checks::Probe;
use crate::kernel::linux::{self, Child};
use crate::launch_request::LaunchRequest;
use crate::network::NetworkHooks;
use crate::outcome::{Failure, OrFailure, Stage};
use crate::setup::parents::Parent;
use crate::setup::{Builder, CGROUP_JOIN_FAILED};

/// The keeper's handles of a container whose builder runs.
pub(crate) struct StartingContainer {
    pub builder: Child,
    pub stream: UnixStream,
    /// Receives the reports of PID 1, and the command's terminal.
    pub report: OwnedFd,
    pub outputs: OutputFiles,
    pub input: Input,
    /// A duplicate of the command's standard error, to which check commands write.
    pub errors: Option<OwnedFd>,
}

/// Forks the builder into the container's cgroup. The container must not inherit `keeper_fds`.
pub(super) fn spawn(
    request: &LaunchRequest,
    parents: Vec<Parent>,
    cgroups: &Cgroups,
    hooks: Option<&dyn NetworkHooks>,
    keeper_fds: &[RawFd],
) -> Result<StartingContainer, Failure> {
    let (keeper_end, builder_end) =
        UnixStream::pair().or_failure(Stage::Prepare, "failed to create a socket")?;
    let (report, report_end) =
        socketpair(AddressFamily::UNIX, SocketType::SEQPACKET, SocketFlags::CLOEXEC, None)
            .or_failure(Stage::Prepare, "failed to create a socket")?;

    let pipes_error = "failed to create the pipes of the command's input and output";
    let (outputs, mut ends) = output::open(&request.spec).or_failure(Stage::Output, pipes_error)?;
    let (input, stdin_end) = input::open(request.spec.stdin).or_failure(Stage::Output, pipes_error)?;
    ends.stdin = stdin_end;

    let cgroup = cgroups.open_for_clone().or_failure(Stage::Cgroup, CGROUP_JOIN_FAILED)?;
    let keeper_pid = rustix::process::getpid().as_raw_nonzero().get();
    let forked = linux::fork_into(cgroup.as_fd());
    let Some(builder) =
        forked.or_failure(Stage::Prepare, "failed to create the container's first process")?
    else {
        // This is the child, which never returns.
        linux::close_in_clone(keeper_fds);
        drop((cgroup, keeper_end, report, outputs, input));
        Builder { request, cgroups, hooks, keeper_pid }.run(parents, builder_end, report_end, ends)
    };

    drop((builder_end, report_end));
    let has_command_checks = request.spec.checks().any(|check| matches!(check.probe, Probe::Command(_)));
    let errors = if has_command_checks { ends.stderr } else { None };
    keeper_end.set_nonblocking(true).or_failure(Stage::Prepare, "failed to create a socket")?;
    Ok(StartingContainer { builder, stream: keeper_end, report, outputs, input, errors })
}
