//! Runs `tepui chronos` as a process and sends the requests that its clients send.

use serde_json::Value;

use crate::client::{get, post};
use crate::eventually;
use crate::framework::{SchedulerCommand, SchedulerProcess};

#[derive(Debug)]
pub struct ChronosCommand;

impl SchedulerCommand for ChronosCommand {
    const NAME: &'static str = "chronos";
    const LEADER_PATH: &'static str = "/v1/scheduler/leader";
}

/// A Chronos process. Ends when dropped.
pub type Chronos = SchedulerProcess<ChronosCommand>;

impl Chronos {
    /// Creates or replaces a job.
    #[track_caller]
    pub fn put(&self, job: &Value) {
        let path = if job["parents"].is_array() { "dependency" } else { "iso8601" };
        let reply = post(self.address(), &format!("/v1/scheduler/{path}"), job).expect(204);
        assert_eq!(reply.text(), "", "clients take a body for a failure");
    }

    /// The history of a job's runs, newest first.
    #[track_caller]
    pub fn runs(&self, job: &str) -> Vec<Value> {
        let history = get(self.address(), &format!("/v1/scheduler/job/history/{job}")).expect(200).json();
        history["runs"].as_array().cloned().unwrap_or_default()
    }

    /// Waits until a job has this many runs with this outcome, and returns them.
    #[track_caller]
    pub fn wait_for_runs(&self, job: &str, count: usize, outcome: &str) -> Vec<Value> {
        eventually(format!("{count} runs of {job} that {outcome}"), || {
            let runs = self.runs(job).into_iter().filter(|run| run["outcome"] == outcome);
            Some(runs.collect::<Vec<_>>()).filter(|runs| runs.len() >= count)
        })
    }
}
