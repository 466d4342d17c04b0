//! Compares the writable directories and files of a project with their volumes: refuses a change that a container has
//! made too, and tells which files are removed and which stay as data.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use api::definition::{Definition, Volume};
use client::Agent;
use compose::build::LargeDirectory;
use compose::stack::{Object, Stack};
use compose::translate::ids;
use compose::{Location, Project};
use model::project_files::{CopiedDirectory, Dropped, Listing, SINGLE_FILE};

use super::merge::Merge;
use super::secrets;
use crate::logic::planner::facts::{Facts, Question, Step};
use crate::logic::planner::findings::Findings;
use crate::logic::planner::options::Options;
use crate::logic::planner::plan::Plan;
use crate::logic::planner::snapshot::Snapshot;

/// Maximum number of files that a message names.
const MAX_NAMED: usize = 10;

/// A directory of the project as one service mounts it.
#[derive(Clone, PartialEq, Debug)]
pub struct Directory {
    /// Index of the service's object.
    pub object: usize,
    service: String,
    pub target: String,
    pub volume: String,
    pub listing: Listing,
    /// If it travels as an image. Its files are hashed only when there is a volume to compare.
    pub large: Option<LargeDirectory>,
}

impl Directory {
    /// Whether the plan is for a one-off container that mounts it.
    pub fn is_run(&self, options: &Options) -> bool {
        options.is_one_off && options.selection.named.contains(&self.service)
    }

    /// The path of one of its files in the container.
    fn path_of(&self, file: &str) -> String {
        self.listing.directory.container_path(&self.target, file)
    }
}

/// The absolute path of the named volume that is mounted at `target`.
fn volume_at(definition: &Definition, target: &str) -> Option<String> {
    let mount = definition.volumes().iter().find(|volume| volume.container_path.as_str() == target)?;
    Some(format!("/{}", mount.external_name()?))
}

/// The directories that have files here. Must be called before the stack's secrets are named.
pub fn list(stack: &Stack, project: Option<&Project>) -> Vec<Directory> {
    let entries = stack.secrets.iter().enumerate();
    let hashes: BTreeMap<String, String> =
        entries.map(|(index, entry)| (entry.placeholder(index), secrets::hash(&entry.content))).collect();
    let mut directories = Vec::new();
    for (object, Object { id, definition, .. }) in stack.objects.iter().enumerate() {
        for (target, directory) in definition.copied_directories() {
            let Some(volume) = volume_at(definition, &target) else { continue };
            let files = definition.secret_files().into_iter().filter_map(|(path, file)| {
                Some((
                    directory.path_of(&target, Path::new(&path))?.to_owned(),
                    hashes.get(&file.source)?.clone(),
                ))
            });
            let listing = Listing { files: files.collect(), directory, ..Listing::default() };
            let mut services = project.into_iter().flat_map(|project| project.services.keys());
            let service = services.find(|name| ids(&stack.name, name).contains(id)).unwrap_or(id).clone();
            directories.push(Directory { object, service, target, volume, listing, large: None });
        }
    }
    directories.retain(|directory| !directory.listing.files.is_empty());
    directories.extend(stack.large_directories.iter().filter_map(|large| of_large(stack, large)));
    directories
}

/// The [`Directory`] for a large directory. `None` if it is read-only, and so has no volume.
fn of_large(stack: &Stack, large: &LargeDirectory) -> Option<Directory> {
    let definition = &stack.objects[large.object].definition;
    let volume = volume_at(definition, &large.target)?;
    let is_part = |mount: &&Volume| {
        mount
            .external
            .get()
            .is_some_and(|part| part.subpath().is_some() && part.name.as_str() == &volume[1..])
    };
    let mounts =
        definition.volumes().iter().filter(|mount| !is_part(mount)).map(|mount| mount.container_path.text());
    let inside = mounts
        .chain(definition.secret_files().into_keys())
        .filter_map(|path| Some(Path::new(&path).strip_prefix(&large.target).ok()?.to_str()?.to_owned()));

    let top = large.only.clone().unwrap_or_default();
    let except = inside
        .filter(|path| !path.is_empty())
        .map(|path| top.join(path).to_string_lossy().into_owned())
        .collect();
    let only = large.only.as_ref().map(|only| only.to_string_lossy().into_owned());
    let directory = CopiedDirectory { except, only, ..CopiedDirectory::default() };
    Some(Directory {
        object: large.object,
        service: large.service.clone(),
        target: large.target.clone(),
        volume,
        listing: Listing { directory, is_large: true, ..Listing::default() },
        large: Some(large.clone()),
    })
}

