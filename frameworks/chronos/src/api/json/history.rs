//! The history of a job's runs. Chronos has no such list.

use model::overview::{JobHistory, JobRun, JobTask, JobWaiting};
use serde_json::{Value, json};

use crate::logic::{HistoryEntry, JobName, JobState, Outcome, Reason, Run, RunId, Task, View};

pub(super) fn job_task(task: &Task) -> JobTask {
    let Task { id, agent, host, launched } = task.clone();
    JobTask { id, agent: agent.to_string(), host, launched: launched.to_string() }
}

/// The outcome in one word, and the reason if a run was missed.
pub(super) fn outcome_words(outcome: Outcome) -> (&'static str, Option<Reason>) {
    match outcome {
        Outcome::Succeeded => ("succeeded", None),
        Outcome::Failed => ("failed", None),
        Outcome::Killed => ("killed", None),
        Outcome::Lost => ("lost", None),
        Outcome::Missed(reason) => ("missed", Some(reason)),
    }
}

fn ended_run(entry: &HistoryEntry) -> JobRun {
    let (outcome, reason) = outcome_words(entry.outcome);
    JobRun {
        due: entry.due.to_string(),
        ended: Some(entry.at.to_string()),
        outcome: outcome.to_owned(),
        reason: reason.map(|reason| reason.text().to_owned()),
        runs: entry.count as usize,
        attempts: entry.attempts,
        requested: matches!(entry.run, RunId::Requested(_)),
        task: entry.task.as_ref().map(job_task),
        message: entry.message.clone(),
    }
}

fn active_run(run: &Run) -> JobRun {
    JobRun {
        due: run.due.to_string(),
        outcome: if run.task.is_some() { "running" } else { "waiting" }.to_owned(),
        runs: 1,
        attempts: run.failures + u32::from(run.task.is_some()),
        requested: matches!(run.id, RunId::Requested(_)),
        task: run.task.as_ref().or(run.last_task.as_ref()).map(job_task),
        message: run.message.clone(),
        ..JobRun::default()
    }
}

impl View {
    /// `GET /job/history/{name}`: active runs, and the last outcomes, the newest first.
    pub fn history_json(&self, name: &JobName, job: &JobState) -> Value {
        let runs = job.record.runs.iter().rev().map(active_run).chain(job.outcomes().map(ended_run));
        let waiting = self.waiting.get(name).map(|waiting| JobWaiting {
            since: waiting.since.to_string(),
            why: self.waiting_cause(name, job),
        });
        json!(JobHistory {
            name: name.to_string(),
            next: job.next_due().map(|due| due.to_string()),
            waiting,
            runs: runs.collect(),
        })
    }
}
