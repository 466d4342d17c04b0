//! `tepui token create`: prints a new join token, invitation or CI token.

use std::io::{self, IsTerminal as _};
use std::process::ExitCode;
use std::time::Duration;

use authority::{CreatedToken, JoinToken, NewToken, ServerAddress, TokenKind, User};
use clap::{Arg, ArgMatches, Command};
use client::decoration;
use client::new_tokens::{ci_token, ci_token_request, demotion_warning, second_invitation_warning};
use client::tokens::Token;
use command_line::cluster_api::ClusterApi;
use command_line::flags::{FlagSet, Flags};
use command_line::invocation::{CommandError, CommandResult, block_on, failed, run_async, usage};
use command_line::print;
use coordination::HostPort;
use model::time::format_duration;
use security::access::{Path, Role};
use serde_json::{Value, json};

use super::api::{JOIN_TOKENS, TokenApi, TokenApiFlags, note_if_shortened};
use super::holder::{review, review_invitee};
use crate::access::job_guard::JobGuard;
use crate::volume::confirm;

model::flags! {
    pub struct CreateFlags {
        /// Time after which the token expires, at most 365days. Default: 24hrs; for a CI token 90days, or until your
        /// own login expires.
        valid: Option<Duration>,
        /// Number of hosts that can join with the token. Default: any number of agents, or one server.
        uses: Option<u32>,
        /// For a user or CI token: the name of the user or program. Required.
        name: Option<String>,
        /// For a user or CI token: the role that it grants: view, edit or admin. Without it, an existing user's roles
        /// stay as they are, and a new user whom a team's admin invites gets edit.
        role: Option<String>,
        /// For a user or CI token: the path of that role. Default: /, the whole cluster; for a team's admin, that team.
        path: Option<String>,
        /// HOST[:PORT] at which the token's holder reaches the cluster, such as a DNS name or a public address;
        /// comma-separated for several. Default: the servers' own addresses.
        server: Option<String>,
        /// For a user: print the invitation as a link that signs in to the console. `tepui login --join` accepts it too.
        link: bool,
        /// Don't ask if an invitation also gives the other roles of its name, or a CI token lowers its name's role.
        yes: bool,
        api: TokenApiFlags,
    }
}

pub(super) const FLAGS: FlagSet = FlagSet::of::<CreateFlags>();

pub(super) fn describe(command: Command) -> Command {
    command
        .about("Print a new join token for agents or a server, an invitation for a user, or a CI token")
        .arg(Arg::new("kind").required(true).value_name("KIND").help("agent, server, user or ci"))
        .after_help("Commands read a CI token from the variable TEPUI_TOKEN.")
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let kind = matches.get_one::<String>("kind").map_or("", |kind| kind.trim());
    let create_flags: CreateFlags = flags.typed();
    let servers = create_flags.server.parse(ServerAddress::parse_list)?;

    // An unset variable of a script must not stand for the whole cluster.
    if create_flags.path.text().is_some_and(|path| path.trim().is_empty()) {
        return Err(usage("--path is empty; the whole cluster is /"));
    }
    let as_link = create_flags.link.get()?;
    if as_link && !kind.eq_ignore_ascii_case("user") {
        return Err(usage("--link is only for user tokens"));
    }

    if kind.eq_ignore_ascii_case("ci") {
        return create_for_ci(flags, &create_flags, servers);
    }

    let kind: TokenKind =
        kind.parse().map_err(|_| usage("invalid kind of token: expected agent, server, user or ci"))?;
    let mut request = new_token(&create_flags, kind)?;
    let as_json = flags.json()?;
    let is_confirmed = create_flags.yes.get()?;
    let api = ClusterApi::connect(flags)?;
    let jobs = JobGuard::new(flags)?;

    block_on(async {
        if let Some(user) = &mut request.user {
            let has_roles = Box::pin(review_invitee(
                &TokenApi::of_masters(api.masters()),
                &jobs,
                user,
                create_flags.path.is_given(),
                is_confirmed,
            ))
            .await
            .map_err(failed)?;
            if user.role.is_none() && !has_roles {
                create_flags.path.refuse("needs --role, too, unless the user has a role already")?;
            }

            let tokens: Vec<Token> = decoration(Box::pin(api.get(JOIN_TOKENS)).await).unwrap_or_default();
            if let Some(warning) = second_invitation_warning(&tokens, user) {
                confirm(&format!("{warning}; see `tepui token list`"), is_confirmed).map_err(failed)?;
            }
        }

        create_join_token(&api, &request, servers, as_json, as_link).await.map_err(failed)?;
        Ok(ExitCode::SUCCESS)
    })
}

