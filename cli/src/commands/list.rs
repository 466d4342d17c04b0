//! Prints a page of the master as a table or JSON. Shared by `tepui agents list` and `tepui frameworks list`.

use std::process::ExitCode;

use clap::{ArgMatches, Command};
use serde_json::Value;

use super::task::with_cluster;
use crate::api;
use crate::context::{CommandResult, Invocation, failed};
use crate::flags::{FlagSet, Flags};
use crate::logging::Level;
use crate::names;
use crate::print::{self, TextTable};

pub const TABLE: FlagSet = FlagSet::of::<api::MasterClientFlags>();

/// A command whose only subcommand is `list`.
pub fn describe(command: Command, about: &'static str, list: &'static str) -> Command {
    let list = TABLE.add_to(names::command("list").about(list));
    command.about(about).subcommand_required(true).arg_required_else_help(true).subcommand(list)
}

/// Runs the subcommand `list`.
pub fn run(
    invocation: &Invocation,
    matches: &ArgMatches,
    page: &str,
    table: impl FnOnce(&Value) -> TextTable,
) -> CommandResult {
    let (_, matches) = matches.subcommand().expect("clap asks for a subcommand");
    print(&invocation.flags(&TABLE, matches, Level::Command)?, page, table)
}

/// Fetches `page` from the master and prints it.
pub fn print(flags: &Flags, page: &str, table: impl FnOnce(&Value) -> TextTable) -> CommandResult {
    let answer = with_cluster(flags, async |cluster| api::get(&cluster.http, &cluster.master, page).await)?;
    if flags.json()? {
        print::json(&answer).map_err(failed)?;
    } else {
        table(&answer).print().map_err(failed)?;
    }
    Ok(ExitCode::SUCCESS)
}
