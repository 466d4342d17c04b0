//! `tepui app list`: lists all apps and pods with their states.

use clap::{ArgMatches, Command};
use serde_json::Value;

use super::client::{Marathon, MarathonClientFlags};
use super::status;
use crate::api::{list, text};
use crate::context::{CommandResult, run_async};
use crate::flags::{FlagSet, Flags};
use crate::print::{self, TextTable};

pub(super) const FLAGS: FlagSet = FlagSet::of::<MarathonClientFlags>();
/// Longer commands are truncated.
const MAX_COMMAND: usize = 60;

pub(super) fn describe(command: Command) -> Command {
    command.about("List apps and pods")
}

pub(super) fn run(flags: &Flags, _: &ArgMatches) -> CommandResult {
    let marathon = Marathon::from_flags(flags)?;
    let as_json = flags.json()?;
    run_async(async {
        let answer = marathon.get("/v2/apps").await?;
        if as_json {
            return Ok(print::json(&answer)?);
        }
        table(&answer).print()?;
        // While Marathon has no master, these are the last known states. Scripts expect only apps in the table.
        if let Some(problem) = marathon.0.problem().await {
            print::note(problem);
        }
        Ok(())
    })
}

fn table(answer: &Value) -> TextTable {
    let mut table = TextTable::new(&["ID", "STATE", "INSTANCES", "RESOURCES", "IMAGE", "COMMAND"]);
    for app in list(answer, "apps") {
        let [running, wanted] = ["tasksRunning", "instances"].map(|name| status::number(app, name));
        let command = status::command(app);
        let mut shown: String = command.chars().take(MAX_COMMAND).collect();
        if shown.len() < command.len() {
            shown.push_str("...");
        }
        table.row([
            text(app, "id").to_owned(),
            status::state(app).to_owned(),
            format!("{running}/{wanted}"),
            status::resources(app),
            Some(status::image(app)).filter(|image| !image.is_empty()).unwrap_or_else(|| "-".to_owned()),
            shown,
        ]);
    }
    table
}
