//! `tepui job run`: runs a job now and waits for it to finish.

use std::time::{Duration, Instant};

use anyhow::{anyhow, bail, ensure};
use api::JobName;
use clap::{Arg, ArgMatches, Command};
use client::{Chronos, History, JobRun, JobTask, WithJson, decoration, escape};
use command_line::connection::{self, ChronosFlag, Connection};
use command_line::flags::{FlagSet, Flags, all_values};
use command_line::invocation::{CommandResult, run_async};
use command_line::print::{self, visible};
use http::Method;
use serde_json::json;

use super::history::{outcome, wait_reason};
use super::service::OneShotService;
use super::{job_argument, job_of};
use crate::app::failed_output;
use crate::scheduler::logs::TaskLocation;

/// A run normally gets an offer within this time, so a shorter wait isn't mentioned.
const USUAL_WAIT: Duration = Duration::from_secs(3);

model::flags! {
    pub struct RunFlags {
        chronos: ChronosFlag,
        marathon: connection::MarathonFlag,
        /// Wait for the run to finish, and exit with 1 unless it succeeds. --no-wait returns at once.
        wait: bool = "true",
        /// Stop waiting after this time, with exit code 1. The run continues.
        timeout: Option<Duration>,
        /// Print the run as JSON; with --no-wait, the job's history.
        json: bool,
        connection: connection::ConnectionFlags,
    }
}

pub(super) const FLAGS: FlagSet = FlagSet::of::<RunFlags>();

pub(super) fn describe(command: Command) -> Command {
    let argv = Arg::new("argv").last(true).num_args(0..).value_name("ARGUMENTS");
    command
        .about("Run a job now, regardless of its schedule")
        .after_help("Its next scheduled run is unaffected. Ctrl-C stops only the waiting.")
        .arg(job_argument())
        .arg(argv.help("Arguments that replace those of the job"))
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let run_flags: RunFlags = flags.typed();
    let (chronos, job) = (Connection::new(flags).chronos()?, job_of(matches)?);
    let arguments = all_values(matches, "argv");
    let arguments: Vec<String> =
        arguments.iter().map(|argument| format!("argument={}", escape(argument))).collect();
    let (waits, as_json) = (run_flags.wait.get()?, flags.json()?);
    let limit = run_flags.timeout.get()?;

    run_async(async {
        let path = format!("/job/{}", escape(job.as_str()));
        let previous_due = match chronos.history(&job).await {
            Ok(history) => last_requested(&history.typed),
            Err(refusal) => {
                let service = OneShotService::find(flags, &job, refusal).await?;
                ensure!(
                    arguments.is_empty(),
                    "{job} is a Compose service; `tepui compose -p {} run` replaces its command",
                    service.stack()
                );
                return Box::pin(run_service(&service, &job, waits, limit, as_json)).await;
            }
        };

        chronos.send(Method::PUT, &format!("{path}?{}", arguments.join("&")), None).await?;
        if !waits {
            let printed = if as_json {
                print::json(&chronos.history(&job).await?.json)
            } else {
                print::line(&format!("{job}: will run as soon as it can"))
            };
            return Ok(printed?);
        }

        let end = wait_for_end(&chronos, &job, &previous_due);
        let run = match limit {
            None => end.await?,
            Some(limit) => tokio::time::timeout(limit, end).await.map_err(|_| {
                anyhow!(
                    "the run has not finished after {limit:?} and continues; see `tepui job history {job}`"
                )
            })??,
        };
        report(&job, &run, as_json)
    })
}

/// `tepui job run` for a one-shot Compose service, which is an app instead of a job. `limit` is the time to wait.
async fn run_service(
    service: &OneShotService,
    job: &JobName,
    waits: bool,
    limit: Option<Duration>,
    as_json: bool,
) -> anyhow::Result<()> {
    if !waits {
        service.start(false).await?;
        return Ok(print::result(
            as_json,
            &json!({"runs": []}),
            &format!("{job}: will run as soon as it can"),
        )?);
    }
    let end = async { service.wait_for_end(&service.start(true).await?).await };
    let run = tokio::time::timeout(limit.unwrap_or(Duration::MAX), end).await;
    let run = run.map_err(|_| {
        anyhow!("{job} has not finished in time; see `tepui compose -p {} ps -a`", service.stack())
    })??;
    report(job, &serde_json::from_value(run)?, as_json)
}

/// Prints the outcome of a run, and fails unless it has succeeded.
fn report(job: &JobName, run: &WithJson<JobRun>, as_json: bool) -> anyhow::Result<()> {
    let has_succeeded = run.outcome == "succeeded";
    if as_json {
        print::json(&run.json)?;
    } else if has_succeeded {
        print::line(&format!("{job}: succeeded"))?;
    }
    if !has_succeeded {
        bail!("{job}: {}; `tepui job logs {job}` shows what it printed", visible(&outcome(run)));
    }
    Ok(())
}

/// Runs a job and waits for its success. A run that is queued already counts instead, and with `joins_active` also one
/// that has started.
pub async fn run_once(chronos: &Chronos, job: &JobName, joins_active: bool) -> anyhow::Result<()> {
    let mut history = chronos.history(job).await?.typed;
    // Active runs that may be joined are removed from the history, so that they count as the awaited run.
    let count = history.runs.len();
    history.runs.retain(|run| !(joins_active && run.requested && run.ended.is_empty()));
    let has_joined_run = history.runs.len() != count;
    if !has_joined_run && history.waiting.is_none() {
        chronos.send(Method::PUT, &format!("/job/{}", escape(job.as_str())), None).await?;
    }

    let run = wait_for_end(chronos, job, &last_requested(&history)).await?;
    if run.outcome != "succeeded"
        && let Some(JobTask { id, agent, host }) = run.task.clone()
        && let Some(registration) = decoration(Box::pin(chronos.registration(None)).await)
    {
        // Mesos: a command task's executor has the task's id.
        let task = TaskLocation { executor: id.clone(), task: id, agent, host };
        failed_output::print_task(&registration, job.as_str(), &task).await;
    }
    report(job, &run, false)
}

/// Runs that users requested, newest first.
fn requested(history: &History) -> impl Iterator<Item = &WithJson<JobRun>> {
    history.runs.iter().filter(|run| run.requested)
}

/// Time of the last requested run; empty if there was none.
fn last_requested(history: &History) -> String {
    requested(history).map(|run| run.due.as_str()).max().unwrap_or_default().to_owned()
}

/// The first requested run after `previous_due`. The history is ordered by the ends, and a later run may be missed earlier.
fn next_requested<'a>(history: &'a History, previous_due: &str) -> Option<&'a WithJson<JobRun>> {
    requested(history).filter(|run| run.due.as_str() > previous_due).min_by(|a, b| a.due.cmp(&b.due))
}

/// Waits for the first requested run that is due after `previous_due`, printing each change of its state.
async fn wait_for_end(
    chronos: &Chronos,
    job: &JobName,
    previous_due: &str,
) -> anyhow::Result<WithJson<JobRun>> {
    let mut last_state = String::new();
    let mut note_change = |state: String| {
        if state != last_state {
            print::note(format_args!("{job}: {}", visible(&state)));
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

#[cfg(test)]
mod tests {
    use client::view;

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
