//! `tepui claim …`: the host names, ports, VIPs, service and DNS names that belong to top-level paths.

use anyhow::Context as _;
use clap::{Arg, ArgMatches, Command};
use client::{ClaimList, ClaimRow, WithJson, parse};
use command_line::connection::{self, with_master};
use command_line::flags::{FlagSet, Flags};
use command_line::group::{self, Member};
use command_line::invocation::{CommandError, CommandResult, Invocation, failed, finish, usage};
use command_line::print;
use routing::claims::Claim;
use sdk::http::{HttpRequest, HttpResponse};
use serde_json::json;

const COMMANDS: &[Member] = &[
    Member { name: "list", flags: FLAGS, describe: describe_list, run: list },
    Member { name: "share", flags: FLAGS, describe: describe_share, run: |f, m| change(f, m, "share") },
    Member { name: "release", flags: FLAGS, describe: describe_release, run: |f, m| change(f, m, "release") },
];
const FLAGS: FlagSet = FlagSet::of::<connection::MasterClientFlags>();
const PATH: &str = "/claims";

pub fn describe(command: Command) -> Command {
    group::describe(command, "List, share and release the host names, ports and VIPs of teams", COMMANDS)
}

pub fn run(invocation: &Invocation, matches: &ArgMatches) -> CommandResult {
    group::run(invocation, matches, COMMANDS)
}

fn send(flags: &Flags, request: &HttpRequest) -> Result<HttpResponse, CommandError> {
    with_master(flags, async |master| Ok(master.send(request, "claims").await?))
}

fn name_argument() -> Arg {
    Arg::new("claim").required(true).value_name("KIND:NAME").help("The claim, such as host:shop.example")
}

/// Runs `tepui claim share` or `tepui claim release`. `verb` is that subcommand, and also the key in the request body.
fn change(flags: &Flags, matches: &ArgMatches, verb: &str) -> CommandResult {
    let as_json = flags.json()?;
    let name = matches.get_one::<String>("claim").map_or("", String::as_str).parse::<Claim>();
    let name = name.map_err(|invalid| usage(invalid.to_string()))?;
    let path = matches.get_one::<String>("path");
    let body = json!({verb: {"name": name, "path": path}});
    send(flags, &client::json_request(PATH, &body))?;
    let text = format!("{verb}d: {name} {}", path.map_or("", String::as_str));
    finish(print::result(as_json, &body, &print::visible(text.trim_end())))
}

fn describe_list(command: Command) -> Command {
    command.about("List the claims at the paths that you may view")
}

fn list(flags: &Flags, _: &ArgMatches) -> CommandResult {
    let as_json = flags.json()?;
    let answer = send(flags, &HttpRequest::get(PATH))?;
    let list: WithJson<ClaimList> = parse(&answer.body).context("unexpected response").map_err(failed)?;
    let cells = |row: &ClaimRow| [row.name.clone(), row.path.clone(), row.source.clone()];
    let mut rows: Vec<_> = list.claims.iter().map(cells).collect();
    rows.sort();
    let mut table = print::TextTable::new(&["CLAIM", "PATH", "SOURCE"]);
    rows.into_iter().for_each(|row| table.row(row));
    finish(if as_json { print::json(&list.json) } else { table.print() })
}

fn describe_share(command: Command) -> Command {
    let path = Arg::new("path").required(true).value_name("PATH");
    let path = path.help("Top-level path to share the claim with, such as /blog");
    command
        .about("Allow a top-level path to use a name that is taken or reserved")
        .args([name_argument(), path])
}

fn describe_release(command: Command) -> Command {
    let path = Arg::new("path").value_name("PATH");
    let path = path.help("Path to release the claim from. Default: all paths that you may edit");
    command
        .about("Release a path's claim on a name; its tasks get no more traffic for that name")
        .args([name_argument(), path])
}
