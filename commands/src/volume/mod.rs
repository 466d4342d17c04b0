//! `tepui volume …`: manages persistent and named volumes, one file for each command.
//!
//! The master knows which persistent volumes exist, and Marathon which of them belong to apps. Each agent knows its
//! named volumes and its trash.

mod create;
mod delete;
mod list;
mod named;
mod purge;
mod restore;

use std::collections::BTreeMap;

use anyhow::{Context as _, bail};
use api::labels::{FRAMEWORK_LABEL, RESERVATION_LABEL};
use clap::{Arg, ArgMatches, Command};
use client::{AgentClient, Framework, Marathon, Master, Trash, TrashEntry, Volumes, parse};
use command_line::group::{self, Member, members};
use command_line::invocation::{CommandResult, Invocation};
use command_line::print::{self, visible};
use http::StatusCode;
use hyper::body::Bytes;
use model::overview::Reservation;
use sdk::http::HttpRequest;
use security::access::Path;
use tokio::task::JoinSet;
use wire::media;

use super::reservation;
pub(super) use named::{change as change_named, paths_on};

const COMMANDS: &[Member] = members![list, create, delete, restore, purge];
const ORPHANED: &str = "orphaned";
const TRASHED: &str = "trashed";
/// Maximum number of agents whose volumes are listed in parallel.
const MAX_PARALLEL: usize = 64;

pub fn describe(command: Command) -> Command {
    group::describe(command, "List, delete, restore and purge named and persistent volumes", COMMANDS)
}

pub fn run(invocation: &Invocation, matches: &ArgMatches) -> CommandResult {
    group::run(invocation, matches, COMMANDS)
}

fn volume_argument() -> Arg {
    Arg::new("volume").required(true).value_name("VOLUME").help("ID or VOLUME from `tepui volume list`")
}

fn volume_of(matches: &ArgMatches) -> &str {
    matches.get_one::<String>("volume").map_or("", |text| text.trim())
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, serde::Serialize)]
#[serde(rename_all = "lowercase")]
enum Kind {
    #[default]
    Persistent,
    Named,
}

/// A volume that exists, or is in the trash.
#[derive(Clone, Debug, Default, serde::Serialize)]
struct Volume {
    id: String,
    /// The persistence id, or the path of a named volume.
    volume: String,
    kind: Kind,
    state: String,
    /// The app that it belongs to.
    app: Option<String>,
    agent_id: String,
    host: String,
    role: String,
    /// In MB; 0 for a named volume, which has no size.
    size: f64,
    /// When it was destroyed, in seconds since the epoch.
    destroyed: Option<f64>,
    /// Root of its PATH or MOUNT disk, if it is in the trash.
    #[serde(skip)]
    disk: Option<String>,
    /// Marathon's id of its reservation, if it exists.
    #[serde(skip)]
    reservation: Option<String>,
}

fn label<'a>(row: &'a Reservation, key: &str) -> Option<&'a str> {
    row.labels.iter().find_map(|label| label.strip_prefix(key)?.strip_prefix('='))
}

/// Describes a volume that exists. `known` is Marathon's `/v2/volumes`, and `frameworks` the master's `/frameworks`.
fn describe_existing(row: &Reservation, known: &Volumes, frameworks: &[Framework]) -> Option<Volume> {
    let volume = row.volume.clone()?;
    let of_app = known.apps.iter().find_map(|app| {
        Some((app.id.as_str(), app.volumes.iter().find(|one| one.persistence_id == volume)?.state.as_str()))
    });
    let reservation = label(row, RESERVATION_LABEL);
    let framework = label(row, FRAMEWORK_LABEL).unwrap_or_default();
    let is_of_other = known.framework_id.as_deref() != Some(framework)
        && frameworks.iter().any(|one| one.id == framework && one.active);
    // Only a client that may see all apps gets the list of reservations.
    let is_unknown =
        reservation.zip(known.reservations.as_ref()).is_some_and(|(id, all)| all.iter().all(|one| one != id));
    let state = match of_app {
        Some((_, state)) => state,
        None if is_unknown && !is_of_other => ORPHANED,
        None if row.used_by.is_empty() => "unused",
        None => "in use",
    };
    Some(Volume {
        id: row.id.clone(),
        state: state.to_owned(),
        app: of_app.map(|(app, _)| app.to_owned()),
        agent_id: row.agent.clone(),
        host: row.hostname.clone(),
        role: row.role.clone(),
        size: row.amounts.strip_prefix("disk:").and_then(|size| size.parse().ok()).unwrap_or_default(),
        reservation: reservation.map(str::to_owned),
        volume,
        ..Volume::default()
    })
}

/// The records in an agent's trash. An older agent has none.
async fn fetch_trash(agent: &AgentClient) -> anyhow::Result<Vec<TrashEntry>> {
    let reply = agent.send(&HttpRequest::get("/trash")).await?;
    if reply.status == StatusCode::NOT_FOUND {
        return Ok(Vec::new());
    }
    anyhow::ensure!(reply.status.is_success(), "{} {}", reply.status, reply.message());
    Ok(parse::<Trash>(&reply.body).context("unexpected response")?.volumes)
}

async fn change_trash(agent: &AgentClient, query: &str) -> anyhow::Result<()> {
    post(agent, format!("/api/trash?{query}")).await
}

