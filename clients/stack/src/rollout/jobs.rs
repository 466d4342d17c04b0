//! Sends and runs the one-shot jobs of a stack, and waits for the end of a run.

use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow, bail};
use api::definition::Definition;
use api::{ErrorCode, JobName};
use backoff::Backoff;
use client::text::visible;
use client::{Chronos, History, JobRun, JobTask, Waiting, WithJson, decoration, escape};
use compose::stack::{Object, Retries};
use http::Method;

use crate::logic::health::network_owner::describe_absent_owner;
use crate::logic::health::outages::{Absence, Blocker};
use crate::logic::health::tasks::TaskLocation;
use crate::logic::planner::plan::{self, Action, Plan};
use crate::logic::planner::services::service_names;
use crate::logic::planner::snapshot::Key;
use crate::read::feed::Feed;
use crate::read::{failed_output, outages};
use crate::{Clients, progress};

/// A run normally gets an offer within this time, so a shorter wait isn't mentioned.
const USUAL_WAIT: Duration = Duration::from_secs(3);
/// How often the master is asked for absent agents during a wait.
const OUTAGE_INTERVAL: Duration = Duration::from_secs(2);
/// Docker's delays between restarts. A limit of attempts is chosen with those in mind.
const LIMITED_DELAYS: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(60));
const UNLIMITED_DELAYS: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(5));
/// How long after its first failure a job without a limit of attempts is still repeated.
const RETRY_PERIOD: Duration = Duration::from_secs(120);

/// Error: a job's run has ended without success. After any other error it may still be running.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct RunFailed(String);

/// Sends a changed job, after the earlier run of a one-shot job has ended.
pub async fn send(clients: &Clients, plan: &Plan, job: &Object, action: &Action) -> anyhow::Result<()> {
    if job.one_shot && matches!(action, Action::Update(_)) {
        Box::pin(wait_until_idle(clients, &plan.stack.name, &job.definition)).await?;
    }
    if action.is_change() {
        let body = plan::job_body(job);
        let sent = clients.chronos.send(Method::POST, "/iso8601", Some(&body)).await;
        sent.with_context(|| format!("{}: failed to apply {}", job.location, Key::of(job)))?;
    }
    Ok(())
}

/// Runs a one-shot job of a plan that has been sent, and waits for its success.
pub async fn run(clients: &Clients, plan: &Plan, job: &Object, action: &Action) -> anyhow::Result<()> {
    let names = service_names(&plan.stack.name, &plan.origin);
    let service = OneShot {
        definition: &job.definition,
        name: names.get(&job.id).unwrap_or(&job.id),
        retries: plan.stack.retries.get(&job.id).copied(),
    };
    // The run of an unchanged job may join one that is active already.
    Box::pin(service.run(clients, !action.is_change())).await
}

/// Waits for the run of an interrupted deploy, and drops one that is queued. Killing the former could leave a migration
/// half done. A job that doesn't exist is idle.
pub async fn wait_until_idle(clients: &Clients, stack: &str, job: &Definition) -> anyhow::Result<()> {
    let name = client::stack_apps::service_name(stack, job.id());
    let service = OneShot { definition: job, name, retries: None };
    let job_name = service.job_name()?;

    let mut is_noted = false;
    let mut is_idle = |history: &History| {
        let running = history.runs.iter().find(|run| run.outcome == "running");
        let Some(task) = running.and_then(|run| run.task.as_ref()) else { return Some(()) };
        if !std::mem::replace(&mut is_noted, true) {
            progress::note(format_args!(
                "{job_name}: waiting for its earlier run to finish; `tepui stop {}` stops it",
                visible(&task.id)
            ));
        }
        None
    };
    let chronos = &clients.chronos;
    let settle = async {
        chronos.follow(&job_name, &mut is_idle).await?;
        chronos.send(Method::DELETE, &format!("/task/kill/{}", escape(job.id())), None).await?;
        // The queued run may have started just before.
        chronos.follow(&job_name, &mut is_idle).await
    };
    let idle = async {
        match settle.await {
            Err(client::Error::Refused { code: Some(ErrorCode::JobNotFound), .. }) => Ok(()),
            result => Ok(result?),
        }
    };
    Box::pin(service.unless_lost(clients, idle)).await
}

/// A one-shot service that is deployed.
pub struct OneShot<'a> {
    pub definition: &'a Definition,
    /// What messages call it.
    pub name: &'a str,
    pub retries: Option<Retries>,
}

