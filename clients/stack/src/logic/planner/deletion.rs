//! Plans what `tepui delete` and `tepui compose down` remove.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::anyhow;
use client::text::visible;
use compose::stack::Kind;
use model::stacks::{StackChange, find_other};

use super::facts::{Facts, Step};
use super::findings::invalid;
use super::options::Options;
use super::removal::{Removal, Selection};
use super::snapshot::Key;
use super::source::Source;
use crate::logic::definitions::define::{Defined, define};
use crate::logic::definitions::deployed;
use crate::logic::images::image_removal::{ImageRemoval, ImageScope};
use crate::logic::placement::{PlacedVolume, hosts};
use crate::logic::volumes::volume_owners;

/// What `tepui compose down` adds to the flags.
#[derive(Clone, Copy, Debug, Default)]
pub struct Request<'a> {
    /// Only these services; empty for all.
    pub services: &'a [String],
    pub volumes: bool,
    /// With `volumes`, keep the volumes that stand for directories of the project.
    pub keeps_directories: bool,
    pub yes: bool,
    /// Also remove what is no longer in the files.
    pub orphans: bool,
    /// Refuse to remove one of `services` that has an instance.
    pub spares_running: bool,
    pub images: Option<ImageScope>,
}

pub struct Deletion {
    pub removal: Removal,
    /// What happens to the stack's record.
    pub last_change: StackChange,
    /// See [`StackChange::KeepHosts`].
    pub hosts: BTreeMap<String, String>,
    pub warnings: Vec<String>,
}

/// Selects the objects of the files, or all of the stack if it was only named.
pub fn plan(facts: &Facts, source: &Source, request: Request<'_>) -> Step<Deletion> {
    let Facts { snapshot, records, agents, .. } = facts;
    let destroys = request.volumes;
    let options =
        Options { is_for_removal: true, ..Options::default() }.with_stored(facts.record.settings.clone());
    let Defined { mut stack, disabled, findings, .. } = define(facts, source, &options, &[])?;

    // A stack that was only named with `-p` has no files, and so no objects.
    let is_selected_by_name = stack.objects.is_empty();
    let is_whole = request.services.is_empty();
    let selected: BTreeSet<String> =
        request.services.iter().flat_map(|name| compose::translate::ids(&stack.name, name)).collect();
    // The volumes of other services stay, even if those aren't deployed.
    stack.objects.retain(|object| is_whole || selected.contains(&object.id));
    let stack = &stack;

    // Errors must stop the command: invalid definitions are left out, and a stack without objects selects everything.
    if !findings.errors.is_empty() {
        return Err(invalid(findings.errors).into());
    }
    if !is_selected_by_name && let Some(other_origin) = find_other(&facts.record.origin, &facts.origin) {
        let name = &stack.name;
        return Err(anyhow!(
            "the stack {name} belongs to another project, {}; `tepui delete -p {name}` deletes it anyway",
            visible(other_origin)
        )
        .into());
    }

    if request.spares_running
        && let Some(app) =
            facts.live_apps()?.iter().find(|app| selected.contains(&app.id) && !app.tasks.is_empty())
    {
        return Err(anyhow!("{} has been started meanwhile; nothing was removed", app.id).into());
    }

    snapshot.require_chronos(stack)?;
    let mut warnings =
        Vec::from_iter(snapshot.chronos_error.iter().map(|error| format!("no job is removed: {error}")));

    let mut defined: BTreeSet<Key> = stack.objects.iter().map(Key::of).collect();
    // A service may have been deployed as a job and be an app now, or the reverse.
    for deployed in
        source.project().into_iter().flat_map(|project| deployed::copies(project, snapshot).into_values())
    {
        defined.insert(Key::new(if deployed.job().is_some() { Kind::Job } else { Kind::App }, deployed.id()));
    }

    let is_selected = |key: &Key| {
        if is_whole {
            is_selected_by_name || (request.orphans && !disabled.contains(key)) || defined.contains(key)
        } else {
            selected.contains(&key.id)
        }
    };
    // The steps of `pre_start` go with their service.
    let is_step_of_selected = |key: &Key| {
        snapshot.objects[key].definition.label(compose::stack::STEP_LABEL).is_some_and(|service| {
            let [app, job] = compose::translate::ids(&stack.name, service);
            is_selected(&Key::new(Kind::App, &app)) || is_selected(&Key::new(Kind::Job, &job))
        })
    };
    let (keys, kept_keys): (Vec<Key>, Vec<Key>) =
        snapshot.owned_by(&stack.name).cloned().partition(|key| is_selected(key) || is_step_of_selected(key));

    for key in kept_keys.iter().filter(|key| is_whole && !snapshot.objects[*key].is_stopped()) {
        let why = if disabled.contains(key) { "its profile isn't active" } else { "it isn't in the files" };
        warnings.push(format!("{key} stays, because {why}; `tepui delete -p {}` removes all", stack.name));
    }
    for key in
        defined.iter().filter(|key| is_whole && snapshot.objects.contains_key(*key) && !keys.contains(key))
    {
        warnings.push(format!("{key} stays, because it doesn't belong to the stack {}", stack.name));
    }

    let selection = Selection { keys, stack, is_stack_kept: false, destroys };
    let mut removal = Removal::plan(&selection, snapshot, agents);
    removal.note_unreachable(records.all());

    // The record knows the volumes that no definition names any more.
    let mut volumes = options.settings.volumes;
    let staying = snapshot.objects.iter().filter(|(key, _)| !selection.keys.contains(key));
    let mounted: BTreeSet<String> =
        staying.flat_map(|(_, deployed)| deployed.definition.named_volumes()).collect();
    let directory = format!("/{}/", stack.name);
    let destroys_all_volumes = destroys && is_selected_by_name && is_whole;
    for path in
        volumes.difference(&mounted).filter(|path| destroys_all_volumes && path.starts_with(&directory))
    {
        removal.add_volume(
            path,
            agents.iter().filter(|state| state.has_volume(path)).map(|state| PlacedVolume::new(path, state)),
        );
    }

    volume_owners::spare_foreign(facts, &mut removal, stack)?;
    if request.keeps_directories {
        removal.keep_project_directories();
    }

    volumes.retain(|path| {
        records.all().any(|record| record.path == *path)
            && removal.volumes.iter().all(|volume| volume.path != *path)
    });
    let last_change = if kept_keys.is_empty() { StackChange::Delete(volumes) } else { StackChange::Release };
    Ok(Deletion { removal, last_change, hosts: hosts::of_deployed(&stack.name, snapshot), warnings })
}

/// Selects the images of the services that go now, or have gone before.
pub fn plan_images(facts: &Facts, source: &Source, request: Request<'_>, removal: &Removal) -> ImageRemoval {
    let Facts { name, snapshot, record, .. } = facts;
    let Some(scope) = request.images else { return ImageRemoval::default() };

    let mut images = record.settings.images.clone();
    if !request.services.is_empty() {
        images.retain(|id, _| {
            request.services.iter().any(|service| compose::translate::ids(name, service).contains(id))
        });
    }
    for key in snapshot.owned_by(name) {
        if removal.deleted.contains(key) {
            images.insert(key.id.clone(), snapshot.objects[key].definition.image().to_owned());
        } else {
            images.remove(&key.id);
        }
    }
    ImageRemoval::plan(scope, name, source.project(), images)
}
