//! Sends the edited files of a project for `tepui compose restart`. Everything else stays as it is deployed.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use api::definition::{Definition, Parameter, Volume};
use command_line::print::{self, visible};
use compose::build::packed_repository;
use compose::stack::Stack;
use model::project_files::{COPIED_LABEL, OWNERS_LABEL, SINGLE_FILE, SOURCE_PREFIX, is_project_volume};
use model::secrets::copies::without_digest;
use serde_json::json;

use super::build::Work;
use super::secrets;
use crate::stack::logic::earlier_rules;
use crate::stack::logic::prepare::{Options, define};
use crate::stack::logic::project_files::{self, Comparison};
use crate::stack::logic::restarts::raise_restarts;
use crate::stack::logic::services::ServiceSelection;
use crate::stack::logic::snapshot::Snapshot;
use crate::stack::read::files::Source;
use crate::stack::read::{agents, origin};
use crate::stack::{Clients, Findings, warn};
use crate::volume::named::Records;

/// Maximum number of files that a message names.
const MAX_NAMED: usize = 10;

/// Whether a volume mounts the image into which a large directory of the project was packed.
fn is_packed(volume: &Volume) -> bool {
    packed_repository(volume.image.as_str()).is_some()
}

/// The mount point of the small read-only directory that an option stands for.
fn tmpfs_target(parameter: &Parameter) -> Option<&str> {
    let (target, _) = parameter.value.as_str().rsplit_once(":mode=")?;
    (parameter.key.as_str() == "tmpfs").then_some(target)
}

/// The mount points of a project's directories, each with the name of its volume. The name is empty for a read-only
/// directory, which is a tmpfs.
fn directories(definition: &Definition) -> BTreeSet<(String, String)> {
    let tmpfs = definition.parameters().iter().filter_map(tmpfs_target);
    let read_only = tmpfs.map(|target| (target.to_owned(), String::new()));
    let is_large = |target: &str| {
        definition
            .volumes()
            .iter()
            .any(|volume| volume.container_path.as_str().strip_prefix(SOURCE_PREFIX) == Some(target))
    };
    let volumes = definition
        .volumes()
        .iter()
        .filter_map(|volume| Some((volume.container_path.text(), volume.external_name()?.to_owned())));
    let writable = volumes.filter(|(target, name)| is_project_volume(name) && !is_large(target));
    read_only.chain(writable).collect()
}

/// A deployed definition with the files of a new one, for the mounts that both have. Also returns the changed paths.
pub(crate) fn graft(deployed: &Definition, new: &Definition) -> (Definition, BTreeSet<String>) {
    let common_targets: Vec<String> =
        directories(deployed).intersection(&directories(new)).map(|(target, _)| target.clone()).collect();
    let mut result = deployed.clone();
    let mut edited = BTreeSet::new();
    let mut files = deployed.secret_files();
    let mut owners = deployed.file_owners();
    let new_files = new.secret_files();
    let new_owners = new.file_owners();

    for path in files.keys().chain(new_files.keys()).cloned().collect::<BTreeSet<String>>() {
        let versions = [files.get(&path), new_files.get(&path)];
        let is_mounted = versions.iter().all(Option::is_some)
            || common_targets.iter().any(|target| Path::new(&path).starts_with(target));
        let is_project_file = versions.iter().flatten().all(|file| without_digest(&file.source).is_some());
        let has_changed = versions[0] != versions[1] || owners.get(&path) != new_owners.get(&path);
        if is_mounted && is_project_file && has_changed {
            files.remove(&path);
            files.extend(new_files.get(&path).map(|file| (path.clone(), file.clone())));
            owners.remove(&path);
            owners.extend(new_owners.get(&path).map(|owner| (path.clone(), *owner)));
            edited.insert(path.trim_end_matches(SINGLE_FILE).trim_end_matches('/').to_owned());
        }
    }
    result.set_secret_files(&files);

    for old in result
        .container_mut()
        .into_iter()
        .flat_map(|container| container.volumes.edit())
        .filter(|volume| is_packed(volume))
    {
        let counterpart = new
            .volumes()
            .iter()
            .find(|volume| volume.container_path == old.container_path && is_packed(volume));
        if let Some(counterpart) = counterpart.filter(|counterpart| counterpart.image != old.image) {
            old.image.clone_from(&counterpart.image);
            edited.insert(old.container_path.as_str().trim_start_matches(SOURCE_PREFIX).to_owned());
        }
    }

    let mut copied = deployed.copied_directories();
    copied.retain(|target, _| !common_targets.contains(target));
    copied.extend(new.copied_directories().into_iter().filter(|(target, _)| common_targets.contains(target)));
    for (key, is_empty, value) in
        [(COPIED_LABEL, copied.is_empty(), json!(copied)), (OWNERS_LABEL, owners.is_empty(), json!(owners))]
    {
        result.labels_mut().remove(key);
        if !is_empty {
            result.set_label(key, &value.to_string());
        }
    }
    (result, edited)
}

