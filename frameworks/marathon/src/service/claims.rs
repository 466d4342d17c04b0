//! Syncs the apps' claims to the master, in a cluster that has teams. An app keeps its names while it is suspended, and
//! the names of an earlier definition until its last instance is gone.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use http::StatusCode;
use model::FrameworkId;
use routing::claims::Claim;
use scheduling::{LoopHandle, MasterClient, TermEnd};
use sdk::grants::GrantsCopy;
use sdk::http::{HttpRequest, HttpResponse};
use serde_json::{Value, json};
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, timeout};

use crate::logic::{AppState, PathId, SharedSpec, State, View};

const PATH: &str = "/claims";
const SYNC_INTERVAL: Duration = Duration::from_secs(1);
/// Interval at which the master's claims are read again. They may have been restored from a backup.
const REFRESH_INTERVAL: Duration = Duration::from_secs(300);
/// The interval while the master refuses a claim.
const RETRY_INTERVAL: Duration = Duration::from_secs(30);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// How long an API request waits for the master. After that it is accepted, and the master checks the launches.
const SUBMISSION_TIMEOUT: Duration = Duration::from_secs(3);
/// A declaration takes no further apps once it has this many claims.
const BATCH_SIZE: usize = 2000;

pub(crate) type AppClaims = BTreeMap<PathId, BTreeSet<Claim>>;

/// The client of the master's claims during one term.
pub(crate) struct ClaimClient {
    pub(super) event_loop: LoopHandle<State>,
    pub(super) master: MasterClient,
    pub(super) grants: GrantsCopy,
    pub(super) framework_name: String,
    pub(super) declared: Mutex<Option<Declared>>,
}

/// The claims of this framework that the master has stored.
#[derive(Debug)]
pub(super) struct Declared {
    framework: FrameworkId,
    apps: BTreeMap<PathId, DeclaredApp>,
    /// When it is read again.
    valid_until: Instant,
}

#[derive(Debug, Default)]
struct DeclaredApp {
    /// The definitions from which the claims were derived; none if they were read from the master.
    specs: Vec<SharedSpec>,
    claims: BTreeSet<Claim>,
}

/// The definitions of an app that a goal or an instance has.
fn specs_in_use(view: &View, id: &PathId, app: &AppState) -> Vec<SharedSpec> {
    let goals = app.record.desired.iter().chain(&app.record.active).map(|goal| (goal.config, &goal.spec));
    let instances = view.instances_of(id).map(|(_, instance)| (instance.record.config, &instance.spec));
    goals.chain(instances).collect::<BTreeMap<_, _>>().into_values().cloned().collect()
}

impl ClaimClient {
    /// Runs until the term ends.
    pub(super) async fn run(self: Arc<Self>) -> TermEnd {
        let mut last_problem = None;
        loop {
            sleep(SYNC_INTERVAL).await;
            let problem = self.sync().await.err();
            if problem != last_problem
                && let Some(why) = &problem
            {
                tracing::warn!(why, "failed to store the claims of apps in the master; retrying");
            }
            last_problem = problem;
        }
    }

    /// The framework's id, if the cluster has teams.
    fn framework(&self) -> Option<FrameworkId> {
        self.grants.current_access_policy().ok().filter(|policy| !policy.grants.team_paths().is_empty())?;
        self.event_loop.view().framework.clone()
    }

    /// Whether claims are in use: the cluster has teams, and the framework is registered.
    pub(crate) fn is_active(&self) -> bool {
        self.framework().is_some()
    }

    /// Asks the master whether apps may add these claims. Returns its objection; `None` if it has none or doesn't
    /// answer.
    pub(crate) async fn refusal(&self, apps: &AppClaims) -> Option<String> {
        let body = json!({"check": {"framework": self.framework()?, "apps": apps}});
        // The claims of a just-deleted app must not cause a conflict.
        self.flush().await;
        let response = timeout(SUBMISSION_TIMEOUT, self.post(&body)).await.ok()?.ok()?;
        (response.status == StatusCode::CONFLICT).then(|| response.message())
    }

