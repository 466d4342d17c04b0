//! `tepui app …`: manages the apps of a Marathon, one file for each command.

mod create;
mod definition;
mod delete;
pub(super) mod deployment;
mod explain;
pub(super) mod expose;
mod group_file;
mod health;
mod history;
mod list;
mod listeners;
mod logs;
mod offers;
mod ports;
mod reported;
mod restart;
mod rollback;
mod scale;
mod secrets;
mod show;
mod traffic;
mod update;
mod volumes;
mod wipe;

use api::PathId;
use clap::{Arg, ArgMatches, Command};
use command_line::connection::Connection;
use command_line::flags::Flags;
use command_line::group::{self, Member, members};
use command_line::invocation::{CommandError, CommandResult, Invocation, block_on, failed, usage};

use crate::compose::project::local_service;

const COMMANDS: &[Member] =
    members![list, create, show, history, scale, restart, update, rollback, wipe, delete, logs, explain];

pub fn describe(command: Command) -> Command {
    group::describe(
        command,
        "Create, update and inspect apps and pods, which Marathon keeps running",
        COMMANDS,
    )
}

pub fn run(invocation: &Invocation, matches: &ArgMatches) -> CommandResult {
    group::run(invocation, matches, COMMANDS)
}

fn app_argument() -> Arg {
    Arg::new("app").required(true).value_name("APP").help("Id of the app, such as web or /shop/web")
}

/// Parses the APP argument as an app id.
pub(super) fn app_of(matches: &ArgMatches) -> Result<PathId, CommandError> {
    let text = matches.get_one::<String>("app").map_or("", String::as_str);
    let id = PathId::new(text.trim());
    // In the API these names are subresources, not apps.
    let is_reserved = |name: &str| ["restart", "tasks", "versions", "*"].contains(&name);
    if id.is_root() || id.segments().any(is_reserved) {
        return Err(usage(format!("'{text}' is not a valid app id; expected one such as web or /shop/web")));
    }
    Ok(id)
}

/// Like [`app_of`]. In a project's directory, the name of a service stands for its app, unless an app has that id.
fn app_or_service(flags: &Flags, matches: &ArgMatches) -> Result<PathId, CommandError> {
    let id = app_of(matches)?;
    let service = matches.get_one::<String>("app").and_then(|name| local_service(name.trim()));
    let Some(service) = service else { return Ok(id) };
    let marathon = Connection::new(flags).marathon()?;
    block_on(async {
        match marathon.find_app(&id).await {
            Ok(Some(_)) => return Ok(id),
            // A member of a team may not view top-level apps.
            Ok(None) | Err(client::Error::Refused { status: http::StatusCode::FORBIDDEN, .. }) => {}
            Err(error) => return Err(failed(error)),
        }
        let master = marathon.registration(None).await.map_err(failed)?.master;
        service.scope.check_origin(&master).await.map_err(failed)?;
        Ok(service.app)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn app_ids_are_accepted_with_or_without_a_slash() {
        let named = |id: &str| {
            let command = Command::new("x").arg(app_argument());
            app_of(&command.get_matches_from(["x", id])).ok().map(|id| id.to_string())
        };
        for (text, id) in [("web", "/web"), ("/shop/web", "/shop/web"), (" shop//web/ ", "/shop/web")] {
            assert_eq!(named(text).as_deref(), Some(id));
        }
        for none in ["", "/", "web/tasks", "web/tasks/1", "shop/*"] {
            assert_eq!(named(none), None, "{none}");
        }
    }
}
