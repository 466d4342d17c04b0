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
        "You see your own logins, the tokens at the paths that you administer, and the logins of users who have roles \
         only there. Logins from SSO or from older versions are not listed. An expired CI token is listed until it \
         is replaced or revoked.\n\n\
         MAKER is who created the token, or invited the login. LAST-USE and FROM are those of its last request to a \
         server. Each server records its own clients and saves them once a minute, so requests to a server that is \
         down or lost are missing.",
    )
}

pub(super) fn run(flags: &Flags, _: &ArgMatches) -> CommandResult {
    let as_json = flags.json()?;
    let api = TokenApi::connect(flags)?;
    run_async(async {
        let mut tokens = api.list().await?;
        api.add_last_uses(&mut tokens).await;
        Ok(if as_json { print::json(&json!(tokens)) } else { table(&tokens).print() }?)
    })
}
