//! `tepui token list`: the tokens that the user manages.

use clap::{ArgMatches, Command};
use command_line::flags::{FlagSet, Flags};
use command_line::invocation::{CommandResult, run_async};
use command_line::print;
use serde_json::json;

use super::api::{TokenApi, TokenApiFlags, table};

pub(super) const FLAGS: FlagSet = FlagSet::of::<TokenApiFlags>();

pub(super) fn describe(command: Command) -> Command {
    command.about("List unused join tokens and invitations, logins and CI tokens").after_help(
        "You see your own logins, and the tokens at the paths that you administer. Logins from SSO or from older \
         versions are not listed.",
    )
}

pub(super) fn run(flags: &Flags, _: &ArgMatches) -> CommandResult {
    let as_json = flags.json()?;
    let api = TokenApi::connect(flags)?;
    run_async(async {
        let tokens = api.list().await?;
        Ok(if as_json { print::json(&json!(tokens)) } else { table(&tokens).print() }?)
    })
}
