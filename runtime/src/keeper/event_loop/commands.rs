//! Handles the commands of callers.
use std::os::fd::AsFd;
use std::time::Duration;

use plain_text::error_chain;

use super::EventLoop;
use crate::cgroups::Statistics;
use crate::init;
use crate::keeper::unix_ms;
use crate::kernel::linux;
use crate::lifecycle::{Event, State};
use crate::outcome::{Failure, OrFailure, Stage};
use crate::protocol::{Command, Report};
use crate::spec::{Controller, Limits};

impl EventLoop<'_> {
    /// Reads and executes the commands of the caller at `index`. `Join` and `Attach` take over the caller's connection.
    pub(super) fn handle_commands(&mut self, index: usize) {
        for command in self.clients.read(index) {
            match command {
                Command::Kill { grace_ms, why } => {
                    let grace = grace_ms.map_or(self.grace, Duration::from_millis);
                    // A repeated kill may shorten the grace period, but keeps the first reason.
                    let is_first_kill = matches!(
                        self.lifecycle.state(),
                        State::Starting { sigkill_at: None } | State::Running { .. }
                    );
                    if is_first_kill {
                        self.kill_reason = why;
                    }
                    // The lifecycle has no effect when the hooks begin, and they can't run in a frozen container.
                    self.thaw();
                    self.step(Event::Kill { grace });
                }
                Command::Statistics {} => {
                    let usage = self.usage();
                    self.clients.reply(index, &Report::Statistics { at_ms: unix_ms(), usage });
                }
                Command::Join(request) => {
                    // Thaw a paused container first: the new process would block in the frozen cgroup.
                    self.thaw();
                    let is_running = matches!(self.lifecycle.state(), State::Running { .. });
                    let container = if is_running { self.container.as_ref() } else { None };
                    if let Some(caller) = self.clients.release(index) {
                        self.sessions.open(caller, &request, container, self.cgroups);
                    }
                }
                Command::Pause { limit_ms } => {
                    let frozen = self.freeze(Duration::from_millis(limit_ms));
                    self.clients.reply(index, &frozen.map_or_else(Report::Refused, |()| Report::Paused {}));
                }
                Command::Resume {} => {
                    let was_paused = self.thaw();
                    self.clients.reply(index, &Report::Resumed { was_paused });
                }
                Command::Attach {} => {
                    if let Some(caller) = self.clients.release(index) {
                        self.input.send_to(&caller);
                    }
                }
                Command::CloseInput {} => self.input.close(),
                Command::Resize(limits) => {
                    let resized = self.resize(limits);
                    let report = resized.map_or_else(Report::Refused, |()| Report::Resized {});
                    self.clients.reply(index, &report);
                }
                Command::RaiseMemoryLimit { bytes } => {
                    let raised = self.raise_memory_limit(bytes);
                    self.clients.reply(index, &raised.map_or_else(Report::Refused, |()| Report::Resized {}));
                }
                // This signal is for the container's main command. Signals for exec sessions arrive in `Sessions`.
                Command::Signal { signal } => {
                    let sent = self.send_signal(signal);
                    let report = sent.map_or_else(Report::Refused, |()| Report::Signalled {});
                    self.clients.reply(index, &report);
                }
                Command::Unknown(_) => tracing::warn!("a caller sent a command of a newer version"),
            }
        }
    }

    /// Sends a signal to the container's own command. PID 1 forwards it, except for the one that announces the end of the
    /// whole container.
    fn send_signal(&self, signal: i32) -> Result<(), Failure> {
        let refused = |message: String| Err(Failure::refused(Stage::Exec, message));
        if !matches!(
            self.lifecycle.state(),
            State::Running { .. } | State::PreStop { .. } | State::Ending { .. }
        ) {
            return refused("the container's command is not running".to_owned());
        }
        if signal == init::END_ALL {
            return refused(format!("signal {signal} can't be sent to a container's command"));
        }
        let sent = linux::send_signal(self.first.pidfd.as_fd(), signal);
        sent.or_failure(Stage::Exec, "can't send the signal")
    }

    fn usage(&mut self) -> Statistics {
        let mut usage = self.cgroups.statistics().unwrap_or_else(|error| {
            tracing::warn!(error = error_chain(&error), "no statistics");
            Statistics::default()
        });
        if let Some(counters) = &mut self.pressure {
            counters.fill(&mut usage);
        }
        usage
    }

    /// Changes only the memory limit. Refuses to lower it, or to set one where there is none.
    fn raise_memory_limit(&mut self, bytes: u64) -> Result<(), Failure> {
        let has_controller = self.controllers.contains(&Controller::Memory);
        let current_limit = if has_controller { self.limits.memory_limit_bytes } else { None };
        let why = match current_limit {
            None => "the container has no memory limit".to_owned(),
            Some(current) if bytes < current => format!(
                "the container's memory limit is {} MB, and a lower one could cause an OOM kill; restart its task instead",
                current >> 20
            ),
            Some(_) => return self.resize(Limits { memory_limit_bytes: Some(bytes), ..self.limits.clone() }),
        };
        Err(Failure::refused(Stage::Cgroup, why))
    }

    fn resize(&mut self, limits: Limits) -> Result<(), Failure> {
        limits.check().map_err(|why| Failure::refused(Stage::Cgroup, why.to_string()))?;
        let updated = self.cgroups.update(&limits, &self.controllers);
        updated.or_failure(Stage::Cgroup, "can't change the container's limits")?;
        // Read the memory limit back, because `update` never lowers it.
        let memory_limit = self.cgroups.memory_limit().unwrap_or(limits.memory_limit_bytes);
        self.limits = Limits { memory_limit_bytes: memory_limit, ..limits };
        Ok(())
    }
}
