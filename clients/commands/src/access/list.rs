//! `tepui access list`: lists grants and teams.

use std::process::ExitCode;

use clap::{ArgMatches, Command};
use command_line::connection;
use command_line::flags::{FlagSet, Flags};
use command_line::invocation::{CommandResult, failed};
use command_line::print::{self, TextTable};
use sdk::http::HttpRequest;
use security::access::{AccessRecord, Who};

use super::{note_if_open, send};

pub(super) const FLAGS: FlagSet = FlagSet::of::<connection::MasterClientFlags>();

pub(super) fn describe(command: Command) -> Command {
    command.about("List the grants at the paths that you may view")
}

pub(super) fn run(flags: &Flags, _: &ArgMatches) -> CommandResult {
    let as_json = flags.json()?;
    let answer = send(flags, &HttpRequest::get("/access"))?;
    let grants = serde_json::from_value(answer.clone()).map_err(failed)?;
    let printed = if as_json { print::json(&answer) } else { table(&grants).print() };
    printed.map_err(failed)?;
    note_if_open(&grants);
    Ok(ExitCode::SUCCESS)
}

/// One row for each grant, and then one for each team without a grant.
fn table(grants: &AccessRecord) -> TextTable {
    let members = |who: &Who| match who {
        Who::Team(name) => {
            grants.teams.get(name).map(|names| Vec::from_iter(names.iter().cloned()).join(" "))
        }
        Who::Everyone | Who::Name(_) => None,
    };
    let mut table = TextTable::new(&["WHO", "ROLE", "PATH", "MEMBERS"]).with_whole_last_column();
    for row in &grants.rows {
        let members = members(&row.who).unwrap_or_else(|| "-".to_owned());
        table.row([row.who.to_string(), row.role.to_string(), row.path.to_string(), members]);
    }
    let teams = grants.teams.keys().map(|name| Who::Team(name.clone()));
    for team in teams.filter(|team| grants.rows.iter().all(|row| row.who != *team)) {
        table.row([team.to_string(), "-".to_owned(), "-".to_owned(), members(&team).unwrap_or_default()]);
    }
    table
}
