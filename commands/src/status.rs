//! `tepui status`: the state of a cluster of `tepui server` on one screen.
//!
//! The server that gets the request probes all others, so the command needs one address and no leader.

use std::process::ExitCode;

use authority::{Ensemble, Storage};
use clap::{ArgMatches, Command};
use client::status::{STATUS_PATH, Status, is_serving, span};
use command_line::cluster_api::{ClusterApi, ClusterApiFlags, Forbidden};
use command_line::flags::FlagSet;
use command_line::invocation::{CommandResult, Invocation, block_on, failed};
use command_line::logging::Level;
use command_line::print::{self, TextTable, visible};
use serde_json::json;

const FLAGS: FlagSet = FlagSet::of::<ClusterApiFlags>();

pub fn describe(command: Command) -> Command {
    FLAGS.add_to(command.about("Show the state of a cluster, and what needs attention")).after_help(
        "Exits with 1 if something needs attention. For a cluster without `tepui server`, use `tepui agents list`.",
    )
}

pub fn run(invocation: &Invocation, matches: &ArgMatches) -> CommandResult {
    let flags = invocation.flags(&FLAGS, matches, Level::Command)?;
    let as_json = flags.json()?;
    let cluster = ClusterApi::connect(&flags)?;
    let status: Status =
        block_on(async { cluster.get(STATUS_PATH).await.map_err(with_alternative).map_err(failed) })?;
    print::result(as_json, &json!(status), &screen(&status)).map_err(failed)?;
    Ok(if status.attention.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn with_alternative(error: anyhow::Error) -> anyhow::Error {
    if error.is::<Forbidden>() {
        anyhow::anyhow!("{error}; for your own workloads, use `tepui app list` and `tepui app explain APP`")
    } else {
        error
    }
}

pub fn screen(status: &Status) -> String {
    let mut table = TextTable::new(&["SERVER", "NAME", "STATE", "ZOOKEEPER"]);
    for server in &status.servers {
        let zookeeper = server.zookeeper.clone().unwrap_or_else(|| "-".to_owned());
        table.row([server.address.to_string(), server.name.clone(), server.state.clone(), zookeeper]);
    }
    let agents = status.agents.map(|agents| format!("{} of {} ready", agents.ready, agents.total));
    let certificate = status.next_certificate.as_ref().map(|first| {
        let left = span(first.until.saturating_sub(status.time));
        format!("valid for at least {left} ({})", first.address)
    });
    let backup = status.last_backup.as_ref().map(|backup| {
        let schedule = backup.interval.map(|seconds| format!(", every {}", span(seconds)));
        let age = span(status.time.saturating_sub(backup.time));
        format!("{age} ago on {}{}", backup.server, schedule.unwrap_or_default())
    });
    let mut lines = vec![table.text(usize::MAX)];
    for (name, value, missing) in [
        ("Leader:", status.leader.map(|leader| leader.to_string()), "none"),
        ("Storage:", Some(storage(status)), ""),
        ("Agents:", agents, "unknown"),
        ("Certificates:", certificate, "unknown"),
        ("Last backup:", backup, "never"),
    ] {
        lines.push(format!("{name:14}{}", visible(value.as_deref().unwrap_or(missing))));
    }
    let heading = if status.attention.is_empty() { "Nothing needs attention." } else { "Needs attention:" };
    lines.push(format!("\n{heading}"));
    lines.extend(status.attention.iter().map(|problem| format!("- {}", visible(problem))));
    lines.join("\n")
}

fn storage(status: &Status) -> String {
    match &status.storage {
        Storage::Embedded { server } => format!("embedded on {server}; high availability needs 3 servers"),
        Storage::Moving { from, .. } => format!("moving from {from} to ZooKeeper"),
        Storage::ZooKeeper { ensemble: Ensemble::External { url } } => format!("ZooKeeper at {url}"),
        Storage::ZooKeeper { ensemble: Ensemble::Own { members } } => {
            let states = status.servers.iter().filter_map(|server| server.zookeeper.as_deref());
            let serving = states.filter(|state| is_serving(state)).count();
            format!("ZooKeeper, {serving} of {} members serving", members.len())
        }
    }
}
