//! `tepui diff`: prints what `tepui apply` would change.

use std::process::ExitCode;

use clap::{ArgMatches, Command};
use command_line::flags::FlagSet;
use command_line::invocation::{CommandError, CommandResult, Invocation, block_on, failed, usage};
use command_line::logging::Level;
use command_line::print;
use command_line::process::forbid_core_files;
use stack::logic::planner::options::Options;
use stack::read::stand_in;

use super::arguments::{self, args};
use super::{PlanFlags, ServerFlags, connect, files, planning};

model::flags! {
    pub struct DiffFlags {
        plan: PlanFlags,
        servers: ServerFlags,
    }
}

const FLAGS: FlagSet = FlagSet::of::<DiffFlags>();

pub fn describe(command: Command) -> Command {
    FLAGS
        .add_to(command.args(args()))
        .about("Validate a stack and print what `tepui apply` would change")
        .after_help("The exit code is 0 if nothing would change, 1 if something would, and 2 after an error.")
}

pub fn run(invocation: &Invocation, matches: &ArgMatches) -> CommandResult {
    // Exit code 1 means a difference here, so failures become usage errors, which exit with 2.
    compare(invocation, matches).map_err(|error| match error {
        CommandError::Failed(error) => usage(format!("{error:#}")),
        usage => usage,
    })
}

fn compare(invocation: &Invocation, matches: &ArgMatches) -> CommandResult {
    let flags = invocation.flags(&FLAGS, matches, Level::Command)?;
    let options = Options { is_diff: true, is_dry_run: true, ..planning::read_options(&flags)? };
    forbid_core_files();
    let mut source = files::read(arguments::options(matches)?, &[])?;
    let (plan, _) = block_on(async {
        let clients = connect(&flags).await.map_err(|error| files::prefer_own_errors(&source, error))?;
        stand_in::keep(&clients, &mut source).await.map_err(failed)?;
        Box::pin(planning::plan(&clients, &source, &options)).await.map_err(failed)
    })?;
    match print::text(&plan.describe()).map_err(anyhow::Error::from) {
        Err(error) if !print::is_closed_pipe(&error) => Err(failed(error)),
        _ => Ok(ExitCode::from(u8::from(plan.has_changes()))),
    }
}
