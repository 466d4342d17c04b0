//! `tepui job history`: lists the runs of a job and their results.

use clap::{ArgMatches, Command};
use client::{History, JobTask};
use command_line::connection::{ChronosClientFlags, Connection};
use command_line::flags::{FlagSet, Flags};
use command_line::invocation::{CommandResult, run_async};
use command_line::print::{self, TextTable, visible};
use stack::rollout::jobs::{outcome, wait_reason};

use super::{Named, job_or_service, service_argument};

pub(super) const FLAGS: FlagSet = FlagSet::of::<ChronosClientFlags>();

pub(super) fn describe(command: Command) -> Command {
    command
        .about("Show the results of a job's recent runs, newest first")
        .after_help(
            "A run that could not start in time is listed as missed, with the reason. `tepui job logs --task=TASK` prints \
             what a run wrote.",
        )
        .arg(service_argument())
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let chronos = Connection::new(flags).chronos()?;
    let Named { job, .. } = job_or_service(flags, matches)?;
    let as_json = flags.json()?;
    run_async(async {
        let history = chronos.history(&job).await?;
        if as_json {
            return Ok(print::json(&history.json)?);
        }
        if let Some(why) = wait_reason(&history) {
            print::line(&visible(&why))?;
        }
        Ok(table(&history).print()?)
    })
}

fn table(history: &History) -> TextTable {
    let mut table = TextTable::new(&["DUE", "ENDED", "OUTCOME", "HOST", "TASK"]);
    for run in &history.runs {
        let or_none = |text: &str| if text.is_empty() { "-".to_owned() } else { text.to_owned() };
        let JobTask { host, id, .. } = run.task.clone().unwrap_or_default();
        table.row([run.due.clone(), or_none(&run.ended), outcome(run), or_none(&host), or_none(&id)]);
    }
    table
}

#[cfg(test)]
mod tests {
    use client::view;
    use serde_json::json;

    use super::*;

    #[test]
    fn run_outcomes_include_their_reasons() {
        let run = |outcome: &str, reason: &str, message: &str, runs: u64, attempts: u64| {
            stack::rollout::jobs::outcome(&view(&json!({
                "outcome": outcome, "reason": reason, "message": message, "runs": runs, "attempts": attempts
            })))
        };
        assert_eq!(run("succeeded", "", "Command exited with status 0", 1, 1), "succeeded");
        let missed = run("missed", "no scheduler was running", "", 3, 0);
        assert_eq!(missed, "missed 3 runs: no scheduler was running");
        let failed = run("failed", "", "Command exited with status 7", 1, 3);
        assert_eq!(failed, "failed after 3 tries: Command exited with status 7");
        let history = json!({"waiting": {"since": "now", "why": null}});
        assert_eq!(
            wait_reason(&view(&history)).as_deref(),
            Some("waiting since now: no agent has offered enough resources yet")
        );
        assert_eq!(wait_reason(&view(&json!({"waiting": null}))), None);
    }
}
