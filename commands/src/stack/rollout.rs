//! Carries out a plan, except for its removals. Each step can be repeated, so a second `apply` resumes after a failure.

use std::collections::BTreeSet;

use anyhow::{Context as _, anyhow, bail};
use api::JobName;
use api::PathId;
use client::{Accepted, Deployment, Marathon, escape, pod_path};
use command_line::print;
use compose::stack::{Kind, Object};
use futures_util::future::join_all;
use http::Method;
use serde_json::{Value, json};

use super::plan::{self, Action, Plan};
use super::snapshot::Key;
use super::{Clients, secrets, teardown};
use crate::app::deployment::{Change, ChangeOptions};
use crate::job::run::run_once;
use crate::volume;

pub(super) async fn run(clients: &Clients, plan: &Plan) -> anyhow::Result<()> {
    let Clients { marathon, master, .. } = clients;
    for (network, _) in
        plan.steps().filter(|(object, action)| object.kind == Kind::Network && action.is_change())
    {
        master.create_network(&network.definition).await.with_context(|| failed_to_send(network))?;
    }
    for new in &plan.volumes {
        for lost in &new.replaces {
            volume::named::forget(master, lost).await?;
        }
        volume::named::create(master, &new.agent_id, &new.path).await?;
    }
    for new in &plan.secrets {
        secrets::create(master, &new.path, &plan.stack.secrets[new.entry].content).await?;
    }
    for one in plan.blockers.iter().chain(&plan.predecessors) {
        teardown::stop(marathon, one).await.with_context(|| format!("failed to stop {}", one.key))?;
    }
    for one in &plan.predecessors {
        let id = PathId::new(&one.key.id);
        print::note(format_args!("{id}: stops first, to free its volumes and ports"));
        while marathon.find_app(&id).await?.is_some_and(|app| !app.tasks.is_empty()) {
            tokio::time::sleep(teardown::RETRY_INTERVAL).await;
        }
    }
    for phase in plan.stack.objects.iter().map(|object| object.phase).collect::<BTreeSet<_>>() {
        deploy(marathon, plan, phase).await?;
        run_jobs(clients, plan, phase).await?;
    }
    if plan.removal.is_empty() { Ok(()) } else { require_instances(marathon, plan).await }
}

/// Fails if an unchanged app is down. It may be the successor of a pruned one, from an `apply` that failed.
async fn require_instances(marathon: &Marathon, plan: &Plan) -> anyhow::Result<()> {
    for (object, _) in plan
        .steps()
        .filter(|(object, action)| matches!(object.kind, Kind::App | Kind::Pod) && !action.is_change())
    {
        let id = PathId::new(&object.id);
        if marathon.find_app(&id).await?.is_some_and(|app| app.tasks_running == 0 && app.instances > 0) {
            bail!("nothing is pruned while no instance of {id} runs; see `tepui app explain {id}`");
        }
    }
    Ok(())
}

fn failed_to_send(object: &Object) -> String {
    format!("{}: failed to apply {}", object.location, Key::of(object))
}

/// Sends the changed apps and pods of a phase, and waits for them and for those that were being deployed already.
async fn deploy(marathon: &Marathon, plan: &Plan, phase: usize) -> anyhow::Result<()> {
    let of_phase = || plan.steps().filter(|(object, _)| object.phase == phase);
    let changed = |kind| of_phase().filter(move |(object, action)| object.kind == kind && action.is_change());
    let force = plan.is_resumed;
    let mut sent: Vec<(Accepted, Vec<PathId>)> = Vec::new();
    // Pods go first, since apps can depend on them.
    for (pod, _) in changed(Kind::Pod) {
        let id = PathId::new(&pod.id);
        let path = format!("{}?force={force}", pod_path(&id));
        let accepted = marathon.send(Method::PUT, &path, Some(&pod.definition)).await;
        sent.push((accepted.with_context(|| failed_to_send(pod))?, vec![id]));
    }
    let apps: Vec<&Value> = changed(Kind::App).map(|(app, _)| &app.definition).collect();
    if !apps.is_empty() {
        // Never `PUT /v2/groups`, which deletes omitted apps with their persistent volumes.
        let path = format!("/v2/apps?partialUpdate=false&force={force}");
        let accepted = marathon.send(Method::PUT, &path, Some(&json!(apps))).await?;
        sent.push((accepted, changed(Kind::App).map(|(app, _)| PathId::new(&app.id)).collect()));
    }
    if plan.is_resumed {
        for deployment in marathon.get::<Vec<Deployment>>("/v2/deployments").await? {
            let mut affected = plan.steps().filter(|(object, _)| deployment.affects(&object.id));
            let is_replaced_later =
                affected.any(|(object, action)| object.phase > phase && action.is_change());
            let kept =
                of_phase().filter(|(object, action)| !action.is_change() && deployment.affects(&object.id));
            let kept: Vec<PathId> = kept.map(|(object, _)| PathId::new(&object.id)).collect();
            if !kept.is_empty() && !is_replaced_later {
                let Deployment { id, version, .. } = deployment;
                sent.push((Accepted { deployment_id: id, version, ..Accepted::default() }, kept));
            }
        }
    }
    let changes: Vec<(Change, Vec<PathId>)> = sent
        .into_iter()
        .map(|(one, ids)| (Change::of(one).with_early_starters(early_starters(plan)), ids))
        .collect();
    for (change, _) in changes.iter().rev() {
        change.finish(marathon, ChangeOptions::WAIT).await?;
    }
    for (change, ids) in &changes {
        change.report(marathon, ChangeOptions::WAIT, ids).await?;
    }
    Ok(())
}

/// The apps with a dependency that restarts and has no health check. Marathon starts them as soon as that runs, and as
/// under Compose they may exit until it accepts connections.
fn early_starters(plan: &Plan) -> Vec<PathId> {
    let is_unchecked = |app: &Object| app.definition["healthChecks"][0].is_null();
    let unchecked = plan.steps().filter(|(object, action)| action.is_change() && is_unchecked(object));
    let unchecked: BTreeSet<&str> = unchecked.map(|(object, _)| object.id.as_str()).collect();
    let is_early = |app: &&Object| {
        let dependencies = app.definition["dependencies"].as_array().into_iter().flatten();
        dependencies.filter_map(Value::as_str).any(|id| unchecked.contains(id))
    };
    plan.stack.objects.iter().filter(is_early).map(|app| PathId::new(&app.id)).collect()
}

/// Sends the changed jobs of a phase, and runs its one-shot jobs in parallel.
async fn run_jobs(clients: &Clients, plan: &Plan, phase: usize) -> anyhow::Result<()> {
    let chronos = &clients.chronos;
    let mut due = Vec::new();
    for (job, action) in
        plan.job_order.iter().map(|index| (&plan.stack.objects[*index], &plan.actions[*index]))
    {
        if job.phase != phase || matches!(action, Action::Keep) {
            continue;
        }
        if job.one_shot && matches!(action, Action::Update(_)) {
            // A run of the old definition may hang, and its success must not count for the new one.
            chronos.send(Method::DELETE, &format!("/task/kill/{}", escape(&job.id)), None).await?;
        }
        if action.is_change() {
            let body = plan::job_body(job);
            chronos.send(Method::POST, "/iso8601", Some(&body)).await.with_context(|| failed_to_send(job))?;
        }
        if job.one_shot {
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
