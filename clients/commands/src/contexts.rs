//! `tepui context …` lists, selects and removes contexts, and `tepui login` creates them.

use std::net::IpAddr;
use std::path::Path;
use std::process::ExitCode;

use anyhow::{Context as _, anyhow};
use authority::{CiToken, JoinToken, Login, ServerAddress};
use clap::{Arg, ArgMatches, Command};
use client::context::{
    ClusterContext, ContextError, ContextName, ContextStore, LOCAL, Profile, TOKEN_VARIABLE,
};
use command_line::context::{ContextFlag, bypassing_address};
use command_line::flags::{FlagSet, Flags, JsonFlag};
use command_line::group::{self, Member};
use command_line::invocation::{CommandError, CommandResult, Invocation, block_on, failed, usage};
use command_line::print::{self, TextTable, utc, visible};
use coordination::HostPort;
use serde_json::{Value, json};

model::flags! {
    pub struct UseFlags {
        /// Reach the cluster at this HOST[:PORT] from now on, such as a DNS name or a tunnel; comma-separated for several.
        server: Option<String>,
        json: JsonFlag,
    }
}

const COMMANDS: &[Member] = &[
    Member {
        name: "list",
        flags: FlagSet::of::<JsonFlag>(),
        describe: |command| command.about("List the contexts; * marks the current one"),
        run: list,
    },
    Member {
        name: "use",
        flags: FlagSet::of::<UseFlags>(),
        describe: |command| {
            command.about("Select the cluster that commands use").arg(
                name_argument().help("A context, or local for a cluster on this host such as `tepui dev`"),
            )
        },
        run: select,
    },
    Member {
        name: "delete",
        flags: FlagSet::of::<JsonFlag>(),
        describe: |command| {
            command
                .about("Delete a context and its credentials from this host")
                .arg(name_argument().help("The context"))
        },
        run: remove,
    },
    Member {
        name: "token",
        flags: FlagSet::of::<ContextFlag>(),
        describe: |command| command.about("Print your JWT, for the console's sign-in page or for curl"),
        run: print_token,
    },
];

pub fn describe(command: Command) -> Command {
    group::describe(command, "List, select and delete the clusters that you have logged in to", COMMANDS)
}

pub fn run(invocation: &Invocation, matches: &ArgMatches) -> CommandResult {
    group::run(invocation, matches, COMMANDS)
}

fn name_argument() -> Arg {
    Arg::new("name").required(true).value_name("NAME")
}

fn invalid_name(why: wire::InvalidInput) -> CommandError {
    usage(why.to_string())
}

fn name_text(matches: &ArgMatches) -> &str {
    matches.get_one::<String>("name").map_or("", |name| name.trim())
}

/// The contexts that can be read. The others are reported.
fn read_all(store: &ContextStore) -> Result<Vec<ClusterContext>, ContextError> {
    let report = |error: &ContextError| print::note(format_args!("warning: {}", model::error_chain(error)));
    Ok(store.names()?.iter().filter_map(|name| store.read(name).inspect_err(report).ok()).collect())
}

fn list(flags: &Flags, _: &ArgMatches) -> CommandResult {
    let store = ContextStore::open().map_err(failed)?;
    let current = store.current().map_err(failed)?;

    let mut table = TextTable::new(&["CURRENT", "NAME", "USER", "EXPIRES", "SERVERS"]);
    let mark = |is_current| if is_current { "*" } else { "" }.to_owned();
    let mut rows = Vec::new();
    for context in read_all(&store).map_err(failed)? {
        let is_current = current.as_ref() == Some(&context.name);
        let name = context.name.to_string();
        let Profile { user, until, view, external, .. } = &context.profile;
        let servers: Vec<String> = view.addresses().iter().map(ToString::to_string).collect();
        rows.push(json!({
            "name": name, "current": is_current, "user": user, "until": until, "servers": servers,
            "external_addresses": external,
            "ca_file": context.ca_file().to_string_lossy(), "token_file": context.token_file().to_string_lossy(),
        }));
        let servers: Vec<String> = external.iter().map(ToString::to_string).chain(servers).collect();
        table.row([mark(is_current), name, user.clone(), utc(*until), servers.join(",")]);
    }

    rows.push(json!({ "name": LOCAL, "current": current.is_none() }));
    table.row([
        mark(current.is_none()),
        LOCAL.to_owned(),
        "-".to_owned(),
        "-".to_owned(),
        "127.0.0.1".to_owned(),
    ]);

    if flags.json()? { print::json(&Value::Array(rows)) } else { table.print() }.map_err(failed)?;
    Ok(ExitCode::SUCCESS)
}

