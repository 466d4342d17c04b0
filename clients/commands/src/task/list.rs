//! `tepui task list`: lists the tasks of all frameworks.

use std::time::UNIX_EPOCH;

use clap::{ArgMatches, Command};
use client::{Task, TaskList, TaskListWithJson, WithJson};
use command_line::connection::{self, with_master};
use command_line::flags::{FlagSet, Flags};
use command_line::invocation::{CommandResult, finish};
use command_line::print;
use serde_json::json;

use super::table::table;

model::flags! {
    pub struct ListFlags {
        master: connection::MasterFlag,
        json: connection::JsonFlag,
        /// Include terminated tasks.
        all: bool,
        /// Only tasks of the framework with this id.
        framework: Option<String>,
        /// Print only ids, one per line.
        quiet: bool,
        /// wide: also ids, agents and resources. json: as --json.
        output: Option<String>,
        connection: connection::ConnectionFlags,
    }
}

pub(super) const FLAGS: FlagSet = FlagSet::of::<ListFlags>();

pub(super) fn describe(command: Command) -> Command {
    command
        .about("List tasks")
        .after_help(
            "For instances of apps, runs of jobs and tasks that share their name, NAME is a short form of the id. All \
             commands for tasks accept it.",
        )
        .mut_arg("all", |all| all.short('a'))
        .mut_arg("quiet", |quiet| quiet.short('q'))
        .mut_arg("output", |output| output.short('o'))
}

pub(super) fn run(flags: &Flags, _: &ArgMatches) -> CommandResult {
    let list_flags: ListFlags = flags.typed();
    let (includes_terminated, is_quiet) = (list_flags.all.get()?, list_flags.quiet.get()?);
    let (as_json, is_wide) = match list_flags.output.text() {
        None => (flags.json()?, false),
        Some("json") => (true, false),
        Some("wide") => (flags.json()?, true),
        Some(other) => return Err(list_flags.output.invalid_value(other, "expected wide or json").into()),
    };

    let framework = list_flags.framework.text();
    let is_shown = |task: &&WithJson<Task>| {
        (includes_terminated || !task.is_terminal()) && framework.is_none_or(|id| task.framework_id == id)
    };

    let (tasks, agents) = with_master(flags, async |master| {
        let TaskListWithJson { tasks } = master.get(TaskList::PATH).await?;
        let needs_hosts = !as_json && !is_quiet && tasks.iter().any(|task| is_shown(&task));
        Ok((tasks, if needs_hosts { master.agents().await? } else { Vec::new() }))
    })?;

    let shown = tasks.iter().filter(is_shown);
    let printed = if as_json {
        print::json(&json!({ "tasks": shown.map(|task| &task.json).collect::<Vec<_>>() }))
    } else if is_quiet {
        let ids: String = shown.map(|task| format!("{}\n", print::visible(&task.id))).collect();
        print::text(&ids)
    } else {
        let now = UNIX_EPOCH.elapsed().unwrap_or_default();
        table(&shown.map(|task| &task.typed).collect::<Vec<_>>(), &agents, now.as_secs_f64(), is_wide).print()
    };
    finish(printed)
}
