//! `tepui app history`: lists the versions of an app with their authors, commits and results.

use clap::{ArgMatches, Command};
use client::{VersionHistory, app_path};
use command_line::connection::Connection;
use command_line::flags::Flags;
use command_line::invocation::{CommandResult, run_async};
use command_line::print::{self, TextTable};
use model::history::short_commit;
use model::overview::VersionChanges;
use serde_json::json;

use super::{app_argument, app_or_service, status};

pub(super) use super::show::FLAGS;

/// Maximum number of characters of a change in the table. `--json` has all of it.
const MAX_CHANGE_LENGTH: usize = 120;

pub(super) fn describe(command: Command) -> Command {
    command
        .about("List the last 25 versions of an app, with who deployed them, the git commit and the result")
        .after_help("A version is the time of its change. `tepui app rollback --to_version` returns to one.")
        .arg(app_argument())
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let marathon = Connection::new(flags).marathon()?;
    let id = app_or_service(flags, matches)?;
    let as_json = flags.json()?;
    run_async(async {
        let app = marathon.app(&id).await?;
        let history: VersionHistory =
            marathon.get(&format!("{}/versions?embed=changes", app_path(&id))).await?;
        let row = marathon.details(&id).await.apps.pop().unwrap_or_default();
        let mut table = TextTable::new(&["VERSION", "AUTHOR", "COMMIT", "RESULT", "CHANGE"]);
        let mut versions = Vec::new();
        for revision in &history.changes {
            let result = revision.result(revision.version == app.version, &row).as_str();
            let author = revision.author.name();
            let changes = changes(revision);
            versions.push(json!({
                "version": revision.version, "author": author, "commit": revision.author.commit,
                "result": result, "failure": revision.failure, "changes": changes,
            }));
            let failure = revision.failure.iter().map(|failure| format!("({failure})"));
            let text =
                changes.iter().map(|change| shorten(change)).chain(failure).collect::<Vec<_>>().join(", ");
            let commit = short_commit(&revision.author.commit);
            table.row([revision.version.clone(), author.to_owned(), commit, result.to_owned(), text]);
        }
        Ok(if as_json { print::json(&json!({ "versions": versions })) } else { table.print() }?)
    })
}

fn shorten(change: &str) -> String {
    match change.char_indices().nth(MAX_CHANGE_LENGTH) {
        Some((end, _)) => format!("{}…", &change[..end]),
        None => change.to_owned(),
    }
}

/// One description per changed field, or "restarted" for a version that only replaced the instances.
fn changes(version: &VersionChanges) -> Vec<String> {
    if version.changes.is_empty() && version.replaces_instances {
        return vec!["restarted".to_owned()];
    }
    version.changes.iter().map(status::change).collect()
}
