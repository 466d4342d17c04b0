//! Collects what a verdict needs besides an app's status: the ports of its routes, and its requests.

use std::time::Duration;

use anyhow::Context as _;
use client::stack_apps::stopped_count;
use client::{App, Master, Optional as _, escape};
use futures_util::future::join_all;
use model::traffic::{AppTraffic, TRAFFIC_PATH};
use tokio::time::{Instant, sleep, timeout};

use super::reachability::Reachability;
use crate::Clients;
use crate::logic::health::requests::{Check, POLL_INTERVAL, Requests, Trigger};
use crate::logic::health::verdict::{Demand, Evidence, Verdict, judge};

/// Apps whose requests are watched at the same time, which keeps the polls below the master's rate limit.
const MAX_WATCHED: usize = 40;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// The verdicts on apps that should run, in their order. It waits only if requests have failed lately.
pub async fn judge_all(clients: &Clients, apps: &[&App]) -> Vec<Verdict> {
    let watched: Vec<_> = apps.iter().map(|&app| (app, Trigger::Failures)).collect();
    let all_requests = watch_requests(&clients.master, &watched).await;

    let mut verdicts = Vec::new();
    for (app, requests) in apps.iter().zip(all_requests) {
        // It may have been stopped because it fails.
        if stopped_count(app).is_some() {
            verdicts.push(Verdict::Pending("it is stopped".to_owned()));
            continue;
        }

        let mut evidence = Evidence::new(app);
        evidence.closed_routes = closed_routes(clients, app).await;
        evidence.requests = requests;
        verdicts.push(judge(app, Demand::Settled, &evidence));
    }
    verdicts
}

pub fn may_serve_routes(app: &App) -> bool {
    let labels = app.labels.keys().map(|key| (key.clone(), String::new())).collect();
    app.tasks_running > 0 && (app.pod.is_some() || routing::labels::has_any(&labels))
}

/// The routes of an app whose port is closed at this moment, or why that is unknown.
pub async fn closed_routes(clients: &Clients, app: &App) -> Result<Vec<String>, String> {
    if !may_serve_routes(app) {
        return Ok(Vec::new());
    }

    let found = Reachability::of_routes(&clients.marathon, &clients.master, &app.id, Instant::now());
    Box::pin(found).await.closed_routes()
}

/// Watches the requests of apps from now on, and returns the results in their order.
pub async fn watch_requests(master: &Master, apps: &[(&App, Trigger)]) -> Vec<Requests> {
    let mut results = Vec::new();
    for batch in apps.chunks(MAX_WATCHED) {
        let mut checks = Vec::new();
        for &(app, trigger) in batch {
            checks.push(Box::pin(watch_app(master, app, trigger)));
        }
        for result in join_all(checks).await {
            results.push(result.unwrap_or_else(|error| Requests::Unknown(format!("{error:#}"))));
        }
    }
    results
}

/// Whether a gateway reports that an app fails its requests. If that is unknown, the app counts as working.
pub(super) async fn fails_requests(master: &Master, app: &App) -> bool {
    let path = format!("{TRAFFIC_PATH}?path={}", escape(&app.id));
    may_serve_routes(app)
        && client::decoration(fetch(master, &path).await)
            .flatten()
            .is_some_and(|traffic| !traffic.failing.is_empty())
}

async fn watch_app(master: &Master, app: &App, trigger: Trigger) -> anyhow::Result<Requests> {
    if !may_serve_routes(app) {
        return Ok(Requests::Unremarkable);
    }

    let path = format!("{TRAFFIC_PATH}?path={}", escape(&app.id));
    let Some(first) = fetch(master, &path).await? else { return Ok(Requests::Unremarkable) };
    let Some(mut check) = Check::begin(first, trigger) else { return Ok(Requests::TooFew) };

    let began = Instant::now();
    loop {
        sleep(POLL_INTERVAL).await;
        let elapsed = began.elapsed();
        let traffic = fetch(master, &path).await?.context("the master no longer provides them")?;
        if let Some(requests) = check.observe(elapsed, &traffic) {
            return Ok(requests);
        }
    }
}

/// `None` if the master is one of Mesos, or the user may not view the app.
async fn fetch(master: &Master, path: &str) -> anyhow::Result<Option<AppTraffic>> {
    let answer = timeout(REQUEST_TIMEOUT, Box::pin(master.get::<AppTraffic>(path))).await;
    Ok(answer.context("the master doesn't answer")?.if_available()?)
}
