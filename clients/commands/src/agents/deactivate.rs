//! `tepui agents deactivate`: stops new tasks on an agent.

use std::process::ExitCode;

use clap::{ArgMatches, Command};
use command_line::connection::with_master;
use command_line::flags::Flags;
use command_line::invocation::CommandResult;
use serde_json::json;

use super::{agent_argument, agent_of, call, check, find, print_state};

pub(super) use super::list::FLAGS;

pub(super) fn describe(command: Command) -> Command {
    command.about("Start no new tasks on an agent; running tasks continue").arg(agent_argument())
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let (name, as_json) = (agent_of(matches)?, flags.json()?);
    with_master(flags, async |master| {
        let agent = find(flags, &master, name).await?;
        check(&call(&master, "DEACTIVATE_AGENT", "", &agent, json!({})).await?)?;
        print_state(as_json, &agent, agent.maintenance.as_deref().unwrap_or("deactivated"), "")
    })?;
    Ok(ExitCode::SUCCESS)
}
