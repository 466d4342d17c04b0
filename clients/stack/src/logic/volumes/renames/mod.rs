//! Refuses what starts on the wrong data after a project was renamed. No I/O.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::anyhow;
use api::definition::Definition;
use api::labels::IN_PLACE_LABEL;
use client::text::visible;
use compose::Location;
use compose::translate::ids;
use model::stacks::{HostPath, MountPlace, StackRecord};

use super::shared_paths;
use crate::logic::files::in_place;
use crate::logic::planner::facts::{Facts, Step};
use crate::logic::planner::findings::Findings;
use crate::logic::planner::losses::LossKind;
use crate::logic::planner::options::Options;
use crate::logic::planner::plan::Plan;

/// A host path that a service of the plan starts to write, or from which it gets a new writable copy.
struct NewUse<'a> {
    definition: &'a Definition,
    path: String,
    is_copy: bool,
}

/// A running service of another stack that writes the files of a [`NewUse`].
struct Writer<'a> {
    stack: &'a str,
    definition: &'a Definition,
    /// The path as that service has mounted it.
    path: &'a str,
    /// The directory in which it runs in place, if its path is the same only relative to that.
    former_directory: Option<&'a str>,
    new_use: &'a NewUse<'a>,
}

impl Writer<'_> {
    fn is_same_service(&self) -> bool {
        shared_paths::writer(self.new_use.definition).is_same_program(&shared_paths::writer(self.definition))
    }
}

/// Reports a start on the files that the project still writes under another name, or on a copy of them. The same
/// program on the same path is a case of [`shared_paths`].
pub fn check_directory(facts: &Facts, plan: &Plan, options: &Options, findings: &mut Findings) -> Step<()> {
    let name = &facts.name;
    let mut uses = find_new_uses(facts, plan);
    uses.retain(|new_use| !plan.settings.shared_paths.contains(&new_use.path));
    let (same, elsewhere): (Vec<_>, Vec<_>) =
        find_writers(facts, &uses).into_iter().partition(|writer| writer.former_directory.is_none());
    let mut report = |writer: &Writer<'_>, under: &str, advice: &str| {
        let NewUse { path, is_copy, .. } = writer.new_use;
        let risk = if *is_copy {
            format!("{name} would start on a copy that is outdated at once")
        } else {
            "two writers can corrupt its data".to_owned()
        };
        let text = format!("the stack {} still writes {path}{under}, and {risk}; {advice}", writer.stack);
        findings.add_loss(LossKind::Share, path, Location::default().problem(text));
    };

    if let Some(writer @ Writer { stack, path, .. }) = find_moved(facts, &elsewhere)? {
        let advice = format!(
            "run `tepui compose -p {stack} stop`, and then `tepui compose -p {stack} up -d --in_place --adopt` here"
        );
        report(writer, &format!(" under its former name {path}"), &advice);
    }

    let old_place = in_place::stored(&facts.record.settings);
    let is_moving = old_place.is_some() && old_place != in_place::stored(&plan.settings);
    for writer @ Writer { stack, new_use, .. } in &same {
        if is_moving || (new_use.is_copy && options.is_name_implied && is_former_name(facts, writer)?) {
            let advice = format!(
                "to go on with {stack}, give `-p {stack}`. To replace it with {name}, first run `tepui compose -p {stack} \
                 down`; its named volumes don't follow"
            );
            report(writer, "", &advice);
        }
    }
    Ok(())
}

fn find_new_uses<'a>(facts: &Facts, plan: &'a Plan) -> Vec<NewUse<'a>> {
    let own_paths: BTreeSet<&str> =
        in_place::running(facts).flat_map(Definition::written_host_paths).collect();
    let mut uses = Vec::new();
    for object in plan.stack.objects.iter().filter(|object| !plan.skipped.contains(&object.id)) {
        let definition = &object.definition;
        for path in definition.written_host_paths().filter(|path| !own_paths.contains(path)) {
            uses.push(NewUse { definition, path: path.to_owned(), is_copy: false });
        }

        for mount in plan.stack.mounts.iter().flatten().filter(|mount| mount.is_writable) {
            if let MountPlace::Volume { volume, .. } = &mount.place
                && !facts.snapshot.volumes.contains(volume)
                && ids(&facts.name, &mount.service).contains(&object.id)
            {
                let path = format!("{}/{}", facts.origin.directory, mount.name.trim_start_matches("./"));
                uses.push(NewUse { definition, path, is_copy: true });
            }
        }
    }
    uses
}

