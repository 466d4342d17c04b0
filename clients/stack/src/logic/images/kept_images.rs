//! The images that a stack runs, or ran before `delete`. They play the part of Docker's local images: a service that
//! is added or created again gets the one of its name, until the user pulls.

use std::collections::BTreeMap;

use client::App;
use compose::stack::{Kind, Object};
use model::image_pull::{PullRequest, Resolution, digest_for, is_tag, unpinned};
use model::stacks::StackSettings;

use crate::MAX_PARALLEL;
use crate::logic::definitions::source_hashes;
use crate::logic::planner::plan::Plan;
use crate::logic::planner::snapshot::Snapshot;

/// Maximum number of images in a record.
const MAX_KEPT: usize = 200;

/// `name:tag@digest` by the id of an app.
pub type PinnedNames = BTreeMap<String, String>;

/// The agents of the running instances of the app with this id.
pub fn agents(apps: &[App], id: &str) -> Vec<String> {
    let tasks = apps.iter().filter(|app| app.id == id).flat_map(|app| &app.tasks);
    tasks.filter(|task| task.is_running()).map(|task| task.slave_id.clone()).take(MAX_PARALLEL).collect()
}

/// What the apps of a stack run.
#[derive(Default)]
pub struct Running {
    pinned: PinnedNames,
    /// Only their agents know the digests of apps that earlier releases have deployed.
    pub requests: Vec<PullRequest>,
}

impl Running {
    pub fn new(stack: &str, snapshot: &Snapshot, apps: &[App], secret: Option<&String>) -> Running {
        let mut running = Running::default();
        for key in snapshot.owned_by(stack).filter(|key| key.kind == Kind::App) {
            let name = snapshot.objects[key].definition.image();
            if name.is_empty() || !is_tag(name) {
                continue;
            }

            let id = key.id.clone();
            match snapshot.images.get(&id) {
                Some(image) if !image.digest.is_empty() => {
                    running.pinned.insert(id, image.pin(name));
                }
                _ => running.requests.push(PullRequest {
                    image: name.to_owned(),
                    force: false,
                    secret: secret.cloned(),
                    path: id,
                    agents: agents(apps, &key.id),
                    resolve_only: true,
                    prefer_stored: true,
                }),
            }
        }
        running
    }

    /// `stored` has the answers to the requests.
    pub fn complete(mut self, stored: &[Resolution]) -> PinnedNames {
        for (request, resolution) in self.requests.into_iter().zip(stored) {
            if let Some(image) = &resolution.image {
                self.pinned.insert(request.path, image.pin(&request.image));
            }
        }
        self.pinned
    }
}

/// The image of this name: that of the app itself, or else of another one.
pub fn find<'a>(images: &'a PinnedNames, id: &str, name: &str) -> Option<&'a String> {
    images.get(id).into_iter().chain(images.values()).find(|pinned| digest_for(name, pinned).is_some())
}

/// Adds the earlier entries whose id and image name aren't in `current`. Current ones come first for `MAX_KEPT`.
pub fn merge(mut earlier: PinnedNames, current: PinnedNames) -> PinnedNames {
    earlier.retain(|id, old| {
        !current.contains_key(id) && current.values().all(|new| unpinned(new) != unpinned(old))
    });
    current.into_iter().chain(earlier).take(MAX_KEPT).collect()
}

/// The settings after a plan was carried out, without what its apps now know themselves.
pub fn after_apply(plan: &Plan) -> StackSettings {
    let is_applied = |object: &Object| !plan.skipped.contains(&object.id);
    let objects = &plan.stack.objects;
    let mut settings = plan.settings.clone();
    settings.separation = plan.separation.result;
    settings.inputs.clone_from(&plan.inputs);
    settings.sources = source_hashes::settle(settings.sources, |id| !plan.skipped.contains(id));
    settings.images.retain(|id, _| !objects.iter().any(|object| object.id == *id && is_applied(object)));
    // A name stays marked as pulled until all objects that use it have been applied.
    settings.pulled.retain(|name| {
        let mut users = objects.iter().filter(|object| {
            let image = object.definition.image();
            image == name || digest_for(name, image).is_some()
        });
        let is_unused = users.clone().next().is_none();
        is_unused || !users.all(is_applied)
    });
    settings
}

#[cfg(test)]
mod tests {
    use client::view;
    use serde_json::json;

    use super::*;

    #[test]
    fn service_gets_its_own_image_or_the_latest_that_its_stack_ran() {
        let earlier = view(&json!({"/admin": "web:latest@1", "/cache": "redis:7@1", "/db": "db:15@1"}));
        let current = view(&json!({"/db": "db:16@2", "/web": "web:latest@2", "/worker": "web:latest@3"}));
        let kept = merge(earlier, current);
        for (id, name, expected) in [
            ("/worker", "web", Some("web:latest@3")),
            ("/admin", "web", Some("web:latest@2")),
            ("/cache", "redis:7", Some("redis:7@1")),
            ("/db", "db:15", None),
        ] {
            assert_eq!(find(&kept, id, name).map(String::as_str), expected, "{id}");
        }
    }
}
