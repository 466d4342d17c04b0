//! `tepui token …`: manages join tokens, invitations, logins and CI tokens.

mod adopt;
pub(crate) mod api;
mod create;
mod holder;
mod keep;
mod list;
mod revoke;

use authority::{CiToken, JoinToken};
use clap::{ArgMatches, Command};
use command_line::group::{self, Member, members};
use command_line::invocation::{CommandError, CommandResult, Invocation, usage};

const COMMANDS: &[Member] = members![create, list, revoke, adopt, keep];

pub fn describe(command: Command) -> Command {
    group::describe(
        command,
        "Create, list and revoke join tokens, invitations, logins and CI tokens",
        COMMANDS,
    )
}

pub fn run(invocation: &Invocation, matches: &ArgMatches) -> CommandResult {
    group::run(invocation, matches, COMMANDS)
}

/// The id in an argument, which may also be a whole token.
fn parse_id(text: &str) -> Result<String, CommandError> {
    if let Ok(token) = text.parse::<JoinToken>() {
        return Ok(token.id());
    }
    let text = text.parse::<CiToken>().map_or_else(|_| text.trim().to_owned(), |token| token.jwt);
    let id = match security::jwt::unverified_claims(&text) {
        Some(claims) => claims.get("jti").and_then(|id| id.as_str()).map(str::to_owned).ok_or_else(|| {
            usage("this token is from SSO or an older version, and has no id; use `tepui token revoke --user=NAME`")
        })?,
        None => text.to_ascii_lowercase(),
    };
    // A mistyped token must not end up in a URL, and thereby in the audit log.
    if id.is_empty() || !id.chars().all(|c| c.is_ascii_hexdigit()) {
        return Err(usage("expected an id from `tepui token list`, or a whole token"));
    }
    Ok(id)
}
