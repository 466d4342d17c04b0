//! The keeper's event loop: waits for the builder, PID 1, its reports, callers, signals and timers, and executes the
//! effects of the lifecycle.
use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::fd::{AsFd, OwnedFd};
use std::time::{Duration, Instant};

use plain_text::error_chain;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::{Signal, WaitOptions, WaitStatus, pidfd_send_signal, wait};

use super::checks::Checks;
use super::clients::{Clients, Source};
use super::exit_status::{exec_failed, exit_of, init_failed};
use super::first_process::StartingContainer;
use super::hooks::Hooks;
use super::input::Input;
use super::network_owner::NetworkOwner;
use super::output::OutputFiles;
use super::sessions::Sessions;
use super::unix_ms;
use crate::cgroups::{Cgroups, Counters};
use crate::descriptors;
use crate::init::{self, InitReport};
use crate::kernel::linux::{self, Child};
use crate::lifecycle::{Effect, Event, Lifecycle, State};
use crate::outcome::{ContainerOutcome, Exit, ExitRecord, Failure, FailureKind, KillReason, Shortage, Stage};
use crate::protocol::Report;
use crate::setup::RunningContainer;
use crate::spec::{ContainerSpec, Controller, Limits};

mod commands;
mod group_kill;
mod hooks;
mod pause;
mod start;

/// Event sources of the loop.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Wake {
    NetworkOwner,
    Start,
    FirstProcess,
    Report,
    Signals,
    Output(usize),
    Session(usize),
    Check,
    Hook,
    Oom,
    Caller(Source),
}

/// Time after the start at which the keeper does its delayed steps.
const SETUP_DELAY: Duration = Duration::from_millis(100);

/// Supervises a container until its first process has exited.
pub(crate) struct EventLoop<'a> {
    start: Option<start::Start>,
    /// The container's first process, or the builder until that has created it.
    first: Child,
    /// Socket with the reports of PID 1, while it is open.
    report: Option<OwnedFd>,
    outputs: OutputFiles,
    input: Input,
    /// The spec for `container`, until the command is ready to run.
    pending: Option<ContainerSpec>,
    /// The data of the running container, from then on.
    container: Option<RunningContainer>,
    /// Until it has exited.
    network_owner: Option<NetworkOwner>,
    sessions: Sessions,
    checks: Checks,
    post_start: Hooks,
    pre_stop: Hooks,
    survives_oom_kills: bool,
    group_kill: group_kill::GroupKill,
    pause: Option<pause::Pause>,
    /// The length of all earlier pauses.
    time_paused: Duration,
    cgroups: &'a Cgroups,
    clients: &'a mut Clients,
    signals: &'a OwnedFd,
    lifecycle: Lifecycle,
    /// Start of the loop.
    begin: Instant,
    grace: Duration,
    stop_signal: i32,
    stops_main_process: bool,
    /// Only the main process has received the stop signal so far.
    awaits_main_process: bool,
    limits: Limits,
    /// Controllers that apply them.
    controllers: BTreeSet<Controller>,
    /// The command itself is PID 1: the pipe closes when it runs.
    own_init: bool,
    /// Reason of a caller's kill request, unless another reason came first.
    kill_reason: Option<KillReason>,
    /// The container is killed because its health check failed.
    unhealthy: bool,
    /// Exit status of PID 1 itself.
    exit: Option<WaitStatus>,
    /// Last relevant report of PID 1.
    last_report: Option<InitReport>,
    /// The command's `execve` succeeded.
    has_run: bool,
    /// Start time by the wall clock, and by the monotonic one.
    started_at: (u64, Instant),
    /// Counters of memory pressure, where the kernel doesn't count it by itself.
    pressure: Option<Counters>,
    /// The container's mount namespace, from its start on.
    mounts: Option<File>,
    /// Run once after the start.
    delayed_steps: Option<Box<dyn FnOnce() + 'a>>,
}

