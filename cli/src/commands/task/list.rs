//! `tepui task list`: lists the tasks of all frameworks.

use std::process::ExitCode;
use std::time::{SystemTime, UNIX_EPOCH};

use clap::{ArgMatches, Command};
use serde_json::{Value, json};

use super::table::table;
use super::{has_ended, with_cluster};
use crate::api::{self, list, text};
use crate::context::{CommandResult, failed};
use crate::flags::{FlagSet, Flags};
use crate::print;

model::flags! {
    pub struct ListFlags {
        master: api::MasterFlag,
        json: api::JsonFlag,
        /// Include tasks that have ended.
        all: bool,
        /// Only tasks of the framework with this id.
        framework: Option<String>,
        /// Print only ids, one a line.
        quiet: bool,
        /// wide: also ids, agents and resources. json: as --json.
        output: Option<String>,
        connection: api::ConnectionFlags,
    }
}

pub(super) const FLAGS: FlagSet = FlagSet::of::<ListFlags>();

pub(super) fn describe(command: Command) -> Command {
    command
        .about("List tasks")
        .after_help(
            "Where several tasks have the same name, NAME is the beginning of their ids. All commands for tasks take what \
             stands there.",
        )
        .mut_arg("all", |all| all.short('a'))
        .mut_arg("quiet", |quiet| quiet.short('q'))
        .mut_arg("output", |output| output.short('o'))
}

pub(super) fn run(flags: &Flags, _: &ArgMatches) -> CommandResult {
    let own: ListFlags = flags.typed();
    let (all, is_quiet) = (own.all.get()?, own.quiet.get()?);
    let (as_json, is_wide) = match own.output.text() {
        None => (flags.json()?, false),
        Some("json") => (true, false),
        Some("wide") => (flags.json()?, true),
        Some(other) => return Err(own.output.invalid_value(other, "expected wide or json").into()),
    };
    let framework = own.framework.text();
    let is_shown = |task: &&Value| {
        (all || !has_ended(task)) && framework.is_none_or(|id| text(task, "framework_id") == id)
    };
    let (answer, agents) = with_cluster(flags, async |cluster| {
        let answer = cluster.tasks().await?;
        let needs_hosts = !as_json && !is_quiet && list(&answer, "tasks").iter().any(|task| is_shown(&task));
        let agents = match needs_hosts {
            true => api::get(&cluster.http, &cluster.master, "/slaves").await?,
            false => Value::Null,
        };
        Ok((answer, agents))
    })?;
    let rows: Vec<&Value> = list(&answer, "tasks").iter().filter(is_shown).collect();
    let printed = if as_json {
        print::json(&json!({ "tasks": rows }))
    } else if is_quiet {
        let ids: String = rows.iter().map(|task| format!("{}\n", print::visible(text(task, "id")))).collect();
        print::text(&ids)
    } else {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        table(&rows, &agents, now.as_secs_f64(), is_wide).print()
    };
    printed.map_err(failed)?;
    Ok(ExitCode::SUCCESS)
}
