//! `tepui volume delete`: moves an unused named volume to its agent's trash.

use anyhow::{Context as _, ensure};
use clap::{ArgMatches, Command};
use command_line::connection::{self, Connection, with_master};
use command_line::flags::{FlagSet, Flags};
use command_line::invocation::{CommandResult, finish};
use command_line::print::{self, visible};
use model::volumes::Presence;
use serde_json::json;

use super::{Kind, MISSING, TRASHED, UNREACHABLE, fetch_all, find, named, volume_argument, volume_of};

model::flags! {
    pub struct ChangeFlags {
        master: connection::MasterFlag,
        marathon: connection::MarathonFlag,
        json: connection::JsonFlag,
        connection: connection::ConnectionFlags,
    }
}

pub(super) const FLAGS: FlagSet = FlagSet::of::<ChangeFlags>();

pub(super) fn describe(command: Command) -> Command {
    command.about("Move a named volume that no task uses to its agent's trash").arg(volume_argument())
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let marathon = Connection::new(flags).marathon()?;
    let as_json = flags.json()?;
    let volume = with_master(flags, async |master| {
        let all = fetch_all(&master, &marathon).await?;
        let volume = find(flags, &master, &all, volume_of(matches), |one| one.state != TRASHED).await?;
        let name = visible(&volume.volume);
        ensure!(volume.state != TRASHED, "{name} is in the trash; `tepui volume purge` deletes its data");
        ensure!(
            volume.kind == Kind::Named,
            "{name} is a persistent volume; use `tepui app wipe` or `tepui reservation release`"
        );
        ensure!(
            ![MISSING, UNREACHABLE].contains(&volume.state.as_str()),
            "{name} on {} is {}; bring it back first, or give it up with `tepui volume forget {}`",
            visible(&volume.host),
            volume.state,
            volume.id
        );
        named::await_copies(&master, &volume.volume).await?;
        let agent = crate::agents::find(flags, &master, &volume.agent_id).await;
        if let Some(problem) = agent.ok().and_then(|agent| agent.problem) {
            print::note(visible(&format!(
                "warning: an agent that is short of space erases all but tiny volumes in its trash at once, and {} reports: {problem}",
                volume.host
            )));
        }
        let deleted = named::delete(&master, &volume.agent_id, &volume.volume).await;
        match &volume.record {
            // Its only launch has failed before it created anything.
            Some(record) if record.state == Presence::Creating && volume.users.is_empty() => {
                named::forget(&master, record).await?;
            }
            _ if volume.users.is_empty() => deleted?,
            _ => deleted.with_context(|| {
                let users = Vec::from_iter(volume.users.iter().map(String::as_str)).join(", ");
                format!("{name} is mounted by {}", visible(&users))
            })?,
        }
        Ok(volume.clone())
    })?;
    let text = format!("{} on {}: moved to the trash", volume.volume, volume.host);
    finish(print::result(as_json, &json!({"deleted": volume}), &visible(&text)))
}
