//! `tepui network delete`: removes a network that no task uses.

use clap::{ArgMatches, Command};
use command_line::connection::{self, with_master};
use command_line::flags::{FlagSet, Flags};
use command_line::invocation::{CommandResult, finish, usage};
use command_line::print;
use serde_json::json;

use super::{network_argument, network_of};

pub(super) const FLAGS: FlagSet = FlagSet::of::<connection::MasterClientFlags>();

pub(super) fn describe(command: Command) -> Command {
    command.about("Delete a network that no task uses").arg(network_argument())
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let (name, as_json) = (network_of(matches), flags.json()?);
    if name.is_empty() {
        return Err(usage("the name of the network is empty"));
    }
    with_master(flags, async |master| Ok(master.remove_network(name).await?))?;
    finish(print::result(as_json, &json!({"removed": name}), &format!("{name}: removed")))
}
