//! The host names that belong to something although they have no route: claimed names, those of stopped apps, and the
//! servers' own. They are polled only while an app has a default route, and saved like the routes, for a restart
//! while no master leads.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use coordination::{HostPort, Leader};
use locking::lock;
use sdk::http::{HttpClient, HttpRequest};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serving::problems::{self, ProblemKind};
use tokio::sync::watch;
use tokio::time::sleep;

use super::DefaultRouter;
use crate::ingress::MarathonAddress;
use crate::ingress::routes::Workload;

const POLL_INTERVAL: Duration = Duration::from_secs(5);
const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// After this time without a first list, it is reported as a problem, and requested less often.
const REPORT_DELAY: Duration = Duration::from_secs(30);
/// Largest response in bytes.
const MAX_RESPONSE: usize = 64 << 20;

/// Host names in lower case, and wildcards such as `*.example.com`. The catch-all `*` reserves nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ReservedNames {
    /// The names of the servers and of stopped apps.
    in_use: BTreeSet<String>,
    /// The paths that have a claim on a name, or on one of its paths.
    holders: BTreeMap<String, BTreeSet<String>>,
}

impl ReservedNames {
    pub(super) fn new(server_names: &[String], stopped: Vec<String>, claims: &[ClaimRow]) -> ReservedNames {
        let servers = server_names.iter().map(|name| name.trim().trim_end_matches('.').to_ascii_lowercase());
        // Clients that connect by address get the default route, also if the servers' certificate has that address.
        let servers = servers.filter(|name| !name.is_empty() && name.parse::<IpAddr>().is_err());
        let in_use = servers.chain([security::tls::SERVER_NAME.to_owned()]).chain(stopped).collect();
        let mut holders = BTreeMap::<String, BTreeSet<String>>::new();
        for claim in claims {
            if let Some(("host" | "path", name)) = claim.name.split_once(':') {
                let host = name.split_once('/').map_or(name, |(host, _)| host);
                holders.entry(host.to_owned()).or_default().insert(claim.path.clone());
            }
        }
        ReservedNames { in_use, holders }
    }

    /// Whether a name belongs to a server or a stopped app.
    pub(super) fn is_in_use(&self, name: &str) -> bool {
        patterns(name).any(|pattern| self.in_use.contains(&pattern))
    }

    /// Whether any path other than that of an app or of its stack has a claim on a name.
    pub(super) fn is_claimed_by_other(&self, name: &str, app: &Workload) -> bool {
        let mut holders = patterns(name).filter_map(|pattern| self.holders.get(&pattern)).flatten();
        holders.any(|holder| app.path.as_ref() != Some(holder) && app.stack.as_ref() != Some(holder))
    }
}

/// A host name, and the wildcards that cover it.
fn patterns(name: &str) -> impl Iterator<Item = String> {
    let wildcards = name.match_indices('.').map(move |(at, _)| format!("*{}", &name[at..]));
    std::iter::once(name.to_owned()).chain(wildcards)
}

/// Where the reserved names come from.
pub(crate) struct NameSources {
    pub(crate) client: HttpClient,
    pub(crate) leader: watch::Receiver<Option<Leader>>,
    pub(crate) marathon: Option<MarathonAddress>,
    pub(crate) server_names: watch::Receiver<Vec<String>>,
    /// Keeps the last list across restarts.
    pub(crate) file: Option<PathBuf>,
}

#[derive(Deserialize)]
struct ClaimList {
    claims: Vec<ClaimRow>,
}

#[derive(Deserialize)]
pub(super) struct ClaimRow {
    /// Written as `KIND:NAME`.
    pub(super) name: String,
    /// The path of its holder.
    pub(super) path: String,
}

impl NameSources {
    /// Keeps the router's reserved names up to date. While a source doesn't answer, the last list stays.
    pub(crate) async fn follow(self, router: Arc<DefaultRouter>) {
        let mut routes = router.routes.clone();
        let saved = self.file.as_ref().and_then(|file| serde_json::from_slice(&fs::read(file).ok()?).ok());
        router.reserved.send_replace(saved);
        if routes.wait_for(|table| table.is_known).await.is_err() {
            return;
        }

        let mut wanted_since = Instant::now();
        loop {
            let route = routes.borrow().defaults.values().next().cloned();
            let Some(route) = route else {
                // The list would be outdated by the time that the next default route appears.
                self.publish(&router, None).await;
                problems::set("ingress default route", None);
                if routes.wait_for(|table| !table.defaults.is_empty()).await.is_err() {
                    return;
                }
                wanted_since = Instant::now();
                continue;
            };

            let mut pause = POLL_INTERVAL;
            let mut problem = None;
            let requested = Instant::now();
            match self.fetch().await {
                Ok(names) => {
                    self.publish(&router, Some(names)).await;
                    // Only Marathon can tell a deleted app from a stopped one.
                    if self.marathon.is_some() {
                        *lock(&router.listed_at) = Some(requested);
                    }
                }
                Err(_) if router.reserved.borrow().is_some() => {}
                Err(_) if wanted_since.elapsed() < REPORT_DELAY => pause = RETRY_PAUSE,
                Err(why) => {
                    let cause = format!(
                        "its default route is closed until the ingress knows the reserved host names: {why}"
                    );
                    let remedy = "check that the master and Marathon are up to date and answer the gateway";
                    problem = Some(route.workload.problem(ProblemKind::RouteClosed, cause, remedy));
                }
            }

            problems::set("ingress default route", problem.or_else(|| router.conflict()));
            sleep(pause).await;
        }
    }

    /// Gives the router a changed list, and saves it.
    async fn publish(&self, router: &DefaultRouter, names: Option<ReservedNames>) {
        if *router.reserved.borrow() == names {
            return;
        }
        router.reserved.send_replace(names.clone());
        let Some(file) = self.file.clone() else { return };
        let save = move || {
            if let Err(error) = atomic_file::write(&file, serde_json::json!(names).to_string()) {
                tracing::warn!(path = %file.display(), %error, "failed to save the reserved host names");
            }
        };
        let _ = background::spawn_blocking(save).await;
    }

    async fn fetch(&self) -> Result<ReservedNames, String> {
        let master = self.leader.borrow().as_ref().map(|leader| leader.address.clone());
        let list: ClaimList = self.get(master, "/claims").await?;
        let stopped: Vec<String> = match &self.marathon {
            Some(marathon) => self.get(marathon.current(), "/overview/addresses?stopped=*").await?,
            None => Vec::new(),
        };
        Ok(ReservedNames::new(&self.server_names.borrow(), stopped, &list.claims))
    }

    async fn get<T: DeserializeOwned>(&self, server: Option<HostPort>, path: &str) -> Result<T, String> {
        let server = server.ok_or("there is no leading master")?;
        let request = HttpRequest { limit: MAX_RESPONSE, ..HttpRequest::get(path) };
        let answer =
            self.client.send_request(&server, &request).await.map_err(|error| model::error_chain(&error))?;
        if !answer.status.is_success() {
            return Err(format!("{path} at {server}: {}", answer.status));
        }
        serde_json::from_slice(&answer.body).map_err(|error| format!("{path} at {server}: {error}"))
    }
}
