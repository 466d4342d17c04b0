//! `tepui job list`: lists all jobs with their last and next runs.

use clap::{ArgMatches, Command};
use client::{Job, JobList};
use command_line::connection::{ChronosClientFlags, Connection};
use command_line::flags::{FlagSet, Flags};
use command_line::invocation::{CommandResult, run_async};
use command_line::print::{self, TextTable};

pub(super) const FLAGS: FlagSet = FlagSet::of::<ChronosClientFlags>();

pub(super) fn describe(command: Command) -> Command {
    command
        .about("List jobs")
        .after_help("--json prints their definitions, which `tepui job create` accepts.")
}

pub(super) fn run(flags: &Flags, _: &ArgMatches) -> CommandResult {
    let chronos = Connection::new(flags).chronos()?;
    let as_json = flags.json()?;
    run_async(async {
        if as_json {
            return Ok(print::json(&chronos.get("/jobs").await?)?);
        }
        table(&chronos.get("/jobs/summary").await?).print()?;
        if let Some(problem) = chronos.problem().await {
            print::note(problem);
        }
        Ok(())
    })
}

fn table(list: &JobList) -> TextTable {
    let mut table = TextTable::new(&["JOB", "STATE", "LAST RUN", "NEXT RUN", "RUNS"]);
    for job in &list.jobs {
        let or_none = |text: &str| if text.is_empty() { "-" } else { text }.to_owned();
        table.row([
            job.name.clone(),
            if job.disabled { "disabled" } else { job.state.as_str() }.to_owned(),
            or_none(&job.last),
            or_none(&job.next),
            schedule(job),
        ]);
    }
    table
}

/// The schedule of a job, or its parents.
pub(super) fn schedule(job: &Job) -> String {
    if job.parents.is_empty() { job.schedule.clone() } else { format!("after {}", job.parents.join(", ")) }
}