impl<'a> EventLoop<'a> {
    pub(crate) fn new(
        starting: StartingContainer,
        cgroups: &'a Cgroups,
        clients: &'a mut Clients,
        signals: &'a OwnedFd,
        mut spec: ContainerSpec,
        delayed_steps: Box<dyn FnOnce() + 'a>,
    ) -> Self {
        let pre_stop = Hooks::new("pre_stop", std::mem::take(&mut spec.pre_stop));
        Self {
            checks: Checks::new(&mut spec, starting.errors),
            post_start: Hooks::new("post_start", std::mem::take(&mut spec.post_start)),
            start: Some(start::Start::new(starting.stream, starting.builder.pid)),
            first: starting.builder,
            report: Some(starting.report),
            outputs: starting.outputs,
            input: starting.input,
            cgroups,
            clients,
            signals,
            lifecycle: Lifecycle::new(spec.max_completion, spec.kill_grace, pre_stop.is_unfinished()),
            pre_stop,
            begin: Instant::now(),
            grace: spec.kill_grace,
            stop_signal: spec.stop_signal.unwrap_or(libc::SIGTERM),
            stops_main_process: spec.stops_main_process,
            awaits_main_process: false,
            limits: spec.limits.clone(),
            controllers: spec.isolation.controllers.clone(),
            own_init: spec.own_init,
            survives_oom_kills: spec.survives_oom_kills,
            group_kill: group_kill::GroupKill::default(),
            pending: Some(spec),
            container: None,
            network_owner: None,
            sessions: Sessions::default(),
            pause: None,
            time_paused: Duration::ZERO,
            kill_reason: None,
            unhealthy: false,
            exit: None,
            last_report: None,
            has_run: false,
            started_at: (unix_ms(), Instant::now()),
            pressure: None,
            mounts: None,
            delayed_steps: Some(delayed_steps),
        }
    }

    /// Runs until the start failed, or the container's first process is gone. Also returns its mount namespace.
    ///
    /// The last process that leaves a mount namespace waits for a grace period of RCU. While the keeper has the
    /// namespace open, PID 1 exits without that wait, and the keeper can report the exit first.
    pub(crate) fn run(mut self, network_owner: Option<NetworkOwner>) -> (ContainerOutcome, Option<File>) {
        self.network_owner = network_owner;
        (self.handle_events(), self.mounts)
    }

    fn handle_events(&mut self) -> ContainerOutcome {
        loop {
            for wake in self.wait() {
                match wake {
                    Wake::NetworkOwner => self.on_exit_of_network_owner(),
                    Wake::FirstProcess => return self.on_exit(),
                    Wake::Report => self.read_reports(),
                    Wake::Signals => self.read_signals(),
                    Wake::Output(source_index) => self.outputs.pump(source_index),
                    Wake::Session(source_index) => self.sessions.handle_events(source_index),
                    Wake::Oom => self.on_oom_event(),
                    // These are handled below.
                    Wake::Start | Wake::Check | Wake::Hook => {}
                    Wake::Caller(Source::Listener) => self.clients.accept(),
                    Wake::Caller(Source::Client(index)) => self.handle_commands(index),
                }
            }

            if let Err(failure) = self.advance_start() {
                return ContainerOutcome::Failed(self.not_started(failure));
            }
            self.sessions.clean_up();
            self.step(Event::Tick);
            if self.pause.is_some_and(|pause| self.begin.elapsed() >= pause.until) {
                self.thaw();
            }
            self.check();
            self.run_hooks();
            if let Some(steps) = self.delayed_steps.take_if(|_| self.begin.elapsed() >= SETUP_DELAY) {
                steps();
                self.count_pressure();
                self.watch_oom_events();
            }
            self.check_group_kill();

            // Last, as sending reports may reveal that a caller has disconnected.
            self.clients.drop_broken();
        }
    }

