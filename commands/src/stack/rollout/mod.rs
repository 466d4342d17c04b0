//! Carries out a plan, except for its removals. Each step can be repeated, so a second `apply` resumes after a failure.

pub(crate) mod build;
pub(crate) mod builder;
pub(crate) mod edited_files;
pub(crate) mod host_network;
pub(crate) mod pack;
pub(crate) mod record;
pub(crate) mod release;
pub(crate) mod secrets;
pub(crate) mod teardown;
pub(crate) mod watch;

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, anyhow, bail};
use api::JobName;
use api::PathId;
use api::definition::Definition;
use api::labels::{DEPLOYMENT_FAILURES_LABEL, STARTED_LABEL};
use client::{App, Chronos, History, Marathon, escape, pod_path};
use command_line::print::{self, visible};
use compose::stack::{Kind, Object};
use futures_util::future::join_all;
use http::Method;
use serde_json::json;
use tokio::time::Instant;

use self::watch::{Feed, Target, Wait};
use super::Clients;
use super::logic::plan::{self, Action, Plan};
use super::logic::requests::{self, Trigger};
use super::logic::snapshot::Key;
use super::logic::succession::Predecessor;
use crate::app::reachability::{PORT_WAIT, Reachability};
use crate::app::status;
use crate::git::with_commit;
use crate::job::run::run_once;
use crate::volume;

/// Apps whose requests are watched at the same time, which keeps the polls below the master's rate limit.
const MAX_WATCHED: usize = 40;

/// Takes the claim of default routes, and creates the networks, volumes and secrets.
pub(crate) async fn create_resources(clients: &Clients, plan: &Plan) -> anyhow::Result<()> {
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
        volume::named::forget(master, lost).await?;
    }
    for changes in &plan.files {
        changes.send(master).await?;
    }

    for placed in &plan.volumes {
        for lost in &placed.replaces {
            volume::named::forget(master, lost).await?;
        }
        volume::named::create(master, &placed.agent_id, &placed.path).await?;
    }

    Box::pin(secrets::store(master, &plan.stack, |_| true)).await
}

/// The result of a rollout that has succeeded.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Outcome {
    /// Whether anything was started.
    pub has_started: bool,
    /// Whether the command has waited until the apps work, and found that their routes do.
    pub is_working: bool,
}

