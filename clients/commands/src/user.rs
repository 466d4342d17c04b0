//! `tepui user …`: shows and removes everything that gives a person or program access.

use clap::{Arg, ArgMatches, Command};
use client::json_request;
use client::tokens::{UserRow, list_users};
use command_line::flags::{FlagSet, Flags};
use command_line::group::{self, Member};
use command_line::invocation::{CommandResult, Invocation, run_async};
use command_line::print::{self, TextTable, visible};
use sdk::http::HttpRequest;
use security::access::{AccessChange, AccessRecord};
use serde_json::{Value, json};

use crate::token::api::{Token, TokenApi, TokenApiFlags};

model::flags! {
    pub struct RemoveFlags {
        /// Take over the CI tokens that the user has created, so that they keep working.
        adopt_tokens: bool,
        /// Also remove a name that has no grants or listed tokens, such as a user from SSO, or one whose frameworks are
        /// subscribed.
        force: bool,
        api: TokenApiFlags,
    }
}

const COMMANDS: &[Member] = &[
    Member {
        name: "list",
        flags: FlagSet::of::<TokenApiFlags>(),
        describe: |command| {
            command.about("List users and programs with their teams, roles, logins and tokens").after_help(
                "The counts are those of `tepui token list`. A ? (null in JSON) means that you see none, but may not \
                 see all, because the name has roles at paths that you don't administer.",
            )
        },
        run: list,
    },
    Member {
        name: "remove",
        flags: FlagSet::of::<RemoveFlags>(),
        describe: |command| {
            command
                .about("Remove a user's grants and memberships, and revoke their logins and invitations")
                .alias("delete")
                .arg(Arg::new("name").required(true).value_name("NAME").help("A name in `tepui user list`"))
                .after_help(
                    "The tokens that the user has created are suspended until an admin takes them over. Hosts and \
                     people that have already joined, and workloads other than an attached `tepui run`, are not affected. \
                     The logins that the user has invited are printed, each with the command that revokes it.",
                )
        },
        run: remove,
    },
];

pub fn describe(command: Command) -> Command {
    group::describe(command, "List users, and remove them from the whole cluster", COMMANDS)
}

pub fn run(invocation: &Invocation, matches: &ArgMatches) -> CommandResult {
    group::run(invocation, matches, COMMANDS)
}

async fn users(api: &TokenApi, tokens: &[Token]) -> anyhow::Result<Vec<UserRow>> {
    let record: AccessRecord = api.send(&HttpRequest::get("/access")).await?;
    Ok(list_users(&record, tokens, &api.partly_hidden_names().await?))
}

/// Checks a name before all its tokens are revoked. A mistyped one must not look like a success.
pub(crate) async fn check_name(
    api: &TokenApi,
    name: &str,
    tokens: &[Token],
    force: bool,
) -> anyhow::Result<()> {
    api.refuse_team_admin().await?;
    if !force && tokens.iter().any(|token| token.is_current && token.is_of(name)) {
        anyhow::bail!(
            "this would also revoke the login that you are using; use `tepui token revoke ID`, or give --force"
        );
    }
    let users = users(api, tokens).await?;
    if force || users.iter().any(|user| user.name == name) {
        return Ok(());
    }
    let near = model::text::nearest(&name.to_lowercase(), users.iter().map(|user| user.name.as_str()));
    let hint = near.map(|near| format!(" (did you mean {near}?)")).unwrap_or_default();
    anyhow::bail!(visible(&format!(
        "'{name}' has no grants or tokens that you can see{hint}; to revoke its logins from SSO or older versions, give --force"
    )))
}

fn list(flags: &Flags, _: &ArgMatches) -> CommandResult {
    let as_json = flags.json()?;
    let api = TokenApi::connect(flags)?;
    run_async(async {
        let users = users(&api, &api.list().await?).await?;
        if as_json {
            return Ok(print::json(&json!(users))?);
        }
        let cell = |words: Vec<String>| if words.is_empty() { "-".to_owned() } else { words.join(", ") };
        let mut table = TextTable::new(&["NAME", "LOGINS", "INVITATIONS", "TOKENS", "TEAMS", "ROLES"]);
        for user in users {
            let [logins, invitations, tokens] = user.counts_text();
            let roles = user.roles_text();
            table.row([user.name, logins, invitations, tokens, cell(user.teams), cell(roles)]);
        }
        Ok(table.with_whole_last_column().print()?)
    })
}

fn remove(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let name = matches.get_one::<String>("name").map_or("", |name| name.trim());
    let remove_flags: RemoveFlags = flags.typed();
    let force = remove_flags.force.get()?;
    let adopts = remove_flags.adopt_tokens.get()?;
    let as_json = flags.json()?;
    let api = TokenApi::connect(flags)?;

    run_async(Box::pin(async {
        let old_tokens = api.list().await?;
        check_name(&api, name, &old_tokens, force).await?;

        // Tokens are adopted before the removal, so that running pipelines aren't interrupted. Suspended tokens are left
        // out, since they may be a thief's.
        let is_made_for_others = |token: &Token| token.maker.as_deref() == Some(name) && !token.is_of(name);
        let is_adoptable = |token: &&Token| {
            token.kind == "ci" && is_made_for_others(token) && !token.is_suspended() && !token.is_dead()
        };
        let adopted: Vec<&Token> =
            if adopts { old_tokens.iter().filter(is_adoptable).collect() } else { Vec::new() };
        for token in &adopted {
            api.adopt(token).await?;
        }

        let change = json!(AccessChange::RemoveUser { name: name.to_owned() });
        api.send::<Value>(&json_request(&format!("/access?force={force}"), &change)).await?;
        api.revoke_invitations(name).await?;

        let mut ended = api.ended_since(&old_tokens, &[name]).await;
        // These were suspended earlier, as when the user left a team.
        let earlier = old_tokens.iter().filter(|token| token.is_suspended() && is_made_for_others(token));
        ended.suspended.extend(earlier.cloned());

        let mut lines = vec![visible(&format!("{name}: removed"))];
        lines.extend(adopted.iter().map(|token| token.line("taken over")).chain(ended.lines()));
        if name.contains('@') {
            print::note(
                "with SSO, also remove the user at your provider: a new sign-in has the rights of its groups",
            );
        }
        let result = json!({
            "name": name, "revoked": ended.revoked, "suspended": ended.suspended, "adopted": adopted,
            "invited": ended.invited,
        });
        Ok(print::result(as_json, &result, &lines.join("\n"))?)
    }))
}
