//! `/claims`: lists and changes the names that belong to top-level paths.

use std::collections::BTreeSet;

use http::{Method, Response};
use security::Caller;
use security::access::{Action, Object, Path};
use serde_json::{Value, json};

use super::{
    Api, Body, HttpRequest, HttpResult, is_read, json_response, not_allowed, operator, query_of, routes,
};
use crate::logic::{ClaimAction, ClaimRow, OperatorAction};
use crate::view::ClientView;

pub async fn handle(api: &Api, request: HttpRequest, caller: Caller) -> HttpResult {
    api.need_leader(request.uri())?;
    routes::need_exact_path(request.uri().path())?;

    if is_read(request.method()) {
        let team = query_of(request.uri()).get("holders").map(Path::of);
        let is_only_kept = query_of(request.uri()).get("source") == Some("stack");
        let respond = move |view: &ClientView<'_>| {
            team.as_ref().map_or_else(|| list(view, is_only_kept), |team| holders(view, team))
        };
        return api.encode(&api.encoders, caller, move |_, view| respond(view)).await;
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
        ClaimAction::Release { name, path: Some(path) } => {
            serving::audit::set_target([format!("release {name} {path}")]);
        }
        ClaimAction::Release { name, path: None } => serving::audit::set_target([format!("release {name}")]),
    }
    serving::audit::add_paths(match &action {
        ClaimAction::Check(declaration) | ClaimAction::Declare(declaration) => {
            declaration.apps.keys().cloned().collect()
        }
        ClaimAction::Share { path, .. } => vec![path.clone()],
        ClaimAction::Release { path, .. } => Vec::from_iter(path.clone()),
    });

    operator::operate(api, OperatorAction::Claims(action.into()), caller).await
}

fn may_view(view: &ClientView<'_>, path: &Path) -> bool {
    view.rights.may(Action::ViewApp, &Object::at(path.clone()))
}

/// Lists the claims that the client may view, including the names that a stack keeps although none of its apps uses them.
/// With `is_only_kept`, it lists just those.
fn list(view: &ClientView<'_>, is_only_kept: bool) -> Response<Body> {
    let rows: Vec<&ClaimRow> =
        view.whole.claims.rows().filter(|row| may_view(view, &row.holder.path)).collect();
    let ownable = rows.iter().filter(|row| row.name.is_ownable());
    let used: BTreeSet<(String, &str)> =
        ownable.map(|row| (row.name.to_string(), row.holder.path.as_str())).collect();
    let mut claims: Vec<Value> =
        if is_only_kept { Vec::new() } else { rows.iter().map(|row| json!(row)).collect() };
    for stack in view.whole.stacks.values().filter(|stack| may_view(view, &Path::of(&stack.name))) {
        let is_used = |name: &String| {
            // The empty path sorts first, so this yields all holders of the name.
            let mut users = used.range((name.clone(), "")..).take_while(|(other, _)| other == name);
            users.any(|(_, app)| stack.has_app(app))
        };
        let path = Path::of(&stack.name);
        let kept = stack.claims.iter().filter(|name| !is_used(name));
        claims
            .extend(kept.map(|name| json!({"framework": "", "source": "stack", "path": path, "name": name})));
    }
    json_response(&json!({ "claims": claims }))
}

/// Answers `GET /claims?holders=PATH`: a team's names with those holders that the client may view.
fn holders(view: &ClientView<'_>, team: &Path) -> Response<Body> {
    let is_wanted = |path: &Path| team.covers(path) && may_view(view, path);
    let mut teams = view.whole.claims.holders(&view.whole.stacks, &is_wanted);
    json_response(&json!(teams.remove(team).unwrap_or_default()))
}