/// Deploys the plan phase by phase, and waits for its apps. With `reruns`, services that have finished with success run
/// again.
pub(crate) async fn run(clients: &Clients, plan: &Plan, wait: Wait, reruns: bool) -> anyhow::Result<Outcome> {
    let may_roll_back = |(object, action): &(&Object, &Action)| {
        matches!(action, Action::Update(_))
            && action.replaces()
            && object.definition.label(DEPLOYMENT_FAILURES_LABEL).is_some()
    };
    let revocable: Vec<&String> = selected(plan).filter(may_roll_back).map(|(app, _)| &app.id).collect();
    // What is pruned afterwards is needed again if its successor fails, or if one of its clients is rolled back.
    let is_risky = !plan.predecessors.is_empty() || (!revocable.is_empty() && !plan.removal.is_empty());
    let wait = if is_risky { Wait::Works } else { wait };

    let marathon = &clients.marathon;
    let name = &plan.stack.name;
    for schedule in &plan.schedules {
        Box::pin(schedule.send(&clients.master)).await?;
    }
    create_resources(clients, plan).await?;

    Box::pin(teardown::delete_workloads(clients, name, &plan.former_kinds)).await?;
    for app in &plan.blockers {
        Box::pin(teardown::stop(marathon, app))
            .await
            .with_context(|| format!("failed to stop {}", app.key))?;
    }
    Box::pin(super::logic::separation::widening::run(marathon, plan)).await;

    let mut predecessors: Vec<&Predecessor> = plan.predecessors.iter().collect();
    let early = early_starters(plan);
    let phases: BTreeSet<usize> = selected(plan).map(|(object, _)| object.phase).collect();
    let mut started = BTreeMap::new();
    let awaited: BTreeSet<&String> = plan.stack.awaited_health.values().flatten().collect();
    let target = |id: &String, sent| {
        let target = Target::new(sent, early.contains(&PathId::new(id)));
        (id.clone(), target.ignoring_health(!awaited.contains(id)))
    };

    for &phase in &phases {
        let due: Vec<&Predecessor> = predecessors.extract_if(.., |old| old.phase <= phase).collect();
        Box::pin(stop_predecessors(marathon, name, &due)).await?;
        let phase_started = Box::pin(deploy(marathon, plan, phase, reruns)).await?;

        let has_jobs = selected(plan).any(|(object, _)| object.kind == Kind::Job && object.phase == phase);
        if has_jobs {
            let targets = phase_started.iter().map(|(id, sent)| target(id, sent.clone())).collect();
            Box::pin(watch::apps(marathon, name, targets, wait.max(Wait::Healthy))).await?;
            run_jobs(clients, plan, phase, reruns).await?;
        }
        started.extend(phase_started);
    }

    // Unchanged apps count only now, since a later phase may have repaired them.
    let apps = selected(plan).filter(|(object, _)| matches!(object.kind, Kind::App | Kind::Pod));
    let targets = apps.map(|(app, _)| target(&app.id, started.get(&app.id).cloned().flatten())).collect();
    let mut apps = Box::pin(watch::apps(marathon, name, targets, wait)).await?;
    apps.retain(|app| selected(plan).any(|(object, _)| object.id == app.id));
    Box::pin(super::read::agents::require_responsive(&clients.master, &apps, &[])).await?;
    Box::pin(host_network::watch_replicas(marathon, &plan.stack, &apps, &started, &early)).await?;

    let deadline = if wait == Wait::Works { Instant::now() + PORT_WAIT } else { Instant::now() };
    let mut is_working = wait == Wait::Works;
    for app in &apps {
        let id = &app.id;
        if started.contains_key(id) {
            is_working &= Box::pin(report(clients, app, deadline)).await;
            report_default_routes(plan, app);
        } else if app.instances == 0 {
            print::note(format_args!("{id}: stays scaled to 0"));
        }
        if !app.deployments.is_empty() && revocable.contains(&id) {
            print::note(format_args!(
                "{id}: is still watched, and rolled back if it fails; --wait waits for the result"
            ));
        }
    }

    for app in apps.iter().filter(|app| !started.contains_key(&app.id)) {
        // "Up to date" must not hide a site that is down.
        for route in Box::pin(closed_routes(clients, app)).await {
            super::warn(format_args!("{}: {route}", app.id));
            is_working = false;
        }
    }
    if wait == Wait::Works {
        is_working &= Box::pin(check_requests(clients, plan, &apps)).await?;
    }

    let has_rerun_jobs = reruns && selected(plan).any(|(object, _)| object.one_shot);
    Ok(Outcome { has_started: !started.is_empty() || has_rerun_jobs, is_working })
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
        print::note(format_args!("{}: stops first, to free its volumes and ports", stop.key.id));
    }
    watch::stopped(marathon, stack, predecessors.iter().map(|old| old.stop.key.id.as_str()).collect()).await
}

/// The steps of the objects that the command is about.
fn selected(plan: &Plan) -> impl Iterator<Item = (&Object, &Action)> {
    plan.steps().filter(|(object, _)| !plan.skipped.contains(&object.id))
}

/// Prints the state and the addresses of an app, after waiting until `deadline` for its ports to open. A closed pipe
/// doesn't stop the command. Returns whether the ports of its routes are open.
async fn report(clients: &Clients, app: &App, deadline: Instant) -> bool {
    // An empty version skips the check for a later change.
    let outcome = status::outcome(Some(app), "").unwrap_or_else(|why| why);
    let has_no_ports = app.container.port_mappings.get().is_some_and(Vec::is_empty);
    let mut are_routes_open = true;
    let lines = if app.tasks_running > 0 && (app.pod.is_some() || !has_no_ports) {
        let found = Reachability::of_service(&clients.marathon, &clients.master, &app.id, deadline).await;
        are_routes_open = found.closed_routes().is_empty();
        [vec![found.with_port_remark(outcome)], found.addresses()].concat()
    } else {
        vec![outcome]
    };
    for line in lines {
        let _ = print::line(&format!("{}: {}", app.id, visible(&line)));
    }
    are_routes_open
}

