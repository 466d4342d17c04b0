//! The parts of Chronos' responses that clients use.

use super::WithJson;

crate::responses! {
    /// A definition, or an entry of `/jobs/summary`. Only the latter has `state`, `last` and `next`.
    #[serde(rename_all = "camelCase")]
    struct Job {
        name: String,
        group: String,
        schedule: String,
        schedule_time_zone: String,
        parents: Vec<String>,
        command: String,
        arguments: Vec<String>,
        container: JobContainer,
        cpus: Option<f64>,
        mem: Option<f64>,
        disk: Option<f64>,
        disabled: bool,
        state: String,
        last: String,
        next: String,
    }
    struct JobContainer { image: String }
    /// `/jobs/summary`.
    struct JobList { jobs: Vec<Job> }

    /// The runs are sorted newest first.
    struct History { next: String, waiting: Option<Waiting>, runs: Vec<WithJson<JobRun>> }
    struct Waiting { since: String, why: String }
    struct JobRun {
        due: String,
        ended: String,
        outcome: String,
        reason: String,
        message: String,
        /// More than 1 for consecutive missed runs.
        runs: u64,
        attempts: u64,
        requested: bool,
        task: Option<JobTask>,
    }
    struct JobTask { id: String, agent: String, host: String }
}
