//! Chooses the image of each Compose service before its translation, which needs the image's VOLUME and HEALTHCHECK.
//!
//! Apps then name that image in `resolvedImages`, so Marathon deploys exactly what was planned. Jobs get the digest in
//! their image's name. Marathon resolves the images of native definitions itself.
//! A service whose image is unknown is refused, since it would start without its VOLUMEs.

pub mod build;
pub mod image_removal;
pub mod kept_images;
pub mod local_image;
pub mod pull_secret;
pub mod separate_jobs;

use std::collections::{BTreeMap, BTreeSet};

use api::definition::{Definition, Field};
use compose::stack::{Kind, Object, Stack};
use compose::translate::{self, ids};
use compose::{Location, Project};
use model::image_pull::{ImageChoice, ImageInfo, PIN_LABEL, PullRequest, Resolution, is_local, is_tag};

use self::build::is_pending;
use self::kept_images::Running;
use super::definitions::deployed;
use super::planner::agents::AgentState;
use super::planner::facts::{Facts, Question, Step};
use super::planner::findings::Findings;
use super::planner::options::Options;
use super::planner::snapshot::Key;

/// What decides the images of a project.
pub struct Inputs<'a> {
    pub project: &'a Project,
    /// Its translation before the images are chosen.
    pub draft: &'a Stack,
    pub translation: &'a translate::Options,
    /// Without agents, only the deployed images are known.
    pub agents: &'a [AgentState],
    pub options: &'a Options,
}

/// The images of a project's services.
#[derive(Default)]
pub struct Images {
    services: Vec<Service>,
    /// Tells the user that a deleted stack gets its old images.
    pub remark: Option<String>,
}

struct Service {
    name: String,
    key: Key,
    location: Location,
    image: String,
    /// The name to look up, with a digest if the stack already has one for it.
    wanted: String,
    /// Whether the command deploys it.
    is_selected: bool,
    is_scheduled: bool,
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
    /// Whether its lookup was abandoned, or found no agent.
    is_skipped: bool,
    /// Whether its image is yet to be pushed.
    is_pending: bool,
    /// Whether it has a `build` that this command doesn't run.
    is_buildable: bool,
    /// Whether another service has its VOLUMEs by `volumes_from`, so that they count even for a job.
    lends_volumes: bool,
}

impl Service {
    /// Starts the choice of a service's image from what is deployed. `live` is the service's app or job in the cluster,
    /// and `resolved` the image of that app.
    fn new(
        name: &str,
        object: &Object,
        live: Option<&Definition>,
        resolved: Option<&ImageInfo>,
        is_pulled: bool,
    ) -> Service {
        let image = object.definition.image();
        let live_name = live.map_or("", Definition::image);
        let deployed = match live.and_then(Definition::app) {
            Some(_) => resolved.cloned(),
            None => live_name
                .split_once('@')
                .map(|(_, digest)| ImageInfo { digest: digest.to_owned(), ..ImageInfo::default() }),
        };
        let has_same_name = live_name == image
            || (object.kind == Kind::Job && deployed.as_ref().is_some_and(|old| old.pin(image) == live_name));

        let label = object.definition.label(PIN_LABEL).unwrap_or_default();
        let is_pinned = is_tag(image) && !label.trim().eq_ignore_ascii_case("false");
        let is_known = |old: &ImageInfo| !old.platform.is_empty() && (!is_pinned || !old.digest.is_empty());
        let force = is_pinned && (is_pulled || object.definition.forces_pull());
        let current_image = if has_same_name && !is_local(image) { deployed.as_ref() } else { None };
        let wanted = match current_image {
            Some(old) if is_pinned && !force => old.pin(image),
            _ => image.to_owned(),
        };

        Service {
            name: name.to_owned(),
            key: Key::of(object),
            location: object.location.clone(),
            image: image.to_owned(),
            wanted,
            is_selected: true,
            is_scheduled: object.definition.is_scheduled_service(),
            is_pulled,
            is_pinned,
            force,
            agents: Vec::new(),
            has_same_name,
            choice: ImageChoice {
                image: current_image.filter(|old| object.kind == Kind::Job || is_known(old)).cloned(),
                ..ImageChoice::default()
            },
            deployed,
            is_skipped: false,
            is_pending: false,
            is_buildable: false,
            lends_volumes: false,
        }
    }

    /// Whether the service's agents must be asked, because only their stores know which image it runs.
    fn needs_stored(&self) -> bool {
        self.choice.image.is_none() && self.has_same_name && !self.agents.is_empty()
    }

