//! The images that a stack runs, or ran before `delete`. They play the part of Docker's local images: a service that
//! is added or created again gets the one of its name, until the user pulls.

use std::collections::BTreeMap;

use api::definition::Definition;
use client::stack_apps::StackApps;
use client::{Instance, Master, escape};
use compose::stack::{LABEL, Object};
use model::image_pull::{PullRequest, RESOLVED_FIELD, digest_for, is_tag, unpinned};
use model::stacks::{StackChange, StackSettings};

use super::plan::Plan;
use super::snapshot::Snapshot;
use crate::stack::read::image_lookup::resolve_all;
use crate::stack::rollout::record::Lease;
use crate::stack::{Clients, MAX_PARALLEL};

/// Maximum number of images in a record.
const MAX_KEPT: usize = 200;

/// `name:tag@digest` by the id of an app.
pub(crate) type PinnedNames = BTreeMap<String, String>;

/// An app of the cluster.
pub(crate) struct LiveApp {
    pub definition: Definition,
    pub tasks: Vec<Instance>,
}

impl LiveApp {
    /// The agents of its running instances.
    pub fn agents(&self) -> Vec<String> {
        let running = self.tasks.iter().filter(|task| task.is_running());
        running.map(|task| task.slave_id.clone()).take(MAX_PARALLEL).collect()
    }
}

/// The apps of a stack, with their tasks and images.
pub(crate) async fn fetch_apps(clients: &Clients, stack: &str) -> anyhow::Result<Vec<LiveApp>> {
    let path = format!("/v2/apps?id=/{}/&embed=tasks&embed={RESOLVED_FIELD}", escape(stack));
    let list: StackApps = clients.marathon.get(&path).await?;
    let apps = list.apps.into_iter();
    Ok(apps
        .map(|app| LiveApp { definition: Definition::of_app(&app.json), tasks: app.typed.tasks })
        .collect())
}

/// What the apps of a stack run. For apps that earlier releases deployed, their agents are asked for the digest.
pub(crate) async fn running(
    master: &Master,
    stack: &str,
    apps: &[LiveApp],
    secret: Option<&String>,
) -> PinnedNames {
    let mut pinned = PinnedNames::new();
    let mut requests = Vec::new();
    for app in apps.iter().filter(|app| {
        app.definition.label(LABEL) == Some(stack)
            && !app.definition.image().is_empty()
            && is_tag(app.definition.image())
    }) {
        let name = app.definition.image();
        let id = app.definition.id().to_owned();
        match app
            .definition
            .app()
            .and_then(|app| app.resolved_image(name))
            .filter(|image| !image.digest.is_empty())
        {
            Some(image) => drop(pinned.insert(id, image.pin(name))),
            None => requests.push(PullRequest {
                image: name.to_owned(),
                force: false,
                secret: secret.cloned(),
                path: id,
                agents: app.agents(),
                resolve_only: true,
                prefer_stored: true,
            }),
        }
    }

    let stored = resolve_all(master, &requests).await;
    for (request, resolution) in requests.into_iter().zip(stored) {
        pinned.extend(resolution.image.map(|image| (request.path, image.pin(&request.image))));
    }
    pinned
}

/// The image of this name: that of the app itself, or else of another one.
pub(crate) fn find<'a>(images: &'a PinnedNames, id: &str, name: &str) -> Option<&'a String> {
    images.get(id).into_iter().chain(images.values()).find(|pinned| digest_for(name, pinned).is_some())
}

/// Records what a stack runs, before any of it is deleted.
pub(crate) async fn remember(clients: &Clients, lease: &Lease<'_>, stack: &str) -> anyhow::Result<()> {
    let (records, apps, snapshot) = tokio::join!(
        clients.master.find_stacks(stack),
        fetch_apps(clients, stack),
        Box::pin(Snapshot::fetch(clients))
    );
    let Some(record) = records?.unwrap_or_default().pop() else { return Ok(()) };
    let mut current = running(&clients.master, stack, &apps?, record.settings.pull_secret.as_ref()).await;
    // Builds are deployed by their digest alone.
    for (key, deployed) in snapshot?.objects.iter().filter(|(_, deployed)| deployed.owner() == Some(stack)) {
        let image = deployed.definition.image();
        if image.contains('@')
            && unpinned(image).rsplit_once(&format!("/{stack}/")).is_some_and(|(_, name)| !name.contains(':'))
        {
            current.insert(key.id.clone(), image.to_owned());
        }
    }
    if !current.is_empty() {
        lease.update(StackChange::KeepImages(merge(record.settings.images, current))).await?;
    }
    Ok(())
}

/// Adds the earlier entries whose id and image name aren't in `current`. Current ones come first for `MAX_KEPT`.
fn merge(mut earlier: PinnedNames, current: PinnedNames) -> PinnedNames {
    earlier.retain(|id, old| {
        !current.contains_key(id) && current.values().all(|new| unpinned(new) != unpinned(old))
    });
    current.into_iter().chain(earlier).take(MAX_KEPT).collect()
}

/// The settings after a plan was carried out, without what its apps now know themselves.
pub(crate) fn after_apply(plan: &Plan) -> StackSettings {
    let is_applied = |object: &Object| !plan.skipped.contains(&object.id);
    let objects = &plan.stack.objects;
    let mut settings = plan.settings.clone();
    settings.separation = plan.separation.result;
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
