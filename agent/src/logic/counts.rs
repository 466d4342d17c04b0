//! Event counters since the process started, for the metrics.

use model::TaskState;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Counts {
    pub finished: u64,
    pub failed: u64,
    pub killed: u64,
    /// Lost tasks. Frameworks without PARTITION_AWARE get this state for dropped tasks as well.
    pub lost: u64,
    /// Tasks in the state GONE.
    pub gone: u64,
    /// Status updates that were queued.
    pub updates: u64,
    /// Status updates from executors that were ignored.
    pub invalid_updates: u64,
    /// Includes command executors.
    pub executors_terminated: u64,
    /// Messages between executors and schedulers that were passed on.
    pub messages: u64,
    /// Messages that were dropped, because the executor has not subscribed or the agent isn't registered.
    pub invalid_messages: u64,
    /// Containers that could not be started.
    pub launch_errors: u64,
    /// Damaged checkpoints that were skipped.
    pub recovery_errors: u64,
    /// Sandboxes that were deleted.
    pub removals: u64,
    /// Sandboxes that could not be deleted.
    pub failed_removals: u64,
}

impl Counts {
    /// Counts a queued status update and, for a terminal state, the task's outcome.
    pub(super) fn count_update(&mut self, state: TaskState) {
        self.updates += 1;
        match state {
            TaskState::Finished => self.finished += 1,
            TaskState::Failed => self.failed += 1,
            TaskState::Killed => self.killed += 1,
            TaskState::Lost | TaskState::Dropped => self.lost += 1,
            TaskState::Gone | TaskState::GoneByOperator => self.gone += 1,
            _ => {}
        }
    }
}
