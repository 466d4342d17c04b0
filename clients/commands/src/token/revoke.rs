//! `tepui token revoke`: revokes one token, those of a user, or those of a restored backup.

use clap::{Arg, ArgAction, ArgGroup, ArgMatches, Command};
use command_line::flags::{FlagSet, Flags};
use command_line::invocation::{CommandResult, run_async};
use command_line::print::{self, visible};
use serde_json::json;

use super::api::{Token, TokenApi, TokenApiFlags};

pub(super) const FLAGS: FlagSet = FlagSet::of::<TokenApiFlags>();

/// The selectors are plain arguments, so that no variable such as `TEPUI_USER` can choose what is revoked.
pub(super) fn describe(command: Command) -> Command {
    let user =
        "Revoke all logins, tokens and invitations of this name, including unlisted ones. Its grants stay.";
    let restored = "After a restore, revoke all logins and CI tokens of the backup, except for your own.";
    command
        .about("Revoke a token or login; hosts and users that have joined with it are not affected")
        .arg(Arg::new("id").value_name("ID").help("The id in `tepui token list`, or the token itself"))
        .arg(Arg::new("user").long("user").value_name("NAME").help(user))
        .arg(Arg::new("restored").long("restored").action(ArgAction::SetTrue).help(restored))
        .arg(Arg::new("force").long("force").action(ArgAction::SetTrue).help(
            "With --user: also accept a name without grants or listed tokens, such as a user from SSO.",
        ))
        .group(ArgGroup::new("selector").args(["id", "user", "restored"]).required(true))
        .after_help("Tokens that were created with a revoked one are suspended; see `tepui token adopt`. Logins that it has \
             invited stay valid, and are printed.")
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let id = matches.get_one::<String>("id").map(|text| super::parse_id(text)).transpose()?;
    let user = matches.get_one::<String>("user").map(|name| name.trim());
    let as_json = flags.json()?;
    let api = TokenApi::connect(flags)?;

    run_async(Box::pin(async {
        let old_tokens = api.list().await?;
        let summary = match (&id, user) {
            (Some(id), _) => return revoke_one(&api, id, &old_tokens, as_json).await,
            (None, Some(name)) => {
                crate::user::check_name(&api, name, &old_tokens, matches.get_flag("force")).await?;
                api.update(json!({ "revoke_user": { "name": name } })).await?;
                api.revoke_invitations(name).await?;
                format!("{name}: all logins and tokens revoked")
            }
            (None, None) => {
                api.update(json!({ "restored": { "keep": false } })).await?;
                "revoked the logins and tokens of the backup".to_owned()
            }
        };

        let ended = api.ended_since(&old_tokens, user.as_slice()).await;
        Ok(print::result(
            as_json,
            &json!(ended),
            &[vec![visible(&summary)], ended.lines()].concat().join("\n"),
        )?)
    }))
}

/// Revokes one token, and prints what that has affected. An id that is no login or CI token in `old_tokens` is tried as a
/// join token.
async fn revoke_one(api: &TokenApi, id: &str, old_tokens: &[Token], as_json: bool) -> anyhow::Result<()> {
    let mut lines = vec![format!("{id}: revoked")];
    let mut result = match old_tokens.iter().find(|token| token.id == id && !token.is_join_token()) {
        None => json!(api.revoke_join_token(id).await?),
        Some(token) => {
            api.update(json!({ "revoke": { "id": id } })).await?;
            if token.is_current && token.kind == "login" {
                print::note(
                    "warning: this was the login that you are using. For a new one, an admin or root on a server must \
                     run `tepui token create user --name=NAME`",
                );
            }

            let mut ended = api.ended_since(old_tokens, &[]).await;
            // The first line already reports the revocation.
            ended.revoked.clear();
            lines.extend(ended.lines());

            let mut result = json!(token);
            result["suspended"] = json!(ended.suspended);
            result["invited"] = json!(ended.invited);
            result
        }
    };

    result["state"] = "revoked".into();
    Ok(print::result(as_json, &result, &lines.join("\n"))?)
}
