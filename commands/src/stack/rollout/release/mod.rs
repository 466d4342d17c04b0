//! Releases: records what a stack runs after an apply, and compares earlier releases with the cluster.
//!
//! [`mod@format`] defines the stored content, [`restore`] makes it a stack again, and [`lost`] checks that what it needs still
//! exists. [`rollback`](crate::stack::rollback) applies it.

mod format;
pub(crate) mod lost;
pub(crate) mod restart;
mod restore;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use anyhow::Context as _;
use api::responses::{IdOnly, view};
use api::{Count, PathId};
use client::stack_apps::{StackApps, stopped_count};
use client::{App, Error, pod_path};
use http::StatusCode;
use model::image_pull::RESOLVED_FIELD;
use model::overview::STACK_LABEL;
use model::releases::{NewRelease, ReleaseSummary};
use model::stacks::{StackChange, StackRecord};
use serde_json::{Value, json};

use super::record::Lease;
use super::watch::Feed;
use super::{Outcome, closed_routes, has_failing_requests};
use crate::stack::logic::dry_run::{self, Located};
use crate::stack::logic::plan::Plan;
use crate::stack::logic::snapshot::Snapshot;
use crate::stack::{Clients, Findings, warn};
use crate::volume::named::Records;
use format::Release;
pub(crate) use restore::{Current, Restored};

/// The record of a stack; `None` if the master has none for this user.
pub(crate) async fn fetch_record(clients: &Clients, name: &str) -> anyhow::Result<Option<StackRecord>> {
    Ok(Box::pin(clients.master.find_stacks(name)).await?.unwrap_or_default().pop())
}

impl Current {
    pub async fn fetch(clients: &Clients, record: StackRecord) -> anyhow::Result<Current> {
        let (snapshot, records) = tokio::join!(
            Box::pin(Snapshot::fetch(clients)),
            Box::pin(Records::fetch_complete(&clients.master))
        );
        let records = records?;
        let mut volume_hosts = BTreeMap::<String, Vec<String>>::new();
        for volume in records.all().filter(|volume| !volume.is_lost()) {
            volume_hosts.entry(volume.path.clone()).or_default().push(volume.host.clone());
        }
        Ok(Current { record, snapshot: snapshot?, volume_hosts })
    }

    /// Fetches a release of the stack.
    pub async fn restore(&mut self, clients: &Clients, summary: &ReleaseSummary) -> anyhow::Result<Restored> {
        let number = summary.number;
        let content = Box::pin(clients.master.release(&self.record.name, number)).await?;
        let content = content.with_context(|| format!("release {number} is no longer stored"))?;
        let release = Release::parse(&content).with_context(|| format!("failed to read release {number}"))?;
        Ok(Restored::new(summary, release, self))
    }

    /// Whether a rollback to this release would change no workload. The schedulers compare the definitions.
    pub async fn runs(&self, clients: &Clients, restored: &Restored) -> anyhow::Result<bool> {
        if !restored.has_same_objects(&self.snapshot) {
            return Ok(false);
        }
        let located = Located { stack: &restored.stack, nodes: &[] };
        let mut findings = Findings::default();
        let changes =
            Box::pin(dry_run::compare(clients, located, &self.snapshot, &[], &mut findings)).await?;
        Ok(findings.errors.is_empty() && changes.iter().all(Vec::is_empty))
    }
}

/// Records what the stack runs after a plan. The apply has succeeded, so a failure is only a warning.
pub(crate) async fn keep(clients: &Clients, lease: &Lease<'_>, plan: &Plan, outcome: Outcome) {
    if !lease.is_held() {
        return;
    }

    let kept = async {
        let release = Box::pin(capture(clients, plan)).await?;
        // The apply has waited only for the selected services.
        let is_good = outcome.is_working
            && !plan.keeps_unrecognized()
            && (plan.skipped.is_empty() || Box::pin(is_working(clients, &plan.stack.name, &release)).await?);
        let new = NewRelease { digest: release.digest(), is_good, content: json!(release) };
        anyhow::Ok(lease.update(StackChange::KeepRelease(new)).await?)
    };

    let Err(error) = Box::pin(kept).await else { return };
    let why = match error.downcast_ref::<Error>() {
        // An older master fails to parse the request.
        Some(Error::Refused { status: StatusCode::BAD_REQUEST, message, .. })
            if message.contains("unknown variant") =>
        {
            "the servers are too old to keep releases".to_owned()
        }
        _ => format!("{error:#}"),
    };
    warn(format_args!("no release was recorded, so `tepui rollback` can't return to this state: {why}"));
}