/// Creates a join token or an invitation, and prints it. `servers` replace the addresses in the token.
async fn create_join_token(
    api: &ClusterApi,
    request: &NewToken,
    servers: Option<Vec<ServerAddress>>,
    as_json: bool,
    as_link: bool,
) -> anyhow::Result<()> {
    let mut created: CreatedToken = api.post(JOIN_TOKENS, request).await?;
    if let Some(servers) = servers {
        let mut token: JoinToken = created.token.parse()?;
        token.set_servers(servers);
        created.token = token.reveal();
    }

    let mut result = json!(created);
    let token: JoinToken = created.token.parse()?;
    if let Some(link) = token.reveal_link() {
        if as_link && !as_json {
            return Ok(print::line(&link)?);
        }
        // A script that captures the token must not find its secret in its log.
        if io::stdout().is_terminal() && !as_json {
            print::note(format_args!(
                "The invitation works once. For the console, open this link:\n  {link}\n"
            ));
        }
        result["link"] = link.into();
    }

    let servers = token.endpoints();
    let purpose = match request.kind {
        TokenKind::User => "On a Linux machine without tepui, first install it:",
        _ => "On a host without tepui, first install it, as root:",
    };
    Box::pin(offer_binary(api, &servers, purpose, as_json.then_some(&mut result))).await;

    if io::stdout().is_terminal() && !as_json {
        let lifetime = format_duration(Duration::from_secs(request.valid_seconds));
        print::note(format_args!(
            "Within {lifetime}, run `{} --join=TOKEN` with this token:",
            request.kind.command()
        ));
    }
    Ok(print::result(as_json, &result, &created.token)?)
}

/// Adds the command that installs the servers' binary to a JSON result, or else shows it on a terminal. Scripts may read
/// the token from both output streams.
async fn offer_binary(api: &ClusterApi, servers: &[HostPort], purpose: &str, result: Option<&mut Value>) {
    if let Some(result) = result {
        result["install"] = api.install_command(servers).await.into();
    } else if io::stderr().is_terminal()
        && let Some(command) = api.install_command(servers).await
    {
        print::note(format_args!("{purpose}\n  {command}\n"));
    }
}

/// Creates and prints a CI token. Separate daemons have no common address, so their token is the plain JWT.
fn create_for_ci(
    flags: &Flags,
    create_flags: &CreateFlags,
    servers: Option<Vec<ServerAddress>>,
) -> CommandResult {
    create_flags.uses.refuse("is only for agent and server tokens")?;
    let role = create_flags
        .role
        .parse(str::parse::<Role>)?
        .ok_or_else(|| usage("give --role=view, edit or admin"))?;
    let path = create_flags.path.parse(Path::parse)?.unwrap_or_else(Path::root);
    let mut user = User {
        name: create_flags.name.required()?.to_owned(),
        role: Some(role),
        is_default_role: false,
        path,
    };
    let lifetime = create_flags.valid.get()?;
    let as_json = flags.json()?;
    let is_confirmed = create_flags.yes.get()?;

    let api = TokenApi::connect(flags)?;
    let jobs = JobGuard::new(flags)?;
    run_async(async {
        let record =
            Box::pin(review(&api, &mut user, create_flags.path.is_given(), api.cluster.is_some())).await;
        if let Some((record, grant)) = record.as_ref().zip(user.invitation(Default::default()).grant()) {
            jobs.check(record, &grant).await?;
        }
        if let Some(warning) = record.and_then(|record| demotion_warning(&record, &user)) {
            confirm(&warning, is_confirmed)?;
        }

        let mut created: Value = api.send(&ci_token_request(&user.name, role, &user.path, lifetime)).await?;
        note_if_shortened(&created, lifetime);
        let jwt = created["token"].as_str().unwrap_or_default().to_owned();
        created["jwt"] = jwt.clone().into();

        if let Some(cluster) = &api.cluster {
            let token = ci_token(cluster.view(), servers, cluster.fingerprint().to_owned(), jwt);
            created["token"] = token.reveal().into();
            let purpose = "This command, which has no secret, installs tepui in a pipeline:";
            Box::pin(offer_binary(cluster, &token.endpoints(), purpose, as_json.then_some(&mut created)))
                .await;
            if io::stdout().is_terminal() && !as_json {
                print::note("Store this token in your CI as the secret variable TEPUI_TOKEN:");
            }
        }
        Ok(print::result(as_json, &created, created["token"].as_str().unwrap_or_default())?)
    })
}

/// The request for a token of this kind, from its defaults and the flags. Refuses flags that don't apply to the kind.
fn new_token(flags: &CreateFlags, kind: TokenKind) -> Result<NewToken, CommandError> {
    let defaults = match kind {
        TokenKind::Agent => NewToken::agent(),
        TokenKind::Server => NewToken::server(1),
        TokenKind::Certificate => return Err(usage("use `tepui ca token`")),
        TokenKind::User => {
            flags.uses.refuse("a user token can be used only once")?;
            let role = flags.role.parse(str::parse)?;
            let name = flags.name.required()?.to_owned();
            NewToken::user(User {
                name,
                role,
                is_default_role: false,
                path: flags.path.parse(Path::parse)?.unwrap_or_else(Path::root),
            })
        }
    };

    if kind != TokenKind::User {
        [&flags.name, &flags.role, &flags.path]
            .iter()
            .try_for_each(|flag| flag.refuse("is only for user and CI tokens"))?;
    }

    Ok(NewToken {
        valid_seconds: flags.valid.get()?.map_or(defaults.valid_seconds, |valid| valid.as_secs()),
        uses: flags.uses.get()?.or(defaults.uses),
        ..defaults
    })
}