    /// Waits for events, and returns them in the order in which they are handled: reports of PID 1 before its exit, and
    /// callers last, so that a kill that arrives together with the exit doesn't count.
    fn wait(&self) -> Vec<Wake> {
        let (mut wakes, mut fds) = (Vec::new(), Vec::new());
        let mut watch = |wake, fd, interest| {
            wakes.push(wake);
            fds.push(PollFd::from_borrowed_fd(fd, interest));
        };

        if let Some(owner) = &self.network_owner {
            watch(Wake::NetworkOwner, owner.process.as_fd(), PollFlags::IN);
        }
        if let Some(start) = &self.start {
            // Until the first process has executed the init, only the handshake matters.
            watch(Wake::Start, start.stream.as_fd(), PollFlags::IN);
        } else {
            if let Some(report) = &self.report {
                watch(Wake::Report, report.as_fd(), PollFlags::IN);
            }
            watch(Wake::FirstProcess, self.first.pidfd.as_fd(), PollFlags::IN);
        }

        watch(Wake::Signals, self.signals.as_fd(), PollFlags::IN);
        if let Some(events) = &self.group_kill.events {
            watch(Wake::Oom, events.as_fd(), PollFlags::IN);
        }
        for (index, pipe) in self.outputs.sources() {
            watch(Wake::Output(index), pipe, PollFlags::IN);
        }
        for (index, fd) in self.sessions.sources() {
            watch(Wake::Session(index), fd, PollFlags::IN);
        }
        if self.pause.is_none() {
            for fd in self.checks.sources() {
                watch(Wake::Check, fd, PollFlags::IN);
            }
            for fd in self.post_start.sources().chain(self.pre_stop.sources()) {
                watch(Wake::Hook, fd, PollFlags::IN);
            }
        }
        for (source, fd, has_backlog) in self.clients.sources() {
            let room = if has_backlog { PollFlags::OUT } else { PollFlags::empty() };
            watch(Wake::Caller(source), fd, PollFlags::IN | room);
        }

        match poll(&mut fds, self.poll_timeout().as_ref()) {
            Ok(_) | Err(rustix::io::Errno::INTR) => {}
            Err(error) => tracing::error!(%error, "the keeper failed to poll for events"),
        }
        let ready = fds.iter().zip(wakes).filter(|(fd, _)| !fd.revents().is_empty());
        ready.map(|(_, wake)| wake).collect()
    }

    /// Time until the next timer.
    fn poll_timeout(&self) -> Option<Timespec> {
        let now = self.begin.elapsed();
        // All are times since the start of the loop. The checks' clock skips pauses, so these are added back.
        let timers = [
            self.lifecycle.wake_at(),
            self.group_kill.wake_at(now),
            self.delayed_steps.is_some().then_some(SETUP_DELAY),
            self.sessions.cleanup_pause().map(|pause| now + pause),
            match self.pause {
                Some(pause) => Some(pause.until),
                None => self.checks.wake_at(self.check_time()).map(|at| at.saturating_add(self.time_paused)),
            },
        ];
        let wake_at = timers.into_iter().flatten().min()?;
        let left = wake_at.saturating_sub(now);
        Some(Timespec::try_from(left).unwrap_or(Timespec { tv_sec: i64::from(i32::MAX), tv_nsec: 0 }))
    }

    /// The failure for a process that exited during the start without a report.
    fn unreported_exit(&self, event: &str) -> Failure {
        let why = match self.shortage(self.cgroups.oom_kills().unwrap_or(0)) {
            Some(Shortage::Memory(_)) => "the container's memory limit is too low for its start",
            Some(Shortage::HostMemory) => "the host ran out of memory",
            Some(Shortage::Threads(_)) => {
                "the container's limit of processes and threads is too low for its start"
            }
            None => "was it killed?",
        };
        let message = format!("{event} before the command ran; {why}");
        Failure::new(Stage::Build, FailureKind::Host, message)
    }

