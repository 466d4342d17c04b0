//! Gives deployed definitions the edited files of their project, and leaves everything else as it is.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use api::definition::{Definition, Parameter, Volume};
use compose::Location;
use compose::build::packed_repository;
use compose::stack::Stack;
use model::project_files::{COPIED_LABEL, OWNERS_LABEL, SINGLE_FILE, SOURCE_PREFIX, is_project_volume};
use model::secrets::copies::without_digest;
use serde_json::json;

use super::{project_files, secrets};
use crate::logic::definitions::define::define;
use crate::logic::definitions::restarts::raise_restarts;
use crate::logic::planner::facts::{Facts, Step};
use crate::logic::planner::findings::Findings;
use crate::logic::planner::options::Options;
use crate::logic::planner::source::Source;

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
pub fn graft(deployed: &Definition, new: &Definition) -> (Definition, BTreeSet<String>) {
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
pub fn outgrown_targets(small: &Definition, large: &Definition) -> BTreeSet<String> {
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
pub fn without_content(definition: &Definition, targets: &BTreeSet<String>) -> Definition {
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
pub fn has_files(definition: &Definition) -> bool {
    !definition.secret_files().is_empty()
        || !directories(definition).is_empty()
        || definition.volumes().iter().any(is_packed)
}

/// What `compose restart` deploys.
pub struct Edits {
    /// Has the content of the files.
    pub stack: Stack,
    /// The changed definitions, by id.
    pub definitions: BTreeMap<String, Definition>,
    pub notes: Vec<String>,
    pub findings: Findings,
}

/// Finds the edited files of the `deployed` services.
pub fn plan(
    facts: &Facts,
    source: &Source,
    options: &Options,
    deployed: &BTreeMap<String, Definition>,
) -> Step<Edits> {
    let mut stack = define(facts, source, options, &[])?.stack;
    let directories = project_files::list(&stack, source.project());
    secrets::resolve(facts, &mut stack, &mut Findings::default())?;

    let mut definitions = BTreeMap::new();
    let mut findings = Findings::default();
    let mut notes = Vec::new();
    let mut changed = Vec::new();
    for (index, object) in stack.objects.iter().enumerate() {
        let old = facts.snapshot.find(object).map(|live| &live.definition);
        let Some(old) = old.filter(|old| deployed.values().any(|definition| definition.id() == old.id()))
        else {
            continue;
        };

        let (mut definition, edited) = graft(old, &object.definition);
        if definition.secret_files() != object.definition.secret_files() {
            let text = format!(
                "{}: its mounts have changed; `tepui compose -p {} up -d` applies that",
                object.id, stack.name
            );
            findings.warnings.push(Location::default().problem(text));
        }
        if !edited.is_empty() {
            let names = compose::first_few(edited.iter(), MAX_NAMED);
            notes.push(format!("{}: restarts with the edited {names}", object.id));
            changed.extend(directories.iter().filter(|directory| directory.object == index));
            if definition.app().is_some() {
                // Otherwise Marathon would discard the roots, and keep earlier instances if a failed edit is reverted.
                raise_restarts(&mut definition);
            }
            definitions.insert(old.id().to_owned(), definition);
        }
    }

    let changes = project_files::check(facts, &stack, options, changed, &mut findings)?;
    notes.extend(changes.iter().flat_map(|change| change.describe()));
    Ok(Edits { stack, definitions, notes, findings })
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
