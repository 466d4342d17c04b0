//! One attempt of a check: a command, or the keeper's own connection to a port.
use std::fs::{File, OpenOptions};
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::FileExt as _;

use rustix::fs::{MemfdFlags, memfd_create};

use super::{CheckContext, port};
use crate::checks::{Check, Finding, Outcome, Probe};
use crate::keeper::join::{JoinEvent, JoinedCommand, command_in, output_pipe, output_to};
use crate::outcome::{Exit, Failure, Stage};
use crate::setup::Function;

/// Longest result of a port check in bytes.
const MAX_RESULT: usize = 4096;
/// Number of bytes at the end of a command's output that its failure quotes.
const MAX_QUOTED: usize = 300;

pub(super) struct Attempt {
    pub command: JoinedCommand,
    /// Pipe with the result of a port check. A command's result is its exit code.
    result: Option<OwnedFd>,
    /// The output of a command, if it is captured. It counts towards the container's memory.
    captured: Option<File>,
}

impl Attempt {
    pub(super) fn start(check: &Check, context: &CheckContext<'_>) -> Result<Self, Failure> {
        let failed = |error: io::Error| Failure::host(Stage::Prepare, "failed to start a check", &error);
        let mut captured = None;
        // A command writes to a memory file or the container's stderr. A port check runs `port::run`, which writes to a pipe.
        let (request, function, output, result) = match &check.probe {
            Probe::Command(request) if context.captures_output => {
                let output =
                    memfd_create(c"check", MemfdFlags::CLOEXEC).map_err(|errno| failed(errno.into()))?;
                captured = Some(File::from(output.try_clone().map_err(failed)?));
                (request.clone(), None, output, None)
            }
            Probe::Command(request) => {
                let output = match context.errors {
                    Some(errors) => errors.try_clone(),
                    None => OpenOptions::new().write(true).open("/dev/null").map(OwnedFd::from),
                };
                (request.clone(), None, output.map_err(failed)?, None)
            }
            Probe::Http { .. } | Probe::Tcp(_) => {
                let (result, output) = output_pipe().map_err(failed)?;
                (port::request(check), Some(port::run as Function), output, Some(result))
            }
        };

        let stdio = output_to(output).map_err(failed)?;
        let command = command_in(context.container, context.cgroups, &request, function, stdio)?;
        Ok(Self { command, result, captured })
    }

    /// The outcome, once the attempt has finished.
    pub(super) fn poll_outcome(&mut self) -> Option<Outcome> {
        loop {
            match self.command.next()? {
                JoinEvent::Terminal(_) | JoinEvent::Running { .. } => {}
                JoinEvent::Failed(failure) => return Some(Outcome::failed(failure.message)),
                JoinEvent::Ended(exit) => return Some(self.outcome(exit)),
            }
        }
    }

    fn outcome(&self, exit: Exit) -> Outcome {
        // Only port checks have a result pipe.
        match (exit, &self.result) {
            (Exit::Signal(signal), _) => Outcome::failed(format!("signal {signal} killed it")),
            (Exit::Code(code), None) => {
                let mut outcome = Outcome::found(Finding::ExitCode(code));
                if let Some(why) = &mut outcome.failure
                    && let Some(output) = self.captured.as_ref().and_then(read_tail)
                {
                    *why = format!("{why}: {output}");
                }
                outcome
            }
            (Exit::Code(_), Some(result)) => {
                let mut bytes = [0; MAX_RESULT];
                let length = rustix::io::read(result, &mut bytes).unwrap_or(0);
                let outcome = serde_json::from_slice(&bytes[..length]);
                outcome.unwrap_or_else(|_| Outcome::failed("it exited without a result"))
            }
        }
    }
}

/// The end of a command's output on one line; `None` if there is none.
fn read_tail(output: &File) -> Option<String> {
    let mut bytes = [0; MAX_QUOTED];
    let start = output.metadata().ok()?.len().saturating_sub(MAX_QUOTED as u64);
    let length = output.read_at(&mut bytes, start).ok()?;
    let text = String::from_utf8_lossy(&bytes[..length]).replace(char::is_control, " ");
    Some(text.trim().to_owned()).filter(|text| !text.is_empty())
}
