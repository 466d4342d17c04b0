//! `tepui access token`: makes a token for a program, with a role at a path.

use std::time::Duration;

use clap::{Arg, ArgMatches, Command};
use client::new_tokens::{User, ci_token_request, demotion_warning};
use client::{NewToken, view};
use command_line::flags::{FlagSet, Flags};
use command_line::invocation::{CommandResult, block_on, failed, finish};
use command_line::{connection, print};
use sdk::http::HttpRequest;
use security::access::{Grant, Role, Who};

use super::job_guard::JobGuard;
use super::{parsed, path_argument, path_of, report_policy, role_argument, send};
use crate::token::api::note_if_shortened;
use crate::volume::confirm;

model::flags! {
    pub struct TokenFlags {
        master: connection::MasterFlag,
        /// How long the token is valid. Default: 90days, or until your own login expires.
        valid: Option<Duration>,
        /// Don't ask before lowering the role of the name's other tokens.
        yes: bool,
        json: connection::JsonFlag,
        connection: connection::ConnectionFlags,
    }
}

pub(super) const FLAGS: FlagSet = FlagSet::of::<TokenFlags>();

pub(super) fn describe(command: Command) -> Command {
    let name = Arg::new("who")
        .required(true)
        .value_name("NAME")
        .help("Name of the token; must differ from all user names");
    command
        .about("Grant a role to a new name, and print a plain JWT for it; see also `tepui token create ci`")
        .args([name, role_argument(), path_argument()])
        .after_help(
            "The master needs --jwt_secret_key. Commands take the token by --token_file, other clients in the header \
             'Authorization: Bearer TOKEN'. `tepui token revoke` revokes it.",
        )
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let token_flags: TokenFlags = flags.typed();
    let (name, role): (Who, Role) = (parsed(matches, "who")?, parsed(matches, "role")?);
    let valid = token_flags.valid.get()?;
    let as_json = flags.json()?;
    let path = path_of(matches)?;

    let old_grants = view(&send(flags, &HttpRequest::get("/access"))?);
    let user = User { name: name.to_string(), role: Some(role), is_default_role: false, path: path.clone() };
    if let Some(warning) = demotion_warning(&old_grants, &user) {
        confirm(&warning, token_flags.yes.get()?).map_err(failed)?;
    }

    let grant = Grant { who: name, role, path };
    let jobs = JobGuard::new(flags)?;
    block_on(async { jobs.check(&old_grants, &grant).await.map_err(failed) })?;

    let answer = send(flags, &ci_token_request(&user.name, role, &user.path, valid))?;
    report_policy(flags, &old_grants, &grant)?;
    note_if_shortened(&answer, valid);
    finish(print::result(as_json, &answer, &view::<NewToken>(&answer).token))
}
