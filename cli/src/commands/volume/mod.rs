//! `tepui volume …`: lists, restores and purges persistent volumes, one file for each command.
//!
//! The master knows which volumes exist, Marathon which of them belong to apps, and each agent what is in its trash.

mod list;
mod purge;
mod restore;

use anyhow::{Context as _, bail};
use clap::{Arg, ArgMatches, Command};
use http::StatusCode;
use hyper::body::Bytes;
use marathon::logic::{FRAMEWORK_LABEL, RESERVATION_LABEL};
use model::overview::Reservation;
use sdk::http::HttpRequest;
use tokio::task::JoinSet;
use wire::media;

use super::group::{self, Member, members};
use super::reservation;
use crate::api::{AgentClient, Framework, Marathon, Master, Trash, TrashEntry, Volumes, parse};
use crate::context::{CommandResult, Invocation};
use crate::print::{self, visible};

const COMMANDS: &[Member] = members![list, restore, purge];
const ORPHANED: &str = "orphaned";
const TRASHED: &str = "trashed";
/// Maximum number of agents whose trash is listed in parallel.
const MAX_PARALLEL: usize = 64;

pub fn describe(command: Command) -> Command {
    group::describe(
        command,
        "List persistent volumes, and restore or purge orphaned and destroyed ones",
        COMMANDS,
    )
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

/// A volume that exists, or is in the trash.
#[derive(Clone, Debug, Default, serde::Serialize)]
struct Volume {
    id: String,
    /// The persistence id.
    volume: String,
    state: String,
    /// The app that it belongs to.
    app: Option<String>,
    agent_id: String,
    host: String,
    role: String,
    /// In MB.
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
    let reply =
        agent.send(&HttpRequest::post(format!("/api/trash?{query}"), media::JSON, Bytes::new())).await?;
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
            Err(error) => print::note(format_args!("the apps of volumes are unknown: {error:#}")),
        }
    }
    let mut volumes: Vec<Volume> =
        rows.iter().filter_map(|row| describe_existing(row, &known, &frameworks)).collect();
    for agents in master.agents().await?.chunks(MAX_PARALLEL) {
        let mut requests = JoinSet::new();
        for agent in agents {
            let client = master.client_for(agent)?;
            let (agent_id, host) = (agent.id.clone(), agent.hostname.clone());
            let place = Volume { agent_id, host, state: TRASHED.to_owned(), ..Volume::default() };
            requests.spawn(async move { (place, fetch_trash(&client).await) });
        }
        for (place, entries) in requests.join_all().await {
            let note = |error: &anyhow::Error| {
                print::note(visible(&format!("failed to list the trash on {}: {error:#}", place.host)));
            };
            let entries = entries.inspect_err(note).unwrap_or_default();
            volumes.extend(entries.iter().filter(|entry| !entry.is_restored).map(|entry| Volume {
                id: entry.id.clone(),
                volume: entry.volume.clone(),
                role: entry.role.clone(),
                size: entry.size,
                destroyed: entry.destroyed,
                disk: entry.disk.clone(),
                ..place.clone()
            }));
        }
    }
    volumes.sort_by(|a, b| (&a.host, &a.volume, &a.id).cmp(&(&b.host, &b.volume, &b.id)));
    Ok(volumes)
}

/// The only volume with this id or persistence id.
fn find<'a>(volumes: &'a [Volume], wanted: &str) -> anyhow::Result<&'a Volume> {
    let found: Vec<&Volume> = volumes.iter().filter(|one| one.id == wanted || one.volume == wanted).collect();
    match found[..] {
        [only] => Ok(only),
        [] => bail!("there is no volume '{}'; see `tepui volume list`", visible(wanted)),
        _ => bail!("several volumes are named '{}'; give an ID from `tepui volume list`", visible(wanted)),
    }
}