/// Prints which ports of the ingress reach an app, if any do.
fn report_default_routes(plan: &Plan, app: &App) {
    if let Some(ports) = plan.default_routes.get(&app.id)
        && let Some(object) = plan.stack.objects.iter().find(|object| object.id == app.id)
    {
        let _ = print::line(&format!(
            "{}: {}",
            app.id,
            super::logic::default_route::summary(&object.definition, ports)
        ));
    }
}

/// Fails if most requests of a replaced app fail at the ingress. Other apps get a warning, and the result is false.
async fn check_requests(clients: &Clients, plan: &Plan, apps: &[App]) -> anyhow::Result<bool> {
    let is_replaced = |app: &App| {
        selected(plan).any(|(object, action)| {
            object.id == app.id && matches!(action, Action::Update(_)) && action.replaces()
        })
    };
    let routed: Vec<&App> = apps.iter().filter(|app| may_serve_routes(app)).collect();

    let mut errors = Vec::new();
    let mut is_working = true;
    for batch in routed.chunks(MAX_WATCHED) {
        let mut checks = Vec::new();
        for &app in batch {
            let trigger = if is_replaced(app) { Trigger::Requests } else { Trigger::Failures };
            checks.push(Box::pin(requests::find_failure(&clients.master, &app.id, trigger)));
        }

        for (&app, failure) in batch.iter().zip(join_all(checks).await) {
            let Some(why) = failure else { continue };
            let line = format!("{}: {}", app.id, visible(&why));
            if is_replaced(app) {
                errors.push(line);
            } else {
                super::warn(format_args!("{line}"));
                is_working = false;
            }
        }
    }

    if !errors.is_empty() {
        bail!("{}", errors.join("\n"));
    }
    Ok(is_working)
}

/// Whether most requests of an app fail at the ingress. It waits only if some have failed lately.
pub(crate) async fn has_failing_requests(clients: &Clients, app: &App) -> bool {
    may_serve_routes(app)
        && requests::find_failure(&clients.master, &app.id, Trigger::Failures).await.is_some()
}

fn may_serve_routes(app: &App) -> bool {
    let labels = app.labels.keys().map(|key| (key.clone(), String::new())).collect();
    app.tasks_running > 0 && (app.pod.is_some() || routing::labels::has_any(&labels))
}

/// The routes of an app whose port is closed at this moment, each with the cause.
pub(crate) async fn closed_routes(clients: &Clients, app: &App) -> Vec<String> {
    if !may_serve_routes(app) {
        return Vec::new();
    }
    let found = Reachability::of_service(&clients.marathon, &clients.master, &app.id, Instant::now()).await;
    found.closed_routes()
}

fn failed_to_send(object: &Object) -> String {
    format!("{}: failed to apply {}", object.location, Key::of(object))
}

