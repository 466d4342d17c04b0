//! The history of a job's runs. Chronos has no such list.

use model::overview::{JobHistory, JobRun, JobTask, JobWaiting};
use serde_json::{Value, json};

use crate::logic::{HistoryEntry, JobName, JobState, Mismatch, Outcome, Reason, Run, RunId, Task, View};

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
            why: match waiting.mismatch {
                None | Some(Mismatch::Volumes) => self.volume_obstacle(name, &job.spec),
                Some(_) => None,
            }
            .or_else(|| waiting.mismatch.map(|why| mismatch_text(why, job))),
        });
        json!(JobHistory {
            name: name.to_string(),
            next: job.next_due().map(|due| due.to_string()),
            waiting,
            runs: runs.collect(),
        })
    }
}

/// Why the closest offer doesn't fit a job.
fn mismatch_text(mismatch: Mismatch, job: &JobState) -> String {
    let task = &job.spec.task;
    // Offers never exceed a role's quota limit.
    let quota = job.spec.role.as_ref().map(|role| format!(" within the quota of {role}")).unwrap_or_default();
    match mismatch {
        Mismatch::Constraint(place) => match task.constraints.get(place) {
            Some(constraint) => {
                format!("no agent with enough resources meets {}", constraint.items().join(" "))
            }
            None => "no agent with enough resources meets its constraints".to_owned(),
        },
        Mismatch::Volumes => "no agent with enough resources has its named volumes".to_owned(),
        Mismatch::DiskFull => "the disks of the offered agents are full".to_owned(),
        Mismatch::Maintenance => "agents with enough resources are in maintenance".to_owned(),
        Mismatch::Cpus => format!("no agent has {} CPUs free{quota}", task.cpus),
        Mismatch::Mem => format!("no agent has {} MB of memory free{quota}", task.mem),
        Mismatch::Disk => format!("no agent has {} MB of disk free{quota}", task.disk),
        Mismatch::Ports => "no agent has the required host ports free".to_owned(),
    }
}