/// What the next launch does to a volume.
#[derive(Clone, Debug)]
pub struct FileChanges {
    /// Index of the service's object.
    pub object: usize,
    pub agent: Agent,
    pub volume: String,
    /// The directory's mount point.
    pub target: String,
    /// The files that the volume has never had, if it would lose or replace none, and its agent can add them at once.
    pub added: BTreeSet<String>,
    /// The files that both sides have changed, with the project's hashes.
    pub conflicts: Listing,
    pub dropped: Dropped,
    /// What `--overwrite_files` would leave, or why that is unknown. It is read only for conflicts, or with the flag.
    pub merge: Result<Merge, String>,
    /// `--overwrite_files`.
    pub overwrites: bool,
}

/// Warns if a one-off container brings new files into the directory of its deployed service.
pub fn note_early_copies(
    plan: &Plan,
    directories: &[Directory],
    snapshot: &Snapshot,
    options: &Options,
    findings: &mut Findings,
) {
    for Directory { object, service, target, listing, volume, .. } in
        directories.iter().filter(|directory| directory.is_run(options))
    {
        let object = &plan.stack.objects[*object];
        let files = |definition: &Definition| {
            let mut secret_files = definition.secret_files();
            secret_files.retain(|path, _| listing.directory.path_of(target, Path::new(path)).is_some());
            secret_files
        };
        let differs = snapshot
            .find(object)
            .filter(|deployed| volume_at(&deployed.definition, target).as_ref() == Some(volume))
            .is_some_and(|deployed| files(&deployed.definition) != files(&object.definition));
        if differs && snapshot.volumes.contains(volume) {
            findings.notes.push(object.location.problem(format!(
                "this run updates the files in {target}, which it shares with {service}. A restart of {service} brings \
                 the old ones back; `tepui compose -p {} up -d {service}` deploys the new ones", plan.stack.name
            )));
        }
    }
}

/// A directory to compare with its volume.
#[derive(Clone, PartialEq, Debug)]
pub struct Comparison {
    pub directory: Directory,
    /// The id of an agent that has the volume.
    pub agent: String,
    pub overwrites: bool,
}

/// Compares each directory with its volume on the agents that have it. Reports conflicts, and returns the changes.
pub fn check(
    facts: &Facts,
    stack: &Stack,
    options: &Options,
    directories: Vec<&Directory>,
    findings: &mut Findings,
) -> Step<Vec<FileChanges>> {
    let overwrites = options.overwrite_files;
    let is_unchanged = |directory: &Directory| {
        directory.large.as_ref().is_some_and(|large| large.deployed.as_ref() == Some(&large.image))
    };

    let mut comparisons = Vec::new();
    for directory in directories.into_iter().filter(|directory| overwrites || !is_unchanged(directory)) {
        for state in facts.agents.iter().filter(|state| state.has_volume(&directory.volume)) {
            comparisons.push(Comparison {
                directory: directory.clone(),
                agent: state.agent.id.clone(),
                overwrites,
            });
        }
    }
    if comparisons.is_empty() {
        return Ok(Vec::new());
    }

    let answers = facts.answers.files.get_or_ask(comparisons.clone(), Question::Files)?;
    let mut all_changes = Vec::new();
    for (Comparison { directory, .. }, answer) in comparisons.iter().zip(answers) {
        let location = &stack.objects[directory.object].location;
        let volume = &directory.volume;
        let unknown = |why: &str| {
            location.problem(format!("failed to compare the volume {volume} with the project: {why}"))
        };
        match answer {
            Ok(changes) => {
                let has_conflicts = !changes.conflicts.files.is_empty();
                // Without the flag, a run would also mix them: it copies the files that have no conflict.
                let needs_merge = has_conflicts && (overwrites || directory.is_run(options));
                match &changes.merge {
                    Ok(Merge { mixed, .. }) if !mixed.is_empty() => {
                        findings.errors.push(location.problem(describe_mixture(facts, volume, mixed)));
                    }
                    Err(why) if needs_merge => findings.errors.push(unknown(why)),
                    Err(why) if overwrites => findings.notes.push(unknown(why)),
                    _ if overwrites => {}
                    _ => report_conflicts(&facts.name, changes, directory, location, options, findings),
                }
                all_changes.push(changes.clone());
            }
            Err(error) if overwrites => findings.errors.push(unknown(&format!("{error:#}"))),
            // The agent never overwrites a file that a container has changed, so nothing is at risk.
            Err(error) => findings.notes.push(location.problem(format!(
                "the volume {} was not compared with the project, and keeps the files that containers have changed, \
                 which are unknown: {error:#}",
                directory.volume
            ))),
        }
    }
    Ok(all_changes)
}

