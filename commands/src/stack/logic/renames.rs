//! Refuses what starts on the wrong data after a project was renamed. No I/O.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::anyhow;
use api::labels::IN_PLACE_LABEL;
use command_line::print::visible;
use model::stacks::{HostPath, StackRecord};

use super::facts::{Facts, Step};
use super::in_place;
use super::options::Options;
use super::plan::Plan;

/// A path of the project that another stack may write under the directory's former name.
struct Twin<'a> {
    stack: &'a str,
    former_directory: &'a str,
    former_path: &'a str,
    path: &'a str,
    /// Whether both stacks have a service of the same name for it.
    is_same_service: bool,
}

/// Refuses a second writer in a directory that was renamed while its stack runs in place. The containers of that stack
/// still have the files, although their paths are gone.
pub(crate) fn check_directory(facts: &Facts, plan: &Plan, options: &Options) -> Step<()> {
    let Some(place) = in_place::stored(&plan.settings) else { return Ok(()) };
    let twins = find_twins(facts, plan, &place.directory, &place.host);
    if twins.is_empty() || options.force {
        return Ok(());
    }

    let agent = facts.agents.iter().find(|state| state.agent.hostname == place.host);
    let Some(state) = agent else { return Ok(()) };

    let paths = twins.iter().flat_map(|twin| [twin.former_directory, twin.former_path, twin.path]).collect();
    let Some(located) = facts.located(&paths)?.get(&state.agent.id) else { return Ok(()) };
    let is_missing = |path: &str| located.get(path) == Some(&HostPath::Missing);
    let has_moved = |twin: &&Twin<'_>| {
        is_missing(twin.former_path)
            && !is_missing(twin.path)
            && (twin.is_same_service || is_missing(twin.former_directory))
    };
    let Some(Twin { stack, former_path, path, .. }) = twins.iter().find(has_moved) else { return Ok(()) };

    Err(anyhow!(visible(&format!(
        "the stack {stack} still writes {path} under its former name {former_path}, and two writers can corrupt its data; \
         run `tepui compose -p {stack} stop`, and then `tepui compose -p {stack} up -d --in_place --adopt` here, or give \
         --force if these are other files"
    )))
    .into())
}

/// The paths that the plan starts to write, and that running stacks write at the same place in other directories.
fn find_twins<'a>(facts: &'a Facts, plan: &'a Plan, directory: &str, host: &str) -> Vec<Twin<'a>> {
    let own_paths: BTreeSet<&str> =
        in_place::running(facts).flat_map(|definition| definition.written_host_paths()).collect();
    let mut new_paths = Vec::new();
    for object in plan.stack.objects.iter().filter(|object| !plan.skipped.contains(&object.id)) {
        let paths = object.definition.written_host_paths().filter(|path| !own_paths.contains(path));
        new_paths.extend(paths.map(|path| (object.id.rsplit('/').next(), path)));
    }

    let suffix = format!(" on {host}");
    let mut twins = Vec::new();
    for other in facts.snapshot.objects.values().filter(|other| in_place::is_running(&other.definition)) {
        let Some(stack) = other.owner().filter(|stack| *stack != facts.name) else { continue };
        let former = other.definition.label(IN_PLACE_LABEL).and_then(|place| place.strip_suffix(&suffix));
        let Some(former_directory) = former.filter(|former| *former != directory) else { continue };

        for former_path in other.definition.written_host_paths() {
            let Ok(rest) = Path::new(former_path).strip_prefix(former_directory) else { continue };
            let new_path = Path::new(directory).join(rest);
            for &(service, path) in new_paths.iter().filter(|(_, path)| Path::new(path) == new_path) {
                let is_same_service = service == other.definition.id().rsplit('/').next();
                twins.push(Twin { stack, former_directory, former_path, path, is_same_service });
            }
        }
    }
    twins
}

/// Refuses to start a removed stack without `-p`, if a newer stack of the directory has taken over its volumes.
pub(crate) fn check_name(facts: &Facts, options: &Options) -> Step<()> {
    let Facts { name, origin, records, record: Some(record), .. } = facts else { return Ok(()) };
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
        "{name} was removed, and this project now runs as {new} on imported volumes; give `-p {new}`, or set `name: {new}` \
         in the file. To start {name} on its own, older data, give `-p {name}`"
    )))
    .into())
}

/// Whether `other` first appeared after the last `apply` of a removed stack. If not, they have run side by side.
fn is_newer(other: &StackRecord, removed: &StackRecord) -> bool {
    let last_applied =
        removed.history().find(|result| result.message != "deleted").map_or(0.0, |result| result.time);
    other.history().all(|result| result.time > last_applied)
}