/// Records that the stack runs an earlier release again. A service that stays stopped wasn't seen to work.
pub(crate) async fn keep_restored(lease: &Lease<'_>, restored: &Restored, outcome: Outcome) {
    let new = NewRelease {
        digest: restored.summary.digest.clone(),
        is_good: outcome.is_working
            && !restored.stack.objects.iter().any(|object| object.definition.is_stopped()),
        content: json!(restored.release),
    };
    if let Err(error) = lease.update(StackChange::KeepRelease(new)).await {
        warn(format_args!(
            "the master has not recorded the return to release {}: {error}",
            restored.summary.number
        ));
    }
}

async fn capture(clients: &Clients, plan: &Plan) -> anyhow::Result<Release> {
    let marathon = &clients.marathon;
    let path = format!("{}&embed={RESOLVED_FIELD}", StackApps::PATH);
    let (mut snapshot, apps) = Box::pin(Snapshot::fetch_with_apps(clients, &path)).await?;
    snapshot.match_job_names(&plan.stack);
    let mut shown = BTreeMap::new();
    for mut definition in apps.into_iter().filter(|app| app["labels"][STACK_LABEL] == plan.stack.name) {
        let id = view::<IdOnly>(&definition).id;
        // The list presents a pod as an app.
        if definition["pod"].is_object() {
            let images = definition[RESOLVED_FIELD].take();
            definition = marathon.get::<Value>(&pod_path(&PathId::new(&id))).await?;
            definition[RESOLVED_FIELD] = images;
        }
        shown.insert(id, definition);
    }
    Ok(Release::capture(plan, &snapshot, &shown))
}

/// Deletes the releases of a stack. An older master has none, and would refuse the request.
pub(crate) async fn drop_all(clients: &Clients, lease: &Lease<'_>, name: &str) -> anyhow::Result<()> {
    if fetch_record(clients, name).await?.is_some_and(|record| !record.releases.is_empty()) {
        lease.update(StackChange::DropReleases).await?;
    }
    Ok(())
}

/// Marks the newest release as good if the stack still runs it, and works. `compose up -d` has returned before that
/// was known. A failure is only a warning.
pub(crate) async fn confirm(clients: &Clients, lease: &Lease<'_>, name: &str) {
    if let Err(error) = Box::pin(try_confirm(clients, lease, name)).await {
        warn(format_args!("failed to check whether the last release works: {error:#}"));
    }
}

async fn try_confirm(clients: &Clients, lease: &Lease<'_>, name: &str) -> anyhow::Result<()> {
    if !lease.is_held() {
        return Ok(());
    }
    let Some(record) = fetch_record(clients, name).await? else { return Ok(()) };
    let Some(newest) = record.releases.first().filter(|release| !release.is_good).cloned() else {
        return Ok(());
    };
    let mut current = Box::pin(Current::fetch(clients, record)).await?;
    let restored = Box::pin(current.restore(clients, &newest)).await?;
    if Box::pin(current.runs(clients, &restored)).await?
        && Box::pin(is_working(clients, name, &restored.release)).await?
    {
        lease.update(StackChange::ConfirmRelease(newest.number)).await?;
    }
    Ok(())
}

async fn is_working(clients: &Clients, name: &str, release: &Release) -> anyhow::Result<bool> {
    let apps = Feed::new(&clients.marathon, name).next().await?.apps;
    let was_started = |app: &&App| {
        release.objects.iter().any(|object| object.id == app.id && object.typed().count() != Count::Number(0))
    };
    for app in apps.iter().filter(was_started) {
        if !is_app_working(app)
            || !Box::pin(closed_routes(clients, app)).await.is_empty()
            || Box::pin(has_failing_requests(clients, app)).await
        {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Whether an app has all of its instances, and they are healthy. A stopped one may have been stopped because it fails.
fn is_app_working(app: &App) -> bool {
    let progress = &app.progress;
    let has_failed = app.last_task_failure.as_ref().is_some_and(|failure| app.is_current(&failure.version));
    let is_healthy =
        app.health_checks.is_empty() || app.new_instances().all(|task| task.is_healthy() == Some(true));
    // An instance that has only just started may be part of a crash loop.
    let may_be_looping = has_failed && progress.watch_millis > 0;
    let has_exited = progress.failed > 0 || (progress.is_server && progress.finished > 0);
    app.deployments.is_empty()
        && stopped_count(app).is_none()
        && !app.lacks_instances()
        && is_healthy
        && progress.awaited_port.is_none()
        && !may_be_looping
        && !has_exited
}
