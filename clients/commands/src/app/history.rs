//! `tepui app history`: lists the versions of an app with their authors, commits and results.

use clap::{ArgMatches, Command};
use client::{VersionHistory, app_path};
use command_line::connection::Connection;
use command_line::flags::Flags;
use command_line::invocation::{CommandResult, run_async};
use command_line::print::{self, TextTable};
use model::history::short_commit;
use model::overview::{FieldChange, VersionChanges};
use serde_json::json;
use stack::logic::health::status;

use super::{app_argument, app_or_service};

pub(super) use super::show::FLAGS;

/// Maximum number of characters of a changed field's old and new value in the table. `--json` has all of them.
const MAX_OLD_LENGTH: usize = 60;
const MAX_NEW_LENGTH: usize = 200;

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
        let row = marathon.details(&id).await?.apps.pop().unwrap_or_default();

        let mut table =
            TextTable::new(&["VERSION", "AUTHOR", "COMMIT", "RESULT", "CHANGE"]).with_whole_last_column();
        let mut versions = Vec::new();
        for revision in &history.changes {
            let result = revision.result(revision.version == app.version, &row).as_str();
            let author = revision.author.name();
            versions.push(json!({
                "version": revision.version, "author": author, "commit": revision.author.commit,
                "result": result, "failure": revision.failure, "changes": changes(revision, status::change),
            }));

            let failure = revision.failure.iter().map(|failure| format!("({failure})"));
            let text =
                changes(revision, short_change).into_iter().chain(failure).collect::<Vec<_>>().join(", ");
            let commit = short_commit(&revision.author.commit);
            table.row([revision.version.clone(), author.to_owned(), commit, result.to_owned(), text]);
        }

        Ok(if as_json { print::json(&json!({ "versions": versions })) } else { table.print() }?)
    })
}

fn short_change(change: &FieldChange) -> String {
    let [old, new] = status::changed_values(change);
    format!("{}: {} -> {}", change.field, shorten(&old, MAX_OLD_LENGTH), shorten(&new, MAX_NEW_LENGTH))
}

/// Cuts the middle out of a long text, since the tag of an image is at its end.
fn shorten(text: &str, limit: usize) -> String {
    let length = text.chars().count();
    if length <= limit {
        return text.to_owned();
    }
    let start: String = text.chars().take(limit / 2).collect();
    let end: String = text.chars().skip(length - limit / 2).collect();
    format!("{start}…{end}")
}

/// One description per changed field, or "restarted" for a version that only replaced the instances.
fn changes(version: &VersionChanges, describe: fn(&FieldChange) -> String) -> Vec<String> {
    if version.changes.is_empty() && version.replaces_instances {
        return vec!["restarted".to_owned()];
    }
    version.changes.iter().map(describe).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_old_value_does_not_hide_the_new_one() {
        let image = |digit: &str| format!("registry.example.com/shop/prod/web@sha256:{}", digit.repeat(64));
        let change =
            FieldChange { field: "image".to_owned(), old: image("1").into(), new: image("2").into() };
        let text = short_change(&change);
        assert!(text.starts_with("image: registry.example.com/") && text.contains('…'), "{text}");
        assert!(text.ends_with(&format!("111 -> {}", image("2"))), "{text}");
    }
}
