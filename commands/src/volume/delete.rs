//! `tepui volume delete`: moves an unused named volume to its agent's trash.

use anyhow::ensure;
use clap::{ArgMatches, Command};
use command_line::connection::{Connection, with_master};
use command_line::flags::Flags;
use command_line::invocation::{CommandResult, finish};
use command_line::print::{self, visible};
use serde_json::json;

use super::{Kind, TRASHED, fetch_all, find, named, volume_argument, volume_of};

pub(super) use super::list::FLAGS;

pub(super) fn describe(command: Command) -> Command {
    command.about("Move a named volume that no task uses to its agent's trash").arg(volume_argument())
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let marathon = Connection::new(flags).marathon()?;
    let as_json = flags.json()?;
    let volume = with_master(flags, async |master| {
        let all = fetch_all(&master, &marathon).await?;
        let volume = find(&all, volume_of(matches), |one| one.state != TRASHED)?;
        let name = visible(&volume.volume);
        ensure!(volume.state != TRASHED, "{name} is in the trash; `tepui volume purge` deletes its data");
        ensure!(
            volume.kind == Kind::Named,
            "{name} is a persistent volume; use `tepui app wipe` or `tepui reservation release`"
        );
        named::change(&master.agent(&volume.agent_id).await?, "delete", &volume.volume).await?;
        Ok(volume.clone())
    })?;
    let text = format!("{} on {}: moved to the trash", volume.volume, volume.host);
    finish(print::result(as_json, &json!({"deleted": volume}), &visible(&text)))
}
