//! Finds the volumes that must get the files of their users' images before the first of those starts. No I/O.
//!
//! Docker Compose creates all containers, in the order of their dependencies, before it starts one. Each fills its empty
//! volumes. A launch does that here too, which is the same unless the users of a volume differ.

use std::collections::{BTreeMap, BTreeSet};

use api::definition::{Definition, Volume};
use model::project_files::{ImageDirectory, PulledImage};

use crate::logic::placement::PlacedVolume;
use crate::logic::planner::agents::AgentState;
use crate::logic::planner::plan::Plan;

/// A volume that gets the files of the first of these directories that has any, if it is empty.
#[derive(Debug)]
pub struct Fill {
    pub volume: PlacedVolume,
    pub directories: Vec<ImageDirectory>,
}

/// The image with this name as the launches of a workload ask for it.
pub fn image_of(definition: &Definition, name: &str) -> PulledImage {
    let resolved = definition.app().and_then(|app| app.resolved_image(name)).unwrap_or_default();
    PulledImage { name: resolved.pin(name), path: definition.path().to_string() }
}

/// The directory of the image from which a mount fills its volume; `None` with `nocopy` or a subpath.
fn source_of(definition: &Definition, mount: &Volume) -> Option<ImageDirectory> {
    let external = mount.external.get()?;
    let has_nocopy = external.options.get()?.get("dvdi/copy").is_some_and(|copy| copy == "false");
    if has_nocopy || external.subpath().is_some() {
        return None;
    }
    let image = image_of(definition, definition.image());
    Some(ImageDirectory { image, target: mount.container_path.text() })
}

/// The fills of a plan. The users of an existing volume count only if they get new containers.
pub fn find(plan: &Plan, agents: &[AgentState]) -> Vec<Fill> {
    let mut steps: Vec<_> = plan.steps().filter(|(object, _)| !plan.skipped.contains(&object.id)).collect();
    steps.sort_by_cached_key(|(object, _)| plan.stack.prerequisites(&object.id).len());

    let mut sources: BTreeMap<String, Vec<Option<ImageDirectory>>> = BTreeMap::new();
    for (object, action) in steps {
        for mount in object.definition.volumes() {
            let Some(path) = mount.external_name().map(|name| format!("/{name}")) else { continue };
            if action.replaces() || plan.volumes.iter().any(|new| new.path == path) {
                sources.entry(path).or_default().push(source_of(&object.definition, mount));
            }
        }
    }

    let mut fills = Vec::new();
    for (path, mut sources) in sources {
        let mut seen = BTreeSet::new();
        sources.retain(|source| {
            seen.insert(source.as_ref().map(|source| (source.image.name.clone(), source.target.clone())))
        });
        if sources.len() < 2 {
            continue;
        }

        let holders = agents.iter().filter(|state| {
            state.has_volume(&path)
                || plan.volumes.iter().any(|new| new.path == path && new.agent_id == state.agent.id)
        });
        fills.extend(holders.map(|state| Fill {
            volume: PlacedVolume::new(&path, state),
            directories: sources.iter().flatten().cloned().collect(),
        }));
    }
    fills
}
