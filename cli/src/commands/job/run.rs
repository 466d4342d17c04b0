//! `tepui job run`: runs a job now and waits for its end.

use std::time::Duration;

use anyhow::{anyhow, bail};
use chronos::logic::JobName;
use clap::{Arg, ArgMatches, Command};
use http::Method;
use serde_json::Value;

use super::client::{Chronos, ChronosFlag};
use super::history::{outcome, wait_reason};
use super::{job_argument, job_of};
use crate::api::{self, escape, list, text};
use crate::context::{CommandResult, run_async};
use crate::flags::{FlagSet, Flags, all_values};
use crate::print::{self, visible};

model::flags! {
    pub struct RunFlags {
        chronos: ChronosFlag,
        /// Wait for the end of the run, and exit with 1 unless it succeeds. --no-wait returns at once.
        wait: bool = "true",
        /// Stop waiting after this time, with exit code 1. The run goes on.
        timeout: Option<Duration>,
        /// Print the run as JSON; with --no-wait, the job's history, in which it will be.
        json: bool,
        connection: api::ConnectionFlags,
    }
}

pub(super) const FLAGS: FlagSet = FlagSet::of::<RunFlags>();

pub(super) fn describe(command: Command) -> Command {
    let argv = Arg::new("argv").last(true).num_args(0..).value_name("ARGUMENTS");
    command
        .about("Run a job now, whatever its schedule says")
        .after_help("Its next run by schedule stays as it is. Ctrl-C ends only the waiting.")
        .arg(job_argument())
        .arg(argv.help("Arguments in place of the job's own"))
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let own: RunFlags = flags.typed();
    let (chronos, job) = (Chronos::from_flags(flags)?, job_of(matches)?);
    let arguments = all_values(matches, "argv");
    let arguments: Vec<String> = arguments.iter().map(|one| format!("argument={}", escape(one))).collect();
    let (waits, as_json) = (own.wait.get()?, flags.json()?);
    let limit = own.timeout.get()?;
    run_async(async {
        let path = format!("/job/{}", escape(job.as_str()));
        let before = last_requested(&chronos.history(&job).await?);
        chronos.change(Method::PUT, &format!("{path}?{}", arguments.join("&")), None).await?;
        if !waits {
            let printed = match as_json {
                true => print::json(&chronos.history(&job).await?),
                false => print::line(&format!("{job}: will run as soon as it can")),
            };
            return Ok(printed?);
        }
        let end = wait_for_end(&chronos, &job, &before);
        let run = match limit {
            None => end.await?,
            Some(limit) => tokio::time::timeout(limit, end).await.map_err(|_| {
                anyhow!("the run has not ended after {limit:?} and goes on; see `tepui job history {job}`")
            })??,
        };
        let has_succeeded = text(&run, "outcome") == "succeeded";
        if as_json {
            print::json(&run)?;
        } else if has_succeeded {
            print::line(&format!("{job}: succeeded"))?;
        }
        if !has_succeeded {
            bail!("{job}: {}; `tepui job logs {job}` shows what it printed", visible(&outcome(&run)));
        }
        Ok(())
    })
}

/// Runs that users requested, newest first.
fn requested(history: &Value) -> impl DoubleEndedIterator<Item = &Value> {
    list(history, "runs").iter().filter(|run| run.get("requested") == Some(&Value::Bool(true)))
}

/// Time of the last requested run; empty if there was none.
fn last_requested(history: &Value) -> String {
    requested(history).map(|run| text(run, "due")).max().unwrap_or_default().to_owned()
}

/// Waits until the run that was requested after `before` has ended.
async fn wait_for_end(chronos: &Chronos, job: &JobName, before: &str) -> anyhow::Result<Value> {
    let mut last_state = String::new();
    let mut note_change = |state: String| {
        if state != last_state {
            print::note(format_args!("{job}: {}", visible(&state)));
            last_state = state;
        }
    };
    let find = |history: &Value| {
        let Some(run) = requested(history).rfind(|run| text(run, "due") > before) else {
            note_change(wait_reason(history).unwrap_or_else(|| "waits for its turn".to_owned()));
            return None;
        };
        match text(run, "outcome") {
            "running" => {
                let host = run.pointer("/task/host").and_then(Value::as_str).unwrap_or_default();
                note_change(format!("runs on {host}"));
                None
            }
            "waiting" => {
                note_change(format!("is tried again: {}", text(run, "message")));
                None
            }
            _ => Some(run.clone()),
        }
    };
    chronos.follow(job, find).await
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_run_that_was_asked_for_is_found() {
        let run = |due: &str, requested: bool| json!({"due": due, "requested": requested});
        let history = json!({"runs": [run("3", false), run("2", true), run("1", true)]});
        assert_eq!(last_requested(&history), "2");
        assert_eq!(last_requested(&json!({"runs": []})), "");
        let dues: Vec<&str> = requested(&history).map(|run| text(run, "due")).collect();
        assert_eq!(dues, ["2", "1"]);
    }
}
