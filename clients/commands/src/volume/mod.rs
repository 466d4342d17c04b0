//! `tepui volume …`: manages persistent and named volumes, one file for each command.
//!
//! [`stack::volumes`] lists and copies them. This module adds the flags, the questions, and the names that users give.

pub(crate) mod backup;
mod backups;
mod create;
mod delete;
mod dependents;
pub(crate) mod directories;
mod export;
mod forget;
mod from_backup;
mod images;
mod import;
mod list;
mod lookup;
mod purge;
pub(crate) mod quota;
mod relocate;
mod restore;
pub(crate) mod schedule;
mod session;
pub(crate) mod sources;
mod target;

use std::collections::BTreeSet;

use anyhow::bail;
use clap::{Arg, ArgMatches, Command};
use client::{AgentClient, Master};
use command_line::flags::Flags;
use command_line::group::{self, Member, members};
use command_line::invocation::{CommandResult, Invocation};
use command_line::print::visible;
use model::overview::VolumeState;
use security::access::Path;
use stack::rollout::volumes::post;
use stack::volumes::{Kind, Volume, users};

pub(crate) use session::{CommandSession, confirm};
pub use target::read_target;

const COMMANDS: &[Member] = members![
    list, create, delete, restore, purge, forget, export, import, relocate as "move", backup, backups, schedule, target,
    quota
];

pub fn describe(command: Command) -> Command {
    group::describe(command, "List, back up, restore, move and delete named and persistent volumes", COMMANDS)
}

pub fn run(invocation: &Invocation, matches: &ArgMatches) -> CommandResult {
    group::run(invocation, matches, COMMANDS)
}

fn volume_argument() -> Arg {
    Arg::new("volume")
        .required(true)
        .value_name("VOLUME")
        .help("ID or VOLUME from `tepui volume list`, or VOLUME@HOST")
}

fn volume_of(matches: &ArgMatches) -> &str {
    matches.get_one::<String>("volume").map_or("", |text| text.trim())
}

async fn change_trash(agent: &AgentClient, query: &str) -> anyhow::Result<()> {
    post(agent, format!("/api/trash?{query}")).await
}

/// Whether a volume is a named one outside of the trash, which can't be restored or purged.
fn is_live_named(volume: &Volume) -> bool {
    volume.kind == Kind::Named && volume.state != VolumeState::Trashed
}

/// The paths that a name may stand for. A plain name is in the user's team, as it is for the team's workloads.
async fn paths_for(master: &Master, name: &str) -> client::Result<Vec<String>> {
    let homes = if name.contains('/') { Vec::new() } else { master.default_paths().await? };
    if homes.is_empty() || homes.iter().any(Path::is_root) {
        return Ok(vec![format!("/{}", name.trim_start_matches('/'))]);
    }
    let paths: BTreeSet<String> = homes.iter().map(|home| format!("{}/{name}", home.top_level())).collect();
    Ok(paths.into_iter().collect())
}

/// Whether `place` is one of `paths`, or lies below one.
fn is_below(paths: &[String], place: &str) -> bool {
    paths.iter().any(|path| {
        place
            .strip_prefix(path.trim_end_matches('/'))
            .is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    })
}

/// A line for each current volume of the apps, jobs and stacks at these paths.
fn list_below(volumes: &[Volume], paths: &[String]) -> String {
    let is_at_paths = |volume: &&Volume| {
        ![VolumeState::Trashed, VolumeState::Replaced].contains(&volume.state)
            && (is_below(paths, &volume.volume)
                || users::workloads(volume).iter().any(|path| is_below(paths, path)))
    };
    let lines = volumes
        .iter()
        .filter(is_at_paths)
        .map(|volume| visible(&format!("  {} on {}", volume.volume, volume.host)));
    Vec::from_iter(lines).join("\n")
}

/// The only volume with this id, persistence id or name, which `@HOST` may follow. Of several, those that the command
/// can use count.
async fn find<'a>(
    flags: &Flags,
    master: &Master,
    volumes: &'a [Volume],
    target: &str,
    is_usable: fn(&Volume) -> bool,
) -> anyhow::Result<&'a Volume> {
    let is_exact_name = volumes.iter().any(|volume| volume.volume == target);
    let parts = if is_exact_name { None } else { target.rsplit_once('@') };
    let name = parts.map_or(target, |(name, _)| name);
    let paths = paths_for(master, name).await?;
    let agent = match parts {
        Some((_, host)) => match crate::agents::find(flags, master, host).await {
            Ok(agent) => agent.id,
            Err(error) if error.downcast_ref::<client::Error>().is_some_and(|why| !why.is_unavailable()) => {
                return Err(error);
            }
            // The agent may have left, or be hidden from this user.
            Err(_) => host.to_owned(),
        },
        None => String::new(),
    };

    let matches = |volume: &&Volume| {
        let has_id = volume.id.eq_ignore_ascii_case(name)
            || volume.record.as_ref().is_some_and(|record| record.id == name);
        (has_id || volume.volume == name || paths.contains(&volume.volume))
            && parts
                .is_none_or(|(_, host)| volume.host.eq_ignore_ascii_case(host) || volume.agent_id == agent)
    };
    let mut matching: Vec<&Volume> = volumes.iter().filter(matches).collect();
    if matching.iter().copied().any(is_usable) {
        matching.retain(|volume| is_usable(volume));
    }

    let below = list_below(volumes, &paths);
    match matching[..] {
        [only] => Ok(only),
        [] if !below.is_empty() => {
            bail!("there is no volume '{}'; name one of these:\n{below}", visible(target))
        }
        [] => match volumes.iter().find(|volume| volume.volume.ends_with(&format!("/{target}"))) {
            Some(similar) => {
                bail!("there is no volume '{}'; did you mean {}?", visible(target), visible(&similar.volume))
            }
            None => bail!("there is no volume '{}'; see `tepui volume list`", visible(target)),
        },
        [first, ..] if matching.iter().all(|volume| volume.agent_id == first.agent_id) => {
            bail!("several volumes are named '{}'; give an ID from `tepui volume list`", visible(target))
        }
        _ => bail!(
            "several volumes are named '{}'; give an ID from `tepui volume list`, or add @HOST or @AGENT_ID",
            visible(target)
        ),
    }
}
