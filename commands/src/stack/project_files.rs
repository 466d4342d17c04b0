//! Refuses a change of a writable project directory if a container has changed the same file in its volume.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::Context as _;
use api::definition::Definition;
use client::{Agent, Master, json_request, parse};
use compose::Project;
use compose::build::LargeDirectory;
use compose::stack::{Object, Stack};
use compose::translate::ids;
use http::StatusCode;
use model::CollectTree as _;
use model::project_files::Listing;

use super::agents::AgentState;
use super::plan::Plan;
use super::prepare::Options;
use super::snapshot::Snapshot;
use super::{Findings, pack, secrets};

/// Maximum number of files that a message names.
const MAX_NAMED: usize = 10;
/// Number of files of a large directory that one request compares.
const BATCH: usize = 2000;

/// A directory of the project as one service mounts it.
pub(super) struct Directory {
    /// Index of the service's object.
    object: usize,
    service: String,
    target: String,
    volume: String,
    listing: Listing,
    /// If it travels as an image. Its files are hashed only when there is a volume to compare.
    large: Option<LargeDirectory>,
}

impl Directory {
    /// Whether the plan is for a one-off container that mounts it.
    fn is_run(&self, options: &Options) -> bool {
        options.is_one_off && options.selection.named.contains(&self.service)
    }
}

/// The directories that have files here. Must be called before the stack's secrets are named.
pub(super) fn list(stack: &Stack, project: Option<&Project>) -> Vec<Directory> {
    let entries = stack.secrets.iter().enumerate();
    let hashes: BTreeMap<String, String> = entries
        .map(|(index, entry)| (entry.placeholder(index), secrets::hash(&entry.content)))
        .collect_tree();
    let mut all = Vec::new();
    for (object, Object { id, definition, .. }) in stack.objects.iter().enumerate() {
        for (target, directory) in definition.copied_directories() {
            let mount = definition.volumes().iter().find(|one| one.container_path.get() == Some(&target));
            let Some(name) = mount.and_then(|one| one.external_name()) else { continue };
            let files = definition.secret_files().into_iter().filter_map(|(path, file)| {
                Some((
                    directory.path_of(&target, Path::new(&path))?.to_owned(),
                    hashes.get(&file.source)?.clone(),
                ))
            });
            let listing = Listing { files: files.collect_tree(), directory, ..Listing::default() };
            let mut services = project.into_iter().flat_map(|project| project.services.keys());
            let service = services.find(|name| ids(&stack.name, name).contains(id)).unwrap_or(id).clone();
            all.push(Directory { object, service, target, volume: format!("/{name}"), listing, large: None });
        }
    }
    all.retain(|directory| !directory.listing.files.is_empty());
    all.extend(stack.large_directories.iter().filter_map(|large| of_large(stack, large)));
    all
}

/// None if it is read-only or unchanged.
fn of_large(stack: &Stack, large: &LargeDirectory) -> Option<Directory> {
    let object = large.object;
    let volumes = stack.objects[object].definition.volumes();
    if large.deployed.as_ref() == Some(&large.image) {
        return None;
    }
    let name = volumes.iter().find(|one| one.container_path.get() == Some(&large.target))?.external_name()?;
    Some(Directory {
        object,
        service: large.service.clone(),
        target: large.target.clone(),
        volume: format!("/{name}"),
        listing: Listing::default(),
        large: Some(large.clone()),
    })
}

/// Returns the files that both sides have changed, and a listing that includes them.
async fn compare(
    master: &Master,
    agent: &Agent,
    directory: &Directory,
) -> anyhow::Result<(Vec<String>, Listing)> {
    let Directory { volume, listing, large, .. } = directory;
    let Some(large) = large.clone() else {
        return Ok((request(master, agent, "compare", volume, listing).await?, listing.clone()));
    };
    let hashes = background::spawn_blocking(move || pack::hashes(&large)).await??;
    let mut conflicts = Listing { is_large: true, ..Listing::default() };
    for batch in hashes.chunks(BATCH) {
        let mut part =
            Listing { files: batch.iter().cloned().collect_tree(), is_large: true, ..Listing::default() };
        let files = request(master, agent, "compare", volume, &part).await?;
        conflicts.files.extend(files.iter().filter_map(|file| part.files.remove_entry(file)));
    }
    Ok((conflicts.files.keys().cloned().collect(), conflicts))
}

