//! Has an agent compare a directory of the project with its volume.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Context as _;
use client::{Agent, Master, json_request, parse};
use http::StatusCode;
use http_client::HttpResponse;
use model::project_files::{CopiedFiles, Listing, short_hash};

use crate::Clients;
use crate::logic::files::merge::Merge;
use crate::logic::files::project_files::{Comparison, Directory, FileChanges};
use crate::logic::planner::agents::AgentState;

/// Number of files of a large directory that one request compares.
const BATCH: usize = 2000;

/// Asks an agent which files of a directory conflict with its volume, and which ones the project has dropped.
pub(super) async fn compare(
    clients: &Clients,
    agents: &[AgentState],
    comparison: &Comparison,
) -> anyhow::Result<FileChanges> {
    let master = &clients.master;
    let state = agents.iter().find(|state| state.agent.id == comparison.agent).context("unknown agent")?;
    let directory = &comparison.directory;
    let Directory { volume, listing, large, .. } = directory;
    let agent = &state.agent;
    let files = match large.clone() {
        Some(large) => clients.checkout()?.hashes(large).await?,
        None => listing.files.clone().into_iter().collect(),
    };

    let empty = Listing { files: BTreeMap::new(), ..listing.clone() };
    let copied: CopiedFiles = request(master, agent, "list", volume, &empty).await?;
    // A file that the project hasn't changed stays, whatever the volume has.
    let last_hashes: BTreeMap<&String, &String> = copied.files.keys().zip(&copied.hashes).collect();
    let is_edited =
        |(path, hash): &&(String, String)| last_hashes.get(path).is_none_or(|last| *last != short_hash(hash));
    let edited = Vec::from_iter(files.iter().filter(is_edited).cloned());

    let mut conflicts = empty.clone();
    for batch in edited.chunks(BATCH) {
        let mut part = Listing { files: batch.iter().cloned().collect(), ..empty.clone() };
        let conflicting: Vec<String> = request(master, agent, "compare", volume, &part).await?;
        conflicts.files.extend(conflicting.iter().filter_map(|file| part.files.remove_entry(file)));
    }

    let project = files.iter().map(|(path, _)| path.as_str()).collect();
    let mut dropped = copied.compare(&project, &empty.directory);
    if !dropped.removed.is_empty() {
        let copied: CopiedFiles = request(master, agent, "inspect", volume, &empty).await?;
        dropped = copied.compare(&project, &empty.directory);
    }

    let new_files = files.iter().map(|(path, _)| path).filter(|path| !copied.files.contains_key(*path));
    let mut added: BTreeSet<String> = new_files.cloned().collect();
    if !added.is_empty()
        && (!conflicts.files.is_empty()
            || !dropped.removed.is_empty()
            || needs_launch(master, agent, volume, &empty, &edited).await?)
    {
        added.clear();
    }

    let mut merge = Ok(Merge::default());
    if comparison.overwrites || !conflicts.files.is_empty() {
        let project = files.into_iter().collect();
        let writes = request(master, agent, "writes", volume, &conflicts).await;
        merge = writes.map(|writes| Merge::new(&project, writes)).map_err(|error| format!("{error:#}"));
    }

    Ok(FileChanges {
        object: directory.object,
        agent: agent.clone(),
        volume: volume.clone(),
        target: directory.target.clone(),
        added,
        conflicts,
        dropped,
        merge,
        overwrites: comparison.overwrites,
    })
}

/// Whether one of these files would replace the volume's, or only a launch can copy them.
async fn needs_launch(
    master: &Master,
    agent: &Agent,
    volume: &str,
    empty: &Listing,
    files: &[(String, String)],
) -> anyhow::Result<bool> {
    for batch in files.chunks(BATCH) {
        let part = Listing { files: batch.iter().cloned().collect(), ..empty.clone() };
        let reply = post(master, agent, "edits", volume, &part).await?;
        // An agent of 74e92c32f knows neither this action nor `copy`. Until level 3.
        if reply.status == StatusCode::BAD_REQUEST || !read::<Vec<String>>(agent, &reply)?.is_empty() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Posts a listing to an agent's `/api/volumes` with this action, and parses the response.
pub async fn request<T: client::Response>(
    master: &Master,
    agent: &Agent,
    action: &str,
    volume: &str,
    listing: &Listing,
) -> anyhow::Result<T> {
    read(agent, &post(master, agent, action, volume, listing).await?)
}

async fn post(
    master: &Master,
    agent: &Agent,
    action: &str,
    volume: &str,
    listing: &Listing,
) -> anyhow::Result<HttpResponse> {
    let path = format!("/api/volumes?action={action}&volume={volume}");
    let request = json_request(&path, &serde_json::to_value(listing)?);
    Ok(master.client_for(agent)?.send(&request).await?)
}

fn read<T: client::Response>(agent: &Agent, reply: &HttpResponse) -> anyhow::Result<T> {
    let host = &agent.hostname;
    anyhow::ensure!(reply.status.is_success(), "{host} responded with {} {}", reply.status, reply.message());
    Ok(parse(&reply.body)?)
}
