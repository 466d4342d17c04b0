//! `tepui volume forget`: gives up a named volume whose data is out of reach.

use anyhow::Context as _;
use clap::{ArgMatches, Command};
use command_line::connection::{Connection, with_master};
use command_line::flags::Flags;
use command_line::invocation::{CommandResult, finish};
use command_line::print::{self, visible};
use serde_json::json;

use super::{MISSING, UNREACHABLE, fetch_all, find, named, volume_argument, volume_of};

pub(super) use super::delete::CHANGE_FLAGS as FLAGS;

pub(super) fn describe(command: Command) -> Command {
    command
        .about("Give up a missing or unreachable named volume, so that its workloads start over with an empty one")
        .arg(volume_argument())
        .after_help("No data is deleted. If the old volume returns, `tepui volume list` shows it beside the new one.")
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let marathon = Connection::new(flags).marathon()?;
    let as_json = flags.json()?;
    let volume = with_master(flags, async |master| {
        let all = fetch_all(&master, &marathon).await?;
        let volume = find(flags, &master, &all, volume_of(matches), |one| {
            [MISSING, UNREACHABLE].contains(&one.state.as_str())
        })
        .await?;
        let record = volume.record.as_ref().with_context(|| {
            format!(
                "{} is a trashed or persistent volume; see `tepui volume purge` and `tepui app wipe`",
                visible(&volume.volume)
            )
        })?;
        named::await_copies(&master, &record.path).await?;
        named::forget(&master, record).await?;
        Ok(volume.clone())
    })?;
    let text = format!(
        "{} on {}: forgotten; its next use, or `tepui apply` for a stack, starts over",
        volume.volume, volume.host
    );
    finish(print::result(as_json, &json!({"forgotten": volume}), &visible(&text)))
}