/// Sends the changed apps and pods of a phase, and gives failed ones another try. Returns those that are starting, with
/// the version of their change.
async fn deploy(
    marathon: &Marathon,
    plan: &Plan,
    phase: usize,
    reruns: bool,
) -> anyhow::Result<BTreeMap<String, Option<String>>> {
    let phase_steps = || selected(plan).filter(move |(object, _)| object.phase == phase);
    let changed =
        |kind| phase_steps().filter(move |(object, action)| object.kind == kind && action.is_change());
    // A widening that has failed leaves its deployment behind.
    let force = plan.is_resumed || !plan.separation.widenings.is_empty();
    let mut started = BTreeMap::new();

    let unchanged_ids: BTreeSet<&String> =
        phase_steps().filter(|(_, action)| !action.is_change()).map(|(object, _)| &object.id).collect();
    let live = if unchanged_ids.is_empty() {
        Vec::new()
    } else {
        Feed::new(marathon, &plan.stack.name).next().await?.apps
    };
    for app in live.iter().filter(|app| unchanged_ids.contains(&app.id)) {
        let progress = &app.progress;
        let is_rerun = (reruns || progress.is_server) && progress.finished > 0;
        let is_restarted = progress.failed > 0 || is_rerun;
        // The files match the cluster again, and the request clears the warning about the rollback.
        let is_reverted = progress.rolled_back.is_some() && progress.finished == 0;

        // Resetting the app's launch delay makes Marathon launch it again.
        if is_restarted || is_reverted || progress.state == "delayed" {
            match marathon
                .0
                .send(Method::DELETE, &format!("/v2/queue{}/delay", escape(&app.id)), None)
                .await?
                .status
                .as_u16()
            {
                // With 404 it has been launched meanwhile.
                204 | 404 => {}
                status => bail!("failed to start {} again: HTTP {status}", app.id),
            }
        }
        if is_restarted || !app.deployments.is_empty() {
            started.insert(app.id.clone(), None);
        }
    }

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
        let start_periods = changed(Kind::App).filter_map(|(app, _)| {
            let seconds = plan.stack.start_periods.get(&app.id)?;
            Some(format!("&startPeriod={}:{seconds}", escape(&app.id)))
        });
        let start_periods: String = start_periods.collect();
        let path = format!("/v2/apps?partialUpdate=false&force={force}&awaitPorts=true{start_periods}");
        let path = with_commit(&path, &plan.origin.commit);

        // The dry run has reported the warnings.
        let quiet = Marathon(marathon.0.without_warnings());
        let accepted = quiet.send(Method::PUT, &path, Some(&json!(apps))).await?;
        started.extend(changed(Kind::App).map(|(app, _)| (app.id.clone(), Some(accepted.version.clone()))));
    }

    Ok(started)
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

/// Sends the changed jobs of a phase, and runs its one-shot jobs in parallel.
async fn run_jobs(clients: &Clients, plan: &Plan, phase: usize, reruns: bool) -> anyhow::Result<()> {
    let chronos = &clients.chronos;
    let mut due = Vec::new();
    for (job, action) in
        plan.job_order.iter().map(|index| (&plan.stack.objects[*index], &plan.actions[*index]))
    {
        let is_left_alone = matches!(action, Action::Keep) && !reruns;
        if job.phase != phase || plan.skipped.contains(&job.id) || is_left_alone {
            continue;
        }

        if job.one_shot && matches!(action, Action::Update(_)) {
            wait_until_idle(chronos, &JobName::new(&job.id).map_err(|why| anyhow!(why))?).await?;
            // A run of the old definition may wait for an agent, and must not count for the new one.
            chronos.send(Method::DELETE, &format!("/task/kill/{}", escape(&job.id)), None).await?;
        }
        if action.is_change() {
            let body = plan::job_body(job);
            chronos.send(Method::POST, "/iso8601", Some(&body)).await.with_context(|| failed_to_send(job))?;
        }
        if job.one_shot {
            // The run of an unchanged job may join one that is active already.
            due.push((JobName::new(&job.id).map_err(|why| anyhow!(why))?, !action.is_change()));
        }
    }

    let runs = due.iter().map(|(job, is_unchanged)| Box::pin(run_once(chronos, job, *is_unchanged)));
    let failures: Vec<String> =
        join_all(runs).await.into_iter().filter_map(|run| Some(format!("{:#}", run.err()?))).collect();
    if !failures.is_empty() {
        bail!("{}", failures.join("\n"));
    }
    Ok(())
}

/// Waits for the run of an interrupted `apply`. Killing it could leave a migration half done.
async fn wait_until_idle(chronos: &Chronos, job: &JobName) -> anyhow::Result<()> {
    let mut is_noted = false;
    let is_idle = |history: &History| {
        let running = history.runs.iter().find(|run| run.outcome == "running");
        let Some(task) = running.and_then(|run| run.task.as_ref()) else { return Some(()) };
        if !std::mem::replace(&mut is_noted, true) {
            print::note(format_args!(
                "{job}: waiting for its earlier run to finish; `tepui stop {}` stops it",
                visible(&task.id)
            ));
        }
        None
    };
    Ok(Box::pin(chronos.follow(job, is_idle)).await?)
}
