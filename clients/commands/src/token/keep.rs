//! `tepui token keep`: accepts the tokens of a restored backup.

use clap::{ArgMatches, Command};
use command_line::flags::{FlagSet, Flags};
use command_line::invocation::{CommandResult, run_async};
use command_line::print;
use serde_json::json;

use super::api::{TokenApi, TokenApiFlags};

pub(super) const FLAGS: FlagSet = FlagSet::of::<TokenApiFlags>();

pub(super) fn describe(command: Command) -> Command {
    command.about("After a restore, confirm that the backup's logins and CI tokens stay valid")
}

pub(super) fn run(flags: &Flags, _: &ArgMatches) -> CommandResult {
    let as_json = flags.json()?;
    let api = TokenApi::connect(flags)?;
    run_async(async {
        let mut tokens = api.issued().await?;
        tokens.retain(|token| token.state.as_deref() == Some("restored"));
        api.update(json!({ "restored": { "keep": true } })).await?;
        let text = format!("restored logins and tokens kept: {}", tokens.len());
        Ok(print::result(as_json, &json!(tokens), &text)?)
    })
}
