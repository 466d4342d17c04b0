//! `tepui app show`: shows one app with its instances and earlier versions.

use std::collections::BTreeMap;

use clap::{ArgMatches, Command};
use client::{AddressList, App, Details, Versions};
use command_line::connection::{Connection, MarathonClientFlags};
use command_line::flags::{FlagSet, Flags};
use command_line::invocation::{CommandResult, run_async};
use command_line::print::{self, TextTable};
use model::overview::{AppRow, UNKNOWN_STATE};
use stack::logic::health::status;
use stack::read::reachability;

use super::{app_argument, app_or_service, volumes};

pub(super) const FLAGS: FlagSet = FlagSet::of::<MarathonClientFlags>();
const MAX_VERSIONS: usize = 6;

/// By version and image name.
type Digests = BTreeMap<String, BTreeMap<String, String>>;

pub(super) fn describe(command: Command) -> Command {
    command
        .alias("status")
        .about("Show an app with its instances, volumes and versions")
        .after_help("--json prints its whole definition, which `tepui app update` accepts.")
        .arg(app_argument())
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let (marathon, id) = (Connection::new(flags).marathon()?, app_or_service(flags, matches)?);
    let as_json = flags.json()?;

    run_async(async {
        let app = marathon.app(&id).await?;
        if as_json {
            return Ok(print::json(&app.json)?);
        }

        let versions = marathon.versions(&id).await?;
        let mut addresses = marathon.addresses(id.as_str()).await?;
        if addresses.addresses.iter().any(|address| !address.url.is_empty())
            && let Some(registration) = client::decoration(Box::pin(marathon.registration(None)).await)
        {
            reachability::ask_gateway(&registration.master, &app, &mut addresses.addresses).await;
        }

        let Details { mut apps, volumes, digests, .. } = marathon.details(&id).await?;
        let problem = match marathon.problem().await {
            Some(problem) => problem,
            None => super::reported::by_hosts(flags, &id).await.join(". "),
        };

        about(&app, &apps.pop().unwrap_or_default(), problem, &addresses, &digests).print()?;
        if !app.tasks.is_empty() {
            print::line("")?;
            instances(&app, &digests).print()?;
        }
        if !volumes.is_empty() {
            print::line("")?;
            volumes::table(&volumes).print()?;
        }
        print::line("")?;
        Ok(changes(&versions).print()?)
    })
}

/// The table of the app's properties. `problem` is shown unless the state is unknown; then the row's headline is.
fn about(
    app: &App,
    row: &AppRow,
    problem: String,
    address_list: &AddressList,
    digests: &Digests,
) -> TextTable {
    let addresses: Vec<String> = address_list.addresses.iter().map(reachability::describe).collect();
    let (state, running) = status::state_and_count(app, Some(row));
    // `failure_since("")` matches a failure of any version.
    let rows = [
        ("state", state.to_owned()),
        ("problem", if state == UNKNOWN_STATE { row.headline.clone() } else { problem }),
        ("instances", format!("{running} of {} run", app.instances)),
        ("restarts", if row.restarts == 0 { String::new() } else { row.restarts.to_string() }),
        ("addresses", addresses.join(", ")),
        ("DNS names", address_list.names.join(", ")),
        ("image", status::image(app)),
        ("digest", digest_of(digests, app.version_info.last_config_change_at.as_deref().unwrap_or_default())),
        ("command", status::command(app)),
        ("resources", status::resources(app)),
        ("role", app.role.clone()),
        ("constraints", status::constraints(app).join(", ")),
        ("deployment", app.deployments.first().map(|deployment| deployment.id.clone()).unwrap_or_default()),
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

/// The image digest of an app version; `name@digest` for each if it has several images; empty if none is known.
fn digest_of(digests: &Digests, version: &str) -> String {
    let Some(by_image) = digests.get(version) else { return String::new() };
    let shown = by_image
        .iter()
        .map(|(name, digest)| if by_image.len() == 1 { digest.clone() } else { format!("{name}@{digest}") });
    shown.collect::<Vec<_>>().join(", ")
}

fn instances(app: &App, digests: &Digests) -> TextTable {
    let mut columns = vec!["INSTANCE", "STATE", "HEALTH", "ADDRESS", "STARTED"];
    if !digests.is_empty() {
        columns.push("DIGEST");
    }
    let mut table = TextTable::new(&columns);
    for task in &app.tasks {
        let old_suffix = if app.is_current(&task.version) { "" } else { " (old)" };
        let health = match task.is_healthy() {
            None => "-",
            Some(true) => "healthy",
            Some(false) => "unhealthy",
        };
        let task_digests = digests.get(&task.version).into_iter().flat_map(BTreeMap::values);
        // The first 12 hex digits after the algorithm, as in `sha256:…`.
        let short_digests: Vec<&str> =
            task_digests.filter_map(|digest| digest.split_once(':')?.1.get(..12)).collect();
        let (id, state) = (task.id.clone(), format!("{}{old_suffix}", task.state));
        let (address, started) = (status::address(app, task), task.started_at.clone());
        if digests.is_empty() {
            table.row([id, state, health.to_owned(), address, started]);
        } else {
            table.row([id, state, health.to_owned(), address, started, short_digests.join(",")]);
        }
    }
    table
}
