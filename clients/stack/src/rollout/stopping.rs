//! Stops the services of a stack in the reverse order of their dependencies.

use std::collections::BTreeSet;

use anyhow::ensure;
use api::PathId;
use api::definition::Definition;
use client::stack_apps::{StackApps, change_pod, refuse_start, schedule_change, stop_change};
use client::text::visible;
use client::{Accepted, App, Marathon, Optional as _, WithJson, app_path, escape, pod_path};
use compose::stack::LABEL;
use futures_util::TryStreamExt as _;
use http::Method;
use serde_json::Value;

use super::watch;
use crate::read::outages::Unconfirmed;
use crate::{Clients, progress, side_by_side};

/// The parameters of each change.
pub const QUERY: &str = "force=true&awaitPorts=true&checkSecrets=true";

/// Deployed services.
pub struct Workloads {
    pub apps: Vec<WithJson<App>>,
    /// The definitions of the jobs.
    pub jobs: Vec<Value>,
}

impl Workloads {
    pub async fn fetch(clients: &Clients, stack: &str) -> anyhow::Result<Workloads> {
        let path = StackApps::path_of(stack);
        let (apps, jobs) =
            tokio::join!(Box::pin(clients.marathon.get::<StackApps>(&path)), Box::pin(all_jobs(clients)));
        let (apps, mut jobs) = (apps?.apps, jobs?);
        jobs.retain(|job| job["labels"][LABEL] == stack);
        Ok(Workloads { apps, jobs })
    }

    pub fn definitions(&self) -> impl Iterator<Item = Definition> {
        let apps = self.apps.iter().map(|app| Definition::of_app(&app.json));
        apps.chain(self.jobs.iter().map(Definition::of_job))
    }
}

pub fn job_name(job: &Value) -> &str {
    job["name"].as_str().unwrap_or_default()
}

/// The jobs of all stacks.
pub async fn all_jobs(clients: &Clients) -> anyhow::Result<Vec<Value>> {
    let mut jobs = match clients.chronos.get::<Vec<Value>>("/jobs").await {
        jobs if clients.is_chronos_optional => jobs.if_running()?.unwrap_or_default(),
        jobs => jobs?,
    };
    jobs.retain(|job| job["labels"][LABEL].is_string());
    Ok(jobs)
}

/// Groups apps so that each comes after its dependencies.
pub fn tiers(apps: &[WithJson<App>]) -> Vec<Vec<&WithJson<App>>> {
    let mut remaining: Vec<&WithJson<App>> = apps.iter().collect();
    let mut tiers = Vec::new();
    while !remaining.is_empty() {
        let ids: BTreeSet<String> = remaining.iter().map(|app| app.id.clone()).collect();
        let tier: Vec<_> =
            remaining.extract_if(.., |app| app.dependencies.iter().all(|id| !ids.contains(id))).collect();
        // An empty tier means a dependency cycle, so all remaining apps form the last tier.
        tiers.push(if tier.is_empty() { std::mem::take(&mut remaining) } else { tier });
    }
    tiers
}

/// Sends a partial update of an app or a pod, overriding any deployment in progress.
pub async fn put(marathon: &Marathon, app: &App, change: &Value, query: &str) -> anyhow::Result<Accepted> {
    let id = PathId::new(&app.id);
    let (path, body) = match app.pod {
        Some(_) => (pod_path(&id), change_pod(marathon.get(&pod_path(&id)).await?, change)),
        None => (app_path(&id), change.clone()),
    };
    Ok(marathon.send(Method::PUT, &format!("{path}?{query}"), Some(&body)).await?)
}

/// Fails with a line for each error, if there are any.
pub fn fail_with(errors: Vec<anyhow::Error>) -> anyhow::Result<()> {
    let lines: Vec<String> = errors.into_iter().map(|error| format!("{error:#}")).collect();
    ensure!(lines.is_empty(), "{}", lines.join("\n"));
    Ok(())
}

/// Stops or starts the schedules of these jobs.
pub async fn change_schedules(clients: &Clients, jobs: &[Value], stops: bool) -> anyhow::Result<()> {
    for change in jobs.iter().filter_map(|job| schedule_change(job, stops)) {
        let path = if change["parents"].is_array() { "/dependency" } else { "/iso8601" };
        clients.chronos.send(Method::POST, path, Some(&change)).await?;
        let state = if stops { "stopped" } else { "runs on its schedule again" };
        progress::note(format_args!("{}: {state}", visible(job_name(&change))));
    }
    Ok(())
}

/// Stops the schedules, so that no new run starts, and then kills the runs of all jobs.
pub async fn stop_jobs(clients: &Clients, services: &Workloads) -> anyhow::Result<()> {
    change_schedules(clients, &services.jobs, true).await?;
    for job in &services.jobs {
        clients.chronos.send(Method::DELETE, &format!("/task/kill/{}", escape(job_name(job))), None).await?;
    }
    Ok(())
}

/// The change that stops an app. Tells the user if a deploy has stopped it already.
fn user_stop(app: &App) -> Option<Value> {
    if let Some(state) = refuse_start(app) {
        progress::note(visible(&state));
    }
    stop_change(app)
}

/// Scales apps to 0. Returns the ids of those that weren't stopped already.
pub async fn begin_stops<'a>(
    marathon: &Marathon,
    apps: &[&'a WithJson<App>],
    query: &str,
) -> anyhow::Result<Vec<&'a str>> {
    let changes = Vec::from_iter(apps.iter().filter_map(|&app| Some((app, user_stop(app)?))));
    let requests = changes.iter().map(|(app, change)| put(marathon, app, change, query));
    let _: Vec<Accepted> = side_by_side(requests).try_collect().await?;
    Ok(changes.into_iter().map(|(app, _)| app.id.as_str()).collect())
}

/// Stops the jobs, then stops the apps in reverse dependency order, waiting for each tier. Fails at the end if one of
/// them may still write to its data.
pub async fn stop(clients: &Clients, stack: &str, services: &Workloads) -> anyhow::Result<()> {
    stop_jobs(clients, services).await?;
    let mut errors = Vec::new();
    if !services.jobs.is_empty() {
        let unconfirmed = Box::pin(Unconfirmed::fetch(&clients.marathon, &clients.master)).await?;
        errors.extend(
            services.jobs.iter().filter_map(|job| unconfirmed.check_stop(&Definition::of_job(job)).err()),
        );
    }

    for tier in tiers(&services.apps).into_iter().rev() {
        let stopping = begin_stops(&clients.marathon, &tier, QUERY).await?;
        watch::stopped(&clients.marathon, stack, stopping.clone()).await?;

        // The apps that an earlier `stop` has scaled to 0 are checked too.
        let unconfirmed = Box::pin(Unconfirmed::fetch(&clients.marathon, &clients.master)).await?;
        for app in tier {
            match unconfirmed.check_stop(&Definition::of_app(&app.json)) {
                Ok(()) if stopping.contains(&app.id.as_str()) => {
                    progress::note(format_args!("{}: stopped", visible(&app.id)));
                }
                Ok(()) => {}
                Err(error) => errors.push(error),
            }
        }
    }
    fail_with(errors)
}
