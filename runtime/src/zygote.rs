//! The zygote: the process from which an agent's keepers are forked.
//!
//! A program of this size needs milliseconds until `main`: for loading libraries, and for a page fault at each page
//! with relocations. So the runtime starts the zygote once, single-threaded as keepers have to be. For each container
//! it sends the zygote the three descriptors of a keeper, and the zygote forks one. The keepers have the same memory
//! layout and share common pages. The zygote has no state: it can be killed at any time, and exits with the runtime. If
//! it doesn't accept a request or doesn't respond, it is killed, so that it can't fork a keeper later.
//!
//! ```text
//! runtime --spawn--> zygote            with a socket on descriptor 0
//!         --request, caller, log-->    three descriptors and a byte
//!         <--0 or errno--      forks   the keeper runs independently, or the fork failed
//! ```
use std::io;
use std::os::fd::{AsRawFd, BorrowedFd, OwnedFd};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use rustix::net::sockopt::{Timeout, set_socket_timeout};
use rustix::net::{
    AddressFamily, RecvFlags, ReturnFlags, SendFlags, SocketFlags, SocketType, recv, send, socketpair,
};

use crate::descriptors;
use crate::kernel::linux::{self, Fork};

/// How long a fork may take. On an overloaded host some seconds are normal.
pub(crate) const FORK_TIMEOUT: Duration = Duration::from_secs(30);

/// The descriptors of a keeper: its launch request, its caller's socket, its log.
pub(crate) type KeeperFds<T> = [T; 3];

/// The runtime's handle of a zygote. Dropping it stops the zygote, but none of its keepers.
#[derive(Debug)]
pub(crate) struct Zygote {
    process: Child,
    socket: OwnedFd,
}

/// Why no keeper was forked. After `ZygoteGone` and `NoResponse` the zygote has exited.
#[derive(Debug)]
pub(crate) enum ForkError {
    /// The zygote didn't receive the request: another one can be tried.
    ZygoteGone(io::Error),
    /// The fork failed.
    Failed(io::Error),
    /// The zygote received the request but didn't respond: a keeper may exist.
    NoResponse(io::Error),
}

impl Zygote {
    /// Starts a zygote from an open executable. If it doesn't respond within `timeout`, it counts as stuck.
    pub(crate) fn start(executable: &OwnedFd, arguments: &[String], timeout: Duration) -> io::Result<Self> {
        let (runtime_end, zygote_end) =
            socketpair(AddressFamily::UNIX, SocketType::SEQPACKET, SocketFlags::CLOEXEC, None)?;
        for side in [Timeout::Recv, Timeout::Send] {
            set_socket_timeout(&runtime_end, side, Some(timeout))?;
        }
        let process = command(executable, arguments)
            .stdin(Stdio::from(zygote_end))
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()?;
        Ok(Self { process, socket: runtime_end })
    }

    /// Forks a keeper with these descriptors.
    pub(crate) fn fork(&mut self, fds: KeeperFds<BorrowedFd<'_>>) -> Result<(), ForkError> {
        // The byte only carries the descriptors. The response is 0, or the errno of the fork.
        descriptors::send(&self.socket, b"k", &fds)
            .map_err(|error| ForkError::ZygoteGone(self.end("can't be reached", &error)))?;
        let mut response = [0; 4];
        let why = match rustix::io::retry_on_intr(|| recv(&self.socket, &mut response, RecvFlags::empty())) {
            Ok((4, _)) => match i32::from_ne_bytes(response) {
                0 => return Ok(()),
                errno => return Err(ForkError::Failed(io::Error::from_raw_os_error(errno))),
            },
            Ok(_) => io::ErrorKind::UnexpectedEof.into(),
            Err(errno) => errno.into(),
        };
        Err(ForkError::NoResponse(self.end("doesn't answer", &why)))
    }

    /// Stops the zygote after a failure, and returns an error that describes both.
    fn end(&mut self, symptom: &str, cause: &io::Error) -> io::Error {
        let exit = self.kill().map_or_else(|error| error.to_string(), |status| status.to_string());
        io::Error::other(format!(
            "tepui-zygote, which starts containers, {symptom} ({cause}) and has exited ({exit})"
        ))
    }

    fn kill(&mut self) -> io::Result<ExitStatus> {
        // It may have exited by itself.
        let _ = self.process.kill();
        self.process.wait()
    }
}