    /// The resource that the container has run out of, if any.
    fn shortage(&self, oom_kills: u64) -> Option<Shortage> {
        if oom_kills > 0 {
            // If the cause can't be determined, assume the container's own limit, the usual case.
            if let Some(limit) = self.limits.memory_limit_bytes
                && self.cgroups.reached_memory_limit().unwrap_or(true)
            {
                return Some(Shortage::Memory(limit));
            }
            if let Ok(Some(limit)) = self.cgroups.reached_shared_memory_limit() {
                return Some(Shortage::Memory(limit));
            }
            return Some(Shortage::HostMemory);
        }
        let hit_pids_limit = self.cgroups.refused_threads().unwrap_or(0) > 0;
        if hit_pids_limit { self.limits.pids_max.map(Shortage::Threads) } else { None }
    }

    /// The failure to report for a start that didn't complete: `Killed` if a kill had begun, which is not the container's
    /// fault, and otherwise `failure` unchanged.
    fn not_started(&self, failure: Failure) -> Failure {
        let was_killed = match self.lifecycle.state() {
            State::Starting { sigkill_at } => sigkill_at.is_some(),
            State::Running { .. } => false,
            State::PreStop { .. } | State::Ending { .. } | State::Killing { .. } => true,
            State::Ended { why, .. } => why.is_some(),
        };
        if !was_killed {
            return failure;
        }
        Failure::new(failure.stage, FailureKind::Killed, "it was killed before the command ran")
    }

    /// Handles the exit of PID 1: reads its last reports and the remaining output, reaps it, and determines the outcome.
    fn on_exit(&mut self) -> ContainerOutcome {
        self.read_reports();
        self.pump_hooks();
        self.outputs.finish();
        self.reap();
        self.step(Event::Gone);
        // The status is unknown only if another part of the keeper has reaped the process, which has certainly exited.
        self.outcome(self.exit.map_or(Exit::Signal(libc::SIGKILL), |status| exit_of(status.as_raw())))
    }

    /// Stops the container. It gets its grace period only once it can reach nothing.
    fn on_exit_of_network_owner(&mut self) {
        let Some(owner) = self.network_owner.take() else { return };
        let mut grace = self.grace;
        if let Err(error) = owner.disconnect() {
            tracing::warn!(%error, "the network of the container that has exited can't be disconnected");
            grace = Duration::ZERO;
        }
        self.step(Event::Kill { grace });
    }

    /// Passes an event to the lifecycle, and executes the resulting effects.
    fn step(&mut self, event: Event) {
        let mut effects = Vec::new();
        self.lifecycle.step(self.begin.elapsed(), event, &mut effects);
        for effect in effects {
            // Every effect belongs to stopping the container, so a pause has to end first.
            self.thaw();
            let result = match effect {
                Effect::Announce { why, grace } => {
                    let grace_ms = u64::try_from(grace.as_millis()).unwrap_or(u64::MAX);
                    self.clients.broadcast(&Report::Killing { reason: why, grace_ms });
                    Ok(())
                }
                Effect::AbortPreStop => {
                    self.abort_pre_stop();
                    Ok(())
                }
                Effect::Terminate => self.terminate(),
                Effect::KillAll => self.kill_all(),
                Effect::Finish => Ok(()),
            };
            // A failed kill is repeated; a failed SIGTERM is followed by SIGKILL.
            if let Err(error) = result {
                tracing::warn!(%error, ?effect, "a signal could not be sent");
            }
        }
    }

