//! `tepui agents drain`: has Marathon's instances moved off an agent, and then its other tasks killed. The master carries
//! the drain out, so it goes on without the command.

use std::process::ExitCode;
use std::time::Duration;

use clap::{ArgMatches, Command};
use command_line::connection::{self, Connection, MarathonFlag, with_master};
use command_line::flags::{FlagSet, Flags};
use command_line::invocation::{CommandResult, usage};
use command_line::print::{self, visible};
use serde_json::json;
use stack::progress::warn_if_unknown;

use super::progress::Progress;
use super::remove::fetch_volumes;
use super::{agent_argument, agent_of, call, check, find, print_state};

model::flags! {
    pub struct DrainFlags {
        master: connection::MasterFlag,
        marathon: MarathonFlag,
        /// Wait until the agent is drained, and show the progress. Exits with 1 if instances can never move.
        wait: bool,
        /// Stop waiting after this time, with exit code 1. The drain continues.
        timeout: Option<Duration>,
        /// Kill all tasks at once, including app instances that have not moved or can't.
        force: bool,
        /// Longest time between SIGTERM and SIGKILL of a task.
        max_grace_period: Option<Duration>,
        /// Remove the agent from the cluster permanently when it is drained.
        mark_gone: bool,
        json: connection::JsonFlag,
        connection: connection::ConnectionFlags,
    }
}

pub(super) const FLAGS: FlagSet = FlagSet::of::<DrainFlags>();

pub(super) fn describe(command: Command) -> Command {
    command
        .about(
            "Drain an agent: start no new tasks, move the instances of apps away, then kill the other tasks",
        )
        .arg(agent_argument())
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let drain_flags: DrainFlags = flags.typed();
    let name = agent_of(matches)?;
    let waits = drain_flags.wait.get()?;
    let is_forced = drain_flags.force.get()?;
    let marks_gone = drain_flags.mark_gone.get()?;
    let timeout = drain_flags.timeout.get()?;
    let as_json = flags.json()?;
    if timeout.is_some() && !waits {
        return Err(usage("--timeout needs --wait"));
    }

    let mut fields = json!({"mark_gone": marks_gone});
    if let Some(grace) = drain_flags.max_grace_period.get()? {
        fields["max_grace_period"] = json!({"seconds": grace.as_secs(), "nanos": grace.subsec_nanos()});
    }

    let (masters, marathon) = (Connection::new(flags).masters()?, Connection::new(flags).marathon()?);
    with_master(flags, async |master| {
        let agent = find(flags, &master, name).await?;
        let query = if is_forced { "" } else { "?move_tasks=true" };
        check(&call(&master, "DRAIN_AGENT", query, &agent, fields).await?)?;

        let volumes = Box::pin(fetch_volumes(&master, &marathon, &agent, true)).await;
        let volumes = warn_if_unknown("the volumes that stay", volumes).unwrap_or_default();
        // The persistent volumes of other frameworks can't move.
        for volume in &volumes {
            // A named volume has a path, and a persistent one an id.
            let is_named = volume.volume.starts_with('/');
            let is_used_by_app = volume.app.is_some() && !volume.is_replaced;
            if is_named || is_used_by_app {
                let path = visible(&volume.volume);
                print::note(format_args!(
                    "the volume {path} stays; `tepui volume move {path} AGENT` moves it"
                ));
            }
        }

        let mut progress = Progress::new(master, masters, marathon, &agent, marks_gone);
        let state = if waits { progress.wait(timeout).await? } else { progress.report_once().await? };
        let is_over = ["drained", "gone"].contains(&state.as_str());
        let remark = if is_over {
            ""
        } else {
            "; `tepui agents list` shows when it is drained, and --wait what it waits for"
        };
        print_state(as_json, &agent, &state, remark)
    })?;
    Ok(ExitCode::SUCCESS)
}
