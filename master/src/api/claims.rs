//! `/claims`: lists and changes the names that belong to top-level paths.

use http::{Method, Request, Response, StatusCode};
use security::Caller;
use security::access::{Action, Object};
use serde_json::json;
use serving::routes::{self, NoRoute};
use serving::server::RequestBody;

use super::networks::{is_read, not_allowed};
use super::routes::ROUTES;
use super::{Api, Body, ErrorResponse, bad_request, operator, with_type};
use crate::logic::{ClaimAction, ClaimRow, OperatorAction};
use crate::view::ClientView;

pub async fn handle(
    api: &Api,
    request: Request<RequestBody>,
    caller: Caller,
) -> Result<Response<Body>, ErrorResponse> {
    api.need_leader(request.uri())?;
    if !routes::find(ROUTES, "master", request.uri().path())?.rest.is_empty() {
        return Err(NoRoute::Unknown.into());
    }
    if is_read(request.method()) {
        return api.encode(&api.encoders, caller, |_, view| list(view)).await;
    }
    if request.method() != Method::POST {
        return Err(not_allowed(request.method(), "GET, POST"));
    }
    let body = api.bodies.read(request).await?;
    let action: ClaimAction = serde_json::from_slice(&body).map_err(|why| {
        let example = r#"{"share": {"name": "host:shop.example", "path": "/blog"}}"#;
        bad_request(format!("Expecting JSON such as {example}: {why}"))
    })?;
    match &action {
        ClaimAction::Check(declaration) | ClaimAction::Declare(declaration) => {
            serving::audit::set_target(declaration.apps.keys());
        }
        ClaimAction::Share { name, path } => serving::audit::set_target([format!("share {name} {path}")]),
        ClaimAction::Release { name, .. } => serving::audit::set_target([format!("release {name}")]),
    }
    operator::operate(api, OperatorAction::Claims(action.into()), caller).await
}

fn list(view: &ClientView<'_>) -> Response<Body> {
    let is_shown = |row: &&ClaimRow| view.rights.may(Action::ViewApp, &Object::at(row.holder.path.clone()));
    let rows: Vec<&ClaimRow> = view.whole.claims.rows().filter(is_shown).collect();
    with_type(StatusCode::OK, wire::media::JSON, json!({ "claims": rows }).to_string().into())
}
