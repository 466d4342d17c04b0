//! `tepui token …`: creates, lists and revokes join tokens.

use std::io::{self, IsTerminal as _};
use std::time::Duration;

use authority::{CreatedToken, JoinToken, NewToken, ServerAddress, TokenInfo, TokenKind, User};
use clap::{Arg, ArgMatches, Command};
use command_line::cluster_api::{ClusterApi, ClusterApiFlags};
use command_line::flags::{FlagSet, Flags};
use command_line::group::{self, Member};
use command_line::invocation::{CommandError, CommandResult, Invocation, run_async, usage};
use command_line::print::{self, TextTable, utc};
use model::time::format_duration;
use security::access::Path;
use serde_json::json;

const PATH: &str = "/cluster/tokens";

model::flags! {
    pub struct CreateFlags {
        /// Time after which the token expires, at most 365days.
        valid: Duration = "24hrs",
        /// Number of hosts that can join with the token. Default: any number of agents, or one server.
        uses: Option<u32>,
        /// For a user token: the name of the user. Required.
        name: Option<String>,
        /// For a user token: the role that the login grants: view, edit or admin. Default: none, for a user who has
        /// grants already.
        role: Option<String>,
        /// For a user token: the path of that role. Default: /, the whole cluster.
        path: Option<String>,
        /// HOST[:PORT] at which the token's holder reaches the cluster, such as a DNS name or a public address;
        /// comma-separated for several. Default: the servers' own addresses.
        server: Option<String>,
        api: ClusterApiFlags,
    }
}

const COMMANDS: &[Member] = &[
    Member {
        name: "create",
        flags: FlagSet::of::<CreateFlags>(),
        describe: |command| {
            command
                .about("Print a new join token for agents, a server or a user")
                .arg(Arg::new("kind").required(true).value_name("KIND").help("agent, server or user"))
                .after_help(
                    "Examples:\n  tepui token create agent --valid=1hrs\n  tepui token create user --name=anna --role=edit \
                     --path=/shop",
                )
        },
        run: create,
    },
    Member {
        name: "list",
        flags: FlagSet::of::<ClusterApiFlags>(),
        describe: |command| command.about("List the tokens that can still be used"),
        run: list,
    },
    Member {
        name: "revoke",
        flags: FlagSet::of::<ClusterApiFlags>(),
        describe: |command| {
            let id = Arg::new("id").required(true).value_name("ID");
            command
                .about("Revoke a token; hosts and users that have joined with it are not affected")
                .arg(id.help("The id in `tepui token list`, or the token itself"))
        },
        run: revoke,
    },
];

pub fn describe(command: Command) -> Command {
    group::describe(command, "Create, list and revoke the tokens with which hosts and users join", COMMANDS)
}

pub fn run(invocation: &Invocation, matches: &ArgMatches) -> CommandResult {
    group::run(invocation, matches, COMMANDS)
}

fn new_token(flags: &CreateFlags, kind: TokenKind) -> Result<NewToken, CommandError> {
    let defaults = match kind {
        TokenKind::Agent => NewToken::agent(),
        TokenKind::Server => NewToken::server(1),
        TokenKind::Certificate => return Err(usage("use `tepui ca token`")),
        TokenKind::User => {
            flags.uses.refuse("a user token can be used only once")?;
            let role = flags.role.parse(str::parse)?;
            if role.is_none() {
                flags.path.refuse("needs --role, too")?;
            }
            let name = flags.name.required()?.to_owned();
            NewToken::user(User {
                name,
                role,
                path: flags.path.parse(Path::parse)?.unwrap_or_else(Path::root),
            })
        }
    };
    if kind != TokenKind::User {
        [&flags.name, &flags.role, &flags.path]
            .iter()
            .try_for_each(|flag| flag.refuse("is only for user tokens"))?;
    }
    Ok(NewToken {
        valid_seconds: flags.valid.get()?.as_secs(),
        uses: flags.uses.get()?.or(defaults.uses),
        ..defaults
    })
}

fn create(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let kind = matches.get_one::<String>("kind").map_or("", String::as_str).parse();
    let kind: TokenKind = kind.map_err(|why| usage(format!("invalid kind of token: {why}")))?;
    let own: CreateFlags = flags.typed();
    let new = new_token(&own, kind)?;
    let servers = own.server.parse(ServerAddress::parse_list)?;
    let as_json = flags.json()?;
    let api = ClusterApi::connect(flags)?;
    run_async(async {
        let mut created: CreatedToken = api.post(PATH, &new).await?;
        if let Some(servers) = servers {
            let mut token: JoinToken = created.token.parse()?;
            token.set_servers(servers);
            created.token = token.reveal();
        }
        if io::stdout().is_terminal() && !as_json {
            let valid = format_duration(Duration::from_secs(new.valid_seconds));
            print::note(format_args!(
                "Within {valid}, run `{} --join=TOKEN` with this token:",
                kind.command()
            ));
        }
        Ok(print::result(as_json, &json!(created), &created.token)?)
    })
}

fn row(token: TokenInfo) -> [String; 5] {
    let used = token.uses.map_or_else(|| token.used.to_string(), |uses| format!("{}/{uses}", token.used));
    let user = token.user.map(|User { name, role, path }| match role {
        Some(role) => format!("{name} {role} {path}"),
        None => name,
    });
    [token.id, token.kind.to_string(), utc(token.until), used, user.unwrap_or_else(|| "-".to_owned())]
}

fn list(flags: &Flags, _: &ArgMatches) -> CommandResult {
    let as_json = flags.json()?;
    let api = ClusterApi::connect(flags)?;
    run_async(async {
        let tokens: Vec<TokenInfo> = api.get(PATH).await?;
        if as_json {
            return Ok(print::json(&json!(tokens))?);
        }
        let mut table = TextTable::new(&["ID", "KIND", "EXPIRES", "USED", "USER"]);
        tokens.into_iter().for_each(|token| table.row(row(token)));
        Ok(table.print()?)
    })
}

fn revoke(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let text = matches.get_one::<String>("id").map_or("", |text| text.trim());
    let id = text.parse::<JoinToken>().map_or_else(|_| text.to_ascii_lowercase(), |token| token.id());
    // A mistyped token must not end up in a URL, and thereby in the audit log.
    if id.is_empty() || !id.chars().all(|c| c.is_ascii_hexdigit()) {
        return Err(usage("expected an id from `tepui token list`, or a whole token"));
    }
    let as_json = flags.json()?;
    let api = ClusterApi::connect(flags)?;
    run_async(async {
        let token: TokenInfo = api.delete(&format!("{PATH}/{id}")).await?;
        Ok(print::result(as_json, &json!(token), &format!("{id}: revoked"))?)
    })
}
