//! `tepui servers …`: lists and removes the servers of a cluster.

use anyhow::{Context as _, bail};
use authority::{ClusterView, HostInfo, ServerInfo};
use clap::{Arg, ArgAction, ArgMatches, Command};
use command_line::cluster_api::{ClusterApi, ClusterApiFlags};
use command_line::flags::{FlagSet, Flags};
use command_line::group::{self, Member};
use command_line::invocation::{CommandResult, Invocation, run_async};
use command_line::print::{self, TextTable};
use model::cluster_images::MISSING_PATH;
use serde_json::json;

const COMMANDS: &[Member] = &[
    Member {
        name: "list",
        flags: FlagSet::of::<ClusterApiFlags>(),
        describe: |command| command.about("List the servers, with their state and their storage role"),
        run: list,
    },
    Member {
        name: "remove",
        flags: FlagSet::of::<ClusterApiFlags>(),
        describe: |command| {
            command
                .about("Remove a server that is stopped or lost, and revoke its certificate")
                .arg(Arg::new("server").required(true).value_name("SERVER").help("Its address or name"))
                .arg(
                    Arg::new("force")
                        .long("force")
                        .action(ArgAction::SetTrue)
                        .help("Even if it may have the last copy of an image"),
                )
        },
        run: remove,
    },
];

pub fn describe(command: Command) -> Command {
    group::describe(command, "List and remove the servers of a cluster", COMMANDS)
}

pub fn run(invocation: &Invocation, matches: &ArgMatches) -> CommandResult {
    group::run(invocation, matches, COMMANDS)
}

fn list(flags: &Flags, _: &ArgMatches) -> CommandResult {
    let as_json = flags.json()?;
    let api = ClusterApi::connect(flags)?;
    run_async(async {
        let servers: Vec<ServerInfo> = api.get("/cluster/servers").await?;
        if as_json {
            return Ok(print::json(&json!(servers))?);
        }
        let mut table = TextTable::new(&["ADDRESS", "NAME", "STATE", "STORAGE"]);
        for server in servers {
            let state = match (server.is_reachable, server.is_leader) {
                (false, _) => "unreachable",
                (true, true) => "leader",
                (true, false) => "standby",
            };
            table.row([server.address.to_string(), server.name, state.to_owned(), server.storage]);
        }
        Ok(table.print()?)
    })
}

fn remove(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let target = matches.get_one::<String>("server").map_or("", |text| text.trim());
    let as_json = flags.json()?;
    let api = ClusterApi::connect(flags)?;

    run_async(async {
        let ClusterView { mut servers, .. } = api.get("/cluster/view").await?;
        servers.retain(|server| {
            target.parse() == Ok(server.address) || server.name.eq_ignore_ascii_case(target)
        });
        let address = match &servers[..] {
            [server] => server.address,
            [] => bail!(
                "no server has the address or name '{}'; see `tepui servers list`",
                target.escape_debug()
            ),
            _ => {
                bail!("several servers have the name '{target}'; give the address from `tepui servers list`")
            }
        };

        if !matches.get_flag("force") {
            let missing = api.get::<Vec<String>>(MISSING_PATH).await;
            let missing =
                missing.context("failed to look for the last copies of images (--force skips that)")?;
            if let Some(image) = missing.first() {
                bail!(
                    "{address} may have the last copy of {image}; start it until `tepui status` lists no missing images, \
                     push them again, or give --force"
                );
            }
        }

        let host: HostInfo = api.delete(&format!("/cluster/hosts/{address}?kind=server")).await?;
        let text = format!(
            "{address}: removed; the cluster's keys and any volumes are still on its disk. With a new token it can join again"
        );
        Ok(print::result(as_json, &json!(host), &text)?)
    })
}
