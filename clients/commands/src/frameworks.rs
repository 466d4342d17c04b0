//! `tepui frameworks list`: the frameworks that the master knows.

use clap::{ArgMatches, Command};
use client::{FrameworkList, WithJson};
use command_line::connection::{MasterClientFlags, with_master};
use command_line::flags::{FlagSet, Flags};
use command_line::group::{self, Member};
use command_line::invocation::{CommandResult, Invocation, finish};
use command_line::print::{self, TextTable};

const FLAGS: FlagSet = FlagSet::of::<MasterClientFlags>();
const COMMANDS: &[Member] = &[Member { name: "list", flags: FLAGS, describe: describe_list, run: list }];

pub fn describe(command: Command) -> Command {
    group::describe(command, "List frameworks", COMMANDS)
}

pub fn run(invocation: &Invocation, matches: &ArgMatches) -> CommandResult {
    group::run(invocation, matches, COMMANDS)
}

fn describe_list(command: Command) -> Command {
    command.about("List frameworks with the resources that they use")
}

fn list(flags: &Flags, _: &ArgMatches) -> CommandResult {
    let frameworks: WithJson<FrameworkList> =
        with_master(flags, async |master| Ok(master.get("/frameworks").await?))?;
    finish(if flags.json()? { print::json(&frameworks.json) } else { table(&frameworks).print() })
}

fn table(list: &FrameworkList) -> TextTable {
    let mut table = TextTable::new(&["ID", "NAME", "STATE", "TASKS", "USED"]);
    for framework in &list.frameworks {
        let state = match (framework.active, framework.connected, framework.recovered) {
            (true, ..) => "active",
            (_, true, _) => "inactive",
            (.., true) => "recovered",
            _ => "disconnected",
        };
        table.row([
            framework.id.clone(),
            framework.name.clone(),
            state.to_owned(),
            framework.tasks.len().to_string(),
            framework.used_resources.to_string(),
        ]);
    }
    table
}
