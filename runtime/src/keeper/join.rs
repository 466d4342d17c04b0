//! Runs additional commands in a running container, such as a shell or a health check.
//!
//! [`command_in`] starts one; it gets the namespaces, limits, user, capabilities and seccomp filter of the container's
//! own command ([`crate::setup`]). The caller polls [`JoinedCommand::source`] and reads events from
//! [`JoinedCommand::next`]. Each command has its own cgroup, through which all of its descendants are killed with it:
//!
//! ```text
//! let request = JoinRequest { argv, ..JoinRequest::default() };
//! let mut joined = command_in(&container, cgroups, &request, None, Stdio::Files([None, Some(output), Some(errors)]))?;
//! // whenever joined.source() is readable:
//! while let Some(event) = joined.next() {}
//! // after JoinEvent::Ended or JoinEvent::Failed, or to kill it earlier; repeat until it returns true:
//! joined.clean_up();
//! ```
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use backoff::Backoff;
use plain_text::error_chain;
use rustix::io::ioctl_fionbio;
use rustix::net::{AddressFamily, SocketFlags, SocketType, socketpair};
use rustix::pipe::{PipeFlags, pipe_with};

use super::exit_status::{exec_failed, exit_of, init_failed};
use crate::cgroups::{Cgroups, NestedCgroup};
use crate::descriptors;
use crate::init::{self, InitReport};
use crate::kernel::linux;
use crate::outcome::{Exit, Failure, FailureKind, OrFailure, Stage};
use crate::protocol::JoinRequest;
use crate::setup::{Function, Joiner, RunningContainer, Stdio};

/// Longest message of a joining process in bytes.
const MAX_MESSAGE: usize = 8 << 10;

/// An event of a joined command. The last one is `Failed` or `Ended`.
#[derive(Debug)]
pub(crate) enum JoinEvent {
    /// The controlling end of its terminal. Non-blocking.
    Terminal(OwnedFd),
    /// It runs: its `execve` succeeded.
    Running {
        /// Its process id on the host.
        pid: i32,
    },
    /// It never ran.
    Failed(Failure),
    /// It has exited. Its remaining child processes are killed by [`JoinedCommand::clean_up`].
    Ended(Exit),
}

pub(crate) struct JoinedCommand {
    /// Socket with its reports, until it ends.
    reports: Option<OwnedFd>,
    /// The small init in front of it, which forwards signals.
    init: OwnedFd,
    cgroup: NestedCgroup,
    has_run: bool,
    /// Number of calls of [`JoinedCommand::clean_up`] so far.
    cleanups: u32,
}

/// Starts a command in a running container, or a function if given. A new terminal is sent with
/// [`JoinEvent::Terminal`]. Never blocks: all steps that the container could delay are done by the command's own
/// process. The keeper reaps that process like its other children.
pub(crate) fn command_in(
    container: &RunningContainer,
    cgroups: &Cgroups,
    request: &JoinRequest,
    function: Option<Function>,
    stdio: Stdio,
) -> Result<JoinedCommand, Failure> {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    let (keeper_end, child_end) =
        socketpair(AddressFamily::UNIX, SocketType::SEQPACKET, SocketFlags::CLOEXEC, None)
            .or_failure(Stage::Prepare, "failed to create a socket")?;
    let cgroup = cgroups
        .make_nested(&format!("joined-{}", NEXT.fetch_add(1, Ordering::Relaxed)))
        .or_failure(Stage::Prepare, "can't create a child cgroup in the container")?;

    let keeper_pid = rustix::process::getpid().as_raw_nonzero().get();
    let forked =
        cgroup.open_for_clone().map_err(io::Error::other).and_then(|dir| linux::fork_into(dir.as_fd()));

    // `None` is the child, which never returns.
    match forked {
        Ok(None) => Joiner { container, cgroups, request, function }.run(stdio, child_end, keeper_pid),
        Ok(Some(init)) => Ok(JoinedCommand {
            reports: Some(keeper_end),
            init: init.pidfd,
            cgroup,
            has_run: false,
            cleanups: 0,
        }),
        Err(error) => {
            // The cgroup is empty.
            let _ = cgroup.kill().and_then(|()| cgroup.remove());
            let hint = match error.raw_os_error() {
                Some(libc::EAGAIN) => " (is its limit of processes and threads reached?)",
                _ => "",
            };
            let context = format_args!("can't start a process in the container{hint}");
            Err(Failure::host(Stage::Prepare, context, &error))
        }
    }
}

