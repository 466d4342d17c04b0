//! `tepui access …`: manages permissions, one file for each command.

mod check;
mod grant;
pub(crate) mod job_guard;
mod list;
mod revoke;
pub(crate) mod sso_groups;
mod team;
mod token;

use std::process::ExitCode;
use std::str::FromStr;

use anyhow::{Context as _, bail};
use clap::{Arg, ArgMatches, Command};
use client::new_tokens::root_warning;
use client::{Master, decoration, json_request, view};
use command_line::connection::{Connection, with_master};
use command_line::flags::Flags;
use command_line::group::{self, Member, members};
use command_line::invocation::{CommandError, CommandResult, Invocation, usage};
use command_line::print::{self, visible};
use http::StatusCode;
use sdk::http::HttpRequest;
use security::access::{AccessChange, AccessRecord, Grant, Path};
use serde_json::{Value, json};

use crate::policy::fetch_grants;
use crate::token::api::TokenApi;

const COMMANDS: &[Member] = members![list, grant, revoke, check, team, token];

model::flags! {
    /// `--force` of the commands that change grants.
    pub struct ForceFlag {
        /// Make the change even if subscribed frameworks lose their rights.
        force: bool,
    }
}

pub fn describe(command: Command) -> Command {
    group::describe(command, "Grant roles to people, teams and tokens, and check permissions", COMMANDS)
        .after_help(
            "A role applies at a path of apps, jobs and Mesos roles, and below it; / is the whole \
         cluster.\n  \
         view   see apps, jobs, tasks, files and logs\n  \
         edit   also change and stop them, and open shells\n  \
         admin  also grant roles; at / also manage agents, quotas and servers\n\n\
         With `tepui server`, users have only the roles that you grant. `tepui master` and `tepui dev` \
         start with the grant 'everyone admin /', and other grants have no effect until it is revoked.",
        )
}

pub fn run(invocation: &Invocation, matches: &ArgMatches) -> CommandResult {
    group::run(invocation, matches, COMMANDS)
}

fn who_argument() -> Arg {
    Arg::new("who").required(true).value_name("WHO").help("Name of a user or token, team:NAME, or everyone")
}

fn role_argument() -> Arg {
    Arg::new("role").required(true).value_name("ROLE").help("view, edit or admin")
}

fn path_argument() -> Arg {
    Arg::new("path").value_name("PATH").help("Path such as /shop. Default: /, the whole cluster")
}

/// Parses a required argument.
fn parsed<T: FromStr<Err = String>>(matches: &ArgMatches, name: &str) -> Result<T, CommandError> {
    matches.get_one::<String>(name).map_or("", |text| text.trim()).parse().map_err(usage)
}

/// The `PATH` argument; `/` if it is left out.
pub(super) fn path_of(matches: &ArgMatches) -> Result<Path, CommandError> {
    match matches.get_one::<String>("path").map(|text| text.trim()) {
        // An unset variable of a script must not stand for the whole cluster.
        Some("") => Err(usage("the path is empty; the whole cluster is /")),
        text => Path::parse(text.unwrap_or("/")).map_err(usage),
    }
}

/// Sends a request to the master. If it refuses, the error is its own message.
fn send(flags: &Flags, request: &HttpRequest) -> Result<Value, CommandError> {
    with_master(flags, async |master| exchange(&master, request).await)
}

/// Sends a request about grants, and returns its JSON answer, or an error that explains the status.
async fn exchange(master: &Master, request: &HttpRequest) -> anyhow::Result<Value> {
    let answer = master.request(request).await?;
    client::Error::check_route(&answer, "grants")?;

    let (from, message) = (&answer.from, visible(&answer.message()));
    match answer.status {
        StatusCode::OK => serde_json::from_slice(&answer.body).with_context(|| format!("{from}: not JSON")),
        StatusCode::UNAUTHORIZED => bail!("{from}: {message}; give --credential or --token_file"),
        StatusCode::BAD_REQUEST | StatusCode::FORBIDDEN | StatusCode::CONFLICT => bail!("{message}"),
        status => bail!("{} at {from}: {status} {message}", request.path),
    }
}

/// Sends a change of the grants, prints `success_text`, and notes the tokens that have lost their access by it.
fn apply(flags: &Flags, change: &AccessChange, success_text: &str) -> CommandResult {
    let force_flag: ForceFlag = flags.typed();
    let (force, as_json) = (force_flag.force.get()?, flags.json()?);
    let request = json_request(&format!("/access?force={force}"), &json!(change));
    let api = TokenApi::of_masters(Connection::new(flags).masters()?);
    with_master(flags, async |master| {
        let tokens = Box::pin(api.issued_or_warn()).await;
        let grants = exchange(&master, &request).await?;
        print::result(as_json, &grants, &visible(success_text))?;
        note_if_open(&view(&grants));
        Box::pin(api.note_lost_access(&tokens, &[])).await;
        Ok(ExitCode::SUCCESS)
    })
}

/// Warns if a new grant has got no workload policy, and notes one that it has created.
fn report_policy(flags: &Flags, old_grants: &AccessRecord, grant: &Grant) -> Result<(), CommandError> {
    let Some(warning) = root_warning(old_grants, grant) else { return Ok(()) };
    let grants = with_master(flags, async |master| Ok(decoration(fetch_grants(&master).await)))?;
    let Some(grants) = grants else { return Ok(()) };

    let path = &grant.path;
    print::note(visible(&match grants.restrictions_at(path) {
        Some(_) => format!(
            "{path} belongs to no team, so it now has a restricted workload policy, but no quota. To lift the policy: \
             tepui policy set {path} --unrestricted"
        ),
        None => format!("warning: {warning}"),
    }));
    Ok(())
}

/// Prints a note if there are several grants, but the initial `everyone admin /` still makes the others ineffective.
fn note_if_open(grants: &AccessRecord) {
    if grants.rows.len() > 1 && grants.is_open() {
        print::note(
            "everyone is still admin of the whole cluster; revoke that with: tepui access revoke everyone",
        );
    }
}
