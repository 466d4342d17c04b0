//! `tepui secret …`: manages the secrets that the master keeps for tasks, one file for each command.

mod delete;
mod list;
mod set;
pub(crate) mod users;
pub mod uses;

use clap::{Arg, ArgMatches, Command};
use command_line::connection::with_master;
use command_line::flags::Flags;
use command_line::group::{self, Member, members};
use command_line::invocation::{CommandError, CommandResult, Invocation, usage};
use model::secrets::SecretPath;
use sdk::http::{HttpRequest, HttpResponse};

const COMMANDS: &[Member] = members![set, list, delete];
const PATH: &str = "/secrets";

pub fn describe(command: Command) -> Command {
    group::describe(command, "Manage encrypted secrets for apps, jobs and tasks", COMMANDS)
}

pub fn run(invocation: &Invocation, matches: &ArgMatches) -> CommandResult {
    group::run(invocation, matches, COMMANDS)
}

fn path_argument() -> Arg {
    Arg::new("path").required(true).value_name("PATH").help("Path of the secret, such as /shop/db-password")
}

/// The secret's path. A member's plain name is in their team.
fn path_of(flags: &Flags, matches: &ArgMatches) -> Result<SecretPath, CommandError> {
    let argument = matches.get_one::<String>("path").map_or("", String::as_str);
    let path = argument.parse::<SecretPath>().map_err(usage)?;
    if argument.contains('/') {
        return Ok(path);
    }
    let homes = with_master(flags, async |master| Ok(master.default_paths().await?))?;
    match homes.as_slice() {
        [] => Ok(path),
        [home] => format!("{home}{path}").parse::<SecretPath>().map_err(usage),
        [first, ..] => {
            Err(usage(format!("you are in several teams; give the whole path, such as {first}{path}")))
        }
    }
}

pub fn send(flags: &Flags, request: &HttpRequest) -> Result<HttpResponse, CommandError> {
    with_master(flags, async |master| Ok(master.send(request, "secrets").await?))
}