    /// Sends the stop signal to the main process or to all processes, once.
    fn terminate(&mut self) -> io::Result<()> {
        // `own_init`: the command itself is PID 1. Otherwise PID 1 is tepui's init, which is spared the stop signal.
        let init_pid = (!self.own_init).then_some(self.first.pid);
        if init_pid.is_some() {
            // Tell the init before any process exits: otherwise PID 1 would exit with the command's own process, and the
            // kernel would kill all others.
            linux::send_signal(self.first.pidfd.as_fd(), init::END_ALL)?;
        }
        // Without a last report, the main process is still running.
        if self.stops_main_process && self.last_report.is_none() {
            self.awaits_main_process = true;
            // The init forwards the stop signal to the main process.
            return linux::send_signal(self.first.pidfd.as_fd(), self.stop_signal);
        }
        self.cgroups.terminate(self.stop_signal, init_pid.as_slice()).or_else(|error| {
            tracing::warn!(error = error_chain(&error), "only the command's main process is signalled");
            linux::send_signal(self.first.pidfd.as_fd(), self.stop_signal)
        })
    }

    /// Stops the processes that outlive the main one. Docker kills them. But a shell that dies of the stop signal has
    /// not passed it on, and its children may have data to save.
    fn stop_remaining(&self, main_exit: Exit) {
        let signal = if matches!(main_exit, Exit::Signal(_)) { self.stop_signal } else { libc::SIGKILL };
        if let Err(error) = self.cgroups.terminate(signal, &[self.first.pid]) {
            tracing::warn!(error = error_chain(&error), "the remaining processes could not be signalled");
        }
    }

    /// Sends SIGKILL to every process of the container.
    fn kill_all(&self) -> io::Result<()> {
        // PID 1 first: the kernel then kills its pid namespace, even if the cgroup can't be used.
        let init_killed = pidfd_send_signal(&self.first.pidfd, Signal::KILL);
        self.cgroups.kill().map_err(|error| io::Error::other(error_chain(&error)))?;
        init_killed.or_else(|errno| if errno == rustix::io::Errno::SRCH { Ok(()) } else { Err(errno.into()) })
    }

    /// Handles all pending messages of PID 1: its terminal, its reports, and the end of the stream.
    fn read_reports(&mut self) {
        let mut bytes = [0; init::REPORT_SIZE];
        while let Some(report) = &self.report {
            match descriptors::receive(report, &mut bytes) {
                Ok((_, mut fds)) if !fds.is_empty() => {
                    let shared = fds.pop().map(|terminal| self.take_terminal(terminal));
                    if let Some(Err(error)) = shared {
                        tracing::error!(%error, "the command's terminal can't be used");
                    }
                }
                Ok((0, _)) => {
                    self.report = None;
                    // Without tepui's init, the socket closes when the command's `execve` succeeds.
                    if self.own_init && self.last_report.is_none() {
                        self.on_running();
                    }
                }
                Ok((length, _)) => match init::decode(&bytes[..length]) {
                    Some(InitReport::Running { .. }) => self.on_running(),
                    Some(ended @ InitReport::Ended { wait_status }) if self.awaits_main_process => {
                        self.last_report = Some(ended);
                        self.stop_remaining(exit_of(wait_status));
                    }
                    Some(other) => self.last_report = Some(other),
                    None => tracing::warn!("PID 1 sent an invalid report"),
                },
                Err(error) if error.kind() == ErrorKind::WouldBlock => return,
                Err(error) => {
                    tracing::warn!(%error, "PID 1's reports can't be read");
                    self.report = None;
                }
            }
        }
    }

    /// Uses the command's terminal for both its input and its output.
    fn take_terminal(&mut self, terminal: OwnedFd) -> io::Result<()> {
        self.input = Input::Terminal(terminal.try_clone()?);
        self.outputs.take_terminal(terminal);
        Ok(())
    }

    /// Announces that the command runs, and starts its checks. Does nothing unless the container is still starting.
    fn on_running(&mut self) {
        if !matches!(self.lifecycle.state(), State::Starting { .. }) {
            return;
        }
        self.has_run = true;
        self.started_at = (unix_ms(), Instant::now());
        self.clients.announce(&Report::Started { pid: self.pid(), at_ms: self.started_at.0 });
        self.step(Event::Ran);
        self.checks.begin(self.begin.elapsed());
    }