/// A pipe whose reading end is non-blocking.
pub(crate) fn output_pipe() -> io::Result<(OwnedFd, OwnedFd)> {
    let (reader, writer) = pipe_with(PipeFlags::CLOEXEC)?;
    ioctl_fionbio(&reader, true)?;
    Ok((reader, writer))
}

/// Standard streams: no input, and one descriptor for all output.
pub(crate) fn output_to(output: OwnedFd) -> io::Result<Stdio> {
    let errors = output.try_clone()?;
    Ok(Stdio::Files([OwnedFd::from(File::open("/dev/null")?), output, errors].map(Some)))
}

impl JoinedCommand {
    /// The descriptor to poll, until the command has exited.
    pub(crate) fn source(&self) -> Option<BorrowedFd<'_>> {
        self.reports.as_ref().map(AsFd::as_fd)
    }

    /// The next event, if there is one.
    pub(crate) fn next(&mut self) -> Option<JoinEvent> {
        let mut bytes = [0; MAX_MESSAGE];
        // A read error counts as a closed connection.
        let (length, mut fds) = match descriptors::receive(self.reports.as_ref()?, &mut bytes) {
            Ok(received) => received,
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => return None,
            Err(_) => (0, Vec::new()),
        };
        if let Some(terminal) = fds.pop() {
            return Some(JoinEvent::Terminal(terminal));
        }

        let message = &bytes[..length];
        let final_event = match init::decode(message) {
            Some(InitReport::Running { pid }) => {
                self.has_run = true;
                return Some(JoinEvent::Running { pid });
            }
            Some(InitReport::Ended { wait_status }) => JoinEvent::Ended(exit_of(wait_status)),
            Some(InitReport::ExecFailed { errno, program_found }) => {
                JoinEvent::Failed(exec_failed(errno, program_found))
            }
            Some(InitReport::Broken { errno }) => JoinEvent::Failed(init_failed(errno)),
            None => self.without_report(message),
        };
        self.reports = None;
        Some(final_event)
    }

    /// The event for a message that isn't a report of the init, or for a closed connection: all processes of the
    /// command were killed.
    fn without_report(&self, message: &[u8]) -> JoinEvent {
        if message.is_empty() && self.has_run {
            return JoinEvent::Ended(Exit::Signal(libc::SIGKILL));
        }
        JoinEvent::Failed(serde_json::from_slice(message).unwrap_or_else(|_| {
            let message =
                "the process was killed before its command ran; is the container out of memory, or stopping?";
            Failure::new(Stage::Build, FailureKind::Killed, message)
        }))
    }

    /// Sends a signal to the command's own process. For SIGKILL use [`JoinedCommand::kill`].
    pub(crate) fn signal(&self, signal: i32) {
        // The process may just have exited.
        let _ = linux::send_signal(self.init.as_fd(), signal);
    }

    /// Sends SIGKILL to the command and all of its descendants.
    pub(crate) fn kill(&self) {
        if let Err(error) = self.cgroup.kill() {
            tracing::warn!(error = error_chain(&error), "failed to kill an exec process");
        }
    }

    /// Kills all remaining processes and removes the cgroup. Returns true when done; otherwise it has to be called
    /// again a little later.
    pub(crate) fn clean_up(&mut self) -> bool {
        self.cleanups = self.cleanups.saturating_add(1);
        self.cgroup.kill().and_then(|()| self.cgroup.remove()).unwrap_or_else(|error| {
            tracing::warn!(error = error_chain(&error), "failed to remove the cgroup of an exec process");
            true
        })
    }

    /// Like [`JoinedCommand::clean_up`], but waits for the remaining processes instead of killing them.
    pub(crate) fn clean_up_if_empty(&mut self) -> bool {
        self.cleanups = self.cleanups.saturating_add(1);
        // After a failure, the cgroup is removed with the container's.
        self.cgroup.remove().unwrap_or(true)
    }

    /// Time until the next call of [`JoinedCommand::clean_up`]. It doubles with each call, as only processes that hang
    /// in the kernel take long.
    pub(crate) fn cleanup_pause(&self) -> Duration {
        Backoff::new(Duration::from_millis(1), Duration::from_secs(1)).nth(self.cleanups)
    }
}
