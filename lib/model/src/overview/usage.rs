//! The response of an agent's `/monitor/history`: the resource usage of its executors over the last hour.

use super::or_default;

/// Seconds between two points of a history.
pub const HISTORY_STEP: u32 = 30;
/// Number of points in a full history.
pub const HISTORY_POINTS: u32 = 120;

answers! {
    /// `/monitor/history`
    struct UsageHistory {
        executors: Vec<ExecutorHistory>,
    }

    /// One run of an executor, with all its containers.
    struct ExecutorHistory {
        executor_id: String,
        /// Newest first.
        points: Vec<UsagePoint>,
    }

    #[derive(PartialEq)]
    struct UsagePoint {
        /// Seconds before the response, a multiple of [`HISTORY_STEP`]. Ages don't depend on the hosts' clocks.
        age: u32,
        cpus: f64,
        mem: f64,
    }
}
