//! Has an agent compare a directory of the project with its volume.

use std::collections::BTreeMap;

use anyhow::Context as _;
use client::{Agent, Master, json_request, parse};
use model::project_files::{CopiedFiles, Listing};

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
    let mut conflicts = empty.clone();
    for batch in files.chunks(BATCH) {
        let mut part = Listing { files: batch.iter().cloned().collect(), ..empty.clone() };
        let conflicting: Vec<String> = request(master, agent, "compare", volume, &part).await?;
        conflicts.files.extend(conflicting.iter().filter_map(|file| part.files.remove_entry(file)));
    }

    let project = files.iter().map(|(path, _)| path.as_str()).collect();
    let copied: CopiedFiles = request(master, agent, "list", volume, &empty).await?;
    let mut dropped = copied.compare(&project, &empty.directory);
    if !dropped.removed.is_empty() {
        let copied: CopiedFiles = request(master, agent, "inspect", volume, &empty).await?;
        dropped = copied.compare(&project, &empty.directory);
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
        conflicts,
        dropped,
        merge,
        overwrites: comparison.overwrites,
    })
}

/// Posts a listing to an agent's `/api/volumes` with this action, and parses the response.
pub async fn request<T: client::Response>(
    master: &Master,
    agent: &Agent,
    action: &str,
    volume: &str,
    listing: &Listing,
) -> anyhow::Result<T> {
    let path = format!("/api/volumes?action={action}&volume={volume}");
    let request = json_request(&path, &serde_json::to_value(listing)?);
    let reply = master.client_for(agent)?.send(&request).await?;
    let host = &agent.hostname;
    anyhow::ensure!(reply.status.is_success(), "{host} responded with {} {}", reply.status, reply.message());
    Ok(parse(&reply.body)?)
}
