//! `tepui job …`: manages the jobs of a Chronos, one file for each command.

mod container;
mod create;
mod delete;
mod history;
mod list;
mod logs;
pub(super) mod run;
mod service;
mod show;

use api::JobName;
use clap::{Arg, ArgMatches, Command};
use command_line::group::{self, Member, members};
use command_line::invocation::{CommandError, CommandResult, Invocation, usage};

const COMMANDS: &[Member] = members![list, create, show, run, logs, history, delete];

pub fn describe(command: Command) -> Command {
    group::describe(command, "Create, run and inspect jobs, which Chronos runs when they are due", COMMANDS)
}

pub fn run(invocation: &Invocation, matches: &ArgMatches) -> CommandResult {
    group::run(invocation, matches, COMMANDS)
}

fn job_argument() -> Arg {
    Arg::new("job").required(true).value_name("JOB").help("Name of the job")
}

fn job_of(matches: &ArgMatches) -> Result<JobName, CommandError> {
    let text = matches.get_one::<String>("job").map_or("", String::as_str);
    JobName::new(text).map_err(|why| usage(format!("'{text}' is not a valid job name: {why}")))
}
