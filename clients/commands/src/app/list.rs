//! `tepui app list`: lists all apps and pods with their states.

use std::collections::BTreeMap;

use clap::{ArgMatches, Command};
use client::{AppList, Details, Optional as _, WithJson};
use command_line::connection::{Connection, MarathonClientFlags};
use command_line::flags::{FlagSet, Flags};
use command_line::invocation::{CommandResult, run_async};
use command_line::print::{self, TextTable, visible};
use model::overview::{AppRow, UNKNOWN_STATE};
use stack::logic::health::status;
use stack::progress::warn_if_unknown;

pub(super) const FLAGS: FlagSet = FlagSet::of::<MarathonClientFlags>();
const MAX_COMMAND: usize = 60;
const PAGE_ROWS: usize = 1000;
/// Most apps whose unknown state is explained.
const MAX_NOTES: usize = 10;

pub(super) fn describe(command: Command) -> Command {
    command.about("List apps and pods")
}

pub(super) fn run(flags: &Flags, _: &ArgMatches) -> CommandResult {
    let marathon = Connection::new(flags).marathon()?;
    let as_json = flags.json()?;

    run_async(async {
        let answer: WithJson<AppList> = marathon.get("/v2/apps").await?;
        let mut troubled = BTreeMap::new();
        for offset in (0..answer.apps.len()).step_by(PAGE_ROWS) {
            // Only tepui's Marathon has this route.
            let path = format!("/overview/apps?state=attention&limit={PAGE_ROWS}&offset={offset}");
            let page = marathon.get::<Details>(&path).await.if_available();
            let page = warn_if_unknown("the problems of the apps", page).flatten().unwrap_or_default();
            let is_last = page.apps.len() < PAGE_ROWS;
            troubled.extend(page.apps.into_iter().map(|row| (row.id.clone(), row)));
            if is_last {
                break;
            }
        }

        if as_json {
            print::json(&answer.json)?;
        } else {
            table(&answer, &troubled).print()?;
        }

        for row in troubled.values().filter(|row| row.state == UNKNOWN_STATE).take(MAX_NOTES) {
            print::note(visible(&format!("{}: {}", row.id, row.headline)));
        }
        // While Marathon has no master, these are the last known states. Scripts expect only apps in the table.
        if let Some(problem) = marathon.problem().await {
            print::note(problem);
        }
        Ok(())
    })
}

/// One row per app. `troubled` has the overview rows of the apps that need attention, by app id.
fn table(list: &AppList, troubled: &BTreeMap<String, AppRow>) -> TextTable {
    let mut table = TextTable::new(&["ID", "STATE", "INSTANCES", "RESOURCES", "IMAGE", "COMMAND"]);
    for app in &list.apps {
        let command = status::command(app);
        let mut shown: String = command.chars().take(MAX_COMMAND).collect();
        if shown.len() < command.len() {
            shown.push_str("...");
        }
        let (state, running) = status::state_and_count(app, troubled.get(&app.id));
        table.row([
            app.id.clone(),
            state.to_owned(),
            format!("{running}/{}", app.instances),
            status::resources(app),
            Some(status::image(app)).filter(|image| !image.is_empty()).unwrap_or_else(|| "-".to_owned()),
            shown,
        ]);
    }
    table
}
