//! Reads releases, and compares them with the cluster.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Context as _;
use api::responses::{IdOnly, view};
use api::{Count, PathId};
use client::{AgentList, App, Master, SecretList, pod_path};
use model::cluster_images::{Repository, split};
use model::image_pull::{PullRequest, RESOLVED_FIELD, Resolution};
use model::overview::STACK_LABEL;
use model::releases::ReleaseSummary;
use model::stacks::StackRecord;
use serde_json::Value;

use super::dry_run;
use super::evidence::judge_all;
use super::feed::Feed;
use super::image_lookup::{insist, resolve_all};
use crate::Clients;
use crate::logic::health::broken;
use crate::logic::health::verdict::{Verdict, without_finished_deployments};
use crate::logic::planner::findings::Findings;
use crate::logic::planner::plan::Plan;
use crate::logic::planner::snapshot::Snapshot;
use crate::logic::release::baseline::{self, Baseline};
use crate::logic::release::lost::{self, Artifacts};
use crate::logic::release::{Current, Release, Restored, choice};
use crate::logic::volumes::records::Records;
use crate::progress::warn;

/// The record of a stack; `None` if the master has none for this user.
pub async fn fetch_record(clients: &Clients, name: &str) -> anyhow::Result<Option<StackRecord>> {
    Ok(Box::pin(clients.master.find_stacks(name)).await?.pop())
}

impl Current {
    pub async fn fetch(clients: &Clients, record: StackRecord) -> anyhow::Result<Current> {
        let (snapshot, records) = tokio::join!(
            Box::pin(Snapshot::fetch(clients)),
            Box::pin(Records::fetch_complete(&clients.master))
        );
        Ok(Current::new(record, snapshot?, &records?))
    }

    /// Fetches a release of the stack.
    pub async fn restore(&mut self, clients: &Clients, summary: &ReleaseSummary) -> anyhow::Result<Restored> {
        let number = summary.number;
        let content = Box::pin(clients.master.release(&self.record.name, number)).await?;
        let content = content.with_context(|| format!("release {number} is no longer stored"))?;
        let release = Release::parse(&content).with_context(|| format!("failed to read release {number}"))?;
        Ok(Restored::new(summary, release, self))
    }

    /// Whether the stack runs this release. The schedulers compare the definitions.
    pub async fn runs(&self, clients: &Clients, restored: &Restored) -> anyhow::Result<bool> {
        if !restored.has_same_objects(&self.snapshot) {
            return Ok(false);
        }
        let mut findings = Findings::default();
        let changes =
            Box::pin(dry_run::compare(clients, &restored.stack, &self.snapshot, &mut findings)).await?;
        Ok(findings.errors.is_empty() && restored.is_running(&changes, &self.snapshot))
    }

    /// The services that no deploy since this release has [broken](broken::spared_since).
    pub async fn spared_since(
        &self,
        clients: &Clients,
        restored: &Restored,
    ) -> anyhow::Result<BTreeSet<String>> {
        let mut findings = Findings::default();
        let changes =
            Box::pin(dry_run::compare(clients, &restored.stack, &self.snapshot, &mut findings)).await?;

        let unchanged = restored.stack.objects.iter().zip(changes).filter(|(object, changes)| {
            findings.errors.is_empty() && changes.is_empty() && self.snapshot.find(object).is_some()
        });
        let unchanged = unchanged.map(|(object, _)| object.id.clone()).collect();
        Ok(broken::spared_since(&restored.release, unchanged, &self.record))
    }
}

/// Describes what the stack of a plan runs in `snapshot`.
pub async fn capture(clients: &Clients, plan: &Plan, snapshot: &Snapshot) -> anyhow::Result<Release> {
    let mut shown = BTreeMap::new();
    for listed in snapshot.apps.iter().filter(|app| app["labels"][STACK_LABEL] == plan.stack.name) {
        let id = view::<IdOnly>(listed).id;
        let mut definition = listed.clone();
        // The list presents a pod as an app.
        if listed["pod"].is_object() {
            definition = clients.marathon.get::<Value>(&pod_path(&PathId::new(&id))).await?;
            definition[RESOLVED_FIELD] = listed[RESOLVED_FIELD].clone();
        }
        shown.insert(id, definition);
    }
    Ok(Release::capture(plan, snapshot, &shown))
}