async fn post(agent: &AgentClient, path: String) -> anyhow::Result<()> {
    let reply = agent.send(&HttpRequest::post(path, media::JSON, Bytes::new())).await?;
    anyhow::ensure!(
        reply.status.is_success(),
        "agent {agent}: {} {}",
        reply.status,
        visible(&reply.message())
    );
    Ok(())
}

/// Fetches the volumes of all registered agents, with those in their trash.
async fn fetch_all(master: &Master, marathon: &Marathon) -> anyhow::Result<Vec<Volume>> {
    // Before Marathon's records, which a volume has before it exists. Otherwise a new one would look orphaned.
    let rows = reservation::fetch(master, "q", "").await?;
    let of_marathon: Vec<&str> = rows.iter().filter_map(|row| label(row, FRAMEWORK_LABEL)).collect();
    let mut known = Volumes::default();
    let mut frameworks = Vec::new();
    if !of_marathon.is_empty() {
        match marathon.get::<Volumes>("/v2/volumes").await {
            Ok(answer) => {
                known = answer;
                if of_marathon.iter().any(|id| known.framework_id.as_deref() != Some(*id)) {
                    frameworks = master.frameworks().await?;
                }
            }
            Err(error) => {
                print::note(format_args!("the apps of volumes are unknown: {}", model::error_chain(&error)));
            }
        }
    }
    let mut volumes: Vec<Volume> =
        rows.iter().filter_map(|row| describe_existing(row, &known, &frameworks)).collect();
    volumes.extend(fetch_from_agents(master).await?);
    volumes.sort_by(|a, b| (&a.host, &a.volume, &a.id).cmp(&(&b.host, &b.volume, &b.id)));
    Ok(volumes)
}

/// Fetches the named and trashed volumes of all registered agents, with a note for each that doesn't answer.
async fn fetch_from_agents(master: &Master) -> anyhow::Result<Vec<Volume>> {
    let mut volumes = Vec::new();
    for agents in master.agents().await?.chunks(MAX_PARALLEL) {
        let mut requests = JoinSet::new();
        for agent in agents {
            let client = master.client_for(agent)?;
            let place =
                Volume { agent_id: agent.id.clone(), host: agent.hostname.clone(), ..Volume::default() };
            requests.spawn(async move {
                let fetched = fetch_from_agent(&client, &place).await;
                fetched.with_context(|| {
                    format!("failed to list the named volumes and the trash on {}", place.host)
                })
            });
        }
        for fetched in requests.join_all().await {
            match fetched {
                Ok(own) => volumes.extend(own),
                Err(error) => print::note(visible(&format!("{error:#}"))),
            }
        }
    }
    Ok(volumes)
}

async fn fetch_from_agent(agent: &AgentClient, place: &Volume) -> anyhow::Result<Vec<Volume>> {
    let mut volumes = named::fetch(agent, place).await?;
    let entries = fetch_trash(agent).await?.into_iter().filter(|entry| !entry.is_restored);
    volumes.extend(entries.map(|entry| Volume {
        id: entry.id,
        volume: entry.volume,
        kind: if entry.is_named { Kind::Named } else { Kind::Persistent },
        state: TRASHED.to_owned(),
        role: entry.role,
        size: entry.size,
        destroyed: entry.destroyed,
        disk: entry.disk,
        ..place.clone()
    }));
    Ok(volumes)
}

/// Describes each named volume at a path or below it.
pub(super) async fn describe_named_at(master: &Master, path: &Path) -> anyhow::Result<Vec<String>> {
    let all = fetch_from_agents(master).await?.into_iter();
    let own = all.filter(|one| one.state != TRASHED && path.covers(&Path::of(&one.role)));
    Ok(own.map(|one| format!("volume {} on {}", one.volume, one.host)).collect())
}

/// For each of these named volumes that exists, the host names of its agents by their ids.
pub(super) async fn agents_with(
    master: &Master,
    paths: &[String],
) -> anyhow::Result<BTreeMap<String, BTreeMap<String, String>>> {
    let mut found: BTreeMap<_, BTreeMap<_, _>> = BTreeMap::new();
    for one in fetch_from_agents(master).await? {
        if is_live_named(&one) && paths.contains(&one.volume) {
            found.entry(one.volume).or_default().insert(one.agent_id, one.host);
        }
    }
    Ok(found)
}

/// Whether a volume is a named one outside of the trash, which can't be restored or purged.
fn is_live_named(volume: &Volume) -> bool {
    volume.kind == Kind::Named && volume.state != TRASHED
}

/// The only volume with this id, persistence id or path. Of several, those that the command can use count.
fn find<'a>(
    volumes: &'a [Volume],
    wanted: &str,
    is_usable: fn(&Volume) -> bool,
) -> anyhow::Result<&'a Volume> {
    let matches = |one: &&Volume| {
        one.id == wanted || one.volume == wanted || one.volume.strip_prefix('/') == Some(wanted)
    };
    let mut found: Vec<&Volume> = volumes.iter().filter(matches).collect();
    if found.iter().copied().any(is_usable) {
        found.retain(|one| is_usable(one));
    }
    match found[..] {
        [only] => Ok(only),
        [] => bail!("there is no volume '{}'; see `tepui volume list`", visible(wanted)),
        _ => bail!("several volumes are named '{}'; give an ID from `tepui volume list`", visible(wanted)),
    }
}
