//! `tepui marathon import`: creates the apps, pods and groups of another Marathon in a running one.

use std::collections::BTreeSet;
use std::process::ExitCode;

use anyhow::{Context as _, anyhow, bail};
use clap::{Arg, ArgMatches, Command};
use client::{Group, Marathon};
use command_line::connection::{self, Connection, MarathonFlag};
use command_line::flags::FlagSet;
use command_line::input::read_up_to;
use command_line::invocation::{
    CommandError, CommandResult, Invocation, block_on, failed, provide_tls, usage,
};
use command_line::logging::Level;
use command_line::print::{self, TextTable};
use coordination::HostPort;
use http::header::AUTHORIZATION;
use http::{Method, Uri};
use sdk::http::{HttpClient, HttpRequest};
use security::ClientTls;
use security::credentials::parse_login;
use serde_json::json;

use super::exported::Exported;

model::flags! {
    pub struct ImportFlags {
        marathon: MarathonFlag,
        /// Only validate each app; create nothing.
        dry_run: bool,
        json: connection::JsonFlag,
        connection: connection::ConnectionFlags,
    }
}

const TABLE: FlagSet = FlagSet::of::<ImportFlags>();

/// Size limit of a file: 10,000 apps with all their tasks.
const MAX_FILE: usize = 256 << 20;

const REFUSED: &str = "refused";

/// Result for an app, a group or another entry of the file.
#[derive(serde::Serialize)]
struct Outcome {
    id: String,
    /// `created`, `exists` if it was left unchanged, `accepted` in a dry run, or `refused`.
    result: &'static str,
    reason: String,
}

pub fn describe() -> Command {
    let source = Arg::new("source").value_name("FILE|URL").help(
        "Another Marathon's response to GET /v2/groups or /v2/apps: a file, or the URL of that Marathon, such as \
         http://user:password@host:8080. Standard input when left out",
    );
    let about = "Create the apps, pods and groups of another Marathon in a running one";
    TABLE.add_to(Command::new("import").about(about)).arg(source)
}

/// Creates the apps and groups, and prints the result for each.
pub fn run(invocation: &Invocation, matches: &ArgMatches) -> CommandResult {
    // The files in /etc/marathon are for the scheduler, not for this command.
    let invocation = invocation.by_own_name();
    let flags = invocation.flags(&TABLE, matches, Level::Command)?;
    let own: ImportFlags = flags.typed();
    provide_tls();
    let (marathon, tls) = (Connection::new(&flags).marathon()?, Connection::new(&flags).tls()?);
    let (as_json, is_dry) = (flags.json()?, own.dry_run.get()?);
    let source = matches.get_one::<String>("source").map_or("-", String::as_str);
    let outcomes = block_on(async {
        let (name, bytes) = match source.starts_with("http://") || source.starts_with("https://") {
            true => download(source, tls).await.map_err(failed)?,
            false => read(source)?,
        };
        let exported = Exported::read(&bytes).map_err(|why| failed(anyhow!("{name}: {why}")))?;
        let outcomes = import(&marathon, exported, is_dry).await.map_err(failed)?;
        if outcomes.is_empty() {
            Err(failed(anyhow!("{name}: it contains no apps or groups")))
        } else {
            Ok(outcomes)
        }
    })?;
    if as_json {
        print::json(&json!(outcomes)).map_err(failed)?;
    } else {
        let mut table = TextTable::new(&["ID", "RESULT", "REASON"]);
        for Outcome { id, result, reason } in &outcomes {
            table.row([id.clone(), (*result).to_owned(), reason.clone()]);
        }
        table.print().map_err(failed)?;
    }
    match outcomes.iter().filter(|outcome| outcome.result == REFUSED).count() {
        0 => Ok(ExitCode::SUCCESS),
        refused => Err(failed(anyhow!("{refused} of {} were refused", outcomes.len()))),
    }
}

/// Reads a file. Returns its name for messages and its content.
fn read(path: &str) -> Result<(String, Vec<u8>), CommandError> {
    let name = if path == "-" { "standard input" } else { path };
    let unread = |error| format!("{name}: can't be read: {error}; the URL of a Marathon begins with http://");
    let bytes = read_up_to(path, MAX_FILE as u64).map_err(|error| usage(unread(error)))?;
    if bytes.len() > MAX_FILE {
        return Err(failed(anyhow!("{name}: larger than the limit of {} MB", MAX_FILE >> 20)));
    }
    Ok((name.to_owned(), bytes))
}