    /// Whether the service's image name must be looked up in its registry.
    fn needs_registry(&self) -> bool {
        if self.is_pending {
            return false;
        }
        match self.key.kind {
            // A deployed job keeps its image name, because adding a digest would run a finished job again.
            Kind::Job => self.force || self.lends_volumes || (self.is_pinned && !self.has_same_name),
            _ => self.force || self.choice.image.is_none(),
        }
    }

    /// The chosen digest, if it is a pinned app.
    fn digest(&self) -> Option<&str> {
        let image = self.choice.image.as_ref()?;
        (self.is_pinned && self.key.kind == Kind::App).then_some(image.digest.as_str())
    }

    /// Why it can't be deployed: its image is unknown, or the user wants the registry's and didn't get it.
    fn obstacle(&self, options: &Options) -> Option<String> {
        let ImageChoice { image, warning, is_refused, .. } = &self.choice;
        let why = warning.as_ref()?;
        if *is_refused && self.force && self.has_same_name {
            Some(why.clone())
        } else if options.is_diff {
            None
        } else if image.is_some() {
            (options.pull && self.force)
                .then(|| format!("failed to pull {}; without --pull: {why}", self.image))
        } else if self.wanted == self.image {
            Some(why.clone())
        } else {
            Some(format!("{why}. The stack has run this digest; --pull deploys the tag's current image"))
        }
    }

    /// Advice on getting the image from elsewhere than its registry. Empty, or a sentence after a period.
    fn other_source(&self) -> String {
        if self.is_buildable {
            return ". To build the image instead, give --build".to_owned();
        }
        local_image::advice(&self.wanted, &self.choice).unwrap_or_default()
    }

    /// The chosen image. While a new one is unknown, this is the deployed one without its digest and platform, so that the
    /// service keeps its volumes and its check.
    fn info(&self) -> Option<ImageInfo> {
        // Earlier releases didn't record the ports. Adding them would make the next scaling replace the instances.
        if let Some(image) = &self.choice.image
            && !image.ports.is_empty()
            && self.deployed == Some(ImageInfo { ports: Vec::new(), ..image.clone() })
        {
            return self.deployed.clone();
        }

        let previous =
            || Some(ImageInfo { digest: String::new(), platform: String::new(), ..self.deployed.clone()? });
        self.choice.image.clone().or_else(previous).filter(|image| *image != ImageInfo::default())
    }

    /// The lookup request for the service's image. With `prefer_stored` it names the deployed digest, if there is one.
    fn request(&self, inputs: &Inputs<'_>, prefer_stored: bool) -> PullRequest {
        let image = match &self.deployed {
            Some(deployed) if prefer_stored => deployed.pin(&self.image),
            _ => self.wanted.clone(),
        };
        PullRequest {
            image,
            force: self.force,
            secret: inputs.options.settings.pull_secret.clone(),
            path: if self.key.kind == Kind::Job {
                format!("/{}", inputs.draft.name)
            } else {
                self.key.id.clone()
            },
            agents: self.agents.clone(),
            resolve_only: true,
            prefer_stored,
        }
    }
}

