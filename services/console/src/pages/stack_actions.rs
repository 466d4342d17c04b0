//! Actions of the buttons on a stack's page. Each is a request for every app or scheduled service that it applies to.

use api::definition::Definition;
use axum::extract::Path;
use axum::response::Response;
use bytes::Bytes;
use client::delegated::RequestError;
use client::stack_apps::{change_pod, refuse_start, schedule_change, start_change, stop_change};
use http::Method;
use model::overview::STACK_LABEL;
use serde_json::Value;
use stack::rollout::create::CREATED_LABEL;
use wire::query::Query;

use super::app::{api_path, pod_path};
use super::{stack_details, stack_link};
use crate::frame::{NavItem, change_error, go_to};
use crate::session::PageRequest;

/// Restarts, stops or starts each app of a stack. Refuses while another command is changing the stack.
async fn change_apps(request: &PageRequest, stack: &str, action: &str) -> Result<(), RequestError> {
    let marathon = request.marathon()?;
    if let Some(user) = stack_details::Details::read(request, stack, &[]).await.changed_by {
        let why = format!("{user} is changing this stack. Try again when that command has finished.");
        return Err(RequestError::Refused(http::StatusCode::CONFLICT, why));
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

    for app in apps {
        let change = match action {
            "restart" if app.tasks.is_empty() => continue,
            "restart" => {
                let path = format!("{}/restart?force=true&awaitPorts=true", api_path(&app.id));
                marathon.change(Method::POST, &path, None).await?;
                continue;
            }
            "stop" => stop_change(&app),
            "start" => start_change(&app),
            _ => return Err(super::unknown_action()),
        };
        let Some(mut change) = change else { continue };

        let path = if app.pod.is_some() { pod_path(&app.id) } else { api_path(&app.id) };
        if app.pod.is_some() {
            change = change_pod(marathon.get(&path).await?, &change);
        }
        marathon.change(Method::PUT, &format!("{path}?force=true&awaitPorts=true"), Some(&change)).await?;
    }

    if matches!(action, "stop" | "start") {
        change_schedules(request, stack, action == "stop").await?;
    }
    Ok(())
}

async fn jobs(request: &PageRequest, stack: &str) -> Result<Vec<Value>, RequestError> {
    // This fails only if no Chronos is configured.
    let Ok(chronos) = request.chronos() else { return Ok(Vec::new()) };
    let mut jobs: Vec<Value> = chronos.get("/v1/scheduler/jobs").await?;
    jobs.retain(|job| job["labels"][STACK_LABEL] == stack);
    Ok(jobs)
}

/// Stops or starts the scheduled services of a stack.
async fn change_schedules(request: &PageRequest, stack: &str, stops: bool) -> Result<(), RequestError> {
    for job in &jobs(request, stack).await? {
        let chronos = request.chronos()?;
        let Some(change) = schedule_change(job, stops) else { continue };
        chronos.change(Method::POST, "/v1/scheduler/iso8601", Some(&change)).await?;
        if stops {
            let path = format!("/v1/scheduler/task/kill/{}", client::escape(Definition::of_job(job).id()));
            chronos.change(Method::DELETE, &path, None).await?;
        }
    }
    Ok(())
}

pub async fn act(request: PageRequest, Path(name): Path<String>, body: Bytes) -> Response {
    let form = Query::parse(&String::from_utf8_lossy(&body));
    match change_apps(&request, &name, form.get("action").unwrap_or_default()).await {
        Ok(()) => go_to(&stack_link(&name)),
        Err(why) => change_error(&request, NavItem::Stacks, &why),
    }
}
