//! `tepui app show`: shows one app with its instances and earlier versions.

use clap::{ArgMatches, Command};
use client::{AddressList, App, Details, Versions};
use command_line::connection::{Connection, MarathonClientFlags};
use command_line::flags::{FlagSet, Flags};
use command_line::invocation::{CommandResult, run_async};
use command_line::print::{self, TextTable};
use model::overview::AppRow;

use super::{app_argument, app_of, expose, status, volumes};

pub(super) const FLAGS: FlagSet = FlagSet::of::<MarathonClientFlags>();
const MAX_VERSIONS: usize = 6;

pub(super) fn describe(command: Command) -> Command {
    command
        .alias("status")
        .about("Show an app with its instances, volumes and versions")
        .after_help("--json prints its whole definition, which `tepui app update` accepts.")
        .arg(app_argument())
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let (marathon, id) = (Connection::new(flags).marathon()?, app_of(matches)?);
    let as_json = flags.json()?;
    run_async(async {
        let app = marathon.app(&id).await?;
        if as_json {
            return Ok(print::json(&app.json)?);
        }
        let versions = marathon.versions(&id).await?;
        let addresses = marathon.addresses(id.as_str()).await;
        let Details { mut apps, volumes, .. } = marathon.details(&id).await;
        let problem = match marathon.problem().await {
            Some(problem) => problem,
            None => super::reported::by_hosts(flags, &id).await.join(". "),
        };
        about(&app, &apps.pop().unwrap_or_default(), problem, &addresses).print()?;
        if !app.tasks.is_empty() {
            print::line("")?;
            instances(&app).print()?;
        }
        if !volumes.is_empty() {
            print::line("")?;
            volumes::table(&volumes).print()?;
        }
        print::line("")?;
        Ok(changes(&versions).print()?)
    })
}

fn about(app: &App, row: &AppRow, problem: String, found: &AddressList) -> TextTable {
    let addresses: Vec<String> = found.addresses.iter().map(expose::describe).collect();
    let rows = [
        ("state", if row.is_crash_looping { status::CRASH_LOOP } else { status::state(app) }.to_owned()),
        ("problem", problem),
        ("instances", format!("{} of {} run", app.tasks_running, app.instances)),
        ("restarts", if row.restarts == 0 { String::new() } else { row.restarts.to_string() }),
        ("addresses", addresses.join(", ")),
        ("DNS names", found.names.join(", ")),
        ("image", status::image(app)),
        ("command", status::command(app)),
        ("resources", status::resources(app)),
        ("role", app.role.clone()),
        ("constraints", status::constraints(app).join(", ")),
        ("deployment", app.deployments.first().map(|one| one.id.clone()).unwrap_or_default()),
        ("last failure", app.failure_since("").map(ToString::to_string).unwrap_or_default()),
        ("failed instance", app.last_task_failure.clone().unwrap_or_default().task_id),
    ];
    TextTable::of_properties(["APP", app.id.as_str()], rows)
}

/// The last versions, newest first, each with the fields that it changed.
fn changes(versions: &Versions) -> TextTable {
    let mut table = TextTable::new(&["VERSION", "CHANGE"]);
    for (i, version) in versions.versions.iter().take(MAX_VERSIONS).enumerate() {
        let change = versions.changes.get(i).cloned().unwrap_or_default();
        let mut fields: Vec<String> = change.changes.iter().flatten().map(status::change).collect();
        if fields.is_empty() && change.replaces_instances {
            fields.push("restarted".to_owned());
        }
        if change.finished == Some(false) {
            fields.push("(rolled back before it finished)".to_owned());
        }
        table.row([version.clone(), fields.join(", ")]);
    }
    table
}

fn instances(app: &App) -> TextTable {
    let mut table = TextTable::new(&["INSTANCE", "STATE", "HEALTH", "ADDRESS", "STARTED"]);
    for task in &app.tasks {
        let old = if app.is_current(&task.version) { "" } else { " (old)" };
        let health = match task.is_healthy() {
            None => "-",
            Some(true) => "healthy",
            Some(false) => "unhealthy",
        };
        table.row([
            task.id.clone(),
            format!("{}{old}", task.state),
            health.to_owned(),
            status::address(app, task),
            task.started_at.clone(),
        ]);
    }
    table
}
