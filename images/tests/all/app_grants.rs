//! Apps keep the images that they have pulled, and nobody else gets them that way (threat I11). Random pulls on two stores
//! are compared with a model.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU16, Ordering};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use images::{
    DockerConfig, ImageId, ImageStore, KnownName, NameLookup, NoProgress, Parent, ParentRequest, PullOptions,
    Resolution, SharedImage, StoreConfig, Tracker,
};
use proptest::prelude::*;
use proptest::sample::select;

use crate::kit::layout::tiny_image;
use crate::kit::server::{Response, Server, valid_response};
use crate::kit::{config, in_memory};

/// base64 of a:a and b:b
const VALID: &str = "YTph";
const WRONG: &str = "Yjpi";

/// The master's tracker, with a parent that has all blobs.
struct Swarm {
    parent: SocketAddr,
    reports: Mutex<Vec<SharedImage>>,
}

impl Tracker for Swarm {
    fn login_key(&self) -> Option<Bytes> {
        Some("key".into())
    }

    fn is_serving(&self) -> bool {
        true
    }

    fn find_parent(&self, _: ParentRequest) -> BoxFuture<'_, Option<Parent>> {
        let parent = Parent {
            address: self.parent,
            hostname: "parent".into(),
            ticket: "ticket".into(),
            tls: None,
            is_certified_by_name: false,
        };
        std::future::ready(Some(parent)).boxed()
    }

    fn look_up(&self, name: NameLookup) -> BoxFuture<'_, Option<KnownName>> {
        let reports = self.reports.lock().unwrap();
        let known = reports.iter().filter(|image| image.id.repository == name.repository).find_map(|image| {
            let mut logins = image.resolutions.iter().map(|known| &known.login).chain(&image.app_grants);
            let login = logins.find(|login| login.is_empty() || name.logins.contains(login))?.clone();
            let resolution = Resolution { tag: String::new(), login, resolved_at: 0 };
            Some(KnownName { digest: image.id.digest.clone(), resolution, agent: String::new() })
        });
        std::future::ready(known).boxed()
    }

    fn pull_finished(&self, _: &ImageId) {}
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Target {
    Digest,
    TagAndDigest,
    Tag,
    ForcedDigest,
}

#[derive(Clone, Copy, Debug)]
struct Step {
    store: usize,
    app: &'static str,
    repository: &'static str,
    target: Target,
    login: Option<&'static str>,
    /// The registry's answer to a request with credentials. 200 is only for valid ones.
    status: u16,
}

const FIRST: Step = Step {
    store: 0,
    app: "0 /shop/web",
    repository: "web",
    target: Target::Digest,
    login: Some(VALID),
    status: 200,
};

struct Site {
    registry: Server,
    status: Arc<AtomicU16>,
    swarm: Arc<Swarm>,
    stores: Vec<ImageStore>,
    _dir: tempfile::TempDir,
}