/// `tepui context use`: makes a context the current one. The local cluster is stored as no current context.
fn select(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let as_json = flags.json()?;
    let text = name_text(matches);
    let name: Option<ContextName> =
        (text != LOCAL).then(|| text.parse()).transpose().map_err(invalid_name)?;
    let store = ContextStore::open().map_err(failed)?;
    let UseFlags { server, .. } = flags.typed();
    if let Some(name) = &name {
        let mut context = store.read(name).map_err(failed)?;
        if let Some(servers) = server.parse(ServerAddress::parse_list)? {
            block_on(async { context.set_addresses(&servers).await.map_err(failed) })?;
        }
        warn_of_bypass(flags);
    } else {
        server.refuse("the local context has no address; give --master to each command")?;
    }
    store.set_current(name.as_ref()).map_err(failed)?;
    print::result(as_json, &json!({ "name": text }), &format!("the current context is {text}"))
        .map_err(failed)?;
    Ok(ExitCode::SUCCESS)
}

fn remove(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let as_json = flags.json()?;
    let name: ContextName = name_text(matches).parse().map_err(invalid_name)?;
    let store = ContextStore::open().map_err(failed)?;
    store.remove(&name).map_err(failed)?;
    if store.current().is_ok_and(|current| current.as_ref() == Some(&name)) {
        print::note("that was the current context; select another one, or local, with `tepui context use`");
    }
    print::result(as_json, &json!({ "name": name.to_string() }), &format!("{name}: removed"))
        .map_err(failed)?;
    Ok(ExitCode::SUCCESS)
}

fn print_token(flags: &Flags, _: &ArgMatches) -> CommandResult {
    let missing =
        || failed(anyhow!("no context is in use; run `tepui login --join=TOKEN`, or give --context"));
    let jwt = flags.context.as_ref().ok_or_else(missing)?.jwt().map_err(failed)?;
    print::line(&jwt).map_err(failed)?;
    Ok(ExitCode::SUCCESS)
}

/// Warns if an explicit address or the token variable takes precedence over the context.
fn warn_of_bypass(flags: &Flags) {
    let token = std::env::var_os(TOKEN_VARIABLE).map(|_| TOKEN_VARIABLE.to_owned());
    if let Some(source) = bypassing_address(flags).or(token) {
        print::note(format_args!("warning: commands don't use the context while {source} is set"));
    }
}

/// Redeems a user token, stores the credentials as a context and selects it. `servers` replace the token's addresses.
pub fn log_in(flags: &Flags, token: &str, servers: Option<Vec<ServerAddress>>) -> CommandResult {
    let wanted = flags.typed::<ContextFlag>().context.parse(str::parse)?;
    let text = authority::token::read_text(token).map_err(failed)?;
    if let Ok(token) = text.parse::<CiToken>() {
        return log_in_program(flags, &CiToken { servers: servers.unwrap_or(token.servers), ..token });
    }
    let mut token: JoinToken = text.parse().map_err(failed)?;
    if let Some(servers) = servers {
        token.set_servers(servers);
    }
    let new = NewContext {
        wanted,
        fingerprint: token.fingerprint.clone(),
        token_id: Some(token.id()),
        gateways: token.endpoints(),
    };
    add(flags, new, async |ca_file| Ok(authority::login(&token, ca_file).await?))
}

/// Stores a program's token as a context, and selects it.
pub fn log_in_program(flags: &Flags, token: &CiToken) -> CommandResult {
    let wanted = flags.typed::<ContextFlag>().context.parse(str::parse)?;
    let new = NewContext {
        wanted,
        fingerprint: token.fingerprint.clone(),
        token_id: None,
        gateways: token.endpoints(),
    };
    add(flags, new, async |ca_file| {
        let session = token.connect().await?;
        atomic_file::write(ca_file, session.ca)
            .with_context(|| format!("failed to write {}", ca_file.display()))?;
        Ok(session.login)
    })
}

/// What is known about a context before the login.
pub struct NewContext {
    pub wanted: Option<ContextName>,
    /// The fingerprint of the cluster's CA.
    pub fingerprint: String,
    /// None with SSO.
    pub token_id: Option<String>,
    /// The addresses at which the login is tried.
    pub gateways: Vec<HostPort>,
}

/// Stores the result of `login` as a context, and selects it. `login` writes the CA certificate to the given path.
pub fn add(
    flags: &Flags,
    new: NewContext,
    login: impl AsyncFnOnce(&Path) -> anyhow::Result<Login>,
) -> CommandResult {
    let store = ContextStore::open().map_err(failed)?;
    let contexts = read_all(&store).map_err(failed)?;
    let context = match contexts
        .iter()
        .find(|context| Some(&context.profile.token_id) == new.token_id.as_ref())
    {
        Some(ClusterContext { name, .. }) if new.wanted.as_ref().is_some_and(|wanted| wanted != name) => {
            return Err(failed(anyhow!(
                "this token has already made the context '{name}'; use that name, or log in with a new token"
            )));
        }
        Some(context) => repeat_login(context.clone(), new.gateways)?,
        None => create(&store, &contexts, new, login)?,
    };

    store.set_current(Some(&context.name)).map_err(failed)?;
    warn_of_bypass(flags);
    let ClusterContext { name, profile, .. } = &context;
    let text =
        format!("logged in as {} until {}; the current context is {name}", profile.user, utc(profile.until));
    print::line(&visible(&text)).map_err(failed)?;
    Ok(ExitCode::SUCCESS)
}