/// Why a volume can't be merged with the project, and how to choose one of them.
fn describe_mixture(facts: &Facts, volume: &str, mixed: &BTreeSet<String>) -> String {
    let Facts { name, snapshot, .. } = facts;
    let is_deployed = snapshot.owned_by(name).next().is_some();
    let stop = if is_deployed { format!("tepui compose -p {name} stop && ") } else { String::new() };
    format!(
        "binary data has changed both in the project and in the volume {volume}: {}. Containers have written other \
         files there too, and a mixture can corrupt a database. To replace the whole volume with the project's \
         directory, run `{stop}tepui volume delete {volume} --yes`, which moves it to the trash, and then `up`. To \
         keep the volume's data, replace the directory with the archive from `{stop}tepui volume export {volume} FILE`",
        count(mixed)
    )
}

/// Reports the files that have changed both in the project and in the volume.
fn report_conflicts(
    stack: &str,
    changes: &FileChanges,
    directory: &Directory,
    location: &Location,
    options: &Options,
    findings: &mut Findings,
) {
    let Directory { service, volume, .. } = directory;
    for file in changes.conflicts.files.keys().take(MAX_NAMED) {
        let path = directory.path_of(file);
        let name = if file == SINGLE_FILE { &path } else { file };
        let conflict = format!("{name} has changed both in the project and in the volume {volume}");
        if directory.is_run(options) {
            findings.notes.push(location.problem(format!("{conflict}; this run gets the volume's")));
        } else {
            findings.errors.push(location.problem(format!(
                "{conflict}. To use the project's, give --overwrite_files to `up` or `apply`. To keep the volume's, \
                 replace the project's with the output of `tepui compose -p {stack} run -T --no-deps --entrypoint cat \
                 {service} {path}`"
            )));
        }
    }
}

/// The number of files with the first few names, such as `2 files (a, b)`.
pub fn count(files: &BTreeSet<String>) -> String {
    let mut names = Vec::from_iter(files.iter().take(MAX_NAMED).map(String::as_str)).join(", ");
    if files.len() > MAX_NAMED {
        names += ", ...";
    }
    format!("{} {} ({names})", files.len(), if files.len() == 1 { "file" } else { "files" })
}

impl FileChanges {
    /// Whether `--overwrite_files` has an effect, for which the service needs a new container.
    pub fn is_forced(&self) -> bool {
        self.overwrites && !(self.conflicts.files.is_empty() && self.dropped.is_empty())
    }

    pub fn describe(&self) -> Vec<String> {
        let volume = &self.volume;
        let replace = |file: &String| {
            let name = if file == SINGLE_FILE { "file" } else { file };
            format!("~ volume {volume}: the project's {name} replaces the changed one")
        };
        let mut lines = Vec::new();
        let Dropped { mut removed, mut kept } = self.dropped.clone();
        if self.overwrites {
            lines.extend(self.conflicts.files.keys().map(replace));
            removed.append(&mut kept);
            if let Ok(merge) = &self.merge
                && !merge.kept.is_empty()
            {
                let files =
                    if merge.kept.contains(SINGLE_FILE) { "the file".to_owned() } else { count(&merge.kept) };
                lines.push(format!(
                    "= volume {volume}: keeps {files} as changed or deleted by a container, since the project's version is not new"
                ));
            }
        }
        if !removed.is_empty() {
            lines.push(format!("~ volume {volume}: removes {}, to the trash", count(&removed)));
        }
        if !kept.is_empty() {
            let rest = "as data, although the project no longer has them; --overwrite_files removes them";
            lines.push(format!("= volume {volume}: keeps {} {rest}", count(&kept)));
        }
        lines
    }
}
