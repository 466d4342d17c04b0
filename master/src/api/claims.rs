//! `/claims`: lists and changes the names that belong to top-level paths.

use http::{Method, Response};
use security::Caller;
use security::access::{Action, Object};
use serde_json::json;

use super::{Api, Body, HttpRequest, HttpResult, is_read, json_response, not_allowed, operator, routes};
use crate::logic::{ClaimAction, ClaimRow, OperatorAction};
use crate::view::ClientView;

pub async fn handle(api: &Api, request: HttpRequest, caller: Caller) -> HttpResult {
    api.need_leader(request.uri())?;
    routes::need_exact_path(request.uri().path())?;
    if is_read(request.method()) {
        return api.encode(&api.encoders, caller, |_, view| list(view)).await;
    }
    if request.method() != Method::POST {
        return Err(not_allowed(request.method(), "GET, POST"));
    }
    let example = r#"{"share": {"name": "host:shop.example", "path": "/blog"}}"#;
    let action: ClaimAction = api.read_json(request, example).await?;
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
    json_response(&json!({ "claims": rows }))
}
