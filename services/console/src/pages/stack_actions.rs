//! Actions of the buttons on a stack's page. Each is a request to Marathon for every app that it applies to.

use axum::extract::Path;
use axum::response::Response;
use bytes::Bytes;
use client::delegated::RequestError;
use client::stack_apps::{change_pod, start_change, stop_change};
use http::Method;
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

    for app in stack_details::apps(request, stack).await? {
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
    Ok(())
}

pub async fn act(request: PageRequest, Path(name): Path<String>, body: Bytes) -> Response {
    let form = Query::parse(&String::from_utf8_lossy(&body));
    match change_apps(&request, &name, form.get("action").unwrap_or_default()).await {
        Ok(()) => go_to(&stack_link(&name)),
        Err(why) => change_error(&request, NavItem::Stacks, &why),
    }
}
