//! Carries out a plan, except for its removals. Each step can be repeated, so a second `apply` resumes after a failure.

pub mod checks;
pub mod conductor;
pub mod create;
mod drain_check;
pub mod host_network;
pub mod jobs;
pub mod kept_images;
pub mod notes;
mod old_versions;
pub mod outdated_secrets;
pub mod prepare_volumes;
pub mod project_files;
pub mod record;
pub mod recovery;
pub mod release;
pub mod restart;
pub mod restore;
pub mod rollback;
pub mod secrets;
pub mod settings;
mod steps;
pub mod stopping;
pub mod stuck;
pub mod teardown;
pub mod volumes;
pub mod watch;
pub mod widening;

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, bail};
use api::PathId;
use api::definition::Definition;
use api::labels::{DEPLOYMENT_FAILURES_LABEL, STARTED_LABEL};
use client::{Marathon, escape, pod_path, with_commit};
use compose::stack::{Kind, Object};
use http::Method;
use serde_json::json;

use self::checks::Checks;
use self::conductor::Started;
use self::steps::Deployed;
use super::Clients;
use crate::logic::health::broken::Shortfall;
use crate::logic::health::target::Wait;
use crate::logic::planner::plan::{Action, Plan};
use crate::logic::planner::snapshot::Key;
use crate::logic::volumes::succession::Predecessor;
use crate::progress;

/// Takes the claim of default routes, and creates the networks, volumes and secrets.
pub async fn create_resources(clients: &Clients, plan: &Plan) -> anyhow::Result<()> {
    let master = &clients.master;
    if let Some(claim) = &plan.new_claim {
        Box::pin(claim.take(master)).await?;
    }

    for (network, _) in
        plan.steps().filter(|(object, action)| object.kind == Kind::Network && action.is_change())
    {
        master
            .create_network(&network.definition.to_json())
            .await
            .with_context(|| failed_to_send(network))?;
    }

    for lost in &plan.given_up {
        volumes::forget(master, lost).await?;
    }
    for changes in &plan.files {
        changes.send(master).await?;
    }

    for placed in &plan.volumes {
        for lost in &placed.replaces {
            volumes::forget(master, lost).await?;
        }
        volumes::create(master, &placed.agent_id, &placed.path).await?;
    }

    if plan.has_changes() {
        Box::pin(secrets::store(master, &plan.stack, |_| true)).await?;
    }
    Box::pin(prepare_volumes::run(clients, plan)).await
}

/// What comes before any service is sent: the schedules of backups, the resources, and the removal of former kinds.
async fn prepare(clients: &Clients, plan: &Plan) -> anyhow::Result<()> {
    for schedule in &plan.schedules {
        Box::pin(schedule.send(&clients.master)).await?;
    }
    Box::pin(create_resources(clients, plan)).await?;

    let obsolete: Vec<Key> = plan.deleted_first().cloned().collect();
    Box::pin(teardown::delete_workloads(clients, &plan.stack.name, &obsolete, &[])).await
}

type Step<'a> = (&'a Object, &'a Action);

/// The result of a rollout whose changes stand.
#[derive(Debug, Default)]
pub struct Outcome {
    /// Whether anything was started.
    pub has_started: bool,
    /// Whether the command has waited until the apps work, and found that their routes and requests do. Those of the
    /// shortfall don't count.
    pub is_working: bool,
    pub shortfall: Shortfall,
}

/// Deploys the plan in its order, and waits for its apps. With `reruns`, services that have finished with success run
/// again.
pub async fn run(clients: &Clients, plan: &Plan, wait: Wait, reruns: bool) -> anyhow::Result<Outcome> {
    Box::pin(run_guarding(clients, plan, wait, reruns, BTreeSet::new())).await
}

/// Like [`run`] with [`Wait::Works`], but it also fails if an app's requests begin to fail.
pub async fn run_strictly(clients: &Clients, plan: &Plan, reruns: bool) -> anyhow::Result<Outcome> {
    let guarded = Box::pin(checks::find_guarded(clients, plan)).await?;
    Box::pin(run_guarding(clients, plan, Wait::Works, reruns, guarded)).await
}