fn find_writers<'a>(facts: &'a Facts, uses: &'a [NewUse<'a>]) -> Vec<Writer<'a>> {
    let here = Path::new(&facts.origin.directory);
    let mut writers = Vec::new();
    for other in facts.snapshot.objects.values().filter(|other| in_place::is_running(&other.definition)) {
        let Some(stack) = other.owner().filter(|stack| *stack != facts.name) else { continue };
        let definition = &other.definition;
        let place = definition.label(IN_PLACE_LABEL).and_then(|place| place.rsplit_once(" on "));
        let directory = place.map(|(directory, _)| directory);

        for new_use in uses {
            // A copy is made on this machine, wherever its service runs.
            let hosts = new_use.definition.pinned_host().zip(definition.pinned_host());
            if !new_use.is_copy && hosts.is_some_and(|(host, other)| host != other) {
                continue;
            }

            let new_path = Path::new(&new_use.path);
            for path in definition.written_host_paths() {
                let rest = directory.and_then(|directory| Path::new(path).strip_prefix(directory).ok());
                if Path::new(path) == new_path {
                    writers.push(Writer { stack, definition, path, former_directory: None, new_use });
                } else if rest.is_some_and(|rest| here.join(rest) == new_path) {
                    writers.push(Writer { stack, definition, path, former_directory: directory, new_use });
                }
            }
        }
    }
    writers
}

/// The writer whose directory was renamed to this one. Its containers still have the files, although their paths are gone.
fn find_moved<'a>(facts: &Facts, writers: &'a [Writer<'a>]) -> Step<Option<&'a Writer<'a>>> {
    if writers.is_empty() {
        return Ok(None);
    }

    let mut paths = BTreeSet::new();
    for writer in writers {
        paths.extend([writer.path, &writer.new_use.path]);
        paths.extend(writer.former_directory);
    }
    let located = facts.located(&paths)?;

    Ok(writers.iter().find(|writer| {
        let host = writer.definition.pinned_host();
        let agent = facts.agents.iter().find(|state| Some(state.agent.hostname.as_str()) == host);
        let Some(found) = agent.and_then(|state| located.get(&state.agent.id)) else { return false };
        let is_missing = |path: &str| found.get(path) == Some(&HostPath::Missing);
        is_missing(writer.path)
            && found.get(&writer.new_use.path).is_some_and(|new| *new != HostPath::Missing)
            && (writer.is_same_service() || writer.former_directory.is_some_and(is_missing))
    }))
}

/// Whether the writer is the same service from the same directory, and has never run side by side with this stack.
fn is_former_name(facts: &Facts, writer: &Writer<'_>) -> Step<bool> {
    if !writer.is_same_service() {
        return Ok(false);
    }

    let Some(other) = facts.stack_records()?.iter().find(|record| record.name == writer.stack) else {
        return Ok(false);
    };
    let last_change = facts.record.history().next();
    let has_coexisted =
        last_change.is_some_and(|change| other.history().any(|result| result.time < change.time));
    Ok(other.origin.directory == facts.origin.directory && !has_coexisted)
}

/// Refuses to start a removed stack without `-p`, if a newer stack of the directory has taken over its volumes.
pub fn check_name(facts: &Facts, options: &Options) -> Step<()> {
    let Facts { name, origin, records, record, .. } = facts;
    if !options.is_name_implied || facts.snapshot.owned_by(name).next().is_some() {
        return Ok(());
    }

    // The directories with an imported volume that has the name of one of this stack's.
    let own_names: BTreeSet<&str> =
        options.settings.volumes.iter().filter_map(|path| path.rsplit('/').next()).collect();
    let imports = records.all().filter(|copy| copy.is_restored).filter_map(|copy| copy.path.rsplit_once('/'));
    let heirs: BTreeSet<&str> = imports
        .filter(|(_, volume)| own_names.contains(volume))
        .map(|(directory, _)| directory.trim_start_matches('/'))
        .filter(|heir| heir != name)
        .collect();
    if heirs.is_empty() {
        return Ok(());
    }

    let is_successor = |other: &&StackRecord| {
        heirs.contains(other.name.as_str())
            && other.origin.directory == origin.directory
            && facts.snapshot.owned_by(&other.name).next().is_some()
            && is_newer(other, record)
    };
    let Some(StackRecord { name: new, .. }) = facts.stack_records()?.iter().find(is_successor) else {
        return Ok(());
    };
    Err(anyhow!(visible(&format!(
        "{name} was removed, and this project now runs as {new} on imported volumes; give `-p {new}`, or put \
         COMPOSE_PROJECT_NAME={new} into .env. To start {name} on its own, older data, give `-p {name}`"
    )))
    .into())
}

/// Whether `other` first appeared after the last `apply` of a removed stack. If not, they have run side by side.
fn is_newer(other: &StackRecord, removed: &StackRecord) -> bool {
    let last_applied =
        removed.history().find(|result| result.message != "deleted").map_or(0.0, |result| result.time);
    other.history().all(|result| result.time > last_applied)
}
