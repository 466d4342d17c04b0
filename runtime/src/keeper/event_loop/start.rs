//! The keeper's side of the handshake with a starting container.
use std::fs::File;
use std::io::{self, Write};
use std::os::unix::net::UnixStream;

use rustix::process::{Pid, PidfdFlags, WaitStatus, pidfd_open};

use super::EventLoop;
use crate::keeper::clients::read_available;
use crate::kernel::linux::Child;
use crate::outcome::{Failure, OrFailure, Stage};
use crate::plan::ExecUser;
use crate::protocol::Decoder;
use crate::setup::{RunningContainer, StartMessage};

/// The builder, and libcontainer's intermediate process.
const SHORT_LIVED_PROCESSES: usize = 2;
const WATCH_FAILED: &str = "can't watch the container's first process";

/// A start whose first process has not executed the init yet.
pub(super) struct Start {
    pub stream: UnixStream,
    decoder: Decoder,
    builder_pid: i32,
    /// The first process, while it waits for the keeper.
    created: Option<i32>,
    clean_exits: usize,
    /// A process is gone for which the others would wait in vain.
    is_broken: bool,
}

impl Start {
    pub(super) fn new(stream: UnixStream, builder_pid: i32) -> Self {
        Self {
            stream,
            decoder: Decoder::default(),
            builder_pid,
            created: None,
            clean_exits: 0,
            is_broken: false,
        }
    }

    pub(super) fn on_reaped(&mut self, pid: i32, status: WaitStatus) {
        match status.exit_status() {
            Some(0) => self.clean_exits += 1,
            // The builder is about to report why a process of libcontainer has failed.
            Some(_) if pid != self.builder_pid => {}
            _ => self.is_broken = true,
        }
    }
}

impl EventLoop<'_> {
    /// Handles the messages and exits of a start so far. Messages come first, since they explain exits.
    pub(super) fn advance_start(&mut self) -> Result<(), Failure> {
        let Some(mut start) = self.start.take() else { return Ok(()) };
        let is_open = read_available(&start.stream, &mut start.decoder);
        while let Some(message) =
            start.decoder.next().or_failure(Stage::Build, "the builder sent an invalid message")?
        {
            match message {
                StartMessage::Created(pid) => start.created = Some(pid),
                StartMessage::Ready(identity) => self.on_ready(identity)?,
                StartMessage::Failed(failure) => return Err(failure),
            }
        }

        if self.container.is_none() && (start.is_broken || !is_open) {
            return Err(self.unreported_exit("the process that builds the container exited"));
        }

        if start.clean_exits >= SHORT_LIVED_PROCESSES
            && let Some(pid) = start.created.take()
        {
            self.first = open_child(pid).or_failure(Stage::Build, WATCH_FAILED)?;
            self.exit = None;
            // If the process is gone, the next read shows that.
            let _ = start.stream.write_all(&[0]);
        }

        self.start = is_open.then_some(start);
        Ok(())
    }

    fn on_ready(&mut self, identity: ExecUser) -> Result<(), Failure> {
        self.mounts = File::open(format!("/proc/{}/ns/mnt", self.first.pid)).ok();
        let pidfd = self.first.pidfd.try_clone().or_failure(Stage::Build, WATCH_FAILED)?;
        self.container =
            self.pending.take().map(|spec| RunningContainer::new(spec, identity, self.first.pid, pidfd));
        Ok(())
    }
}

fn open_child(pid: i32) -> io::Result<Child> {
    let pidfd = pidfd_open(Pid::from_raw(pid).ok_or(io::ErrorKind::InvalidData)?, PidfdFlags::empty())?;
    Ok(Child { pid, pidfd })
}
