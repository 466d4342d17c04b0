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

use api::{ErrorCode, JobName};
use clap::{Arg, ArgMatches, Command};
use command_line::connection::Connection;
use command_line::flags::Flags;
use command_line::group::{self, Member, members};
use command_line::invocation::{CommandError, CommandResult, Invocation, block_on, failed, usage};

use crate::compose::project::local_service;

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

/// Like [`job_argument`], for [`job_or_service`].
fn service_argument() -> Arg {
    job_argument().help("Name of the job; in a project's directory, also that of its service")
}

/// A job, and the name by which the user has called it.
struct Named {
    job: JobName,
    name: String,
}

/// Like [`job_of`]. In a project's directory, the name of a service stands for its job, unless a job has that name.
fn job_or_service(flags: &Flags, matches: &ArgMatches) -> Result<Named, CommandError> {
    let job = job_of(matches)?;
    let name = job.to_string();
    let Some(service) = local_service(&name) else { return Ok(Named { job, name }) };

    let chronos = Connection::new(flags).chronos()?;
    block_on(async {
        match chronos.history(&job).await {
            Ok(_) => return Ok(Named { job, name }),
            // A member of a team may not view the jobs of others.
            Err(error) if error.code() == Some(ErrorCode::JobNotFound) || error.is_forbidden() => {}
            Err(error) => return Err(failed(error)),
        }
        let master = chronos.registration(None).await.map_err(failed)?.master;
        service.scope.check_origin(&master).await.map_err(failed)?;
        Ok(Named { job: JobName::new(&service.job).map_err(|why| usage(why.to_string()))?, name })
    })
}
