//! `tepui job delete`: deletes a job.

use clap::{ArgMatches, Command};
use client::escape;
use command_line::connection::{ChronosClientFlags, Connection};
use command_line::flags::{FlagSet, Flags};
use command_line::invocation::{CommandResult, run_async};
use command_line::print;
use http::Method;
use serde_json::json;

use super::{job_argument, job_of};

pub(super) const FLAGS: FlagSet = FlagSet::of::<ChronosClientFlags>();

pub(super) fn describe(command: Command) -> Command {
    command
        .about("Delete a job and kill its tasks")
        .after_help("Dependent jobs inherit its parents or its schedule.")
        .arg(job_argument())
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let (chronos, job) = (Connection::new(flags).chronos()?, job_of(matches)?);
    let as_json = flags.json()?;
    let path = format!("/job/{}", escape(job.as_str()));
    run_async(async {
        chronos.send(Method::DELETE, &path, None).await?;
        Ok(print::result(as_json, &json!({"deleted": job.as_str()}), &format!("{job}: deleted"))?)
    })
}