impl Images {
    /// Finds each service's image: from its deployed definition, from its agents' stores, from the digests that the stack
    /// has run, and finally from the registry.
    pub fn choose(facts: &Facts, inputs: &Inputs<'_>) -> Step<Images> {
        let Inputs { project, draft, translation, options, agents } = *inputs;
        let snapshot = &facts.snapshot;
        let deployed = deployed::find(project, snapshot);
        let workloads = draft.objects.iter().filter(|object| object.kind != Kind::Network);
        let workloads: BTreeMap<&str, &Object> =
            workloads.map(|object| (object.id.as_str(), object)).collect();
        let selected = options.selection.resolve(project)?;

        let mut services = Vec::new();
        for name in project.services.keys() {
            let ids = ids(&draft.name, name);
            let Some(&object) = ids.iter().find_map(|id| workloads.get(id.as_str())) else { continue };
            let live = match object.kind {
                Kind::Job => deployed.get(name).copied().filter(|deployed| deployed.job().is_some()),
                _ => snapshot.find(object).map(|app| &app.definition),
            };

            let is_selected = selected.contains(name.as_str());
            let image = object.definition.image();
            let is_pulled = is_selected && (options.pull || options.settings.pulled.contains(image));
            let is_pending = is_pending(draft, options, name);
            services.push(Service {
                is_selected,
                is_pending,
                is_skipped: is_pending,
                lends_volumes: project.lends_volumes(name),
                is_buildable: project.services[name].get("build").is_some()
                    && !translation.build.made.values().any(|made| made == image),
                ..Service::new(name, object, live, snapshot.images.get(&object.id), is_pulled)
            });
        }
        if agents.is_empty() {
            return Ok(Images { services, remark: None });
        }

        for service in &mut services {
            let is_open = service.needs_registry() || service.choice.image.is_none();
            if is_open && service.key.kind == Kind::App && snapshot.objects.contains_key(&service.key) {
                service.agents = kept_images::agents(facts.live_apps()?, &service.key.id);
            }
        }

        find_stored(facts, inputs, &mut services)?;
        let remark = reuse_digests(facts, inputs, &mut services)?;

        // Images only add warnings to the diff of a new stack.
        let is_optional = options.is_diff && !options.strict && !options.pull && deployed.is_empty();
        let lookups = Lookups { is_optional, ..Lookups::new(inputs, &services) };
        let found = if lookups.requests.is_empty() {
            None
        } else {
            facts.answers.images.get_or_ask(lookups, Question::Images)?.as_ref()
        };

        for service in services.iter_mut().filter(|service| service.needs_registry()) {
            let Some(found) = found else {
                service.is_skipped = true;
                continue;
            };
            let mut resolution = found[&service.wanted].clone();
            // After `compose pull`, the agents' copy is the image that the user wants.
            if service.is_pulled && !options.pull && resolution.image.is_some() {
                resolution.message.clear();
            }
            service.is_skipped = resolution.image.is_none() && resolution.message.is_empty();
            // A deployed job has only the digest of its image.
            if service.key.kind == Kind::Job
                && let Some(found) = &resolution.image
            {
                service.choice.image.take_if(|known| known.digest == found.digest);
            }
            service.choice = resolution.choose(&service.wanted, service.choice.image.take());
        }
        align_jobs(&mut services);
        Ok(Images { services, remark })
    }

    /// Reports the images that are unknown or may be outdated, and tags that have two images.
    pub fn check(&self, options: &Options, agents: &[AgentState], findings: &mut Findings) {
        // The first service with each digest of an image name.
        let mut builds = BTreeMap::<&str, BTreeMap<&str, &Service>>::new();
        for service in &self.services {
            if let Some(digest) = service.digest() {
                builds.entry(&service.image).or_default().entry(digest).or_insert(service);
            }
        }

        for service in self.services.iter().filter(|service| service.is_selected) {
            let Service { location, image, choice, .. } = service;
            let is_unanswered = service.is_skipped || agents.is_empty();
            let is_needed = service.is_pulled || (service.key.kind == Kind::App && choice.image.is_none());
            if let Some(why) = service.obstacle(options) {
                findings.errors.push(location.problem(format!("{why}{}", service.other_source())));
            } else if let Some(warning) = &choice.warning {
                findings.notes.push(location.problem(warning));
            } else if is_unanswered && is_needed && service.needs_registry() {
                if !options.is_diff {
                    findings.errors.push(location.problem(format!(
                        "no agent is connected that could look up the image {image}; see `tepui status`"
                    )));
                }
            } else if let Some(digest) = service.digest()
                && let Some(other) =
                    builds[image.as_str()].values().find(|other| other.digest() != Some(digest))
            {
                findings.notes.push(location.problem(format!(
                    "{} runs another build of {image}; --pull for the whole stack gives both the current one",
                    other.name
                )));
            }
        }
    }

    /// The names that their registry has refused and that the stack has never run, with the reason. Compose builds
    /// those. An outage doesn't count, since the registry's image may differ from the sources.
    pub fn missing(&self) -> BTreeMap<String, String> {
        let refused = self.services.iter().filter(|service| service.is_selected && service.choice.is_refused);
        let unknown =
            refused.filter(|service| service.choice.image.is_none() && service.wanted == service.image);
        unknown.filter_map(|service| Some((service.image.clone(), service.choice.warning.clone()?))).collect()
    }

    /// The names of which jobs get a new build. They count as pulled until all their services have it, so that a failed
    /// `apply` doesn't leave an app behind its migration.
    pub fn moved_for_jobs(&self) -> BTreeSet<String> {
        let jobs =
            self.services.iter().filter(|service| service.key.kind == Kind::Job && service.is_selected);
        jobs.filter(|job| job.choice.is_moved).map(|job| job.image.clone()).collect()
    }

