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
use serde_json::{Value, json};
use tokio::task::JoinSet;
use wire::media;

use super::app::client::Marathon;
use super::group::{self, Member, members};
use super::reservation;
use super::task::Cluster;
use crate::agent_client::AgentClient;
use crate::api::{self, text};
use crate::context::{CommandResult, Invocation};
use crate::print::{self, visible};

const COMMANDS: &[Member] = members![list, restore, purge];
const ORPHANED: &str = "orphaned";
const TRASHED: &str = "trashed";
/// Most agents whose trash is listed in parallel.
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
#[derive(Clone, Debug, Default)]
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
    disk: Option<String>,
    /// Marathon's id of its reservation, if it exists.
    reservation: Option<String>,
}

impl Volume {
    fn to_json(&self) -> Value {
        json!({
            "id": self.id, "volume": self.volume, "state": self.state, "app": self.app, "agent_id": self.agent_id,
            "host": self.host, "role": self.role, "size": self.size, "destroyed": self.destroyed,
        })
    }
}

fn label<'a>(row: &'a Reservation, key: &str) -> Option<&'a str> {
    row.labels.iter().find_map(|label| label.strip_prefix(key)?.strip_prefix('='))
}

/// Describes a volume that exists. `known` is Marathon's `/v2/volumes`, and `frameworks` the master's `/frameworks`.
fn describe_existing(row: &Reservation, known: &Value, frameworks: &Value) -> Option<Volume> {
    let volume = row.volume.clone()?;
    let of_app = api::list(known, "apps").iter().find_map(|app| {
        let is_same = |one: &&Value| one["persistence_id"] == *volume;
        Some((text(app, "id"), text(api::list(app, "volumes").iter().find(is_same)?, "state")))
    });
    let reservation = label(row, RESERVATION_LABEL);
    let framework = label(row, FRAMEWORK_LABEL).unwrap_or_default();
    let is_of_other = known["frameworkId"] != framework
        && api::list(frameworks, "frameworks")
            .iter()
            .any(|one| one["id"] == framework && one["active"] == true);
    // Only a client that may see all apps gets the list of reservations.
    let is_unknown =
        reservation.zip(known["reservations"].as_array()).is_some_and(|(id, all)| !all.contains(&id.into()));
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
async fn fetch_trash(agent: &AgentClient) -> anyhow::Result<Vec<Value>> {
    let reply = agent.send(&HttpRequest::get("/trash")).await?;
    if reply.status == StatusCode::NOT_FOUND {
        return Ok(Vec::new());
    }
    anyhow::ensure!(reply.status.is_success(), "{} {}", reply.status, reply.message());
    let answer: Value = serde_json::from_slice(&reply.body).context("its answer is not JSON")?;
    Ok(api::list(&answer, "volumes").to_vec())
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
async fn fetch_all(cluster: &Cluster, marathon: &Marathon) -> anyhow::Result<Vec<Volume>> {
    // Before Marathon's records, which a volume has before it exists. Otherwise a new one would look orphaned.
    let rows = reservation::fetch(cluster, "q", "").await?;
    let of_marathon: Vec<&str> = rows.iter().filter_map(|row| label(row, FRAMEWORK_LABEL)).collect();
    let mut known = Value::Null;
    let mut frameworks = Value::Null;
    if !of_marathon.is_empty() {
        match marathon.get("/v2/volumes").await {
            Ok(answer) => known = answer,
            Err(error) => print::note(format_args!("the apps of volumes are unknown: {error:#}")),
        }
    }
    if !known.is_null() && of_marathon.iter().any(|id| known["frameworkId"] != *id) {
        frameworks = api::get(&cluster.http, &cluster.master, "/frameworks").await?;
    }
    let mut volumes: Vec<Volume> =
        rows.iter().filter_map(|row| describe_existing(row, &known, &frameworks)).collect();
    let agents = api::get(&cluster.http, &cluster.master, "/slaves").await?;
    for agents in api::list(&agents, "slaves").chunks(MAX_PARALLEL) {
        let mut requests = JoinSet::new();
        for agent in agents {
            let client = api::agent_client(&cluster.http, &cluster.master, agent)?;
            let (agent_id, host) = (text(agent, "id").to_owned(), text(agent, "hostname").to_owned());
            let place = Volume { agent_id, host, state: TRASHED.to_owned(), ..Volume::default() };
            requests.spawn(async move { (place, fetch_trash(&client).await) });
        }
        for (place, entries) in requests.join_all().await {
            let note = |error: &anyhow::Error| {
                print::note(visible(&format!("failed to list the trash on {}: {error:#}", place.host)));
            };
            let entries = entries.inspect_err(note).unwrap_or_default();
            volumes.extend(entries.iter().filter(|entry| entry["is_restored"] != true).map(|entry| Volume {
                id: text(entry, "id").to_owned(),
                volume: text(entry, "volume").to_owned(),
                role: text(entry, "role").to_owned(),
                size: entry["size"].as_f64().unwrap_or_default(),
                destroyed: entry["destroyed"].as_f64(),
                disk: entry["disk"].as_str().map(str::to_owned),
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
