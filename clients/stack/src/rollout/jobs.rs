//! Runs a job, and waits for its end.

use std::time::{Duration, Instant};

use anyhow::bail;
use api::JobName;
use client::text::visible;
use client::{Chronos, History, JobRun, JobTask, Waiting, WithJson, decoration, escape};
use http::Method;

use crate::logic::health::tasks::TaskLocation;
use crate::progress;
use crate::read::failed_output;

/// A run normally gets an offer within this time, so a shorter wait isn't mentioned.
const USUAL_WAIT: Duration = Duration::from_secs(3);

/// Runs a job and waits for its success. A run that is queued already counts instead, and with `joins_active` also one
/// that has started. Messages call it `name`.
pub async fn run_once(
    chronos: &Chronos,
    job: &JobName,
    name: &str,
    joins_active: bool,
) -> anyhow::Result<()> {
    let mut history = chronos.history(job).await?.typed;
    // Active runs that may be joined are removed from the history, so that they count as the awaited run.
    let count = history.runs.len();
    history.runs.retain(|run| !(joins_active && run.requested && run.ended.is_empty()));
    let has_joined_run = history.runs.len() != count;
    if !has_joined_run && history.waiting.is_none() {
        chronos.send(Method::PUT, &format!("/job/{}", escape(job.as_str())), None).await?;
    }

    let run = wait_for_end(chronos, job, name, &last_requested(&history)).await?;
    if run.outcome != "succeeded"
        && let Some(JobTask { id, agent, host }) = run.task.clone()
        && let Some(registration) = decoration(Box::pin(chronos.registration(None)).await)
    {
        // Mesos: a command task's executor has the task's id.
        let task = TaskLocation { executor: id.clone(), task: id, agent, host };
        failed_output::report_task(&registration, name, &task).await;
    }
    if run.outcome == "succeeded" {
        progress::result(format_args!("{name}: succeeded"));
    }
    require_success(name, job.as_str(), &run)
}

/// `job` is a name that `tepui job logs` accepts.
pub fn require_success(name: &str, job: &str, run: &JobRun) -> anyhow::Result<()> {
    if run.outcome != "succeeded" {
        bail!("{name}: {}; `tepui job logs {job}` shows what it printed", visible(&outcome(run)));
    }
    Ok(())
}

/// Runs that users requested, newest first.
fn requested(history: &History) -> impl Iterator<Item = &WithJson<JobRun>> {
    history.runs.iter().filter(|run| run.requested)
}

/// Time of the last requested run; empty if there was none.
pub fn last_requested(history: &History) -> String {
    requested(history).map(|run| run.due.as_str()).max().unwrap_or_default().to_owned()
}

/// The first requested run after `previous_due`. The history is ordered by the ends, and a later run may be missed earlier.
fn next_requested<'a>(history: &'a History, previous_due: &str) -> Option<&'a WithJson<JobRun>> {
    requested(history).filter(|run| run.due.as_str() > previous_due).min_by(|a, b| a.due.cmp(&b.due))
}

/// Waits for the first requested run that is due after `previous_due`, printing each change of its state.
pub async fn wait_for_end(
    chronos: &Chronos,
    job: &JobName,
    name: &str,
    previous_due: &str,
) -> anyhow::Result<WithJson<JobRun>> {
    let mut last_state = String::new();
    let mut note_change = |state: String| {
        if state != last_state {
            progress::note(format_args!("{name}: {}", visible(&state)));
            last_state = state;
        }
    };

    let began = Instant::now();
    let find_finished = |history: &History| {
        let Some(run) = next_requested(history, previous_due) else {
            if began.elapsed() > USUAL_WAIT {
                note_change(wait_reason(history).unwrap_or_else(|| "is queued".to_owned()));
            }
            return None;
        };
        match run.outcome.as_str() {
            "running" => {
                let host = run.task.as_ref().map_or("", |task| task.host.as_str());
                note_change(format!("runs on {host}"));
                None
            }
            "waiting" => {
                note_change(format!("is being retried: {}", run.message));
                None
            }
            _ => Some(run.clone()),
        }
    };

    Ok(chronos.follow(job, find_finished).await?)
}

/// The reason why a due run of the job waits; none if no run is due.
pub fn wait_reason(history: &History) -> Option<String> {
    let Waiting { since, why } = history.waiting.as_ref()?;
    let why = if why.is_empty() { "no agent has offered enough resources yet" } else { why.as_str() };
    Some(format!("waiting since {since}: {why}"))
}

/// The result of a run with its reason, such as `missed: no agent had room for it`.
pub fn outcome(run: &JobRun) -> String {
    let mut text = run.outcome.clone();
    if run.runs > 1 {
        text.push_str(&format!(" {} runs", run.runs));
    }
    if run.attempts > 1 {
        text.push_str(&format!(" after {} tries", run.attempts));
    }
    let has_failed = !["succeeded", "running"].contains(&run.outcome.as_str());
    let why = [&run.reason, &run.message].into_iter().find(|why| !why.is_empty());
    if has_failed && let Some(why) = why {
        text.push_str(&format!(": {why}"));
    }
    text
}

#[cfg(test)]
mod tests {
    use client::view;
    use serde_json::json;

    use super::*;

    #[test]
    fn requested_run_is_found() {
        let run = |due: &str, requested: bool| json!({"due": due, "requested": requested});
        let history: History = view(&json!({"runs": [run("3", false), run("2", true), run("1", true)]}));
        assert_eq!(last_requested(&history), "2");
        assert_eq!(last_requested(&History::default()), "");
        let dues: Vec<&str> = requested(&history).map(|run| run.due.as_str()).collect();
        assert_eq!(dues, ["2", "1"]);

        let overtaken: History = view(&json!({"runs": [run("2", true), run("3", true), run("1", true)]}));
        assert_eq!(next_requested(&overtaken, "1").unwrap().due, "2");
    }
}
