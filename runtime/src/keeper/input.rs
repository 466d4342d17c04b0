//! Standard input of the container's own command, to which callers write. The keeper keeps the pipe open, so that it
//! doesn't close when a caller disconnects.
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::net::UnixStream;

use rustix::pipe::{PipeFlags, pipe_with};

use super::clients::send_report;
use crate::outcome::{Failure, Stage};
use crate::protocol::Report;
use crate::spec::Stdin;

/// The writing end.
#[derive(Default)]
pub(crate) enum Input {
    /// None: the command has no input, or it was closed.
    #[default]
    Closed,
    Pipe(OwnedFd),
    Terminal(OwnedFd),
}

/// Creates the input that a spec requests; also returns the command's end. A terminal is created later, inside the
/// container.
pub(crate) fn open(stdin: Stdin) -> io::Result<(Input, Option<OwnedFd>)> {
    if stdin != Stdin::Pipe {
        return Ok((Input::Closed, None));
    }
    let (reader, writer) = pipe_with(PipeFlags::CLOEXEC)?;
    Ok((Input::Pipe(writer), Some(reader)))
}

impl Input {
    /// Sends a caller its own descriptor for writing.
    pub(crate) fn send_to(&self, caller: &UnixStream) {
        let (report, fd): (_, Option<BorrowedFd<'_>>) = match self {
            Self::Closed => {
                let message = "the standard input of the container's command is closed";
                let failure = Failure::refused(Stage::Prepare, message);
                (Report::Refused(failure), None)
            }
            Self::Pipe(input) => (Report::Attached { terminal: false }, Some(input.as_fd())),
            Self::Terminal(terminal) => (Report::Attached { terminal: true }, Some(terminal.as_fd())),
        };
        if let Err(error) = send_report(caller, &report, fd.as_slice()) {
            tracing::debug!(%error, "a caller disconnected before receiving stdin");
        }
    }

    /// Closes the input. A terminal can't be closed; its user sends an end-of-file character instead.
    pub(crate) fn close(&mut self) {
        if let Self::Pipe(_) = self {
            *self = Self::Closed;
        }
    }
}