/// The mount points whose content is packed into an image in `large`, and sent as single files in `small`.
pub(crate) fn outgrown_targets(small: &Definition, large: &Definition) -> BTreeSet<String> {
    let small_directories = directories(small);
    let small_files = small.secret_files();

    let mut targets = BTreeSet::new();
    for volume in large.volumes().iter().filter(|volume| is_packed(volume)) {
        let path = volume.container_path.as_str();
        let target = path.trim_start_matches(SOURCE_PREFIX);
        let is_read_only = target == path;
        if small_files.contains_key(path)
            || small_directories
                .iter()
                .any(|(other, name)| other == target && name.is_empty() == is_read_only)
        {
            targets.insert(target.to_owned());
        }
    }
    targets
}

/// A definition without the project's content at these mount points, in either form. Its volumes stay.
pub(crate) fn without_content(definition: &Definition, targets: &BTreeSet<String>) -> Definition {
    let mut result = definition.clone();

    let mut files = definition.secret_files();
    files.retain(|path, file| {
        without_digest(&file.source).is_none()
            || !targets.iter().any(|target| Path::new(path).starts_with(target))
    });
    result.set_secret_files(&files);

    let mut copied = definition.copied_directories();
    copied.retain(|target, _| !targets.contains(target));
    result.set_label(COPIED_LABEL, &json!(copied).to_string());

    if let Some(container) = result.container_mut() {
        container.volumes.edit().retain(|volume| {
            !is_packed(volume)
                || !targets.contains(volume.container_path.as_str().trim_start_matches(SOURCE_PREFIX))
        });
        let parameters = container.docker.edit().parameters.edit();
        parameters.retain(|parameter| tmpfs_target(parameter).is_none_or(|target| !targets.contains(target)));
    }
    result
}

/// Whether a definition mounts any secret file, project directory or packed directory.
fn has_files(definition: &Definition) -> bool {
    !definition.secret_files().is_empty()
        || !directories(definition).is_empty()
        || definition.volumes().iter().any(is_packed)
}

/// Translates the project under the rules with which its services are deployed, and packs its large directories.
async fn translate(
    clients: &Clients,
    source: &Source,
    snapshot: &Snapshot,
    options: &mut Options,
    agents: &[agents::AgentState],
) -> anyhow::Result<Stack> {
    let stack = Box::pin(define(clients, snapshot, source, options, &[])).await?.stack;
    let Some(project) = source.project() else { return Ok(stack) };
    let work = Work::select(&stack, project, options, agents, &mut Findings::default())?;
    if work.is_empty() {
        return Ok(stack);
    }
    options.building.made = Some(Box::pin(work.run(clients, project, options)).await?);
    Ok(Box::pin(define(clients, snapshot, source, options, &[])).await?.stack)
}

