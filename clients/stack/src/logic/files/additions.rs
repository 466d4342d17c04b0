//! Lets a service run on if its only change is that its writable directories have new files. No I/O.
//!
//! As on Docker, it just sees them. Any file that is edited or removed restarts it instead.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use api::definition::Definition;
use client::Agent;

use super::project_files::{self, Directory};
use crate::logic::planner::facts::{Facts, Step};
use crate::logic::planner::findings::Findings;
use crate::logic::planner::options::Options;
use crate::logic::planner::plan::{Action, Plan};

/// New files for the volume of a service that keeps its instances.
#[derive(Debug)]
pub struct Addition {
    pub directory: Directory,
    pub agent: Agent,
    /// Their relative paths.
    pub files: BTreeSet<String>,
}

/// A line for each volume.
pub fn describe(additions: &[Addition]) -> Vec<String> {
    let mut by_volume: BTreeMap<&str, BTreeSet<String>> = BTreeMap::new();
    for Addition { directory, files, .. } in additions {
        by_volume.entry(&directory.volume).or_default().extend(files.iter().cloned());
    }
    let line = |(volume, files)| {
        format!("~ volume {volume}: gets {}, without a restart", project_files::count(files))
    };
    by_volume.iter().map(line).collect()
}

/// Turns such updates into additions. `candidates` are the ids of the apps whose instances Marathon can keep.
pub fn find(
    facts: &Facts,
    plan: &mut Plan,
    directories: &[Directory],
    candidates: &BTreeSet<String>,
    options: &Options,
) -> Step<()> {
    if options.selection.no_recreate || options.overwrite_files {
        return Ok(());
    }

    let mut changed = Vec::new();
    for (index, app) in plan.stack.objects.iter().enumerate() {
        if candidates.contains(&app.id)
            && !plan.unrecognized.contains(&index)
            && let Some(deployed) = facts.snapshot.find(app)
        {
            let mounted = directories.iter().filter(|directory| directory.object == index).collect();
            changed.extend(changed_directories(&deployed.definition, &app.definition, mounted));
        }
    }

    // Conflicts and failures are reported for the update that then remains.
    let compared =
        project_files::check(facts, &plan.stack, options, changed.clone(), &mut Findings::default())?;
    let map = facts.records.to_map();
    let additions_to = |directory: &&Directory| {
        let copies = compared.iter().filter(|changes| {
            changes.object == directory.object
                && changes.target == directory.target
                && !changes.added.is_empty()
        });
        let additions = Vec::from_iter(copies.map(|changes| Addition {
            directory: (*directory).clone(),
            agent: changes.agent.clone(),
            files: changes.added.clone(),
        }));
        let is_complete = !additions.is_empty() && additions.len() >= map.copies(&directory.volume).len();
        is_complete.then_some(additions)
    };

    for directories in changed.chunk_by(|a, b| a.object == b.object) {
        if let Some(additions) = directories.iter().map(additions_to).collect::<Option<Vec<_>>>() {
            plan.actions[directories[0].object] = Action::Keep;
            plan.additions.extend(additions.into_iter().flatten());
        }
    }
    Ok(())
}

/// The directories of a service whose files differ. None if one of its small files is edited, or is in no such directory.
fn changed_directories<'a>(
    old: &Definition,
    new: &Definition,
    directories: Vec<&'a Directory>,
) -> Vec<&'a Directory> {
    let (old_files, new_files) = (old.secret_files(), new.secret_files());
    let (old_owners, new_owners) = (old.file_owners(), new.file_owners());
    let differing: BTreeSet<&String> = (old_files.keys().chain(new_files.keys()))
        .filter(|path| {
            old_files.get(*path) != new_files.get(*path) || old_owners.get(*path) != new_owners.get(*path)
        })
        .collect();

    // A large directory lists its secret files as other mounts, so the deployed definition decides about a former one.
    let (old_copies, new_copies) = (old.copied_directories(), new.copied_directories());
    let is_copied_to = |path: &str, Directory { target, .. }: &Directory| {
        let copies = match (old_files.contains_key(path), new_files.contains_key(path)) {
            (true, true) => return false,
            (true, false) => &old_copies,
            (false, _) => &new_copies,
        };
        copies.get(target).is_some_and(|copy| copy.path_of(target, Path::new(path)).is_some())
    };
    if !differing.iter().all(|path| directories.iter().any(|directory| is_copied_to(path, directory))) {
        return Vec::new();
    }

    let is_changed = |directory: &&Directory| match &directory.large {
        Some(large) => large.deployed.as_ref() != Some(&large.image),
        None => {
            old_copies.get(&directory.target) != new_copies.get(&directory.target)
                || differing.iter().any(|path| is_copied_to(path, directory))
        }
    };
    directories.into_iter().filter(is_changed).collect()
}
