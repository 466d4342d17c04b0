//! `tepui access team`: adds members to a team, or removes them.

use std::collections::BTreeSet;

use clap::{Arg, ArgMatches, Command};
use command_line::connection;
use command_line::flags::{FlagSet, Flags};
use command_line::invocation::CommandResult;
use security::access::AccessChange;

use super::{ForceFlag, apply, sso_groups};

model::flags! {
    pub struct TeamFlags {
        master: connection::MasterFlag,
        /// Remove the members instead of adding them.
        remove: bool,
        force: ForceFlag,
        json: connection::JsonFlag,
        connection: connection::ConnectionFlags,
    }
}

pub(super) const FLAGS: FlagSet = FlagSet::of::<TeamFlags>();

pub(super) fn describe(command: Command) -> Command {
    command
        .about("Add members to a team, or remove them")
        .arg(Arg::new("team").required(true).value_name("TEAM").help("Name of the team"))
        .arg(Arg::new("members").required(true).num_args(1..).value_name("NAME").help("User names"))
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let team_flags: TeamFlags = flags.typed();
    let name = matches.get_one::<String>("team").map_or("", |text| text.trim());
    let name = name.strip_prefix("team:").unwrap_or(name).to_owned();
    let members = matches.get_many::<String>("members").into_iter().flatten();
    let members: BTreeSet<String> = members.map(|member| member.trim().to_owned()).collect();
    let listed = Vec::from_iter(members.iter().map(String::as_str)).join(" ");
    let (verb, add, remove) = if team_flags.remove.get()? {
        ("removed", BTreeSet::new(), members)
    } else {
        for member in &members {
            sso_groups::refuse_member(member, "ROLE", "PATH")?;
        }
        ("added", members, BTreeSet::new())
    };
    let success_text = format!("team:{name}: {verb} {listed}");
    apply(flags, &AccessChange::Team { name, add, remove }, &success_text)
}