    /// Stores the claims of the present apps now. [`ClaimClient::run`] retries, and reports failures.
    pub(crate) async fn flush(&self) {
        let _ = timeout(SUBMISSION_TIMEOUT, self.sync()).await;
    }

    /// Sends the master the claims that differ from what it has stored, in batches. Refused claims are logged and are no error.
    async fn sync(&self) -> Result<(), String> {
        let mut cache = self.declared.lock().await;
        // The cache stays empty if this call fails or is cancelled, since it is then unknown what the master has.
        let cached = cache.take();
        let Some(framework) = self.framework() else { return Ok(()) };
        let mut declared = match cached {
            Some(cached) if cached.framework == framework && Instant::now() < cached.valid_until => cached,
            _ => self.read(framework).await?,
        };

        let mut changes = declared.update(&self.event_loop.view(), &self.framework_name);
        while !changes.is_empty() {
            let mut batch = AppClaims::new();
            let mut size = 0;
            while size < BATCH_SIZE
                && let Some((id, claims)) = changes.pop_first()
            {
                size += claims.len() + 1;
                batch.insert(id, claims);
            }

            let response =
                self.post(&json!({"declare": {"framework": declared.framework, "apps": batch}})).await?;
            if response.status == StatusCode::CONFLICT {
                tracing::warn!("the master refused a claim of an app: {}", response.message());
                declared.valid_until = declared.valid_until.min(Instant::now() + RETRY_INTERVAL);
            }
        }

        *cache = Some(declared);
        Ok(())
    }

    /// Reads this framework's claims from the master.
    async fn read(&self, framework: FrameworkId) -> Result<Declared, String> {
        let response = self.send(HttpRequest::get(PATH)).await?;
        let answer: Value = serde_json::from_slice(&response.body).map_err(|error| error.to_string())?;
        let mut apps = BTreeMap::<PathId, DeclaredApp>::new();
        for row in answer["claims"].as_array().into_iter().flatten() {
            if row["source"] == "app" && row["framework"] == framework.as_str() {
                let app = apps.entry(PathId::new(row["path"].as_str().unwrap_or_default())).or_default();
                app.claims.extend(row["name"].as_str().and_then(|name| name.parse().ok()));
            }
        }
        Ok(Declared { framework, apps, valid_until: Instant::now() + REFRESH_INTERVAL })
    }

    async fn post(&self, body: &Value) -> Result<HttpResponse, String> {
        self.send(HttpRequest::post(PATH, wire::media::JSON, body.to_string().into())).await
    }

    /// Returns a success, or the refusal of a claim.
    async fn send(&self, request: HttpRequest) -> Result<HttpResponse, String> {
        let response = self.master.send(request, REQUEST_TIMEOUT).await.map_err(|why| why.to_string())?;
        match response.status {
            status if status.is_success() || status == StatusCode::CONFLICT => Ok(response),
            status => Err(format!("{status} {}", response.message())),
        }
    }
}

impl Declared {
    /// Recomputes the apps' claims, and returns the changed ones. A deleted app has an empty set.
    fn update(&mut self, view: &View, framework_name: &str) -> AppClaims {
        let deleted = self.apps.extract_if(.., |id, _| !view.apps.contains(id));
        let mut changes: AppClaims = deleted.map(|(id, _)| (id, BTreeSet::new())).collect();
        for (id, app) in view.apps.iter() {
            let specs = specs_in_use(view, id, app);
            let declared = self.apps.entry(id.clone()).or_default();
            if !specs.is_empty() && specs == declared.specs {
                continue;
            }
            let claims: BTreeSet<Claim> =
                specs.iter().flat_map(|spec| spec.claims(id, framework_name)).collect();
            if claims != declared.claims {
                changes.insert(id.clone(), claims.clone());
            }
            *declared = DeclaredApp { specs, claims };
        }
        changes
    }
}