/// Handles a login with a token that `context` has already redeemed: only the addresses can change.
fn repeat_login(
    mut context: ClusterContext,
    gateways: Vec<HostPort>,
) -> Result<ClusterContext, CommandError> {
    if !gateways.iter().any(|gateway| context.profile.gateways().contains(gateway)) {
        let servers: Vec<_> = gateways.into_iter().map(ServerAddress::from).collect();
        block_on(async { context.set_addresses(&servers).await.map_err(failed) })?;
    }
    Ok(context)
}

/// Logs in and stores the result as a context. Fails if the wanted name belongs to another cluster.
fn create(
    store: &ContextStore,
    known: &[ClusterContext],
    new: NewContext,
    login: impl AsyncFnOnce(&Path) -> anyhow::Result<Login>,
) -> Result<ClusterContext, CommandError> {
    let NewContext { wanted, fingerprint, token_id, gateways } = new;
    let is_other_cluster = |context: &ClusterContext| {
        let ca = std::fs::read_to_string(context.ca_file()).unwrap_or_default();
        let known = authority::fingerprints(&ca);
        !known.is_empty() && !known.contains(&fingerprint)
    };
    if let Some(ClusterContext { name, .. }) =
        known.iter().find(|context| Some(&context.name) == wanted.as_ref() && is_other_cluster(context))
    {
        let remedy = format!("give another --context, or run `tepui context delete {name}`");
        return Err(failed(anyhow!("the context '{name}' belongs to another cluster; {remedy}")));
    }

    let taken_names = store.names().map_err(failed)?;
    let ca_file = store.staged_ca_file().map_err(failed)?;
    let login = block_on(async { login(&ca_file).await.map_err(failed) });
    let Login { name: user, jwt, until, view } =
        login.inspect_err(|_| drop(std::fs::remove_file(&ca_file)))?;

    // Without --context, only the same user's credentials for the same cluster are replaced.
    let same_login = known
        .iter()
        .find(|context| is_same_cluster(&context.profile.view, &view) && context.profile.user == user);
    let name = wanted.or_else(|| same_login.map(|context| context.name.clone()));
    let name = name.unwrap_or_else(|| free_name(&taken_names, view.addresses().first().copied()));

    let external = view.external_addresses(&gateways, view.settings.ports.gateway);
    let profile =
        Profile { user, until, token_id: token_id.unwrap_or_default(), view, preferred: None, external };
    store.insert(name, profile, &jwt, &ca_file).map_err(failed)
}

/// A rehearsal has the id of the cluster whose backup it has restored, but must not take over its context.
fn is_same_cluster(known: &authority::ClusterView, view: &authority::ClusterView) -> bool {
    known.id == view.id && known.is_rehearsal() == view.is_rehearsal()
}

/// `default`, else the server's address, else `default-2` and so on.
fn free_name(taken: &[ContextName], server: Option<IpAddr>) -> ContextName {
    let numbered = (2..=taken.len() + 2).map(|number| format!("default-{number}"));
    let names =
        ["default".to_owned()].into_iter().chain(server.map(|server| server.to_string())).chain(numbered);
    names
        .filter_map(|name| name.parse().ok())
        .find(|name| !taken.contains(name))
        .expect("more names than are taken")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rehearsal_is_another_cluster_than_production() {
        let storage = json!({"phase": "embedded", "server": "10.0.0.1"});
        let view = json!({"id": "c", "generation": 1, "version": 1, "servers": [], "storage": storage});
        let production: authority::ClusterView = serde_json::from_value(view).unwrap();
        let mut restored = authority::ClusterView { generation: 2, ..production.clone() };
        assert!(is_same_cluster(&production, &restored));
        restored.rehearsal = Some(authority::Rehearsal::default());
        assert!(!is_same_cluster(&production, &restored));
    }

    #[test]
    fn new_context_never_overwrites_an_existing_one() {
        let mut taken = Vec::new();
        for expected in ["default", "10.0.0.1", "default-2", "default-3"] {
            let name = free_name(&taken, Some([10, 0, 0, 1].into()));
            assert_eq!(name.to_string(), expected);
            taken.push(name);
        }
    }
}
