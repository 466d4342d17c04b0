//! Chooses the image of each Compose service before its translation, which needs the image's VOLUME and HEALTHCHECK.
//!
//! Apps then name that image in `resolvedImages`, so Marathon deploys exactly what was planned. Jobs get the digest in
//! their image's name. Marathon resolves the images of native definitions and of untouched older services itself.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use client::{Master, escape, json_request, view};
use compose::Project;
use compose::stack::{Kind, Object, Stack};
use compose::translate::{self, ids};
use futures_util::future::join_all;
use model::image_pull::{
    ImageChoice, ImageInfo, PIN_LABEL, PullRequest, RESOLVED_FIELD, ROUTE, Resolution, ResolvedImages,
    is_local, is_tag,
};
use serde_json::{Value, json};

use super::snapshot::Key;
use super::{Clients, Findings, MAX_PARALLEL};

/// Enough for a nearby registry, or to find that it is down.
const OPTIONAL_WAIT: Duration = Duration::from_millis(80);

/// What decides the images of a project.
pub(super) struct Inputs<'a> {
    pub project: &'a Project,
    /// Its translation without any knowledge of images.
    pub draft: &'a Stack,
    pub translation: &'a translate::Options,
    /// Without agents, only the deployed images are known.
    pub has_agents: bool,
    /// Whether images can only add warnings, as in the diff of a new stack. Slow registries are then not waited for.
    pub is_optional: bool,
    /// The services whose tags the user wants resolved again.
    pub pulled: &'a BTreeSet<String>,
    pub secret: Option<String>,
}

/// The images of a project's services.
pub(super) struct Images(Vec<Service>);

struct Service {
    name: String,
    key: Key,
    image: String,
    is_legacy: bool,
    is_pulled: bool,
    is_pinned: bool,
    /// Whether the registry is asked even if the image is known.
    force: bool,
    /// The agents of its instances.
    agents: Vec<String>,
    /// Whether it is deployed with this image name.
    has_same_name: bool,
    /// The deployed image, of whatever name.
    deployed: Option<ImageInfo>,
    choice: ImageChoice,
    /// Whether its lookup was abandoned.
    is_skipped: bool,
}

fn image_fields(kind: Kind, definition: &Value) -> &Value {
    if kind == Kind::Job { &definition["container"] } else { &definition["container"]["docker"] }
}

impl Service {
    /// `live` is its app or job in the cluster, or null.
    fn new(name: &str, object: &Object, live: &Value, is_legacy: bool, is_pulled: bool) -> Service {
        let fields = image_fields(object.kind, &object.definition);
        let image = fields["image"].as_str().unwrap_or_default();
        let live_name = image_fields(object.kind, live)["image"].as_str().unwrap_or_default();
        let deployed = match live_name.split_once('@').filter(|_| object.kind == Kind::Job) {
            Some((_, digest)) => Some(ImageInfo { digest: digest.to_owned(), ..ImageInfo::default() }),
            None => view::<ResolvedImages>(&live[RESOLVED_FIELD]).remove(live_name),
        };
        let has_same_name = live_name == image
            || object.kind == Kind::Job && deployed.as_ref().is_some_and(|old| old.pin(image) == live_name);
        let label = object.definition["labels"][PIN_LABEL].as_str().unwrap_or_default();
        let is_pinned = is_tag(image) && !label.trim().eq_ignore_ascii_case("false");
        let is_known =
            |old: &ImageInfo| if is_pinned { !old.digest.is_empty() } else { !old.platform.is_empty() };
        let tasks =
            live["tasks"].as_array().into_iter().flatten().filter(|task| task["state"] == "TASK_RUNNING");
        Service {
            name: name.to_owned(),
            key: Key::of(object),
            image: image.to_owned(),
            is_legacy,
            is_pulled,
            is_pinned,
            force: is_pinned && (is_pulled || fields["forcePullImage"] == true && !is_legacy),
            agents: tasks.filter_map(|task| Some(task["slaveId"].as_str()?.to_owned())).collect(),
            has_same_name,
            choice: ImageChoice {
                image: deployed.clone().filter(|old| has_same_name && is_known(old) && !is_local(image)),
                ..ImageChoice::default()
            },
            deployed,
            is_skipped: false,
        }
    }

    /// Whether only its agents know what it runs.
    fn needs_stored(&self) -> bool {
        self.choice.image.is_none() && self.has_same_name && !self.agents.is_empty() && !self.is_legacy
    }