impl Drop for Zygote {
    fn drop(&mut self) {
        let _ = self.kill();
    }
}

/// The command that runs an open executable with an empty environment.
pub(crate) fn command(executable: &OwnedFd, arguments: &[String]) -> Command {
    let mut command = Command::new(format!("/proc/self/fd/{}", executable.as_raw_fd()));
    command.arg0("tepui").args(arguments).env_clear().current_dir("/");
    command
}

/// Forks keepers until the runtime exits. Returns in each keeper, with its descriptors.
pub(crate) fn serve(runtime: OwnedFd) -> io::Result<Option<KeeperFds<OwnedFd>>> {
    linux::set_process_name(c"tepui-zygote");
    linux::ignore_sigchld();
    while let Some(fds) = receive(&runtime)? {
        let response = match fds.map(|fds| linux::fork().map(|side| (side, fds))) {
            Some(Ok((Fork::Child, fds))) => {
                drop(runtime);
                linux::restore_sigchld();
                return Ok(Some(fds));
            }
            Some(Ok((Fork::Parent, _))) => 0,
            Some(Err(error)) => error.raw_os_error().unwrap_or(libc::EAGAIN),
            None => libc::EINVAL,
        };
        // An error means that the runtime is gone, which the next read reports.
        let _ = send(&runtime, &response.to_ne_bytes(), SendFlags::NOSIGNAL);
    }
    Ok(None)
}

/// Receives the next request: the outer `None` means that the runtime is gone, the inner one that the request is
/// invalid.
#[allow(clippy::option_option, reason = "an end and a bad request are two things")]
fn receive(runtime: &OwnedFd) -> io::Result<Option<Option<KeeperFds<OwnedFd>>>> {
    let (length, fds, flags) = descriptors::receive_with(runtime, &mut [0], RecvFlags::empty())?;
    if length == 0 {
        return Ok(None);
    }
    // Not all of the descriptors have arrived.
    if flags.contains(ReturnFlags::CTRUNC) {
        return Ok(Some(None));
    }
    Ok(Some(fds.try_into().ok()))
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::os::fd::AsFd;

    use super::*;

    /// A zygote that runs another program of the host.
    fn zygote(program: &str, arguments: &[&str], timeout: Duration) -> Zygote {
        let executable = File::open(program).unwrap().into();
        let arguments: Vec<String> = arguments.iter().map(|&argument| argument.to_owned()).collect();
        Zygote::start(&executable, &arguments, timeout).unwrap()
    }

    fn fork_error(zygote: &mut Zygote) -> ForkError {
        let null = File::open("/dev/null").unwrap();
        zygote.fork([null.as_fd(); 3]).unwrap_err()
    }

    #[test]
    fn a_zygote_that_does_not_respond_is_killed() {
        let mut stuck = zygote("/bin/sleep", &["1000"], Duration::from_millis(50));
        let ForkError::NoResponse(error) = fork_error(&mut stuck) else {
            panic!("it was not taken for mute")
        };
        assert!(error.to_string().contains("signal: 9"), "{error}");
        assert!(matches!(fork_error(&mut stuck), ForkError::ZygoteGone(_)));
    }

    #[test]
    fn a_zygote_that_has_ended_is_reported() {
        let mut over = zygote("/bin/true", &[], FORK_TIMEOUT);
        assert!(matches!(fork_error(&mut over), ForkError::ZygoteGone(_) | ForkError::NoResponse(_)));
        // By now it has exited, and can't receive a request.
        let ForkError::ZygoteGone(error) = fork_error(&mut over) else { panic!("it was given something") };
        assert!(error.to_string().contains("exit status: 0"), "{error}");
    }

    #[test]
    fn a_request_needs_three_descriptors() {
        let (ours, theirs) =
            socketpair(AddressFamily::UNIX, SocketType::SEQPACKET, SocketFlags::CLOEXEC, None).unwrap();
        let null = File::open("/dev/null").unwrap();
        for count in [0, 1, 2] {
            let fds = [null.as_fd(); 2];
            descriptors::send(&ours, b"k", &fds[..count]).unwrap();
            assert!(matches!(receive(&theirs), Ok(Some(None))), "{count}");
        }
        drop(ours);
        assert!(matches!(receive(&theirs), Ok(None)));
    }
}