async fn run_guarding(
    clients: &Clients,
    plan: &Plan,
    wait: Wait,
    reruns: bool,
    guarded: BTreeSet<String>,
) -> anyhow::Result<Outcome> {
    let may_roll_back = |(object, action): &(&Object, &Action)| {
        matches!(action, Action::Update(_))
            && action.replaces()
            && !action.changes_place()
            && object.definition.label(DEPLOYMENT_FAILURES_LABEL).is_some()
    };
    let revocable: Vec<&String> = selected(plan).filter(may_roll_back).map(|(app, _)| &app.id).collect();
    // What is pruned afterwards is needed again if its successor fails, or if one of its clients is rolled back.
    let is_risky = !plan.predecessors.is_empty() || (!revocable.is_empty() && !plan.removal.is_empty());
    // A scheduled service gets new code only once the apps are known to work with it.
    let updates_schedule =
        selected(plan).any(|(job, action)| job.definition.is_scheduled_service() && action.changes_image());
    let wait = if is_risky || updates_schedule { Wait::Works } else { wait };

    let marathon = &clients.marathon;
    Box::pin(prepare(clients, plan)).await?;

    // A scheduled service must not run rejected code: it is reverted before the apps, and updated only after them.
    let (first, last): (Vec<Step<'_>>, Vec<Step<'_>>) = selected(plan)
        .filter(|(job, _)| job.definition.is_scheduled_service())
        .partition(|(job, _)| plan.is_rollback || plan.is_independent(job));
    Box::pin(send_scheduled(clients, plan, &first)).await?;

    for app in &plan.blockers {
        Box::pin(teardown::stop(marathon, app))
            .await
            .with_context(|| format!("failed to stop {}", app.key))?;
    }
    Box::pin(super::rollout::widening::run(marathon, plan)).await;

    let steps = Box::pin(steps::run(clients, plan, wait, reruns));
    let (Deployed { apps, started, mut recovery }, judged) =
        Box::pin(drain_check::during(clients, plan, wait, steps)).await?;
    // Chronos may run these as soon as it has them.
    let jobs = plan.job_order.iter().map(|index| (&plan.stack.objects[*index], &plan.actions[*index]));
    let others = jobs.filter(|(job, _)| {
        !job.one_shot && !job.definition.is_scheduled_service() && !plan.skipped.contains(&job.id)
    });
    for (job, action) in recovery.admit(others.collect()) {
        Box::pin(jobs::send(clients, plan, job, action)).await?;
    }

    let checks = Checks { clients, plan, started: &started, guarded, judged };
    let is_working = Box::pin(checks.run(&apps, wait)).await?;
    for app in apps.iter().filter(|app| !app.deployments.is_empty() && revocable.contains(&&app.id)) {
        progress::note(format_args!(
            "{}: is still watched, and rolled back if it fails; --wait waits for the result",
            app.id
        ));
    }

    Box::pin(send_scheduled(clients, plan, &recovery.admit(last))).await?;

    let has_rerun_jobs = reruns && selected(plan).any(|(object, _)| object.is_repeated_by_up());
    Ok(Outcome {
        has_started: !started.is_empty() || has_rerun_jobs,
        is_working,
        shortfall: recovery.shortfall,
    })
}

/// Stops apps, and waits until their volumes and ports are free.
async fn stop_predecessors(
    marathon: &Marathon,
    stack: &str,
    predecessors: &[&Predecessor],
) -> anyhow::Result<()> {
    for Predecessor { stop, .. } in predecessors {
        Box::pin(teardown::stop(marathon, stop))
            .await
            .with_context(|| format!("failed to stop {}", stop.key))?;
        progress::note(format_args!("{}: stops first, to free its volumes and ports", stop.key.id));
    }
    watch::stopped(marathon, stack, predecessors.iter().map(|old| old.stop.key.id.as_str()).collect()).await
}

