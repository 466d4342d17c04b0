//! `tepui app show`: shows one app with its instances and earlier versions.

use clap::{ArgMatches, Command};
use serde_json::Value;

use super::client::{Marathon, MarathonClientFlags, path};
use super::{app_argument, app_of, expose, status, volumes};
use crate::api::{list, text};
use crate::context::{CommandResult, run_async};
use crate::flags::{FlagSet, Flags};
use crate::print::{self, TextTable};

pub(super) const FLAGS: FlagSet = FlagSet::of::<MarathonClientFlags>();
const MAX_VERSIONS: usize = 6;

pub(super) fn describe(command: Command) -> Command {
    command
        .alias("status")
        .about("Show an app with its instances, volumes and versions")
        .after_help("--json prints its whole definition, which `tepui app update` takes back.")
        .arg(app_argument())
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let (marathon, id) = (Marathon::from_flags(flags)?, app_of(matches)?);
    let as_json = flags.json()?;
    run_async(async {
        let app = marathon.app(&id).await?;
        if as_json {
            return Ok(print::json(&app)?);
        }
        let versions = marathon.get(&format!("{}/versions?embed=changes", path(&id))).await?;
        let addresses = expose::addresses(&marathon, id.as_str()).await;
        about(&app, marathon.0.problem().await, &addresses).print()?;
        let tasks = list(&app, "tasks");
        if !tasks.is_empty() {
            print::line("")?;
            instances(&app, tasks).print()?;
        }
        let volumes = marathon.volumes(&id).await;
        if !volumes.is_empty() {
            print::line("")?;
            volumes::table(&volumes).print()?;
        }
        print::line("")?;
        Ok(changes(&versions).print()?)
    })
}

fn about(app: &Value, problem: Option<String>, addresses: &[String]) -> TextTable {
    let [running, wanted] = ["tasksRunning", "instances"].map(|name| status::number(app, name));
    let rows = [
        ("state", status::state(app).to_owned()),
        ("problem", problem.unwrap_or_default()),
        ("instances", format!("{running} of {wanted} run")),
        ("addresses", addresses.join(", ")),
        ("image", status::image(app)),
        ("command", status::command(app)),
        ("resources", status::resources(app)),
        ("role", text(app, "role").to_owned()),
        ("constraints", status::constraints(app).join(", ")),
        ("deployment", list(app, "deployments").first().map_or("", |one| text(one, "id")).to_owned()),
        ("last failure", status::failure_since(app, "").unwrap_or_default()),
        (
            "failed instance",
            app.pointer("/lastTaskFailure/taskId").and_then(Value::as_str).unwrap_or("").to_owned(),
        ),
    ];
    TextTable::of_properties(["APP", text(app, "id")], rows)
}

/// The last versions, newest first, each with the fields that it changed.
fn changes(versions: &Value) -> TextTable {
    let mut table = TextTable::new(&["VERSION", "CHANGE"]);
    for (i, version) in
        list(versions, "versions").iter().filter_map(Value::as_str).take(MAX_VERSIONS).enumerate()
    {
        let change = list(versions, "changes").get(i).unwrap_or(&Value::Null);
        let mut fields: Vec<String> = list(change, "changes").iter().map(status::change).collect();
        if fields.is_empty() && change["replacesInstances"] == Value::Bool(true) {
            fields.push("restarted".to_owned());
        }
        if change["finished"] == Value::Bool(false) {
            fields.push("(undone before it was finished)".to_owned());
        }
        table.row([version.to_owned(), fields.join(", ")]);
    }
    table
}

fn instances(app: &Value, tasks: &[Value]) -> TextTable {
    let mut table = TextTable::new(&["INSTANCE", "STATE", "HEALTH", "ADDRESS", "STARTED"]);
    for task in tasks {
        let old = if status::is_current(app, task) { "" } else { " (old)" };
        let health = match status::is_healthy(task) {
            None => "-",
            Some(true) => "healthy",
            Some(false) => "unhealthy",
        };
        table.row([
            text(task, "id").to_owned(),
            format!("{}{old}", text(task, "state")),
            health.to_owned(),
            status::address(app, task),
            text(task, "startedAt").to_owned(),
        ]);
    }
    table
}
