//! Chronos' answers that only tepui has: `/overview/jobs` and `/job/history/{name}`.

use std::collections::BTreeMap;

use super::{StackCounts, or_default};

answers! {
    /// `/overview/jobs`
    struct Jobs {
        framework_id: Option<String>,
        /// Problem that keeps Chronos from working.
        problem: Option<String>,
        counts: JobCounts,
        next: Option<NextJob>,
        found: usize,
        offset: usize,
        jobs: Vec<JobRow>,
        /// The jobs that were found, counted by stack; only with the parameter `stack`.
        #[serde(skip_serializing_if = "BTreeMap::is_empty")]
        stacks: BTreeMap<String, StackCounts>,
        failure: Option<JobFailure>,
        chain: Vec<ChainedJob>,
    }

    struct JobCounts {
        all: usize,
        attention: usize,
        running: usize,
        disabled: usize,
    }

    struct NextJob {
        job: String,
        due: f64,
    }

    struct JobRow {
        name: String,
        state: String,
        since: Option<f64>,
        failures: usize,
        schedule: String,
        time_zone: String,
        parents: Vec<String>,
        next: Option<f64>,
        runs: Vec<String>,
        takes: f64,
    }

    struct JobFailure {
        job: String,
        at: f64,
        message: String,
        task: Option<JobTask>,
    }

    struct JobTask {
        id: String,
        agent: String,
        host: String,
        launched: String,
    }

    /// A job in a chain of dependent jobs, with its expected start and duration.
    struct ChainedJob {
        name: String,
        parents: Vec<String>,
        starts: f64,
        takes: f64,
    }

    /// `/job/history/{name}`
    struct JobHistory {
        name: String,
        next: Option<String>,
        waiting: Option<JobWaiting>,
        runs: Vec<JobRun>,
    }

    struct JobWaiting {
        since: String,
        why: Option<String>,
    }

    /// An active run, or one or more runs that ended in the same way.
    struct JobRun {
        due: String,
        ended: Option<String>,
        outcome: String,
        reason: Option<String>,
        runs: usize,
        attempts: u32,
        requested: bool,
        task: Option<JobTask>,
        message: String,
    }
}
