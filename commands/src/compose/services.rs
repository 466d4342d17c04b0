//! The deployed services of a stack, and stopping and starting them in the order of their dependencies.

use std::collections::BTreeSet;

use anyhow::ensure;
use api::{JobName, PathId};
use client::stack_apps::{StackApps, start_change, stop_change};
use client::{Accepted, App, Marathon, WithJson, app_path, escape, pod_path};
use command_line::print::{self, visible};
use compose::stack::LABEL;
use http::Method;
use serde_json::Value;

use super::project::Scope;
use crate::job::run::run_once;
use crate::stack::Clients;
use crate::stack::watch::{self, Target, Wait};

/// The selected services.
pub(super) struct Services {
    pub apps: Vec<WithJson<App>>,
    /// The definitions of the jobs.
    pub jobs: Vec<Value>,
}

pub(super) fn job_name(job: &Value) -> &str {
    job["name"].as_str().unwrap_or_default()
}

/// The jobs of all stacks.
pub(super) async fn all_jobs(clients: &Clients) -> anyhow::Result<Vec<Value>> {
    let mut jobs = match clients.chronos.get::<Vec<Value>>("/jobs").await {
        Err(_) if clients.is_chronos_optional => Vec::new(),
        jobs => jobs?,
    };
    jobs.retain(|job| job["labels"][LABEL].is_string());
    Ok(jobs)
}

impl Services {
    pub async fn fetch(clients: &Clients, scope: &Scope) -> anyhow::Result<Services> {
        let mut apps = clients.marathon.get::<StackApps>(StackApps::PATH).await?.of_stack(&scope.stack);
        apps.retain(|app| scope.has(&scope.name_of(&app.id)));
        for WithJson { typed: app, .. } in &mut apps {
            app.dependencies.extend(scope.dependencies_of(&app.id));
        }
        let mut jobs = all_jobs(clients).await?;
        jobs.retain(|job| job["labels"][LABEL] == scope.stack && scope.has(&scope.name_of(job_name(job))));
        Ok(Services { apps, jobs })
    }

    pub fn names(&self, scope: &Scope) -> BTreeSet<String> {
        let ids = self.apps.iter().map(|app| app.id.as_str()).chain(self.jobs.iter().map(job_name));
        ids.map(|id| scope.name_of(id)).collect()
    }
}

/// Groups apps so that each comes after its dependencies.
fn tiers(apps: &[WithJson<App>]) -> Vec<Vec<&App>> {
    let mut left: Vec<&App> = apps.iter().map(|app| &app.typed).collect();
    let mut tiers = Vec::new();
    while !left.is_empty() {
        let ids: BTreeSet<String> = left.iter().map(|app| app.id.clone()).collect();
        let tier: Vec<&App> =
            left.extract_if(.., |app| app.dependencies.iter().all(|id| !ids.contains(id))).collect();
        tiers.push(if tier.is_empty() { std::mem::take(&mut left) } else { tier });
    }
    tiers
}

async fn put(marathon: &Marathon, app: &App, change: &Value) -> anyhow::Result<Accepted> {
    let id = PathId::new(&app.id);
    let path = if app.pod.is_some() { pod_path(&id) } else { app_path(&id) };
    Ok(marathon.send(Method::PUT, &format!("{path}?force=true"), Some(change)).await?)
}

pub(super) async fn stop(clients: &Clients, scope: &Scope) -> anyhow::Result<()> {
    let services = Services::fetch(clients, scope).await?;
    for job in &services.jobs {
        clients.chronos.send(Method::DELETE, &format!("/task/kill/{}", escape(job_name(job))), None).await?;
    }
    for tier in tiers(&services.apps).into_iter().rev() {
        let mut sent = Vec::new();
        for app in tier {
            if let Some(change) = stop_change(app) {
                put(&clients.marathon, app, &change).await?;
                sent.push(app.id.as_str());
            }
        }
        watch::stopped(&clients.marathon, &scope.stack, sent.clone()).await?;
        for id in sent {
            print::note(format_args!("{}: stopped", visible(id)));
        }
    }
    Ok(())
}

/// Starts the services that are stopped or have finished, and with `restarts` replaces the instances of the others. A job
/// runs again only if it is named.
pub(super) async fn start(clients: &Clients, scope: &Scope, restarts: bool) -> anyhow::Result<()> {
    let marathon = &clients.marathon;
    let services = Services::fetch(clients, scope).await?;
    let deployed = services.names(scope);
    let missing = scope.selected.iter().find(|name| !deployed.contains(*name));
    ensure!(
        missing.is_none() && !deployed.is_empty(),
        "{} is not deployed; `tepui compose up -d` creates it",
        visible(missing.unwrap_or(&scope.stack))
    );
    for tier in tiers(&services.apps) {
        let mut sent = Vec::new();
        for app in tier {
            if let Some(change) = start_change(app) {
                sent.push((put(marathon, app, &change).await?, app));
            } else if app.instances > 0 && (restarts || app.tasks.is_empty()) {
                let path = format!("{}/restart?force=true", app_path(&PathId::new(&app.id)));
                sent.push((marathon.send(Method::POST, &path, None).await?, app));
            }
        }
        // Dependents start once their dependencies are healthy.
        let has_dependents = |id: &String| services.apps.iter().any(|app| app.dependencies.contains(id));
        let wait =
            if sent.iter().any(|(_, app)| has_dependents(&app.id)) { Wait::Healthy } else { Wait::Running };
        let targets = sent
            .iter()
            .map(|(change, app)| (app.id.clone(), Target::new(Some(change.version.clone()), true)));
        Box::pin(watch::apps(marathon, &scope.stack, targets.collect(), wait)).await?;
        for (_, app) in sent {
            print::note(format_args!("{}: started", visible(&app.id)));
        }
    }
    for job in services.jobs.iter().filter(|_| !scope.selected.is_empty()) {
        let name = JobName::new(job_name(job)).map_err(anyhow::Error::msg)?;
        run_once(&clients.chronos, &name, true).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn apps_come_after_their_selected_dependencies() {
        let apps: Vec<WithJson<App>> = client::view(&json!([
            {"id": "/api", "dependencies": ["/db", "/unselected"]},
            {"id": "/cache"},
            {"id": "/db"},
            {"id": "/web", "dependencies": ["/api", "/db"]},
        ]));
        let ids = |tier: Vec<&App>| tier.iter().map(|app| app.id.as_str()).collect::<String>();
        assert_eq!(tiers(&apps).into_iter().map(ids).collect::<Vec<_>>(), ["/cache/db", "/api", "/web"]);
    }
}