    /// Runs due checks, reports their results, and kills an unhealthy container.
    fn check(&mut self) {
        if self.pause.is_some() {
            return;
        }
        let now = self.check_time();
        let is_running = matches!(self.lifecycle.state(), State::Running { .. });
        let container = if is_running { self.container.as_ref() } else { None };
        let results = self.checks.step(now, container, self.cgroups);
        let Some(results) = results.cloned() else { return };
        self.unhealthy = results.kills();
        self.clients.broadcast_results(results);
        if self.unhealthy {
            self.step(Event::Kill { grace: self.grace });
        }
    }

    /// PID 1's id on the host.
    fn pid(&self) -> u32 {
        self.first.pid.unsigned_abs()
    }

    fn read_signals(&mut self) {
        let mut info = [0u8; size_of::<libc::signalfd_siginfo>()];
        while let Ok(1..) = rustix::io::read(self.signals, &mut info) {
            // The first word of the info is the signal's number.
            match i32::from_ne_bytes([info[0], info[1], info[2], info[3]]) {
                libc::SIGTERM => self.step(Event::Kill { grace: self.grace }),
                libc::SIGCHLD => self.reap(),
                _ => {}
            }
        }
    }

    /// Reaps every child that has exited: those of the start, PID 1, commands that joined and, without a pid namespace,
    /// the command's orphans.
    fn reap(&mut self) {
        while let Ok(Some((pid, status))) = wait(WaitOptions::NOHANG) {
            if let Some(start) = &mut self.start {
                start.on_reaped(pid.as_raw_pid(), status);
            }
            if pid.as_raw_pid() == self.first.pid {
                self.exit = Some(status);
            }
        }
    }

    fn count_pressure(&mut self) {
        self.pressure = self.cgroups.count_pressure().unwrap_or_else(|error| {
            tracing::warn!(error = error_chain(&error), "memory pressure is not counted");
            None
        });
    }

    /// The container's final result. The init's report about the command takes precedence over `exit`, PID 1's own status.
    fn outcome(&self, exit: Exit) -> ContainerOutcome {
        let State::Ended { why, forced } = self.lifecycle.state() else {
            unreachable!("Gone always ends it")
        };
        let status = match self.last_report {
            Some(InitReport::Ended { wait_status }) => exit_of(wait_status),
            Some(InitReport::ExecFailed { errno, program_found }) => {
                return ContainerOutcome::Failed(exec_failed(errno, program_found));
            }
            Some(InitReport::Broken { errno }) => return ContainerOutcome::Failed(init_failed(errno)),
            Some(InitReport::Running { .. }) | None => exit,
        };
        if !self.has_run {
            return ContainerOutcome::Failed(
                self.not_started(self.unreported_exit("PID 1 of the container exited")),
            );
        }

        let oom_kills = self.cgroups.oom_kills().unwrap_or_else(|error| {
            tracing::warn!(error = error_chain(&error), "can't determine whether an OOM kill occurred");
            0
        });
        let (started_at_ms, started) = self.started_at;
        let duration = u64::try_from(started.elapsed().as_millis()).unwrap_or(u64::MAX);
        // The rest of a pipeline may finish before the keeper can kill it.
        let status = if self.is_incomplete() { Exit::Signal(libc::SIGKILL) } else { status };
        ContainerOutcome::Exited(ExitRecord {
            status,
            oom_kills,
            memory_peak_bytes: if oom_kills > 0 { self.cgroups.memory_peak() } else { None },
            shortage: self.shortage(oom_kills),
            killed_by_us: if why == Some(KillReason::Requested) { self.kill_reason.or(why) } else { why },
            forced,
            unhealthy: self.unhealthy,
            pid: self.pid(),
            started_at_ms,
            // Uses the measured duration, as the wall clock may have been changed meanwhile.
            finished_at_ms: started_at_ms.saturating_add(duration),
            left_behind: Vec::new(),
        })
    }
}