    /// What the image of each app, and of each job that lends its volumes, declares, by service.
    pub fn declared(&self) -> BTreeMap<String, ImageInfo> {
        let declared = self.services.iter().filter_map(|service| {
            let image = service.info()?;
            // Of a job's image that wasn't looked up, only the digest is known.
            let counts =
                service.key.kind == Kind::App || (service.lends_volumes && !image.platform.is_empty());
            counts.then(|| (service.name.clone(), image))
        });
        declared.collect()
    }

    /// Writes the images into the definitions.
    pub fn pin(&self, stack: &mut Stack) {
        let services: BTreeMap<&Key, &Service> =
            self.services.iter().map(|service| (&service.key, service)).collect();
        for object in &mut stack.objects {
            let key = Key::of(object);
            let Some(service) = services.get(&key) else { continue };
            if let Definition::Job(job) = &mut object.definition {
                if service.is_pinned
                    && let Some(image) = &service.choice.image
                {
                    job.container.edit().image = image.pin(&service.image).into();
                    job.container.edit().force_pull_image = false.into();
                }
            } else if (service.info().is_some() || service.choice.warning.is_some() || service.is_skipped)
                && let Some(app) = object.definition.app_mut()
            {
                app.set_resolved_image(&service.image, &service.info().unwrap_or_default());
            }
        }

        // Marathon must not look up the image of a directory, which may not be pushed yet.
        for directory in &stack.large_directories {
            if let Some(app) = stack.objects[directory.object].definition.app_mut() {
                app.set_resolved_image(&directory.image, &ImageInfo::default());
            }
        }
    }
}

/// What the deployed image of each app declares, by service.
pub fn as_deployed(project: &Project, facts: &Facts) -> BTreeMap<String, ImageInfo> {
    let mut images = BTreeMap::new();
    for name in project.services.keys() {
        let [id, _] = ids(&facts.name, name);
        if let Some(image) = facts.snapshot.images.get(&id) {
            images.insert(name.clone(), image.clone());
        }
    }
    images
}

/// Has Marathon resolve the tags of an app or a pod again.
pub fn pull(object: &mut Object) {
    match &mut object.definition {
        Definition::App(app) => app.resolved_images = Field::Raw("pull".into()),
        Definition::Pod(pod) => pod.resolved_images = Field::Raw("pull".into()),
        Definition::Job(_) | Definition::Network(_) => {}
    }
}

/// Gives a job the image of an app with the same image name, if the app's tag has moved or the name is new to the job.
/// A migration must be of the same build as its app. A scheduled service always follows, since that runs nothing again.
fn align_jobs(services: &mut [Service]) {
    let (jobs, apps): (Vec<_>, Vec<_>) =
        services.iter_mut().partition(|service| service.key.kind == Kind::Job);
    for job in jobs.into_iter().filter(|job| !job.force) {
        let apps_with_image =
            apps.iter().filter(|app| app.image == job.image && app.is_pinned && app.choice.image.is_some());
        let app = apps_with_image.max_by_key(|app| app.choice.is_moved);
        if let Some(app) = app.filter(|app| app.choice.is_moved || !job.has_same_name || job.is_scheduled) {
            job.choice.image.clone_from(&app.choice.image);
        }
    }
}

/// Finds the images that only the agents know. Services with the same name on the same agents share a request.
fn find_stored(facts: &Facts, inputs: &Inputs<'_>, services: &mut [Service]) -> Step<()> {
    let mut groups = BTreeMap::new();
    for service in services.iter_mut().filter(|service| service.needs_stored()) {
        let request = service.request(inputs, true);
        let key = (request.image.clone(), request.agents.clone(), request.force);
        groups.entry(key).or_insert((request, Vec::new())).1.push(service);
    }

    let (requests, groups): (Vec<PullRequest>, Vec<Vec<&mut Service>>) = groups.into_values().unzip();
    for (group, found) in groups.into_iter().zip(facts.stored_images(&requests)?) {
        for service in group {
            service.choice.image.clone_from(&found.image);
        }
    }
    Ok(())
}

