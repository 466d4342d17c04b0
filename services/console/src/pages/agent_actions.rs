//! The buttons of an agent's page: drain, deactivate, reactivate, and release a reservation.

use axum::body::Bytes;
use axum::extract::Path;
use axum::response::Response;
use client::delegated::RequestError;
use http::Method;
use serde_json::{Value, json};
use wire::query::Query;

use super::agent_link;
use crate::frame::{NavItem, change_error, go_to};
use crate::session::PageRequest;

/// The path and body of the master's call for a button.
fn api_request(id: &str, action: &str) -> Result<(&'static str, Value), RequestError> {
    let (kind, path) = match action {
        "drain" => ("DRAIN_AGENT", "/api/v1?move_tasks=true"),
        "kill" => ("DRAIN_AGENT", "/api/v1"),
        "deactivate" => ("DEACTIVATE_AGENT", "/api/v1"),
        "reactivate" => ("REACTIVATE_AGENT", "/api/v1"),
        _ => return Err(super::unknown_action()),
    };
    Ok((path, json!({"type": kind, kind.to_ascii_lowercase(): {"agent_id": {"value": id}}})))
}

/// Handles a button of an agent's page, and redirects back to that page.
pub async fn act(request: PageRequest, Path(id): Path<String>, body: Bytes) -> Response {
    let form = Query::parse(&String::from_utf8_lossy(&body));
    let done = async {
        if let Some(reservation) = form.get("release") {
            return super::agent::release(&request, &id, reservation).await;
        }
        let (path, call) = api_request(&id, form.get("action").unwrap_or_default())?;
        request.master().change(Method::POST, path, Some(&call)).await
    };
    match done.await {
        Ok(_) => go_to(&agent_link(&id)),
        Err(why) => change_error(&request, NavItem::Agents, &why),
    }
}