/// Warns if a one-off container brings new files into the directory of its deployed service.
pub(super) fn note_early_copies(
    plan: &Plan,
    directories: &[Directory],
    snapshot: &Snapshot,
    options: &Options,
    findings: &mut Findings,
) {
    for Directory { object, service, target, listing, .. } in
        directories.iter().filter(|one| one.is_run(options))
    {
        let object = &plan.stack.objects[*object];
        let files = |definition: &Definition| {
            let mut all = definition.secret_files();
            all.retain(|path, _| listing.directory.path_of(target, Path::new(path)).is_some());
            all
        };
        if snapshot
            .find(object)
            .is_some_and(|deployed| files(&deployed.definition) != files(&object.definition))
        {
            findings.notes.push(object.location.problem(format!(
                "this run updates the files in {target}, which it shares with {service}. A restart of {service} brings \
                 the old ones back; `tepui compose up -d {service}` deploys the new ones"
            )));
        }
    }
}

/// Asks the agents about the directories of the services that change or run once.
pub(super) async fn check(
    master: &Master,
    plan: &Plan,
    directories: &[Directory],
    agents: &[AgentState],
    options: &Options,
    findings: &mut Findings,
) -> Vec<Overwrite> {
    let mut overwrites = Vec::new();
    for directory in
        directories.iter().filter(|one| plan.actions[one.object].is_change() || one.is_run(options))
    {
        let location = &plan.stack.objects[directory.object].location;
        let Directory { service, target, volume, .. } = directory;
        for AgentState { agent, .. } in agents.iter().filter(|state| state.has_volume(volume)) {
            let (files, listing) = compare(master, agent, directory).await.unwrap_or_else(|error| {
                // The agent never overwrites such a file, so nothing is at risk.
                findings.notes.push(location.problem(format!(
                    "the volume {volume} was not compared with the project, and keeps the files that containers have \
                     changed: {error:#}"
                )));
                Default::default()
            });
            if options.overwrite_files && !files.is_empty() {
                overwrites.push(Overwrite { agent: agent.clone(), volume: volume.clone(), listing, files });
                continue;
            }
            for file in files.iter().take(MAX_NAMED) {
                let conflict = format!("{file} has changed both in the project and in the volume {volume}");
                if directory.is_run(options) {
                    findings.notes.push(location.problem(format!("{conflict}; this run gets the volume's")));
                } else {
                    findings.errors.push(location.problem(format!(
                        "{conflict}. To use the project's, give --overwrite_files. To keep the volume's, remove the \
                         project's or replace it with the output of `tepui compose run -T --no-deps --entrypoint cat \
                         {service} {target}/{file}`"
                    )));
                }
            }
        }
    }
    overwrites
}

/// The conflicts in a volume that `--overwrite_files` resolves.
#[derive(Debug)]
pub(super) struct Overwrite {
    agent: Agent,
    volume: String,
    listing: Listing,
    files: Vec<String>,
}

impl Overwrite {
    pub fn describe(&self) -> Vec<String> {
        let line = |file: &String| {
            format!("~ volume {}: the project's {file} replaces the changed one", self.volume)
        };
        self.files.iter().map(line).collect()
    }

    /// Lets the agent replace the files when a container with the new ones starts.
    pub async fn send(&self, master: &Master) -> anyhow::Result<()> {
        let sent = request(master, &self.agent, "overwrite", &self.volume, &self.listing).await;
        sent.map(drop).with_context(|| format!("failed to overwrite files in the volume {}", self.volume))
    }
}

/// Returns the files that both sides have changed.
async fn request(
    master: &Master,
    agent: &Agent,
    action: &str,
    volume: &str,
    listing: &Listing,
) -> anyhow::Result<Vec<String>> {
    let path = format!("/api/volumes?action={action}&volume={volume}");
    let request = json_request(&path, &serde_json::to_value(listing)?);
    let reply = master.client_for(agent)?.send(&request).await?;
    let host = &agent.hostname;
    anyhow::ensure!(
        reply.status != StatusCode::BAD_REQUEST,
        "the project's files are read-only until {host} is upgraded"
    );
    anyhow::ensure!(reply.status.is_success(), "{host} responded with {}", reply.status);
    Ok(parse(&reply.body)?)
}
