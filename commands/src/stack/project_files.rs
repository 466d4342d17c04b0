//! Refuses a change of a writable project directory if a container has changed the same file in its volume.

use std::collections::BTreeMap;
use std::path::Path;

use api::definition::Container;
use client::{Master, json_request, parse};
use compose::stack::{Object, Stack, copied_directories, secret_files};
use http::StatusCode;
use model::project_files::Listing;

use super::agents::AgentState;
use super::plan::Plan;
use super::{Findings, secrets};

/// Maximum number of files that a message names.
const MAX_NAMED: usize = 10;

/// A directory of the project as one service mounts it.
pub(super) struct Directory {
    /// Index of the service's object.
    object: usize,
    target: String,
    volume: String,
    listing: Listing,
}

/// The directories that have files here. Must be called before the stack's secrets are named.
pub(super) fn list(stack: &Stack) -> Vec<Directory> {
    let entries = stack.secrets.iter().enumerate();
    let hashes: BTreeMap<String, String> =
        entries.map(|(index, entry)| (entry.placeholder(index), secrets::hash(&entry.content))).collect();
    let mut all = Vec::new();
    for (object, Object { definition, .. }) in stack.objects.iter().enumerate() {
        for (target, directory) in copied_directories(definition) {
            let container = Container::of(definition);
            let mount =
                container.volumes.items().iter().find(|one| one.container_path.get() == Some(&target));
            let Some(name) = mount.and_then(|one| one.external_name()) else { continue };
            let files = secret_files(definition).into_iter().filter_map(|(path, file)| {
                Some((
                    directory.path_of(&target, Path::new(&path))?.to_owned(),
                    hashes.get(&file.source)?.clone(),
                ))
            });
            let listing = Listing { files: files.collect(), directory };
            all.push(Directory { object, target, volume: format!("/{name}"), listing });
        }
    }
    all.retain(|directory| !directory.listing.files.is_empty());
    all
}

/// Asks the agents about the directories of the services that change.
pub(super) async fn check(
    master: &Master,
    plan: &Plan,
    directories: &[Directory],
    agents: &[AgentState],
    findings: &mut Findings,
) {
    for directory in directories.iter().filter(|one| plan.actions[one.object].is_change()) {
        let Object { id, location, .. } = &plan.stack.objects[directory.object];
        let Directory { target, volume, .. } = directory;
        for state in agents.iter().filter(|state| state.has_volume(volume)) {
            match find_conflicts(master, state, directory).await {
                Ok(files) => findings.errors.extend(files.iter().take(MAX_NAMED).map(|file| {
                    location.problem(format!(
                        "{file} has changed both in the project and in the volume {volume}. To keep the volume's, fetch \
                         it with `tepui cp {id}:{target}/{file} FILE` or remove it from the project; to replace it, move \
                         it away with `tepui exec {id}`"
                    ))
                })),
                // The agent never overwrites such a file, so nothing is at risk.
                Err(error) => findings.notes.push(location.problem(format!(
                    "the volume {volume} was not compared with the project, and keeps the files that containers have \
                     changed: {error:#}"
                ))),
            }
        }
    }
}

async fn find_conflicts(
    master: &Master,
    state: &AgentState,
    directory: &Directory,
) -> anyhow::Result<Vec<String>> {
    let path = format!("/api/volumes?action=compare&volume={}", directory.volume);
    let request = json_request(&path, &serde_json::to_value(&directory.listing)?);
    let reply = master.client_for(&state.agent)?.send(&request).await?;
    let host = &state.agent.hostname;
    anyhow::ensure!(
        reply.status != StatusCode::BAD_REQUEST,
        "the project's files are read-only until {host} is upgraded"
    );
    anyhow::ensure!(reply.status.is_success(), "{host} responded with {}", reply.status);
    Ok(parse(&reply.body)?)
}
