//! `tepui job run`: runs a job now and waits for it to finish.

use std::time::Duration;

use anyhow::{anyhow, ensure};
use clap::{Arg, ArgMatches, Command};
use client::{JobRun, WithJson, escape};
use command_line::connection::{self, ChronosFlag, Connection};
use command_line::flags::{FlagSet, Flags, all_values};
use command_line::invocation::{CommandResult, run_async};
use command_line::print;
use http::Method;
use serde_json::json;
use stack::rollout::jobs::{last_requested, require_success, wait_for_end};

use super::service::OneShotService;
use super::{Named, job_or_service, service_argument};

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
        .arg(service_argument())
        .arg(argv.help("Arguments that replace those of the job"))
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let run_flags: RunFlags = flags.typed();
    let chronos = Connection::new(flags).chronos()?;
    let Named { job, name } = job_or_service(flags, matches)?;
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
                let service = OneShotService::find(flags, &job, &name, refusal).await?;
                ensure!(
                    arguments.is_empty(),
                    "{name} is a Compose service; `tepui compose -p {} run` replaces its command",
                    service.stack()
                );
                return Box::pin(run_service(&service, &name, waits, limit, as_json)).await;
            }
        };

        chronos.send(Method::PUT, &format!("{path}?{}", arguments.join("&")), None).await?;
        if !waits {
            let printed = if as_json {
                print::json(&chronos.history(&job).await?.json)
            } else {
                print::line(&format!("{name}: will run as soon as it can"))
            };
            return Ok(printed?);
        }

        let end = wait_for_end(&chronos, &job, &name, &previous_due);
        let run = match limit {
            None => end.await?,
            Some(limit) => tokio::time::timeout(limit, end).await.map_err(|_| {
                anyhow!(
                    "the run has not finished after {limit:?} and continues; see `tepui job history {name}`"
                )
            })??,
        };
        report(&name, &run, as_json)
    })
}

/// `tepui job run` for a one-shot Compose service, which is an app instead of a job. `limit` is the time to wait.
async fn run_service(
    service: &OneShotService,
    name: &str,
    waits: bool,
    limit: Option<Duration>,
    as_json: bool,
) -> anyhow::Result<()> {
    if !waits {
        service.start(false).await?;
        return Ok(print::result(
            as_json,
            &json!({"runs": []}),
            &format!("{name}: will run as soon as it can"),
        )?);
    }
    let end = async { service.wait_for_end(&service.start(true).await?).await };
    let run = tokio::time::timeout(limit.unwrap_or(Duration::MAX), end).await;
    let run = run.map_err(|_| {
        anyhow!("{name} has not finished in time; see `tepui compose -p {} ps -a`", service.stack())
    })??;
    report(name, &serde_json::from_value(run)?, as_json)
}

/// Prints the outcome of a run, and fails unless it has succeeded.
fn report(name: &str, run: &WithJson<JobRun>, as_json: bool) -> anyhow::Result<()> {
    let has_succeeded = run.outcome == "succeeded";
    if as_json {
        print::json(&run.json)?;
    } else if has_succeeded {
        print::line(&format!("{name}: succeeded"))?;
    }
    require_success(name, name, run)
}
