//! `tepui token adopt`: makes the user the maker of tokens.

use anyhow::Context as _;
use clap::{Arg, ArgMatches, Command};
use command_line::flags::{FlagSet, Flags};
use command_line::invocation::{CommandResult, run_async};
use command_line::print;
use serde_json::json;

use super::api::{TokenApi, TokenApiFlags};

pub(super) const FLAGS: FlagSet = FlagSet::of::<TokenApiFlags>();

pub(super) fn describe(command: Command) -> Command {
    command
        .about("Take over tokens, so that they depend on your rights instead of their maker's")
        .arg(Arg::new("id").required(true).num_args(1..).value_name("ID").help("Ids in `tepui token list`"))
        .after_help(
            "The secret doesn't change. If the former maker may have kept it, create a new token instead.",
        )
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let ids = matches.get_many::<String>("id").into_iter().flatten();
    let ids = ids.map(|text| super::parse_id(text)).collect::<Result<Vec<_>, _>>()?;
    let as_json = flags.json()?;
    let api = TokenApi::connect(flags)?;
    run_async(async {
        let tokens = api.list().await?;
        for id in &ids {
            let token = tokens.iter().find(|token| token.id == *id);
            let token = token.with_context(|| format!("no token that you manage has the id {id}"))?;
            api.adopt(token).await?;
            if !as_json {
                print::line(&token.line("taken over"))?;
            }
        }
        if as_json {
            print::json(&json!({ "adopted": ids }))?;
        }
        Ok(())
    })
}
