//! `tepui job list`: lists all jobs with their last and next runs.

use clap::{ArgMatches, Command};
use serde_json::Value;

use super::client::{Chronos, ChronosClientFlags};
use crate::api::{list, text};
use crate::context::{CommandResult, run_async};
use crate::flags::{FlagSet, Flags};
use crate::print::{self, TextTable};

pub(super) const FLAGS: FlagSet = FlagSet::of::<ChronosClientFlags>();

pub(super) fn describe(command: Command) -> Command {
    command
        .about("List jobs")
        .after_help("--json prints their definitions, which `tepui job create` takes back.")
}

pub(super) fn run(flags: &Flags, _: &ArgMatches) -> CommandResult {
    let chronos = Chronos::from_flags(flags)?;
    let as_json = flags.json()?;
    let path = if as_json { "/jobs" } else { "/jobs/summary" };
    run_async(async {
        let answer = chronos.get(path).await?;
        if as_json {
            return Ok(print::json(&answer)?);
        }
        table(&answer).print()?;
        if let Some(problem) = chronos.0.problem().await {
            print::note(problem);
        }
        Ok(())
    })
}

fn table(answer: &Value) -> TextTable {
    let mut table = TextTable::new(&["JOB", "STATE", "LAST RUN", "NEXT RUN", "RUNS"]);
    for job in list(answer, "jobs") {
        let is_disabled = job.get("disabled") == Some(&Value::Bool(true));
        let or_none = |name| Some(text(job, name)).filter(|text| !text.is_empty()).unwrap_or("-").to_owned();
        table.row([
            text(job, "name").to_owned(),
            if is_disabled { "disabled" } else { text(job, "state") }.to_owned(),
            or_none("last"),
            or_none("next"),
            schedule(job),
        ]);
    }
    table
}

/// The schedule of a job, or its parents.
pub(super) fn schedule(job: &Value) -> String {
    let parents: Vec<&str> = list(job, "parents").iter().filter_map(Value::as_str).collect();
    if parents.is_empty() {
        text(job, "schedule").to_owned()
    } else {
        format!("after {}", parents.join(", "))
    }
}