    fn needs_registry(&self) -> bool {
        match self.key.kind {
            // A digest would run a finished job again.
            Kind::Job => self.force || self.is_pinned && !self.has_same_name,
            _ => !self.is_legacy && (self.force || self.choice.image.is_none()),
        }
    }

    /// While a new image is unknown, the service keeps the volumes and the check of its previous one.
    fn info(&self) -> Option<ImageInfo> {
        let previous =
            || Some(ImageInfo { digest: String::new(), platform: String::new(), ..self.deployed.clone()? });
        self.choice.image.clone().or_else(previous).filter(|image| *image != ImageInfo::default())
    }

    fn request(&self, inputs: &Inputs<'_>, prefer_stored: bool) -> PullRequest {
        PullRequest {
            image: self.image.clone(),
            force: self.force,
            secret: inputs.secret.clone(),
            path: if self.key.kind == Kind::Job {
                format!("/{}", inputs.draft.name)
            } else {
                self.key.id.clone()
            },
            agents: self.agents.iter().take(MAX_PARALLEL).cloned().collect(),
            resolve_only: true,
            prefer_stored,
        }
    }
}

impl Images {
    pub(super) async fn choose(
        clients: &Clients,
        inputs: &Inputs<'_>,
        findings: &mut Findings,
    ) -> anyhow::Result<Images> {
        let Inputs { project, draft, translation, pulled, .. } = *inputs;
        let path = format!("/v2/apps?id=/{}/&embed=tasks&embed={RESOLVED_FIELD}", escape(&draft.name));
        let apps: Value = clients.marathon.get(&path).await?;
        let (mut services, mut locations) = (Vec::new(), Vec::new());
        for name in project.services.keys() {
            let ids = ids(&draft.name, name);
            let mut workloads = draft.objects.iter().filter(|object| object.kind != Kind::Network);
            let Some(object) = workloads.find(|object| ids.contains(&object.id)) else { continue };
            let live = match object.kind {
                Kind::Job => translation.deployed.get(name),
                _ => apps["apps"].as_array().into_iter().flatten().find(|app| app["id"] == object.id),
            };
            let live = live.unwrap_or(&Value::Null);
            services.push(Service::new(
                name,
                object,
                live,
                translation.legacy.contains(name),
                pulled.contains(name),
            ));
            locations.push(&object.location);
        }
        if !inputs.has_agents {
            return Ok(Images(services));
        }
        let requests = services.iter().filter(|one| one.needs_stored()).map(|one| one.request(inputs, true));
        let stored = resolve_all(&clients.master, requests.collect()).await;
        for (service, found) in services.iter_mut().filter(|one| one.needs_stored()).zip(stored) {
            service.choice.image = found.image;
        }
        // One request for each name, so that its services get the same image.
        let mut requests = BTreeMap::new();
        for service in services.iter().filter(|one| one.needs_registry()) {
            requests.entry(service.image.clone()).or_insert_with(|| service.request(inputs, false)).force |=
                service.force;
        }
        let found = resolve_all(&clients.master, requests.values().cloned().collect());
        let limit = if inputs.is_optional { OPTIONAL_WAIT } else { Duration::MAX };
        let Ok(found) = tokio::time::timeout(limit, found).await else {
            services.iter_mut().for_each(|service| service.is_skipped = true);
            return Ok(Images(services));
        };
        let found: BTreeMap<String, Resolution> = requests.into_keys().zip(found).collect();
        for (service, at) in services.iter_mut().zip(locations).filter(|(one, _)| one.needs_registry()) {
            service.choice =
                found[&service.image].clone().choose(&service.image, service.choice.image.take());
            if found[&service.image].image.is_none() && (service.is_pulled || service.key.kind == Kind::App) {
                let why = format!("no connected agent is new enough to look up the image {}", service.image);
                service.choice.warning.get_or_insert(why);
            }
            let Some(warning) = &service.choice.warning else { continue };
            if service.choice.is_refused && service.force && service.has_same_name {
                findings.errors.push(at.problem(warning));
            } else if service.key.kind == Kind::App && service.choice.image.is_none() {
                let text =
                    format!("{warning}. Its VOLUME and HEALTHCHECK take effect only with a later `apply`");
                findings.notes.push(at.problem(text));
            } else {
                findings.notes.push(at.problem(warning));
            }
        }
        align_jobs(&mut services);
        Ok(Images(services))
    }

