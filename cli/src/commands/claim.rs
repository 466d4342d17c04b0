//! `tepui claim …`: the host names, ports, VIPs, service and DNS names that belong to top-level paths.

use std::process::ExitCode;

use anyhow::Context as _;
use clap::{Arg, ArgMatches, Command};
use routing::claims::Claim;
use sdk::http::{HttpRequest, HttpResponse};
use serde_json::{Value, json};

use super::group::{self, Member, members};
use super::task::with_cluster;
use crate::context::{CommandError, CommandResult, Invocation, failed, usage};
use crate::flags::{FlagSet, Flags};
use crate::{api, print};

const COMMANDS: &[Member] = members![list, share, release];
const COMMON_FLAGS: FlagSet = FlagSet::of::<api::MasterClientFlags>();
/// Path of the claims in the master's API.
const PATH: &str = "/claims";

pub fn describe(command: Command) -> Command {
    group::describe(command, "List, share and release the host names, ports and VIPs of teams", COMMANDS)
}

pub fn run(invocation: &Invocation, matches: &ArgMatches) -> CommandResult {
    group::run(invocation, matches, COMMANDS)
}

fn send(flags: &Flags, request: &HttpRequest) -> Result<HttpResponse, CommandError> {
    with_cluster(flags, async |cluster| api::send(&cluster.http, &cluster.master, request, "claims").await)
}

fn name_argument() -> Arg {
    Arg::new("claim").required(true).value_name("KIND:NAME").help("The claim, such as host:shop.example")
}

/// Sends a change with the command's arguments.
fn change(flags: &Flags, matches: &ArgMatches, verb: &str) -> CommandResult {
    let as_json = flags.json()?;
    let name = matches.get_one::<String>("claim").map_or("", String::as_str).parse::<Claim>();
    let name = name.map_err(|invalid| usage(invalid.to_string()))?;
    let path = matches.get_one::<String>("path");
    let body = json!({verb: {"name": name, "path": path}});
    send(flags, &HttpRequest::post(PATH, wire::media::JSON, body.to_string().into()))?;
    let text = format!("{verb}d: {name} {}", path.map_or("", String::as_str));
    print::result(as_json, &body, &print::visible(text.trim_end())).map_err(failed)?;
    Ok(ExitCode::SUCCESS)
}

mod list {
    use super::*;

    pub(super) const FLAGS: FlagSet = COMMON_FLAGS;

    pub(super) fn describe(command: Command) -> Command {
        command.about("List the claims at the paths that you may view")
    }

    pub(super) fn run(flags: &Flags, _: &ArgMatches) -> CommandResult {
        let as_json = flags.json()?;
        let answer = send(flags, &HttpRequest::get(PATH))?;
        let all: Value =
            serde_json::from_slice(&answer.body).context("the answer is not JSON").map_err(failed)?;
        let cells = |row| ["name", "path", "source"].map(|field| api::text(row, field).to_owned());
        let mut rows: Vec<_> = api::list(&all, "claims").iter().map(cells).collect();
        rows.sort();
        let mut table = print::TextTable::new(&["CLAIM", "PATH", "SOURCE"]);
        for row in rows {
            table.row(row);
        }
        if as_json { print::json(&all) } else { table.print() }.map_err(failed)?;
        Ok(ExitCode::SUCCESS)
    }
}

mod share {
    use super::*;

    pub(super) const FLAGS: FlagSet = COMMON_FLAGS;

    pub(super) fn describe(command: Command) -> Command {
        let path = Arg::new("path")
            .required(true)
            .value_name("PATH")
            .help("Top-level path that gets it, such as /blog");
        command
            .about("Let a top-level path use a name that is taken or reserved")
            .arg(name_argument())
            .arg(path)
    }

    pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
        change(flags, matches, "share")
    }
}

mod release {
    use super::*;

    pub(super) const FLAGS: FlagSet = COMMON_FLAGS;

    pub(super) fn describe(command: Command) -> Command {
        let path = Arg::new("path")
            .value_name("PATH")
            .help("Path that loses it; without one, all that you may edit");
        command
            .about("Take a name from a path; its tasks get no more traffic for it")
            .arg(name_argument())
            .arg(path)
    }

    pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
        change(flags, matches, "release")
    }
}
