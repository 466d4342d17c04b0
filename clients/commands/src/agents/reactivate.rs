//! `tepui agents reactivate`: lets a deactivated or drained agent run new tasks again.

use std::process::ExitCode;

use anyhow::bail;
use clap::{ArgMatches, Command};
use command_line::connection::with_master;
use command_line::flags::Flags;
use command_line::invocation::CommandResult;
use command_line::print::visible;
use http::StatusCode;
use serde_json::json;

use super::{agent_argument, agent_of, call, check, find, print_state};

pub(super) use super::list::FLAGS;

pub(super) fn describe(command: Command) -> Command {
    command
        .about(
            "Resume scheduling on a deactivated or drained agent; cancels a drain that still moves instances",
        )
        .arg(agent_argument())
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let (name, as_json) = (agent_of(matches)?, flags.json()?);
    with_master(flags, async |master| {
        let agent = find(flags, &master, name).await?;
        if agent.maintenance.as_deref() == Some("draining") {
            bail!(
                "the tasks of {} are being killed; try again when `tepui agents list` shows it as drained",
                visible(&agent.hostname)
            );
        }
        if agent.maintenance.is_some() {
            let answer = call(&master, "REACTIVATE_AGENT", "", &agent, json!({})).await?;
            // Mesos: 409 for an agent that is away, although it is reactivated.
            if answer.status != StatusCode::CONFLICT || agent.registration.is_some() {
                check(&answer)?;
            }
        }
        let remark = agent.problem.as_ref().map(|problem| format!(", but {}", visible(problem)));
        print_state(as_json, &agent, "reactivated", &remark.unwrap_or_default())
    })?;
    Ok(ExitCode::SUCCESS)
}
