//! Sessions: commands that callers run in the container, each for as long as its caller's connection lasts. A
//! detached command and its descendants run until they exit or the container stops.
//!
//! The command's input and output go directly to the caller. The keeper only passes the descriptors, so it neither
//! waits for a slow caller nor buffers data for it.
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::time::Duration;

use rustix::pipe::{PipeFlags, pipe_with};

use super::clients::{read_commands, send_report};
use super::join::{JoinEvent, JoinedCommand, command_in};
use crate::cgroups::Cgroups;
use crate::copy;
use crate::outcome::{Exit, Failure, OrFailure, Stage};
use crate::protocol::{Command, Decoder, JoinRequest, Report};
use crate::setup::{Function, RunningContainer, Stdio};

/// Maximum number of sessions of a container at once.
const MAX_SESSIONS: usize = 256;

/// The sessions of one container.
#[derive(Default)]
pub(crate) struct Sessions(Vec<Session>);

struct Session {
    /// None once the command runs detached.
    caller: Option<UnixStream>,
    detaches: bool,
    decoder: Decoder,
    command: JoinedCommand,
    /// The caller's ends of the command's input and output, sent when the command runs.
    ends: Vec<OwnedFd>,
    /// The command has exited, or its caller has disconnected: remaining processes are being killed.
    has_ended: bool,
}

impl Sessions {
    /// Starts a command for a caller. The container's own command must be running.
    pub(crate) fn open(
        &mut self,
        caller: UnixStream,
        request: &JoinRequest,
        container: Option<&RunningContainer>,
        cgroups: &Cgroups,
    ) {
        let started = match container {
            None => Err(Failure::refused(Stage::Prepare, "the container's command is not running")),
            Some(_) if self.0.len() >= MAX_SESSIONS => {
                let message =
                    format!("the container already has {MAX_SESSIONS} exec sessions; stop some of them");
                Err(Failure::refused(Stage::Prepare, message))
            }
            Some(container) => start(request, container, cgroups),
        };

        match started {
            Ok((command, ends)) => {
                let decoder = Decoder::default();
                self.0.push(Session {
                    caller: Some(caller),
                    detaches: request.detach,
                    decoder,
                    command,
                    ends,
                    has_ended: false,
                });
            }
            // An error means that the caller has disconnected.
            Err(failure) => drop(send_report(&caller, &Report::Refused(failure), &[])),
        }
    }

    /// Descriptors to poll, with the index of their session.
    pub(crate) fn sources(&self) -> impl Iterator<Item = (usize, BorrowedFd<'_>)> {
        let running = self.0.iter().enumerate().filter(|(_, session)| !session.has_ended);
        running.flat_map(|(index, session)| {
            let caller = session.caller.as_ref().map(AsFd::as_fd);
            session.command.source().into_iter().chain(caller).map(move |fd| (index, fd))
        })
    }

    /// Handles events of a session. Indices stay valid until [`Sessions::clean_up`].
    pub(crate) fn handle_events(&mut self, index: usize) {
        if let Some(session) = self.0.get_mut(index).filter(|session| !session.has_ended) {
            session.handle_command_events();
            session.handle_caller_commands();
        }
    }

    /// Kills the remaining processes of finished sessions, and removes sessions that have none left.
    pub(crate) fn clean_up(&mut self) {
        self.0.retain_mut(|session| !session.has_ended || !session.clean_up());
    }

    /// Time until the next call of [`Sessions::clean_up`].
    pub(crate) fn cleanup_pause(&self) -> Option<Duration> {
        let ended = self.0.iter().filter(|session| session.has_ended);
        ended.map(|session| session.command.cleanup_pause()).min()
    }
}

impl Session {
    /// Returns true once no process is left. The descendants of a detached command are left running, not killed.
    fn clean_up(&mut self) -> bool {
        if self.caller.is_some() { self.command.clean_up() } else { self.command.clean_up_if_empty() }
    }

    /// Passes the command's events on to the caller. The session ends with the command, or if the caller is gone.
    fn handle_command_events(&mut self) {
        while let Some(event) = self.command.next() {
            let Some(caller) = &self.caller else {
                self.has_ended |= matches!(event, JoinEvent::Ended(_) | JoinEvent::Failed(_));
                continue;
            };

            let sent = match event {
                JoinEvent::Terminal(terminal) => {
                    self.ends = vec![terminal];
                    continue;
                }
                JoinEvent::Running { pid } => {
                    let ends = std::mem::take(&mut self.ends);
                    let ends: Vec<BorrowedFd<'_>> = ends.iter().map(AsFd::as_fd).collect();
                    let sent = send_report(caller, &Report::Joined { pid: pid.unsigned_abs() }, &ends);
                    if self.detaches && sent.is_ok() {
                        // The command runs on even if its caller has disconnected by now.
                        let _ = send_report(caller, &Report::Left { status: Exit::Code(0) }, &[]);
                        self.caller = None;
                    }
                    sent
                }
                JoinEvent::Failed(failure) => {
                    self.has_ended = true;
                    send_report(caller, &Report::Refused(failure), &[])
                }
                JoinEvent::Ended(status) => {
                    self.has_ended = true;
                    send_report(caller, &Report::Left { status }, &[])
                }
            };
            self.has_ended |= sent.is_err();
        }
    }

    /// Passes the caller's signals on to the session's process, and ignores its other requests. The session ends if the
    /// caller has disconnected.
    fn handle_caller_commands(&mut self) {
        let Some(caller) = &self.caller else { return };
        let mut has_disconnected = false;
        let requests = read_commands(caller, &mut self.decoder, &mut has_disconnected);
        self.has_ended |= has_disconnected;
        for request in requests {
            let Command::Signal { signal } = request else { continue };
            if signal == libc::SIGKILL {
                // Kills the process with its descendants; its exit is reported like any other.
                self.command.kill();
            } else {
                self.command.signal(signal);
            }
        }
    }
}

/// Starts a session's command, or the built-in function that `argv[0]` names. Also returns the caller's ends of its pipes.
fn start(
    request: &JoinRequest,
    container: &RunningContainer,
    cgroups: &Cgroups,
) -> Result<(JoinedCommand, Vec<OwnedFd>), Failure> {
    let function: Option<Function> = match request.argv.first().map(String::as_str) {
        Some(copy::PROGRAM) => Some(copy::run),
        Some(copy::processes::PROGRAM) => Some(copy::processes::run),
        _ => None,
    };
    let (stdio, ends) = match request.terminal {
        Some(size) => (Stdio::Terminal(size), Vec::new()),
        None => pipes().or_failure(Stage::Prepare, "failed to create pipes")?,
    };
    // A detached command has no stdio. Its ends are dropped here, so the caller gets pipes that are already closed.
    let stdio = if request.detach { Stdio::Files([None, None, None]) } else { stdio };
    Ok((command_in(container, cgroups, request, function, stdio)?, ends))
}

/// Three pipes: the command's ends, and the caller's.
fn pipes() -> io::Result<(Stdio, Vec<OwnedFd>)> {
    let [input, output, errors] = [(); 3].map(|()| pipe_with(PipeFlags::CLOEXEC));
    let ((stdin, input), (output, stdout), (errors, stderr)) = (input?, output?, errors?);
    Ok((Stdio::Files([stdin, stdout, stderr].map(Some)), vec![input, output, errors]))
}
