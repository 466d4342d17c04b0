//! The host names that belong to something although they have no route: claimed names, those of stopped apps, and the
//! servers' own. They are polled only while an app has a default route, and saved like the routes, for a restart
//! while no master leads.

use std::collections::BTreeSet;
use std::fs;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use coordination::{HostPort, Leader};
use sdk::http::{HttpClient, HttpRequest};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serving::problems::{self, ProblemKind};
use tokio::sync::watch;
use tokio::time::sleep;

use super::DefaultRouter;
use crate::ingress::MarathonAddress;

const POLL_INTERVAL: Duration = Duration::from_secs(5);
const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// After this time without a first list, it is reported as a problem, and requested less often.
const REPORT_DELAY: Duration = Duration::from_secs(30);
/// Largest response in bytes.
const MAX_RESPONSE: usize = 64 << 20;

/// Host names in lower case, and wildcards such as `*.example.com`. The catch-all `*` reserves nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ReservedNames(BTreeSet<String>);

impl ReservedNames {
    /// `claims` are written as `KIND:NAME`.
    pub(super) fn new(server_names: &[String], stopped: Vec<String>, claims: &[String]) -> ReservedNames {
        let servers = server_names.iter().map(|name| name.trim().trim_end_matches('.').to_ascii_lowercase());
        // Clients that connect by address get the default route, also if the servers' certificate has that address.
        let servers = servers.filter(|name| !name.is_empty() && name.parse::<IpAddr>().is_err());
        let claimed = claims.iter().filter_map(|claim| {
            let name = claim.strip_prefix("host:").or_else(|| claim.strip_prefix("path:"))?;
            name.split('/').next()
        });
        let names = claimed.chain([security::tls::SERVER_NAME]).map(str::to_owned);
        ReservedNames(names.chain(servers).chain(stopped).collect())
    }

    pub(super) fn contains(&self, name: &str) -> bool {
        self.0.contains(name)
            || name.match_indices('.').any(|(at, _)| self.0.contains(&format!("*{}", &name[at..])))
    }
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
struct ClaimRow {
    name: String,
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
            match self.fetch().await {
                Ok(names) => self.publish(&router, Some(names)).await,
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
        let claims: Vec<String> = list.claims.into_iter().map(|row| row.name).collect();
        let stopped: Vec<String> = match &self.marathon {
            Some(marathon) => self.get(marathon.current(), "/overview/addresses?stopped=*").await?,
            None => Vec::new(),
        };
        Ok(ReservedNames::new(&self.server_names.borrow(), stopped, &claims))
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
