//! Log lines about tasks and executors: each termination with its reason, and kills.
//!
//! Thousands of tasks may end in a second, and as many lines would fill the log and slow down the event loop. So lines
//! beyond a maximum per second are only counted.

use std::collections::BTreeMap;
use std::time::Duration;

use model::{AgentId, Instant, TaskState, scheduler_name};

use super::state::State;
use super::tables::{ExecutorKey, TaskKey};
use super::timers::Timer;

/// Maximum number of lines per window.
const MAX_LINES: u32 = 100;
const WINDOW: Duration = Duration::from_secs(1);
/// Keys under which omitted lines about kills and exited executors are counted.
const KILLS: &str = "kills";
const EXECUTORS: &str = "executors";

/// Rate limit of log lines about tasks.
#[derive(Clone, Debug, Default)]
pub(super) struct TaskLog {
    window_end: Instant,
    lines: u32,
    /// Number of omitted lines, by the state of the terminal tasks.
    omitted: BTreeMap<&'static str, u64>,
}

impl State {
    /// Whether one more line may be logged. If not, it is counted.
    fn admit_line(&mut self, kind: &'static str) -> bool {
        let log = &mut self.task_log;
        if self.now >= log.window_end {
            log.lines = 0;
            log.window_end = self.now + WINDOW;
        }
        if log.lines < MAX_LINES {
            log.lines += 1;
            return true;
        }
        if log.omitted.is_empty() {
            self.timers.set(log.window_end, Timer::TaskLog);
        }
        *log.omitted.entry(kind).or_default() += 1;
        false
    }

    /// Logs the number of omitted lines.
    pub(super) fn log_omitted_lines(&mut self) {
        let omitted = std::mem::take(&mut self.task_log.omitted);
        let counts: Vec<String> = omitted.iter().map(|(kind, count)| format!("{count} {kind}")).collect();
        tracing::info!("omitted task log lines beyond {MAX_LINES} per second: {}", counts.join(", "));
    }

    /// Logs the termination of a task, or the loss of its agent.
    pub(super) fn log_end(&mut self, key: &TaskKey, agent: &AgentId, state: TaskState, reason: &str) {
        self.tasks.update(key, |task| task.is_end_logged = state.is_terminal());
        if !self.admit_line(state.name()) {
            return;
        }
        let event = if state.is_terminal() { "ended" } else { "lost" };
        tracing::info!(
            task_id = %key.id, framework_id = %key.framework, agent_id = %agent, state = state.name(),
            "task {event}: {reason}"
        );
    }

    /// Logs a kill that a scheduler requested.
    pub(super) fn log_kill(&mut self, key: &TaskKey, agent: &AgentId) {
        if !self.admit_line(KILLS) {
            return;
        }
        let requester =
            self.frameworks.get(&key.framework).map(|row| scheduler_name(&row.info)).unwrap_or_default();
        let requester = if self.is_draining(agent) { "the drain of its agent".to_owned() } else { requester };
        tracing::info!(task_id = %key.id, framework_id = %key.framework, agent_id = %agent, "{requester} kills a task");
    }

    /// Logs the exit of an executor, with its status as from wait(2) if it ran.
    pub(super) fn log_executor_end(&mut self, key: &ExecutorKey, status: Option<i32>) {
        if self.admit_line(EXECUTORS) {
            tracing::info!(executor_id = %key.id, framework_id = %key.framework, agent_id = %key.agent, status, "executor ended");
        }
    }
}

#[cfg(test)]
mod tests {
    use model::Moment;

    use super::*;
    use crate::logic::{Event, fixture};

    #[test]
    fn lines_beyond_the_limit_are_counted() {
        let mut state = State::new(fixture::settings(), 1, Moment::ZERO);
        state.step(Moment::ZERO, Event::Elected(Box::default()), &mut Vec::new());
        state.now = Moment::ZERO.after(WINDOW);
        let mut admitted = 0;
        for _ in 0..1000 {
            if state.admit_line(KILLS) {
                admitted += 1;
            }
        }
        assert_eq!(admitted, 100);
        assert_eq!(state.task_log.omitted, [(KILLS, 900)].into());
        let next = state.now.after(WINDOW);
        state.step(next, Event::Tick, &mut Vec::new());
        assert!(state.task_log.omitted.is_empty());
        assert!(state.admit_line(KILLS));
    }
}