impl OneShot<'_> {
    fn job_name(&self) -> anyhow::Result<JobName> {
        JobName::new(self.definition.id()).map_err(anyhow::Error::msg)
    }

    /// Runs it under its restart policy, and waits for its success. See [`attempt`] for `joins_active`.
    pub async fn run(&self, clients: &Clients, joins_active: bool) -> anyhow::Result<()> {
        let (chronos, name) = (&clients.chronos, self.name);
        let job = self.job_name()?;
        if let Some(owner) = self.definition.job().and_then(|job| job.container.get()?.network_owner()) {
            let stack = self.definition.label(compose::stack::LABEL).unwrap_or_default();
            let apps = Feed::new(&clients.marathon, stack).next().await?.apps;
            if let Some(why) = describe_absent_owner(&owner.app, &apps) {
                bail!(RunFailed(format!("{name}: {why}")));
            }
        }

        let mut first_failure = None;
        let mut retry_count = 0;
        loop {
            let run = Box::pin(self.unless_lost(clients, attempt(chronos, &job, name, joins_active))).await?;
            let failing_for = first_failure.get_or_insert_with(Instant::now).elapsed();
            let Some(delay) = retry_delay(self.retries, &run, retry_count, failing_for) else {
                let attempts = run.attempts + u64::from(retry_count);
                return Box::pin(conclude(chronos, &job, name, &JobRun { attempts, ..run.typed })).await;
            };

            progress::note(format_args!("{name}: {}; trying again", visible(&outcome(&run))));
            tokio::time::sleep(delay).await;
            retry_count += 1;
        }
    }

    /// Waits for a result, but fails once the agent that the job needs is lost. Its run isn't given up.
    async fn unless_lost<T>(
        &self,
        clients: &Clients,
        result: impl Future<Output = anyhow::Result<T>>,
    ) -> anyhow::Result<T> {
        tokio::select! {
            result = Box::pin(result) => result,
            blocker = Box::pin(self.await_loss(clients)) => bail!("{}: {blocker}", self.name),
        }
    }

    async fn await_loss(&self, clients: &Clients) -> Blocker {
        let mut is_noted = false;
        loop {
            tokio::time::sleep(OUTAGE_INTERVAL).await;
            // After an error, the next round asks again.
            let Some(blocker) = decoration(self.find_blocker(clients).await).flatten() else { continue };
            if blocker.absence == Absence::Lost {
                return blocker;
            }
            if !std::mem::replace(&mut is_noted, true) {
                progress::note(format_args!(
                    "{}: {}; waiting until it is back or lost",
                    self.name, blocker.cause
                ));
            }
        }
    }

    async fn find_blocker(&self, clients: &Clients) -> anyhow::Result<Option<Blocker>> {
        let outages = Box::pin(outages::fetch_down(&clients.master)).await?;
        if outages.down_agents().next().is_none() {
            return Ok(None);
        }
        let history = clients.chronos.history(&self.job_name()?).await?;
        Ok(outages.find_for_job(self.definition, &history))
    }
}

/// The time until a job runs again; `None` if this run was its last. One that was stopped or lost is never repeated.
fn retry_delay(
    retries: Option<Retries>,
    run: &JobRun,
    retry_count: u32,
    failing_for: Duration,
) -> Option<Duration> {
    let Retries { limit, delay } = retries?;
    let (is_allowed, delays) = match limit {
        Some(limit) => (retry_count < limit, LIMITED_DELAYS),
        None => (failing_for < RETRY_PERIOD, UNLIMITED_DELAYS),
    };
    (is_allowed && run.outcome == "failed").then(|| delay.unwrap_or_else(|| delays.nth(retry_count)))
}

/// Runs a job, and waits for its end. A run that is queued already counts instead, and with `joins_active` also one
/// that has started. Messages call it `name`.
async fn attempt(
    chronos: &Chronos,
    job: &JobName,
    name: &str,
    joins_active: bool,
) -> anyhow::Result<WithJson<JobRun>> {
    let mut history = chronos.history(job).await?.typed;
    // Active runs that may be joined are removed from the history, so that they count as the awaited run.
    let count = history.runs.len();
    history.runs.retain(|run| !(joins_active && run.requested && run.ended.is_empty()));
    let has_joined_run = history.runs.len() != count;
    if !has_joined_run && history.waiting.is_none() {
        chronos.send(Method::PUT, &format!("/job/{}", escape(job.as_str())), None).await?;
    }

    wait_for_end(chronos, job, name, &last_requested(&history)).await
}

/// Reports the last run of a job, with its output if it has failed.
async fn conclude(chronos: &Chronos, job: &JobName, name: &str, run: &JobRun) -> anyhow::Result<()> {
    let Err(error) = require_success(name, job.as_str(), run) else {
        progress::result(format_args!("{name}: succeeded"));
        return Ok(());
    };

    if let Some(JobTask { id, agent, host }) = run.task.clone()
        && let Some(registration) = decoration(Box::pin(chronos.registration(None)).await)
    {
        // Mesos: a command task's executor has the task's id.
        let task = TaskLocation { executor: id.clone(), task: id, agent, host };
        failed_output::report_task(&registration, name, &task).await;
    }
    // The host of a lost run may only be cut off.
    Err(if run.outcome == "lost" { error } else { anyhow!(RunFailed(error.to_string())) })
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
            // A launch that never started is repeated without having failed.
            "waiting" if run.attempts == 0 => None,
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

    /// The delays between the attempts of a job whose runs all end like this, and take no time.
    fn delays(retries: Option<Retries>, outcome: &str) -> Vec<Duration> {
        let run: JobRun = view(&json!({"outcome": outcome}));
        let mut delays = Vec::new();
        while let Some(delay) = retry_delay(retries, &run, delays.len() as u32, delays.iter().sum()) {
            delays.push(delay);
        }
        delays
    }

    #[test]
    fn only_a_failure_under_a_restart_policy_is_retried() {
        assert!(delays(None, "failed").is_empty());
        for outcome in ["succeeded", "killed", "lost", "missed"] {
            assert!(delays(Some(Retries::default()), outcome).is_empty(), "{outcome}");
        }
    }

    #[test]
    fn retries_end_with_their_limit_or_else_after_a_while() {
        let limited = |limit, delay| delays(Some(Retries { limit: Some(limit), delay }), "failed");
        assert_eq!(limited(3, None), [100, 200, 400].map(Duration::from_millis));
        assert_eq!(limited(3, Some(RETRY_PERIOD)), [RETRY_PERIOD; 3]);

        let total: Duration = delays(Some(Retries::default()), "failed").iter().sum();
        assert!(total >= RETRY_PERIOD && total < RETRY_PERIOD + Duration::from_secs(5), "{total:?}");
    }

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
