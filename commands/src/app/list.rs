//! `tepui app list`: lists all apps and pods with their states.

use std::collections::BTreeSet;

use clap::{ArgMatches, Command};
use client::{AppList, Details, WithJson};
use command_line::connection::{Connection, MarathonClientFlags};
use command_line::flags::{FlagSet, Flags};
use command_line::invocation::{CommandResult, run_async};
use command_line::print::{self, TextTable};
use model::CollectTree as _;

use super::status;

pub(super) const FLAGS: FlagSet = FlagSet::of::<MarathonClientFlags>();
const MAX_COMMAND: usize = 60;

pub(super) fn describe(command: Command) -> Command {
    command.about("List apps and pods")
}

pub(super) fn run(flags: &Flags, _: &ArgMatches) -> CommandResult {
    let marathon = Connection::new(flags).marathon()?;
    let as_json = flags.json()?;
    run_async(async {
        let answer: WithJson<AppList> = marathon.get("/v2/apps").await?;
        if as_json {
            return Ok(print::json(&answer.json)?);
        }
        // Only tepui's Marathon has this route.
        let troubled: Details =
            marathon.get("/overview/apps?state=attention&limit=1000").await.unwrap_or_default();
        let looping = troubled.apps.iter().filter(|app| app.is_crash_looping).map(|app| app.id.as_str());
        table(&answer, &looping.collect_tree()).print()?;
        // While Marathon has no master, these are the last known states. Scripts expect only apps in the table.
        if let Some(problem) = marathon.problem().await {
            print::note(problem);
        }
        Ok(())
    })
}

fn table(answer: &AppList, looping: &BTreeSet<&str>) -> TextTable {
    let mut table = TextTable::new(&["ID", "STATE", "INSTANCES", "RESOURCES", "IMAGE", "COMMAND"]);
    for app in &answer.apps {
        let command = status::command(app);
        let mut shown: String = command.chars().take(MAX_COMMAND).collect();
        if shown.len() < command.len() {
            shown.push_str("...");
        }
        table.row([
            app.id.clone(),
            if looping.contains(app.id.as_str()) { status::CRASH_LOOP } else { status::state(app) }
                .to_owned(),
            format!("{}/{}", app.tasks_running, app.instances),
            status::resources(app),
            Some(status::image(app)).filter(|image| !image.is_empty()).unwrap_or_else(|| "-".to_owned()),
            shown,
        ]);
    }
    table
}
