//! Actions of the buttons on a stack's page. Each is a request for every app or scheduled service that it applies to.

use api::definition::Definition;
use api::responses::{App, WithJson};
use axum::extract::Path;
use axum::response::Response;
use bytes::Bytes;
use client::delegated::{RequestError, Server};
use client::stack_apps::{change_pod, refuse_start, schedule_change, start_change, stop_change};
use futures_util::future::join_all;
use http::Method;
use model::overview::STACK_LABEL;
use model::stacks::{StackChange, StackRequest};
use serde_json::{Value, json};
use stack::rollout::create::CREATED_LABEL;
use wire::query::Query;

use super::app::{api_path, pod_path};
use super::{stack_details, stack_link};
use crate::frame::{NavItem, change_error, go_to};
use crate::session::PageRequest;

/// So many apps are changed side by side, and Marathon stores their changes together.
const MAX_CHANGES: usize = 16;

/// Makes a change under the stack's lease, and adds it to the history.
async fn change_stack(request: &PageRequest, stack: &str, action: &str) -> Result<(), RequestError> {
    let step = match action {
        "restart" => "restarted",
        "stop" => "stopped",
        "start" => "started",
        _ => return Err(super::unknown_action()),
    };

    let master = request.master();
    let lease = format!("console-{}", crate::time::now());
    let send = async |change: StackChange| {
        let body = json!(StackRequest { name: stack.to_owned(), lease: lease.clone(), change });
        master.change(Method::POST, "/stacks", Some(&body)).await.map(drop)
    };
    // A stack of labelled apps has no record, and may have a name that the user has no role for.
    if stack_details::record(request, stack).await.is_none() {
        return change_apps(request, stack, action).await;
    }

    send(StackChange::Acquire).await?;
    let result = change_apps(request, stack, action).await;
    if result.is_ok() {
        client::decoration(send(StackChange::RecordStep(step.to_owned())).await);
    }
    // The lease also ends by itself.
    client::decoration(send(StackChange::Release).await);
    result
}

/// Restarts, stops or starts each app of a stack, and its schedules.
async fn change_apps(request: &PageRequest, stack: &str, action: &str) -> Result<(), RequestError> {
    let marathon = request.marathon()?;
    if action == "stop" {
        change_schedules(request, stack, true).await?;
    }

    let apps = stack_details::apps(request, stack).await?;
    if action == "start" {
        let created =
            jobs(request, stack).await?.into_iter().find(|job| job["labels"][CREATED_LABEL].is_string());
        let created = created.map(|job| {
            format!(
                "{} has yet to run. Start this stack with `tepui compose start`.",
                Definition::of_job(&job).id()
            )
        });
        if let Some(why) = apps.iter().find_map(|app| refuse_start(app)).or(created) {
            return Err(RequestError::Refused(http::StatusCode::CONFLICT, why));
        }
    }

    for batch in apps.chunks(MAX_CHANGES) {
        let changes: Vec<_> = batch.iter().map(|app| change_app(&marathon, app, action)).collect();
        join_all(changes).await.into_iter().collect::<Result<(), _>>()?;
    }

    if action == "start" {
        change_schedules(request, stack, false).await?;
    }
    Ok(())
}

async fn change_app(marathon: &Server, app: &WithJson<App>, action: &str) -> Result<(), RequestError> {
    let change = match action {
        "restart" if app.tasks.is_empty() => None,
        "restart" => {
            let path = format!("{}/restart?force=true&awaitPorts=true", api_path(&app.id));
            return marathon.change(Method::POST, &path, None).await.map(drop);
        }
        "stop" => stop_change(app),
        _ => start_change(app),
    };
    let Some(mut change) = change else { return Ok(()) };

    let path = if app.pod.is_some() { pod_path(&app.id) } else { api_path(&app.id) };
    if app.pod.is_some() {
        change = change_pod(marathon.get(&path).await?, &change);
    }
    marathon.change(Method::PUT, &format!("{path}?force=true&awaitPorts=true"), Some(&change)).await.map(drop)
}

async fn jobs(request: &PageRequest, stack: &str) -> Result<Vec<Value>, RequestError> {
    // This fails only if no Chronos is configured.
    let Ok(chronos) = request.chronos() else { return Ok(Vec::new()) };
    let mut jobs: Vec<Value> = chronos.get("/v1/scheduler/jobs").await?;
    jobs.retain(|job| job["labels"][STACK_LABEL] == stack);
    Ok(jobs)
}

/// Stops or starts the schedules of a stack's jobs. A stop also kills their runs.
async fn change_schedules(request: &PageRequest, stack: &str, stops: bool) -> Result<(), RequestError> {
    for job in &jobs(request, stack).await? {
        let chronos = request.chronos()?;
        if let Some(change) = schedule_change(job, stops) {
            chronos.change(Method::POST, super::job::save_path(&change), Some(&change)).await?;
        }
        if stops {
            let path = format!("/v1/scheduler/task/kill/{}", client::escape(Definition::of_job(job).id()));
            chronos.change(Method::DELETE, &path, None).await?;
        }
    }
    Ok(())
}

pub async fn act(request: PageRequest, Path(name): Path<String>, body: Bytes) -> Response {
    let form = Query::parse(&String::from_utf8_lossy(&body));
    match change_stack(&request, &name, form.get("action").unwrap_or_default()).await {
        Ok(()) => go_to(&stack_link(&name)),
        Err(why) => change_error(&request, NavItem::Stacks, &why),
    }
}
