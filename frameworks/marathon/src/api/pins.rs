//! Decides which image names a change resolves, and which digests its versions get. No I/O.

use std::collections::BTreeSet;
use std::path::Path;

use model::AgentId;
use model::image_pull::{ImageChoice, ImageInfo, PIN_LABEL, is_tag};
use model::services::STACK_LABEL;

use super::Refusal;
use crate::logic::spec::WantedImage;
use crate::logic::{Change, Count, InstanceState, PathId, PullOrder, Spec, View};

/// Number of an app's agents that are proposed for resolving its images.
const MAX_AGENTS: usize = 8;

/// A name to resolve. With `order.image.force`, the registry is asked even if there is a current image.
#[derive(Debug)]
pub struct Lookup {
    pub order: PullOrder,
    /// The image of that name in the app's current version.
    pub current: Option<ImageInfo>,
    /// Whether instances run that name, so that their agents know the current image.
    pub is_running: bool,
    /// Whether the user asked for the tag's current image.
    pub is_pull: bool,
    /// Whether the change replaces the instances in any case.
    replaces: bool,
}

/// Keeps the images of an app's current version in its next definition.
pub(super) fn inherit(view: &View, id: &PathId, spec: &mut Spec) {
    let Some((_, goal)) = view.run_spec(id) else { return };
    for (name, image) in &goal.spec.pins.images {
        if spec.pins.open.contains(name) {
            spec.set_image(name.clone(), image.clone());
        }
    }
}

/// Takes the unresolved image names out of a change, and returns those that an agent must resolve. `pull` resolves all
/// tags again.
pub fn lookups(view: &View, change: &mut Change, pull: bool) -> Result<Vec<Lookup>, Refusal> {
    let mut lookups = Vec::new();
    for (id, app) in &mut change.apps {
        let Some(target) = &mut app.target else { continue };
        let unresolved = std::mem::take(&mut target.spec.pins.open);
        let is_pull = std::mem::take(&mut target.spec.pins.pull) || pull;
        let spec = &target.spec;
        let goal = view.run_spec(id).map(|(_, goal)| goal);

        let mut images = spec.wanted_images();
        if pull && !spec.pins_images() && images.iter().any(|image| !image.force) {
            let why = format!("{id} has {PIN_LABEL}=false, so only forcePullImage gets it a new image");
            return Err(Refusal::new(422, why));
        }
        images.retain(|image| is_pull || target.restart || unresolved.contains(&image.name));

        for image in images {
            let replaces = target.restart || goal.is_none_or(|goal| !spec.repeats(&goal.spec));
            let had_image = goal.is_some_and(|goal| uses_image(&goal.spec, &image.name));
            let changes_only_count = !replaces && goal.is_some_and(|goal| goal.count != target.count);
            let suspends_with_same_image = target.count == Count::Number(0) && had_image;
            let is_scaled = changes_only_count || suspends_with_same_image;
            // Docker: `start` and `restart` never pull. A new image would also replace the container's files.
            let keeps_roots = replaces && goal.is_some_and(|goal| goal.roots_for(spec).is_some());
            let wants_latest = is_pull || (image.force && !is_scaled && !keeps_roots);
            let force = wants_latest && is_tag(&image.name) && spec.pins_images();

            let current = if spec.lacks_digest(&image.name) {
                None
            } else {
                spec.pins.images.get(&image.name).cloned()
            };
            let needs_first_digest = current.is_none() && replaces && !is_scaled;
            if !force && !needs_first_digest {
                continue;
            }

            model::cluster_images::check_use(&image.name, &id.to_string())
                .map_err(|why| Refusal::new(422, why.to_string()).about(id))?;
            let has_instances = view.instances_of(id).any(|(_, instance)| runs_image(instance, &image.name));
            let order = PullOrder {
                app: id.clone(),
                config: goal.map(|goal| goal.config).unwrap_or_default(),
                agents: proposed_agents(view, id, &image.name),
                image: WantedImage { force, ..image },
            };
            lookups.push(Lookup {
                order,
                current,
                is_running: had_image && has_instances,
                is_pull,
                replaces,
            });
        }
    }
    Ok(lookups)
}

fn uses_image(spec: &Spec, image: &str) -> bool {
    spec.images().any(|name| name == image)
}

fn runs_image(instance: &InstanceState, image: &str) -> bool {
    instance.has_started() && uses_image(&instance.spec, image)
}

/// The agents that are to resolve an image: those whose instances of the app run it, or else those of any started one.
fn proposed_agents(view: &View, app: &PathId, image: &str) -> Vec<AgentId> {
    let is_running = view.instances_of(app).any(|(_, instance)| runs_image(instance, image));
    let proposed = view.instances_of(app).filter(|(_, instance)| {
        if is_running { runs_image(instance, image) } else { instance.has_started() }
    });
    proposed.take(MAX_AGENTS).map(|(_, instance)| instance.record.agent.id.clone()).collect()
}

impl Lookup {
    /// Puts the chosen image into the change.
    pub fn apply(&self, choice: ImageChoice, change: &mut Change) -> Result<(), Refusal> {
        let PullOrder { app: id, image: requested, .. } = &self.order;
        if self.is_pull && requested.force && choice.is_refused {
            return Err(Refusal::new(422, format!("{id}: {}", choice.warning.unwrap_or_default())).about(id));
        }
        let Some(target) = change.apps.get_mut(id).and_then(|app| app.target.as_mut()) else { return Ok(()) };
        if self.replaces || choice.is_moved {
            // Without a digest, the agents' forced pulls fail in the same way, and the old instances stay.
            let image = if choice.is_refused { None } else { choice.image };
            target.spec.set_image(requested.name.clone(), image.unwrap_or_default());
        }
        Ok(())
    }
}

/// Warns of the VOLUMEs of an app's image that no volume covers, unless its current version has the same ones.
pub fn volume_warning(view: &View, id: &PathId, spec: &Spec) -> Option<String> {
    let lost = unkept_volumes(spec);
    if lost.is_empty() || view.run_spec(id).is_some_and(|(_, goal)| unkept_volumes(&goal.spec) == lost) {
        return None;
    }
    Some(format!(
        "the image's VOLUME {} is emptied whenever an instance restarts; to keep the data, mount a volume there",
        Vec::from_iter(lost).join(", ")
    ))
}

/// The paths of the image's VOLUMEs that are not at or below one of the app's mounts.
fn unkept_volumes(spec: &Spec) -> BTreeSet<&str> {
    let Some(docker) = spec.docker() else { return BTreeSet::new() };
    let stack = spec.labels.get(STACK_LABEL).map_or("", String::as_str);
    // The translation of a Compose service has already handled the image's VOLUMEs.
    if docker
        .parameters
        .iter()
        .any(|parameter| model::services::searches_stack(stack, &parameter.key, &parameter.value))
    {
        return BTreeSet::new();
    }

    let volumes = spec
        .container
        .iter()
        .flat_map(|container| &container.volumes)
        .map(|volume| volume.container_path.as_str());
    let by_parameter = docker.parameters.iter().filter_map(|parameter| match parameter.key.as_str() {
        "tmpfs" => parameter.value.split(':').next(),
        "volume" => parameter.value.split(':').nth(1),
        _ => None,
    });
    let mounts: Vec<&str> = volumes.chain(by_parameter).collect();

    let declared = spec.pins.images.get(&docker.image).into_iter().flat_map(|image| &image.volumes);
    let is_kept = |path: &str| mounts.iter().any(|mount| Path::new("/").join(path).starts_with(mount));
    declared.map(String::as_str).filter(|path| !is_kept(path)).collect()
}
