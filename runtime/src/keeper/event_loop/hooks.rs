//! Runs the hooks that the container's state calls for, and reports their results with those of the checks.

use super::EventLoop;
use crate::lifecycle::{Event, State};

impl EventLoop<'_> {
    pub(super) fn run_hooks(&mut self) {
        self.pump_hooks();
        // A new process would block in the frozen cgroup.
        if self.pause.is_some() {
            return;
        }

        match self.lifecycle.state() {
            State::Starting { .. } => {}
            State::Running { .. } => self.run_post_start(),
            State::PreStop { .. } => {
                self.post_start.kill();
                self.run_pre_stop();
            }
            State::Ending { .. } | State::Killing { .. } | State::Ended { .. } => {
                self.post_start.kill();
                self.pre_stop.kill();
            }
        }
    }

    pub(super) fn pump_hooks(&mut self) {
        self.post_start.pump(&mut self.outputs);
        self.pre_stop.pump(&mut self.outputs);
    }

    fn run_post_start(&mut self) {
        let Some(container) = &self.container else { return };
        let Some(result) = self.post_start.advance(container, self.cgroups) else { return };

        if let Err(why) = &result {
            self.log_failure(why);
        }
        self.checks.results.post_start = Some(result);
        self.clients.broadcast_results(self.checks.results.clone());
    }

    fn run_pre_stop(&mut self) {
        let Some(container) = &self.container else { return };
        let Some(result) = self.pre_stop.advance(container, self.cgroups) else { return };

        // A hook that stops the command, such as `redis-cli shutdown`, dies with the container.
        if let Err(why) = result
            && !self.is_exiting()
        {
            self.report_pre_stop_failure(why);
        }
        self.step(Event::PreStopEnded);
    }

    /// Whether the command has exited. PID 1 leaves its namespaces before the kernel kills the other processes.
    fn is_exiting(&self) -> bool {
        self.last_report.is_some() || std::fs::metadata(format!("/proc/{}/ns/mnt", self.first.pid)).is_err()
    }

    /// Ends the `pre_stop` hooks, whose time is up.
    pub(super) fn abort_pre_stop(&mut self) {
        self.pre_stop.kill();
        self.report_pre_stop_failure(self.pre_stop.describe("did not finish in time"));
    }

    fn report_pre_stop_failure(&mut self, why: String) {
        self.log_failure(&why);
        self.checks.results.pre_stop_failure = Some(why);
        self.clients.broadcast_results(self.checks.results.clone());
    }

    /// Writes a failure to the container's log, after the hook's output.
    fn log_failure(&mut self, why: &str) {
        self.pump_hooks();
        self.outputs.write_errors(format!("tepui: {why}\n").as_bytes());
    }
}
