//! `tepui compose history`: lists the last applies of a stack with their authors, commits, results and releases.

use anyhow::Context as _;
use clap::{ArgMatches, Command};
use client::stack_apps::{StackApps, history};
use command_line::flags::Flags;
use command_line::invocation::{CommandResult, finish};
use command_line::print::{self, TextTable, visible};
use compose::Options;
use model::history::short_commit;
use model::stacks::StackResult;
use serde_json::json;
use stack::logic::release::choice;

use super::project::Scope;
use super::{format_argument, is_json, with_clients};

pub(super) use super::ps::FLAGS;

/// Maximum width of a result in the table. The JSON has the whole message.
const MAX_RESULT_WIDTH: usize = 70;

pub(super) fn describe(command: Command) -> Command {
    command
        .about("List the last 20 applies of a stack, with who ran them, the git commit and the result")
        .after_help("RELEASE has the numbers that `tepui compose rollback` can return to. `tepui compose -p NAME history` needs no \
             files, and also works for native definitions.")
        .arg(format_argument())
}

/// The time of an apply in RFC 3339, in whole seconds.
fn time(result: &StackResult) -> String {
    let since_epoch = jiff::SignedDuration::try_from_secs_f64(result.time).unwrap_or_default();
    jiff::Timestamp::from_second(since_epoch.as_secs()).unwrap_or_default().to_string()
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches, options: &Options) -> CommandResult {
    let scope = Scope::select(Vec::new(), options)?;
    let name = &scope.stack;
    let (results, releases) = with_clients(flags, async |clients| {
        scope.check_origin(&clients.master).await?;
        let record = clients.master.find_stacks(name).await?.pop().with_context(|| {
            format!("there is no stack {} that you may view; `tepui compose ls` lists them", visible(name))
        })?;
        let apps = clients.marathon.get::<StackApps>(&StackApps::path_of(name)).await?.apps;
        Ok((history(&record, &apps), record.releases))
    })?;

    let stored =
        |result: &StackResult| releases.iter().find(|release| Some(release.number) == result.release);
    if is_json(matches) {
        let objects = results.iter().map(|result| {
            let release = stored(result);
            json!({
                "Time": time(result), "Author": result.user, "Commit": result.commit, "Success": result.is_success,
                "Result": result.message, "Release": release.map(|release| release.number),
                "Good": release.map(|release| release.is_trusted()),
                "RolledBack": release.map(|release| release.is_rolled_back),
            })
        });
        return finish(print::json(&objects.collect()));
    }

    let mut table = TextTable::new(&["TIME", "AUTHOR", "COMMIT", "RESULT", "RELEASE"]);
    for result in &results {
        let release = stored(result).map(choice::label).unwrap_or_default();
        table.row([
            time(result),
            result.user.clone(),
            short_commit(&result.commit),
            print::cut(&result.summary(), MAX_RESULT_WIDTH),
            release,
        ]);
    }
    finish(table.print())
}