/// Downloads a response of another Marathon. Returns its URL for messages and the content.
async fn download(url: &str, tls: Option<ClientTls>) -> anyhow::Result<(String, Vec<u8>)> {
    // Messages don't repeat credentials.
    let (_, shown) = url.rsplit_once('@').unwrap_or(("", url));
    let url: Uri = url.parse().with_context(|| format!("{shown}: not a URL"))?;
    let is_tls = url.scheme_str() == Some("https");
    if is_tls && tls.is_none() {
        bail!(
            "{shown}: https needs --ssl_enabled and --ssl_ca_file; or let another program fetch it: curl {shown} | \
             tepui marathon import"
        );
    }
    let host = url.host().unwrap_or_default().trim_matches(['[', ']']).to_owned();
    let to = HostPort { host, port: url.port_u16().unwrap_or(if is_tls { 443 } else { 80 }) };
    let path = url.path_and_query().map(ToString::to_string).filter(|path| path != "/");
    let request = HttpRequest::get(path.unwrap_or_else(|| "/v2/groups".to_owned()));
    let mut request = HttpRequest { limit: MAX_FILE, ..request };
    if let Some((login, _)) = url.authority().and_then(|authority| authority.as_str().rsplit_once('@')) {
        let login = wire::query::decode(login, false).and_then(|login| parse_login(&login).ok());
        let login = login.with_context(|| format!("{shown}: expected user:password before the @"))?;
        request = request.header(AUTHORIZATION, &login.basic());
    }
    let answer = HttpClient::secured(tls.filter(|_| is_tls), None).send_request(&to, &request).await?;
    if !answer.status.is_success() {
        bail!("{to}: {} {}", answer.status, answer.message());
    }
    Ok((to.to_string(), answer.body.to_vec()))
}

async fn import(marathon: &Marathon, exported: Exported, is_dry: bool) -> anyhow::Result<Vec<Outcome>> {
    // Also checks that Marathon responds and accepts the credentials.
    let there: Group =
        marathon.get("/v2/groups?embed=group.groups&embed=group.apps&embed=group.pods").await?;
    let mut known = BTreeSet::new();
    add_ids(&there, &mut known);
    let groups = exported.groups.into_iter().map(|(id, group)| (id, "/v2/groups", group));
    let apps = exported.apps.into_iter().map(|(id, app)| (id, "/v2/apps", app));
    let pods = exported.pods.into_iter().map(|(id, pod)| (id, "/v2/pods", pod));
    let mut outcomes = Vec::new();
    // Groups come first, because apps may depend on them.
    for (id, path, definition) in groups.chain(apps).chain(pods) {
        let result = if known.contains(id.as_str()) {
            Ok("exists")
        } else if is_dry && path == "/v2/pods" {
            let place = format!("{path}{}?dryRun=true&force=true", client::escape(id.as_str()));
            marathon.send(Method::POST, &place, Some(&definition)).await.map(|_| "accepted")
        } else if is_dry {
            // A dry run of a change of the parent group, as if it contained nothing else.
            let group =
                id.parent().filter(|group| !group.is_root()).map(|group| client::escape(group.as_str()));
            let place = format!("/v2/groups{}?dryRun=true&force=true", group.unwrap_or_default());
            let change = if path == "/v2/apps" {
                json!({"apps": [definition]})
            } else {
                json!({"groups": [definition]})
            };
            marathon.send(Method::PUT, &place, Some(&change)).await.map(|_| "accepted")
        } else {
            marathon.send(Method::POST, path, Some(&definition)).await.map(|_| "created")
        };
        outcomes.push(Outcome::new(id.to_string(), result.map_err(Into::into)));
    }
    let refused = exported.refused.into_iter().map(|(what, why)| Outcome::new(what, Err(anyhow!(why))));
    outcomes.extend(refused);
    Ok(outcomes)
}

fn add_ids<'a>(group: &'a Group, ids: &mut BTreeSet<&'a str>) {
    let members = group.apps.iter().chain(&group.pods);
    ids.extend(members.map(|one| one.id.as_str()).chain([group.id.as_str()]));
    group.groups.iter().for_each(|group| add_ids(group, ids));
}

impl Outcome {
    fn new(id: String, result: anyhow::Result<&'static str>) -> Outcome {
        match result {
            Ok(result) => Outcome { id, result, reason: String::new() },
            Err(error) => {
                // One line, with paths relative to the app.
                let why = format!("{error:#}").replace("/apps(0)", "").replace("/groups(0)", "");
                let reason = why.lines().map(str::trim).collect::<Vec<_>>().join(" ");
                Outcome { id, result: REFUSED, reason }
            }
        }
    }
}