/// Stores the edited files of these services, or of all, and names them. Returns the new definitions by their ids: none
/// unless the stack was last applied from this directory. The caller holds the stack's lease.
pub(crate) async fn store(
    clients: &Clients,
    files: &compose::Options,
    services: &[String],
) -> anyhow::Result<BTreeMap<String, Definition>> {
    let master = &clients.master;
    let mut new_definitions = BTreeMap::new();
    let Ok(source) = crate::stack::read::files::read(files.clone(), services) else {
        return Ok(new_definitions);
    };
    let Some(project) = source.project() else { return Ok(new_definitions) };
    // Without a readable record, the directory of the last apply is unknown, so no files are sent.
    let record =
        master.find_stacks(&source.name()).await.ok().flatten().and_then(|mut records| records.pop());
    let Some(record) = record else { return Ok(new_definitions) };

    let mut snapshot = Box::pin(Snapshot::fetch(clients)).await?;
    let mut deployed = earlier_rules::deployed(project, &snapshot);
    deployed.retain(|name, definition| {
        has_files(definition)
            && (services.contains(name) || (services.is_empty() && definition.app().is_some()))
    });
    if deployed.is_empty() {
        return Ok(new_definitions);
    }
    if record.origin.directory != origin::of(&source).directory {
        let last_directory = visible(&record.origin.directory);
        print::note(format_args!(
            "{}: keeps its deployed files, since the last `up` was in {last_directory}",
            record.name
        ));
        return Ok(new_definitions);
    }

    let selection = ServiceSelection {
        named: deployed.keys().cloned().collect(),
        no_deps: true,
        ..ServiceSelection::default()
    };
    let mut options = Options { selection, ..Options::default() }.with_stored(record.settings);
    options.building.is_wanted = Some(false);
    options.earlier = earlier_rules::as_deployed(project, &snapshot);
    let agents = agents::fetch(master, &Records::fetch(master).await?).await?;

    let mut stack = match Box::pin(translate(clients, &source, &snapshot, &mut options, &agents)).await {
        Ok(stack) => stack,
        Err(error) => {
            warn(format_args!("the services restart with their deployed files: {error:#}"));
            return Ok(new_definitions);
        }
    };
    snapshot.match_job_names(&stack);
    let directories = project_files::list(&stack, Some(project));
    secrets::resolve(master, &mut stack, &mut Findings::default()).await?;

    let mut notes = Vec::new();
    let mut changed = Vec::new();
    for (index, object) in stack.objects.iter().enumerate() {
        let old = snapshot.find(object).map(|live| &live.definition);
        let Some(old) = old.filter(|old| deployed.values().any(|definition| definition.id() == old.id()))
        else {
            continue;
        };

        let (mut definition, edited) = graft(old, &object.definition);
        if definition.secret_files() != object.definition.secret_files() {
            warn(format_args!("{}: its mounts have changed; `tepui compose up -d` applies that", object.id));
        }
        if !edited.is_empty() {
            let names = Vec::from_iter(edited.iter().take(MAX_NAMED).map(String::as_str)).join(", ");
            let more = if edited.len() > MAX_NAMED {
                format!(" and {} more", edited.len() - MAX_NAMED)
            } else {
                String::new()
            };
            notes.push(format!("{}: restarts with the edited {names}{more}", object.id));
            changed.extend(directories.iter().filter(|directory| directory.object == index));
            if definition.app().is_some() {
                // Otherwise Marathon would discard the roots, and keep earlier instances if a failed edit is reverted.
                raise_restarts(&mut definition);
            }
            new_definitions.insert(old.id().to_owned(), definition);
        }
    }

    let mut findings = Findings::default();
    let comparison = Comparison {
        stack: &stack,
        snapshot: &snapshot,
        agents: &agents,
        options: &options,
        directories: changed,
    };
    let changes = Box::pin(project_files::check(master, comparison, &mut findings)).await;
    findings.report(false)?;

    let used: BTreeSet<String> = new_definitions
        .values()
        .flat_map(|definition| definition.secret_files().into_values())
        .map(|file| file.source)
        .collect();
    Box::pin(secrets::store(master, &stack, |path| used.contains(path))).await?;
    for line in notes.into_iter().chain(changes.iter().flat_map(|change| change.describe())) {
        print::note(visible(&line));
    }
    Ok(new_definitions)
}

#[cfg(test)]
mod tests {
    use api::definition::SecretFile;

    use super::*;

    fn app(variable: &str, files: &[(&str, char)]) -> Definition {
        let docker = json!({"parameters": [{"key": "tmpfs", "value": "/conf:mode=555"}]});
        let mut app = Definition::of_app(
            &json!({"env": {"A": variable}, "labels": {}, "container": {"docker": docker}}),
        );
        let file = |(path, digit): &(&str, char)| {
            let source = format!("/shop/stack-file-{}", digit.to_string().repeat(16));
            ((*path).to_owned(), SecretFile { source, mode: "0444".to_owned() })
        };
        app.set_secret_files(&files.iter().map(file).collect());
        app
    }

    #[test]
    fn only_the_files_of_deployed_mounts_are_taken() {
        let deployed = app("old", &[("/a", '1'), ("/same", '1'), ("/unmounted", '1'), ("/conf/gone", '1')]);
        let new = app("new", &[("/a", '2'), ("/same", '1'), ("/mounted", '2'), ("/conf/added", '2')]);
        let (result, edited) = graft(&deployed, &new);
        assert_eq!(Vec::from_iter(edited), ["/a", "/conf/added", "/conf/gone"]);
        assert_eq!(
            result,
            app("old", &[("/a", '2'), ("/same", '1'), ("/unmounted", '1'), ("/conf/added", '2')])
        );
    }
}