fn credentials(registry: &str, auth: &str) -> DockerConfig {
    DockerConfig::parse(&format!(r#"{{"auths":{{"{registry}":{{"auth":"{auth}"}}}}}}"#)).unwrap()
}

impl Site {
    /// Each store has the operator's credentials from `logins`. Only the repository `public` needs none.
    async fn start(logins: [Option<&str>; 2]) -> Site {
        testkit::require_root();
        let status = Arc::new(AtomicU16::new(200));
        let current_status = status.clone();
        let registry = Server::start(move |request| {
            let login = request.authorization.as_deref();
            let is_allowed =
                request.path.starts_with("/v2/public/") || login.is_some_and(|login| login.ends_with(VALID));
            match current_status.load(Ordering::Relaxed) {
                _ if login.is_none() && !is_allowed => {
                    Response::new(401, "").header("WWW-Authenticate", "Basic")
                }
                200 if is_allowed => valid_response(&tiny_image("app"), request),
                200 => Response::new(403, ""),
                status => Response::new(status, ""),
            }
        });
        let parent = Server::start(|request| {
            let mut request = request.clone();
            request.path.truncate(request.path.find('?').unwrap());
            valid_response(&tiny_image("app"), &request)
        });
        let swarm = Arc::new(Swarm { parent: parent.address.parse().unwrap(), reports: Mutex::default() });

        let dir = in_memory();
        let mut stores = Vec::new();
        for login in logins {
            let docker_config = login.map(|login| credentials(&registry.address, login));
            let mut config =
                StoreConfig { docker_config, ..config(&dir.path().join(stores.len().to_string())) };
            config.limits.retries = 0;
            let store = ImageStore::open(config).await.unwrap();
            store.set_tracker(swarm.clone());
            stores.push(store);
        }
        Site { registry, status, swarm, stores, _dir: dir }
    }

    async fn is_served(&self, step: Step) -> bool {
        let digest = tiny_image("app").digest();
        let suffix = match step.target {
            Target::Digest | Target::ForcedDigest => format!("@{digest}"),
            Target::TagAndDigest => format!(":v1@{digest}"),
            Target::Tag => ":v1".to_owned(),
        };
        let store = &self.stores[step.store];
        let name = store.name(&(self.registry.image(step.repository) + &suffix)).unwrap();
        // After a logout, a task may still get the credentials for other registries.
        let registry = if step.login.is_some() { self.registry.address.as_str() } else { "other.example" };
        let options = PullOptions {
            force: step.target == Target::ForcedDigest,
            secret: Some(credentials(registry, step.login.unwrap_or(VALID))),
            app: Some(step.app.to_owned()),
            ..PullOptions::default()
        };

        self.status.store(step.status, Ordering::Relaxed);
        let pulled = store.pull(&name, options, Arc::new(NoProgress)).await;
        self.swarm.reports.lock().unwrap().extend(store.shared_images(10).unwrap());
        pulled.is_ok()
    }
}

prop_compose! {
    fn any_step()(
        store in 0..2_usize,
        app in select(vec![FIRST.app, FIRST.app, "1 /shop/web", "0 /shop/db", "0 /bank/web"]),
        repository in select(vec!["web", "web", "web", "copy"]),
        target in select(vec![Target::Digest, Target::Digest, Target::TagAndDigest, Target::Tag, Target::ForcedDigest]),
        login in select(vec![Some(VALID), Some(WRONG), Some(WRONG), Some(WRONG), Some(WRONG), None]),
        status in select(vec![200_u16, 403, 404, 503]),
    ) -> Step {
        Step { store, app, repository, target, login, status: if login == Some(VALID) { 200 } else { status } }
    }
}

async fn compare_with_model(steps: Vec<Step>) {
    let site = Site::start([None, Some(WRONG)]).await;
    let mut granted = BTreeSet::new();

    for step in std::iter::once(FIRST).chain(steps) {
        let is_authorized = step.login == Some(VALID);
        if is_authorized {
            granted.insert((step.app, step.repository));
        }
        let is_kept = granted.contains(&(step.app, step.repository))
            && step.login.is_some()
            && matches!(step.target, Target::Digest | Target::TagAndDigest);

        assert_eq!(site.is_served(step).await, is_authorized || is_kept, "{step:?}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 16, max_shrink_iters: 50, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    #[ignore = "needs root"]
    fn grants_serve_exactly_the_apps_that_have_pulled_a_digest(steps in proptest::collection::vec(any_step(), 20..40)) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(compare_with_model(steps));
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn peers_serve_a_refused_digest_only_to_its_app_unless_it_was_public() {
    // The task's token expires; the agent's token expires; a public image is deleted.
    for (repository, login, status) in [("web", Some(VALID), 403), ("web", None, 403), ("public", None, 404)]
    {
        let site = Site::start([Some(VALID); 2]).await;
        let first = Step { repository, login, ..FIRST };
        let moved = Step { store: 1, status, ..first };
        let stranger = Step { app: "0 /bank/web", ..moved };

        assert!(site.is_served(first).await);
        assert!(site.is_served(moved).await, "{moved:?}");
        assert_eq!(site.is_served(stranger).await, repository == "public", "{stranger:?}");
    }
}