    /// What the image of each app declares, by service.
    pub(super) fn declared(&self) -> BTreeMap<String, ImageInfo> {
        let apps = self.0.iter().filter(|one| one.key.kind == Kind::App && !one.is_legacy);
        apps.filter_map(|one| Some((one.name.clone(), one.info()?))).collect()
    }

    /// Writes the images into the definitions.
    pub(super) fn pin(&self, stack: &mut Stack) {
        for object in &mut stack.objects {
            let key = Key::of(object);
            let Some(service) = self.0.iter().find(|one| one.key == key) else { continue };
            if key.kind == Kind::Job {
                if let Some(image) = service.choice.image.as_ref().filter(|_| service.is_pinned) {
                    object.definition["container"]["image"] = image.pin(&service.image).into();
                    object.definition["container"]["forcePullImage"] = false.into();
                }
            } else if service.is_legacy {
                if service.is_pulled {
                    pull(object);
                }
            } else if service.info().is_some() || service.choice.warning.is_some() || service.is_skipped {
                object.definition[RESOLVED_FIELD] =
                    json!({&service.image: service.info().unwrap_or_default()});
            }
        }
    }
}

/// Has Marathon resolve the tags of an app or a pod again.
pub(super) fn pull(object: &mut Object) {
    if matches!(object.kind, Kind::App | Kind::Pod) && object.definition.is_object() {
        object.definition[RESOLVED_FIELD] = "pull".into();
    }
}

/// A migration must be of the same build as the app with that image name.
fn align_jobs(services: &mut [Service]) {
    let (jobs, apps): (Vec<_>, Vec<_>) = services.iter_mut().partition(|one| one.key.kind == Kind::Job);
    for job in jobs.into_iter().filter(|job| !job.force) {
        let same =
            apps.iter().filter(|app| app.image == job.image && app.is_pinned && app.choice.image.is_some());
        let app = same.max_by_key(|app| app.choice.is_moved);
        if let Some(app) = app.filter(|app| app.choice.is_moved || !job.has_same_name) {
            job.choice.image.clone_from(&app.choice.image);
        }
    }
}

async fn resolve_all(master: &Master, requests: Vec<PullRequest>) -> Vec<Resolution> {
    let mut all = Vec::new();
    for batch in requests.chunks(MAX_PARALLEL) {
        all.extend(join_all(batch.iter().map(|request| resolve(master, request))).await);
    }
    all
}

/// Empty from an older master.
async fn resolve(master: &Master, request: &PullRequest) -> Resolution {
    match master.send(&json_request(ROUTE, &json!(request)), "digests").await {
        Ok(response) => serde_json::from_slice(&response.body).unwrap_or_default(),
        Err(client::Error::OldMaster { .. }) => Resolution::default(),
        Err(error) => Resolution { image: None, message: error.to_string(), is_outage: true },
    }
}

#[cfg(test)]
mod tests {
    use compose::Location;

    use super::*;

    fn service(kind: Kind, image: &str, live: &Value) -> Service {
        let definition = json!({"container": {"image": image, "docker": {"image": image}}});
        let location = Location::default();
        let object = Object { kind, id: "x".to_owned(), definition, phase: 0, one_shot: false, location };
        Service::new("x", &object, live, false, false)
    }

    fn live_app() -> Value {
        let images = json!({"db": {"digest": "sha256:1", "volumes": ["/data"]}});
        json!({"container": {"docker": {"image": "db"}}, "resolvedImages": images})
    }

    #[test]
    fn unresolved_image_keeps_the_volumes_of_its_predecessor_but_not_its_digest() {
        assert!(!service(Kind::App, "db", &live_app()).needs_registry());
        let renamed = service(Kind::App, "db:2", &live_app());
        assert!(renamed.needs_registry());
        assert_eq!(json!(renamed.info()), json!({"digest": "", "volumes": ["/data"]}));
    }

    #[test]
    fn job_follows_its_app_only_if_it_is_new_or_the_tag_has_moved() {
        let done = json!({"container": {"image": "db:latest@sha256:0"}});
        for (live, is_moved, digest) in
            [(&done, false, "sha256:0"), (&done, true, "sha256:1"), (&Value::Null, false, "sha256:1")]
        {
            let mut services = [service(Kind::App, "db", &live_app()), service(Kind::Job, "db", live)];
            services[0].choice.is_moved = is_moved;
            align_jobs(&mut services);
            assert_eq!(services[1].choice.image.as_ref().unwrap().digest, digest);
        }
    }
}