/// Whether all apps that a release has started are seen to work, except the excused ones. Prints what is unknown.
pub async fn is_working(clients: &Clients, name: &str, release: &Release) -> anyhow::Result<bool> {
    let started = release.objects.iter().filter(|object| object.typed().count() != Count::Number(0));
    let started: BTreeSet<&String> = started.map(|object| &object.id).collect();
    let mut apps = without_finished_deployments(Feed::new(&clients.marathon, name).next().await?).apps;
    // Once the new instances are past their trial, it doesn't matter that old ones still drain.
    for app in apps.iter_mut().filter(|app| app.progress.watch_millis == 0 && !app.progress.is_held) {
        app.deployments.clear();
    }

    let is_judged = |app: &&App| started.contains(&app.id) && !release.excused.contains(&app.id);
    let apps: Vec<&App> = apps.iter().filter(is_judged).collect();

    let verdicts = Box::pin(judge_all(clients, &apps)).await;
    for (app, verdict) in apps.iter().zip(&verdicts) {
        if let Verdict::Unknown(why) = verdict {
            warn(format_args!("{}: {why}", app.id));
        }
    }
    Ok(verdicts.iter().all(|verdict| matches!(verdict, Verdict::Working)))
}

/// What the stack runs before `plan`, if that works and isn't its last good release.
pub async fn find_baseline(
    clients: &Clients,
    plan: &Plan,
    current: &mut Current,
) -> anyhow::Result<Option<Baseline>> {
    let Some(mut template) = baseline::template(plan, current) else { return Ok(None) };
    if let Some(summary) = choice::last_good(&current.record).cloned() {
        let restored = Box::pin(current.restore(clients, &summary)).await?;
        if Box::pin(current.runs(clients, &restored)).await? {
            return Ok(None);
        }
        // What the last apply has broken must not become a release.
        if !plan.broken.excused.is_empty() {
            template.broken.excused =
                &plan.broken.excused & &Box::pin(current.spared_since(clients, &restored)).await?;
        }
    }

    let release = Box::pin(capture(clients, &template, &current.snapshot)).await?;
    if !Box::pin(is_working(clients, &plan.stack.name, &release)).await? {
        return Ok(None);
    }
    Ok(Some(Baseline::new(&current.record, release)))
}

/// Fails if the plan of a rollback needs something that is gone.
pub async fn require_artifacts(clients: &Clients, restored: &Restored, plan: &Plan) -> anyhow::Result<()> {
    let Artifacts { images, mut copies } = lost::needed(restored, plan);
    if !copies.is_empty() {
        let stored = clients.master.get::<SecretList>("/secrets").await?.secrets;
        copies.retain(|path| !stored.iter().any(|secret| secret.path == *path && secret.problem.is_none()));
    }

    let mut gone = Artifacts { images: BTreeSet::new(), copies };
    for image in images {
        match Box::pin(is_missing(clients, &image)).await {
            Ok(true) => drop(gone.images.insert(image)),
            Ok(false) => {}
            // Agents may have the image, so an outage of the registry must not prevent a rollback.
            Err(error) => {
                warn(format_args!("it is unknown whether the servers still have {image}: {error:#}"));
            }
        }
    }

    let lookups = if plan.is_compose { lost::outside_lookups(plan) } else { Vec::new() };
    let unavailable = Box::pin(find_unavailable(&clients.master, &lookups)).await?;
    lost::check_plan(restored, plan, &gone, unavailable)
}

/// Describes the images that neither their registry nor an agent has.
async fn find_unavailable(master: &Master, requests: &[PullRequest]) -> anyhow::Result<Vec<String>> {
    let has_failed = |found: &Resolution| found.image.is_none() && !found.message.is_empty();
    let mut reasons = Vec::new();
    for (request, found) in requests.iter().zip(resolve_all(master, requests).await) {
        if !has_failed(&found) {
            continue;
        }
        let agents = master.get::<AgentList>("/slaves").await?.slaves;
        let ids: Vec<String> =
            agents.into_iter().filter(|agent| agent.active).map(|agent| agent.id).collect();
        let found = Box::pin(insist(master, request, &ids, found)).await;
        if has_failed(&found) {
            reasons.push(format!("its image {} is not available: {}", request.image, found.message));
        }
    }
    Ok(reasons)
}

/// Whether the servers' registry lacks one of its images.
async fn is_missing(clients: &Clients, image: &str) -> anyhow::Result<bool> {
    let Some(registry) = &clients.registry else { return Ok(false) };
    let Some((repository, target)) = split(image) else { return Ok(false) };
    let Ok(repository) = repository.parse::<Repository>() else { return Ok(false) };
    Ok(!registry.has(&repository, format!("manifests/{target}")).await?)
}