/// Gives new services the digests that their names have in the stack, unless this command resolves them again.
/// Returns the [remark](Images::remark).
fn reuse_digests(facts: &Facts, inputs: &Inputs<'_>, services: &mut [Service]) -> Step<Option<String>> {
    let forced: BTreeSet<String> = services
        .iter()
        .filter(|service| service.force && service.is_selected)
        .map(|service| service.image.clone())
        .collect();
    let is_new = |service: &Service| {
        service.is_pinned && !service.force && !service.has_same_name && !forced.contains(&service.image)
    };
    if !services.iter().any(is_new) {
        return Ok(None);
    }

    let stack = &inputs.draft.name;
    let settings = &inputs.options.settings;
    let running = Running::new(stack, &facts.snapshot, facts.live_apps()?, settings.pull_secret.as_ref());
    let stored = facts.stored_images(&running.requests)?;
    let running = running.complete(stored);
    for service in services.iter_mut().filter(|service| is_new(service)) {
        let find = |images| kept_images::find(images, &service.key.id, &service.image);
        if let Some(pinned) = find(&running).or_else(|| find(&settings.images)) {
            service.wanted.clone_from(pinned);
        }
    }

    if running.is_empty() && services.iter().any(|service| is_new(service) && service.wanted != service.image)
    {
        let pulled = Vec::from_iter(forced.iter().map(String::as_str)).join(", ");
        let except =
            if pulled.is_empty() { pulled } else { format!(", except for the newly pulled {pulled}") };
        return Ok(Some(format!("{stack}: using the images that it last ran{except}; --pull updates them")));
    }
    Ok(None)
}

/// What the registries are asked.
#[derive(PartialEq, Debug, Default)]
pub struct Lookups {
    /// One for each wanted name, so that its services get the same image.
    pub requests: Vec<PullRequest>,
    /// The agents that can repeat a lookup.
    pub agents: Vec<String>,
    /// Whether the command goes on without slow answers.
    pub is_optional: bool,
    /// The names of `--pull`, for which an agent's copy won't do.
    pulled: BTreeSet<String>,
    /// The names for which a service has no image yet.
    unknown: BTreeSet<String>,
}

impl Lookups {
    fn new(inputs: &Inputs<'_>, services: &[Service]) -> Lookups {
        // `volumes` is `None` for an unreachable agent.
        let connected = inputs.agents.iter().filter(|state| state.volumes.is_some());
        let agents = connected.map(|state| state.agent.id.clone()).collect();
        let mut lookups = Lookups { agents, ..Lookups::default() };

        let mut requests = BTreeMap::new();
        for service in services.iter().filter(|service| service.needs_registry()) {
            requests.entry(&service.wanted).or_insert_with(|| service.request(inputs, false)).force |=
                service.force;
            if !service.is_selected || inputs.options.is_diff {
                continue;
            }
            if service.force && inputs.options.pull {
                lookups.pulled.insert(service.wanted.clone());
            } else if service.choice.image.is_none() {
                lookups.unknown.insert(service.wanted.clone());
            }
        }
        lookups.requests = requests.into_values().collect();
        lookups
    }

    /// Whether a lookup has failed, and the command can't go on with its result.
    pub fn insists_on(&self, name: &str, result: &Resolution) -> bool {
        !result.message.is_empty()
            && (self.pulled.contains(name) || (self.unknown.contains(name) && result.image.is_none()))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn service(kind: Kind, image: &str, live: &Value) -> Service {
        let read = if kind == Kind::Job { Definition::of_job } else { Definition::of_app };
        let definition = read(&json!({"container": {"image": image, "docker": {"image": image}}}));
        let location = Location::default();
        let object = Object { kind, id: "x".to_owned(), definition, one_shot: false, location };
        let live = read(live);
        let resolved = live.app().and_then(|app| app.resolved_image(live.image()));
        Service::new("x", &object, Some(&live), resolved.as_ref(), false)
    }

    fn live_app() -> Value {
        let images = json!({"db": {"digest": "sha256:1", "platform": "linux/amd64", "volumes": ["/data"]}});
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
    fn outage_stops_apply_if_the_image_is_unknown_or_was_to_be_pulled() {
        for (name, pull, is_diff, is_stopped) in [
            ("db:2", false, false, true),
            ("db:2", false, true, false),
            ("db", false, false, false),
            ("db", true, false, true),
        ] {
            let mut db = Service { force: true, ..service(Kind::App, name, &live_app()) };
            let outage = Resolution { message: "down".to_owned(), is_outage: true, ..Resolution::default() };
            db.choice = outage.choose(name, db.choice.image.take());
            let obstacle = db.obstacle(&Options { pull, is_diff, ..Options::default() });
            assert_eq!(obstacle.is_some(), is_stopped, "{name} {pull} {is_diff}");
        }
    }

    #[test]
    fn scheduled_service_catches_up_with_its_app() {
        let job = service(Kind::Job, "db", &json!({"container": {"image": "db:latest@sha256:0"}}));
        let mut services = [service(Kind::App, "db", &live_app()), Service { is_scheduled: true, ..job }];
        align_jobs(&mut services);
        assert_eq!(services[1].choice.image.as_ref().unwrap().digest, "sha256:1");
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
