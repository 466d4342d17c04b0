//! Runs a container's `post_start` or `pre_stop` hooks, one after the other, until one fails.
//!
//! They run in the keeper, so that every start and stop has them, also while the agent is down. As with `docker exec`,
//! the processes that a hook leaves behind run until the container stops.
use std::collections::VecDeque;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use super::join::{JoinEvent, JoinedCommand, command_in, output_pipe, output_to};
use super::output::OutputFiles;
use crate::cgroups::Cgroups;
use crate::outcome::{Exit, Failure, OrFailure, Stage};
use crate::protocol::JoinRequest;
use crate::setup::RunningContainer;

/// The hooks of one kind.
pub(crate) struct Hooks {
    /// The kind, for messages.
    name: &'static str,
    waiting: VecDeque<JoinRequest>,
    started_count: usize,
    running: Option<JoinedCommand>,
    /// Each hook has a pipe of its own, because its user becomes the pipe's owner.
    pipes: Vec<OwnedFd>,
}

impl Hooks {
    pub(crate) fn new(name: &'static str, requests: Vec<JoinRequest>) -> Self {
        Self { name, waiting: requests.into(), started_count: 0, running: None, pipes: Vec::new() }
    }

    pub(crate) fn is_unfinished(&self) -> bool {
        self.running.is_some() || !self.waiting.is_empty()
    }

    /// Descriptors to poll.
    pub(crate) fn sources(&self) -> impl Iterator<Item = BorrowedFd<'_>> {
        let reports = self.running.iter().filter_map(JoinedCommand::source);
        reports.chain(self.pipes.iter().map(AsFd::as_fd))
    }

    /// Copies the hooks' output to the container's standard error.
    pub(crate) fn pump(&mut self, outputs: &mut OutputFiles) {
        self.pipes.retain(|pipe| outputs.pump_errors(pipe));
    }

    /// Starts the next hook if it is due. Returns the result of all hooks, once.
    pub(crate) fn advance(
        &mut self,
        container: &RunningContainer,
        cgroups: &Cgroups,
    ) -> Option<Result<(), String>> {
        if !self.is_unfinished() {
            return None;
        }
        if let Err(why) = self.poll_outcome()? {
            return Some(Err(self.fail(&why)));
        }

        let Some(request) = self.waiting.pop_front() else { return Some(Ok(())) };
        self.started_count += 1;
        let failure = self.start(&request, container, cgroups).err()?;
        Some(Err(self.fail(&format!("could not start: {failure}"))))
    }

    /// Kills the running hook, and skips the rest.
    pub(crate) fn kill(&mut self) {
        self.waiting.clear();
        if let Some(command) = self.running.take() {
            command.kill();
        }
    }

    /// Describes a failure of the latest hook. It doesn't quote the command, which may have a password.
    pub(crate) fn describe(&self, why: &str) -> String {
        format!("{} hook {} {why}", self.name, self.started_count)
    }

    /// The outcome of the last hook that was started; `None` while it runs.
    fn poll_outcome(&mut self) -> Option<Result<(), String>> {
        let Some(command) = &mut self.running else { return Some(Ok(())) };
        let outcome = loop {
            match command.next()? {
                JoinEvent::Terminal(_) | JoinEvent::Running { .. } => {}
                JoinEvent::Ended(Exit::Code(0)) => break Ok(()),
                JoinEvent::Ended(Exit::Code(code)) => break Err(format!("exited with status {code}")),
                JoinEvent::Ended(Exit::Signal(signal)) => {
                    break Err(format!("was killed by signal {signal}"));
                }
                JoinEvent::Failed(failure) => break Err(format!("could not start: {failure}")),
            }
        };

        // Its cgroup is removed with the container's.
        self.running = None;
        Some(outcome)
    }

    fn start(
        &mut self,
        request: &JoinRequest,
        container: &RunningContainer,
        cgroups: &Cgroups,
    ) -> Result<(), Failure> {
        let (reader, writer) = output_pipe().or_failure(Stage::Prepare, "failed to create a pipe")?;
        let stdio = output_to(writer).or_failure(Stage::Prepare, "failed to open the standard streams")?;
        self.running = Some(command_in(container, cgroups, request, None, stdio)?);
        self.pipes.push(reader);
        Ok(())
    }

    /// Skips the remaining hooks, and describes the failure.
    fn fail(&mut self, why: &str) -> String {
        self.waiting.clear();
        self.describe(why)
    }
}