/// Deletes the apps and jobs that these steps replace with the other kind.
async fn delete_former_kinds(clients: &Clients, plan: &Plan, steps: &[Step<'_>]) -> anyhow::Result<()> {
    let former: Vec<Key> =
        steps.iter().filter_map(|(object, _)| plan.handovers.get(&object.id)).cloned().collect();
    Box::pin(teardown::delete_workloads(clients, &plan.stack.name, &former, &[])).await
}

/// The steps of the objects that the command is about.
fn selected(plan: &Plan) -> impl Iterator<Item = (&Object, &Action)> {
    plan.steps().filter(|(object, _)| !plan.skipped.contains(&object.id))
}

fn failed_to_send(object: &Object) -> String {
    format!("{}: failed to apply {}", object.location, Key::of(object))
}

/// Sends the changed apps and pods among `steps`.
async fn deploy(marathon: &Marathon, plan: &Plan, steps: &[Step<'_>]) -> anyhow::Result<Started> {
    let changed =
        |kind| steps.iter().filter(move |(object, action)| object.kind == kind && action.is_change());
    // A widening that has failed leaves its deployment behind.
    let force = plan.is_resumed || !plan.separation.widenings.is_empty();
    let mut started = BTreeMap::new();

    // Pods go first, since apps can depend on them.
    for (pod, _) in changed(Kind::Pod) {
        let path =
            with_commit(&format!("{}?force={force}", pod_path(&PathId::new(&pod.id))), &plan.origin.commit);
        let accepted = marathon.send(Method::PUT, &path, Some(&pod.definition.to_json())).await;
        started.insert(pod.id.clone(), Some(accepted.with_context(|| failed_to_send(pod))?.version));
    }

    let apps: Vec<&Definition> = changed(Kind::App).map(|(app, _)| &app.definition).collect();
    if !apps.is_empty() {
        // Never `PUT /v2/groups`, which deletes omitted apps with their persistent volumes.
        let options: String = changed(Kind::App).map(|(app, _)| update_options(plan, app)).collect();
        let path = format!("/v2/apps?partialUpdate=false&force={force}&awaitPorts=true{options}");
        let path = with_commit(&path, &plan.origin.commit);

        // The dry run has reported the warnings.
        let quiet = Marathon(marathon.0.without_warnings());
        let accepted = quiet.send(Method::PUT, &path, Some(&json!(apps))).await?;
        started.extend(changed(Kind::App).map(|(app, _)| (app.id.clone(), Some(accepted.version.clone()))));
    }

    Ok(started)
}

/// The query parameters for the update of an app that its definition doesn't tell.
fn update_options(plan: &Plan, app: &Object) -> String {
    let id = escape(&app.id);
    let mut options = String::new();
    if let Some(seconds) = plan.stack.start_periods.get(&app.id) {
        options += &format!("&startPeriod={id}:{seconds}");
    }
    if plan.stack.overlapping.contains(&app.id) && app.definition.count() != 1.into() {
        options += &format!("&overlap={id}");
    }
    if plan.down.contains(&app.id) {
        options += &format!("&skipTrial={id}");
    }
    options
}

/// Resets an app's launch delay, which makes Marathon launch it again.
pub async fn relaunch(marathon: &Marathon, id: &str) -> anyhow::Result<()> {
    let response = marathon.0.send(Method::DELETE, &format!("/v2/queue{}/delay", escape(id)), None).await?;
    match response.status.as_u16() {
        // With 404 it has been launched meanwhile.
        204 | 404 => Ok(()),
        status => bail!("failed to start {id} again: HTTP {status}"),
    }
}

/// The apps with a dependency that restarts and whose health they don't await. Marathon starts them as soon as that
/// runs, and as under Compose they may exit until it accepts connections.
fn early_starters(plan: &Plan) -> Vec<PathId> {
    let changed = plan.steps().filter(|(_, action)| action.is_change());
    let changed: BTreeMap<&str, &Definition> =
        changed.map(|(object, _)| (object.id.as_str(), &object.definition)).collect();
    let is_early = |app: &&Object| {
        let started = app.definition.label(STARTED_LABEL).unwrap_or_default();
        let dependencies = app.definition.app().into_iter().flat_map(|app| app.dependencies.items());
        dependencies.map(String::as_str).any(|id| {
            changed.get(id).is_some_and(|dependency| {
                dependency.app().is_none_or(|app| app.health_checks.items().is_empty())
                    || started.split(',').any(|started_id| started_id == id)
            })
        })
    };
    plan.stack.objects.iter().filter(is_early).map(|app| PathId::new(&app.id)).collect()
}

/// Sends the changed scheduled services. A run in progress finishes with its old definition.
async fn send_scheduled(clients: &Clients, plan: &Plan, steps: &[Step<'_>]) -> anyhow::Result<()> {
    Box::pin(delete_former_kinds(clients, plan, steps)).await?;

    let chronos = &clients.chronos;
    for (job, action) in steps {
        if action.is_change() {
            let body = job.definition.to_json();
            chronos.send(Method::POST, "/iso8601", Some(&body)).await.with_context(|| failed_to_send(job))?;
        }
    }
    Ok(())
}
